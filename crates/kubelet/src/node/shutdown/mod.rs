//! Graceful node shutdown.
//!
//! systemd-logind is asked to wait (`systemd-inhibit`), and says when a shutdown begins
//! (`busctl monitor`): both are tools of every host that has it. Where there is none, a
//! shutdown is as sudden as ever. Who is stopped when is decided by [`turns`].

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use api::types::core::v1::Pod;
use container_runtime::pod;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;

use crate::cluster::EventMessage;
use crate::pods::worker::manager::PodManager;
use crate::verdict::Verdict;

/// Where logind's longest delay is raised. The name sorts after the drop-in of unattended-upgrades.
const LOGIND: &str = "/etc/systemd/logind.conf.d/zz-kubelet.conf";
/// Matches only logind's own signal; any local user can send logind a message of the same name.
const SHUTDOWN_SIGNAL: &str = "type='signal',sender='org.freedesktop.login1',member='PrepareForShutdown'";
/// How soon a lost connection to logind is made again.
const RETRY: Duration = Duration::from_secs(10);
/// How often it is looked whether all pods of a turn have ended.
const LOOK: Duration = Duration::from_millis(200);

/// How long pods get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Periods {
    /// All of them together.
    pub all: Duration,
    /// Of that, those that the node cannot do without, after the others.
    pub critical: Duration,
}

/// The turns in which pods are stopped, and how long each lasts.
#[must_use]
pub fn turns(pods: &[Arc<Pod>], periods: Periods) -> [(Vec<Arc<Pod>>, Duration); 2] {
    let (critical, others) = pods.iter().cloned().partition(|pod| pod::priority(pod) >= pod::SYSTEM_CRITICAL);
    [(others, periods.all.saturating_sub(periods.critical)), (critical, periods.critical)]
}

/// Whether a line of `busctl monitor` says that a shutdown begins, or that it does not
/// after all.
fn begins(line: &str) -> Option<bool> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    (message["member"] == "PrepareForShutdown").then(|| message["payload"]["data"][0].as_bool())?
}

/// Waits for the machine's end, for ever.
pub async fn follow(pods: Arc<PodManager>, periods: Periods, is_ending: watch::Sender<bool>) {
    if periods.all.is_zero() || !Path::new("/run/systemd/system").exists() {
        return;
    }
    if let Err(error) = raise_limit(periods.all).await {
        tracing::warn!(%error, "cannot raise logind's InhibitDelayMaxSec to the shutdown grace period");
    }
    loop {
        if let Err(error) = wait(&pods, periods, &is_ending).await {
            tracing::warn!(%error, "cannot watch logind for shutdowns");
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Lets logind wait as long as pods may take.
async fn raise_limit(time: Duration) -> std::io::Result<()> {
    if inhibit_delay().await.is_some_and(|limit| limit >= time) {
        return Ok(());
    }
    let text = format!("[Login]\nInhibitDelayMaxSec={}\n", time.as_secs());
    if let Some(directory) = Path::new(LOGIND).parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(LOGIND, text)?;
    let status =
        Command::new("systemctl").args(["kill", "--signal=HUP", "systemd-logind.service"]).status().await?;
    if status.success() { Ok(()) } else { Err(std::io::Error::other(format!("systemctl kill: {status}"))) }
}

/// logind's current `InhibitDelayMaxSec`.
async fn inhibit_delay() -> Option<Duration> {
    let manager = ["org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"];
    let mut command = Command::new("busctl");
    command.args(["--system", "get-property"]).args(manager).arg("InhibitDelayMaxUSec");
    let reply = String::from_utf8(command.output().await.ok()?.stdout).ok()?;
    reply.trim().strip_prefix("t ")?.parse().ok().map(Duration::from_micros)
}

/// A command that ends when its standard input closes. The kubelet's unit does not kill child processes,
/// and an inhibitor that outlived a killed kubelet would delay every shutdown to the limit.
fn child_command(program: &str) -> Command {
    const SCRIPT: &str = r#"exec 3<&0; (read -r _ <&3; kill $$) >/dev/null 2>&1 & exec "$@" </dev/null"#;
    let mut command = Command::new("sh");
    command.args(["-c", SCRIPT, "sh", program]).stdin(Stdio::piped()).kill_on_drop(true);
    command
}

fn inhibit() -> std::io::Result<Child> {
    child_command("systemd-inhibit")
        .args([
            "--what=shutdown",
            "--mode=delay",
            "--who=kubelet",
            "--why=Pods are being stopped",
            "sleep",
            "infinity",
        ])
        .spawn()
}

async fn wait(
    pods: &Arc<PodManager>,
    periods: Periods,
    is_ending: &watch::Sender<bool>,
) -> std::io::Result<()> {
    let mut monitor = child_command("busctl")
        .args(["--system", "--json=short", "monitor", "--match", SHUTDOWN_SIGNAL])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let Some(output) = monitor.stdout.take() else { return Ok(()) };
    let mut lock = Some(inhibit()?);
    let mut lines = BufReader::new(output).lines();
    while let Some(line) = lines.next_line().await? {
        match begins(&line) {
            Some(true) => {
                tracing::warn!("the node is shutting down");
                set(pods, is_ending, true);
                stop(pods, periods).await;
                // Given back, it lets the machine go on.
                if let Some(mut lock) = lock.take() {
                    lock.kill().await?;
                }
            }
            Some(false) => {
                tracing::info!("node shutdown was cancelled");
                set(pods, is_ending, false);
                lock = Some(inhibit()?);
            }
            None => {}
        }
    }
    Ok(())
}

fn set(pods: &PodManager, is_ending: &watch::Sender<bool>, value: bool) {
    pods.tools().allocations.change_node(|node| node.is_shutting_down = value);
    is_ending.send_replace(value);
    pods.tools().cluster.tell_node(&pods.tools().allocations.node().name, event(value));
}

/// The Node's Event for a shutdown or its cancellation.
fn event(is_shutting_down: bool) -> EventMessage {
    let change = if is_shutting_down { "event" } else { "cancellation" };
    let message = format!("Shutdown manager detected shutdown {change}");
    EventMessage { is_warning: false, ..EventMessage::warning("Shutdown", message) }
}

/// Stops all pods, turn by turn.
async fn stop(pods: &PodManager, periods: Periods) {
    let running = || pods.list().into_iter().filter(|(_, shown)| shown.observed.running().next().is_some());
    // A Pod that is pending or backs off would otherwise start a container during the shutdown.
    let active = pods
        .list()
        .into_iter()
        .filter(|(_, shown)| !matches!(shown.status.phase.as_deref(), Some("Succeeded" | "Failed")));
    let all: Vec<Arc<Pod>> = active.map(|(pod, _)| pod).collect();
    for (turn, time) in turns(&all, periods) {
        let seconds = i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
        let ids: Vec<String> = turn.iter().map(|pod| pod::id(pod).uid).collect();
        ids.iter().for_each(|uid| pods.evict(uid, Verdict::shutdown(seconds)));
        let ended = async {
            // CSI drivers are critical Pods, and must unmount these volumes before their own turn.
            while running().any(|(pod, _)| ids.contains(&pod::id(&pod).uid))
                || ids.iter().any(|uid| pods.tools().volumes.has_volumes(uid))
            {
                tokio::time::sleep(LOOK).await;
            }
        };
        if tokio::time::timeout(time, ended).await.is_err() {
            tracing::warn!("Pods are still running after the shutdown grace period");
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_child_ends_with_its_standard_input() {
        let mut child = child_command("sleep").arg("1000").spawn().expect("starts");
        drop(child.stdin.take());
        let status = tokio::time::timeout(Duration::from_secs(30), child.wait()).await.expect("ends");
        assert!(status.expect("a status").code().is_none());
    }

    #[test]
    fn critical_pods_stop_last() {
        let pod = |name: &str, priority: i32| -> Arc<Pod> {
            let pod = json!({"metadata": {"name": name, "uid": name}, "spec": {"priority": priority}});
            Arc::new(serde_json::from_value(pod).expect("a pod"))
        };
        let pods = [pod("dns", 2_000_000_000), pod("web", 0), pod("db", 1000)];
        let periods = Periods { all: Duration::from_secs(30), critical: Duration::from_secs(10) };
        let turns = turns(&pods, periods).map(|(pods, time)| {
            (pods.iter().map(|pod| pod::id(pod).name).collect::<Vec<_>>().join(" "), time.as_secs())
        });
        assert_eq!(turns, [("web db".to_owned(), 20), ("dns".to_owned(), 10)]);
    }

    #[test]
    fn what_logind_says() {
        let line = |member: &str, value: bool| {
            json!({"type": "signal", "member": member, "payload": {"type": "b", "data": [value]}}).to_string()
        };
        assert_eq!(begins(&line("PrepareForShutdown", true)), Some(true));
        assert_eq!(begins(&line("PrepareForShutdown", false)), Some(false));
        assert_eq!(begins(&line("PrepareForSleep", true)), None);
        assert_eq!(begins("Monitoring bus message stream."), None);
    }

    #[test]
    fn a_shutdown_and_its_cancellation_are_normal_events() {
        for (is_shutting_down, ending) in [(true, "shutdown event"), (false, "shutdown cancellation")] {
            let EventMessage { is_warning, reason, message, .. } = event(is_shutting_down);
            assert_eq!((is_warning, &*reason), (false, "Shutdown"));
            assert!(message.ends_with(ending), "{message}");
        }
    }
}
