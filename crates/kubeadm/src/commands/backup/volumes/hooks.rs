//! Commands that run in a Pod before and after its volumes are saved, named by its annotations.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::Pod;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::Command;

use super::restic::last_lines;
use crate::host::Host;

const PREFIX: &str = "backup.corten.dev/";
pub(super) const PRE: &str = "pre-hook";
pub(super) const POST: &str = "post-hook";
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(30);
/// The bytes at the end of a hook's standard error that are kept.
const KEPT_OUTPUT: usize = 1024;

/// Whether a Pod runs and has a hook. The volumes of other Pods are saved as they are.
pub(super) fn has_any(pod: &Pod) -> bool {
    let is_running = pod.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Running");
    is_running && [PRE, POST].iter().any(|hook| annotation(pod, hook).is_some())
}

/// Runs [`PRE`] or [`POST`]. Returns whether the Pod has that hook.
pub(super) async fn run(host: &Host, pod: &Pod, hook: &str, max_timeout: Duration) -> anyhow::Result<bool> {
    let Some(text) = annotation(pod, hook) else { return Ok(false) };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let failed = || format!("the {hook} of the Pod {namespace}/{name} failed");
    let timeout = annotation(pod, "hook-timeout").map_or(Some(DEFAULT_TIMEOUT), api::duration::parse);
    let timeout = timeout.context("its hook-timeout is not a duration").with_context(failed)?;
    let limit = if timeout > max_timeout { "the schedule's --max-hook-timeout" } else { "its hook-timeout" };
    let timeout = timeout.min(max_timeout);
    let mut command = Command::new(host.program("kubectl")?);
    command.arg("exec").arg("--kubeconfig").arg(host.kubeconfig("super-admin.conf"));
    command.arg(format!("--namespace={namespace}")).arg(name);
    command.args(annotation(pod, "hook-container").map(|container| format!("--container={container}")));
    command.arg("--").args(arguments(text));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("cannot run kubectl")?;
    let stderr = child.stderr.take().context("kubectl has no standard error")?;
    let ended = tokio::time::timeout(timeout, async { tokio::try_join!(child.wait(), tail(stderr)) }).await;
    let too_slow = || format!("{}: it exceeded {limit} of {}", failed(), api::duration::format(timeout));
    let (status, errors) = ended.ok().with_context(too_slow)?.with_context(failed)?;
    ensure!(status.success(), "{}: {}", failed(), last_lines(&errors));
    Ok(true)
}

/// Reads a stream to its end, in bounded memory.
async fn tail(mut stream: impl AsyncRead + Unpin) -> io::Result<String> {
    let (mut kept, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    while let length @ 1.. = stream.read(&mut buffer).await? {
        kept.extend_from_slice(&buffer[..length]);
        kept.drain(..kept.len().saturating_sub(KEPT_OUTPUT));
    }
    Ok(String::from_utf8_lossy(&kept).into_owned())
}

fn annotation<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(&format!("{PREFIX}{name}")).map(String::as_str)
}

/// A JSON array is run as it is, for images without a shell. Anything else is a script that ends at an error.
fn arguments(text: &str) -> Vec<String> {
    serde_json::from_str(text).unwrap_or_else(|_| ["sh", "-ec", text].map(str::to_owned).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_end_of_a_hooks_output_is_kept() {
        let kept = tail(tokio::io::repeat(b'x').take(1 << 20).chain(&b"no room"[..])).await.unwrap();
        assert!(kept.len() == KEPT_OUTPUT && kept.ends_with("xno room"), "{kept}");
    }

    #[test]
    fn a_hook_is_a_script_or_an_array() {
        assert_eq!(arguments(r#"["/dump", "--all"]"#), ["/dump", "--all"]);
        assert_eq!(arguments("[ -d /data ] && sync"), ["sh", "-ec", "[ -d /data ] && sync"]);
    }
}
