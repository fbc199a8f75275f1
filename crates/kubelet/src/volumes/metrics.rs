//! Metrics of volume operations, and the desired and actual numbers of volumes.

use std::collections::HashMap;
use std::time::Duration;

use api::types::core::v1::Volume;
use daemon::metrics::{Counters, Gauges, Histograms};
use parking_lot::Mutex;

static DURATION: Histograms<3> = Histograms::seconds(
    "storage_operation_duration_seconds",
    "Duration of volume operations",
    ["volume_plugin", "operation_name", "status"],
);
static ERRORS: Counters<2> = Counters::new(
    "storage_operation_errors",
    "Failed volume operations",
    ["volume_plugin", "operation_name"],
);
static VOLUMES: Gauges<2> = Gauges::new(
    "volume_manager_total_volumes",
    "Volumes that Pods need, and those that are set up",
    ["plugin_name", "state"],
);

/// Each volume's plugin and whether it is set up, by Pod UID and volume name.
#[derive(Default)]
pub(super) struct VolumeMetrics(Mutex<HashMap<String, HashMap<String, (String, bool)>>>);

impl VolumeMetrics {
    /// Records an attempt to set up a volume. Periodic refreshes count only if they fail.
    pub(super) fn mounted(&self, uid: &str, volume: &Volume, succeeded: bool, took: Duration) {
        let mut pods = self.0.lock();
        let (plugin, is_mounted) =
            pods.entry(uid.to_owned()).or_default().entry(volume.name.clone()).or_insert_with(|| {
                let plugin = plugin_name(volume);
                VOLUMES.with([&plugin, "desired_state_of_world"]).inc();
                (plugin, false)
            });
        if *is_mounted && succeeded {
            return;
        }
        *is_mounted |= succeeded;
        VOLUMES.with([plugin, "actual_state_of_world"]).inc_by(succeeded.into());
        ERRORS.with([plugin, "volume_mount"]).inc_by((!succeeded).into());
        DURATION
            .with([plugin, "volume_mount", if succeeded { "success" } else { "fail-unknown" }])
            .observe(took.as_secs_f64());
    }

    pub(super) fn removed(&self, uid: &str) {
        for (plugin, is_mounted) in self.0.lock().remove(uid).unwrap_or_default().into_values() {
            VOLUMES.with([&plugin, "desired_state_of_world"]).dec();
            VOLUMES.with([&plugin, "actual_state_of_world"]).dec_by(is_mounted.into());
        }
    }
}

/// Upstream's plugin names, except that all PersistentVolumeClaims share one.
fn plugin_name(volume: &Volume) -> String {
    let sources = [
        (volume.empty_dir.is_some(), "empty-dir"),
        (volume.host_path.is_some(), "host-path"),
        (volume.csi.is_some(), "csi"),
        (volume.nfs.is_some(), "nfs"),
        (volume.iscsi.is_some(), "iscsi"),
        (volume.fc.is_some(), "fc"),
        (volume.image.is_some(), "image"),
        (volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some(), "persistent-volume-claim"),
    ];
    let name = sources.into_iter().find_map(|(is_set, name)| is_set.then_some(name));
    format!(
        "kubernetes.io/{}",
        name.or_else(|| Some(super::projected::source(volume)?.0)).unwrap_or("unknown")
    )
}
