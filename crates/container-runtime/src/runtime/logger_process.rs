//! Starts and awaits the `kubelet-logger` of a container that writes to named pipes.

use std::io;
use std::path::Path;
use std::time::Duration;

use kubelet_logger::{ARGUMENT, Invocation, LoggerConfig, Pipes, lock};

/// The time for the last lines after a container's end.
const DRAIN: Duration = Duration::from_secs(5);

/// Starts a logger that outlives this process, for a plan with pipes.
///
/// # Errors
/// When it cannot be started.
pub fn start(executable: &Path, plan: &LoggerConfig) -> io::Result<()> {
    spawn(executable, &Invocation { config: plan.clone(), attach_socket: None })
}

pub(super) fn spawn(executable: &Path, invocation: &Invocation) -> io::Result<()> {
    let text = serde_json::to_string(invocation)?;
    let mut child = tokio::process::Command::new(executable)
        .args([ARGUMENT, &text])
        .current_dir("/")
        .stdin(std::process::Stdio::null())
        .stdout(std::process::Stdio::null())
        .stderr(std::process::Stdio::null())
        // Not ended with us by a signal to our group.
        .process_group(0)
        .spawn()?;
    daemon::tasks::spawn("logger", async move {
        if let Err(error) = child.wait().await {
            tracing::debug!(error = %error, "cannot wait for the logger");
        }
    });
    Ok(())
}

/// Waits until a logger has written everything, at most a moment.
pub async fn ended(pipes: &Pipes) {
    let path = pipes.lock.clone();
    let locked = tokio::task::spawn_blocking(move || lock(&path, nix::fcntl::FlockArg::LockExclusive));
    if tokio::time::timeout(DRAIN, locked).await.is_err() {
        tracing::warn!(lock = %pipes.lock.display(), "timed out waiting for the logger to exit");
    }
}
