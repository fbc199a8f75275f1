//! What the cgroup driver changes about a container: shim options, and OOM detection.
//!
//! systemd removes a scope, and its count of OOM kills, as soon as it is empty. The pod's slice
//! keeps counting for its descendants, so a container records that count when it is created.

use api::types::core::v1::Pod;
use containerd_client::services::v1::Container;
use oci_spec::runtime::Spec;

use super::Runtime;
use super::handlers::ConfiguredHandler;
use crate::cgroups::systemd::parse_oci_path;
use crate::containerd::{RuntimeError, decode_spec, gone_is_fine};

/// The label with the OOM kills in the pod's slice before the container was created.
const OOM_BASELINE: &str = "corten.dev/pod-oom-kills";
/// The exit code after SIGKILL.
const KILLED: i32 = 137;

impl Runtime {
    /// A runtime handler, set up for the cgroup driver.
    pub(super) fn handler(&self, name: &str) -> Result<ConfiguredHandler, RuntimeError> {
        let mut configured = self.settings.handlers.current(name)?;
        if self.cgroups.uses_systemd() {
            configured.handler = configured.handler.with_systemd_cgroup();
        }
        Ok(configured)
    }

    /// Limits how long systemd waits for a container when the host shuts down. Its default, 90
    /// seconds, is the upper bound.
    pub(super) fn set_stop_timeout(&self, spec: &mut Spec, seconds: i64) {
        if self.cgroups.uses_systemd() {
            let timeout = format!("uint64 {}", seconds.clamp(1, 90) * 1_000_000);
            spec.annotations_mut()
                .get_or_insert_default()
                .insert("org.systemd.property.TimeoutStopUSec".to_owned(), timeout);
        }
    }

    /// The label that [`Self::was_oom_killed`] needs on a new container.
    pub(super) fn oom_baseline(&self, pod: &Pod) -> Option<(String, String)> {
        let slice = self.cgroups.uses_systemd().then(|| self.cgroups.group_of(pod))?;
        Some((OOM_BASELINE.to_owned(), self.cgroups.usage(&slice)?.oom_kills.to_string()))
    }

    /// Keeps the kubelet's own SIGKILL from being taken for an earlier OOM kill of a sibling.
    pub(super) async fn clear_oom_baseline(&self, id: &str) {
        if self.cgroups.uses_systemd()
            && let Err(error) =
                gone_is_fine(self.label(id, vec![(OOM_BASELINE.to_owned(), String::new())]).await)
        {
            tracing::debug!(container = id, %error, "cannot clear the OOM baseline");
        }
    }

    /// Whether the kernel's OOM killer struck in a container that has exited.
    pub(super) fn was_oom_killed(&self, container: &Container, code: i32) -> bool {
        let kills = |group: &str| self.cgroups.usage(group).map_or(0, |usage| usage.oom_kills);
        let spec = decode_spec(container);
        let Some(path) =
            spec.as_ref().and_then(|spec| spec.linux().as_ref()?.cgroups_path().as_ref()?.to_str())
        else {
            return false;
        };
        let Some((slice, scope)) = parse_oci_path(path) else { return kills(path) > 0 };
        let baseline = container.labels.get(OOM_BASELINE).and_then(|count| count.parse::<u64>().ok());
        kills(&scope) > 0 || (code == KILLED && baseline.is_some_and(|before| kills(&slice) > before))
    }
}
