//! Lifecycle hooks: `postStart` and `preStop`.

use std::time::Duration;

use api::types::core::v1::LifecycleHandler;
use container_runtime::pod::PodId;
use container_runtime::runtime::Runtime;
use container_runtime::runtime::exec::Outcome;

use crate::pods::probes::check::out_of_time;
use crate::pods::probes::http_get;
use crate::pods::probes::target::Target;

/// Runs a hook within a time.
///
/// # Errors
/// What went wrong, as upstream says it.
pub async fn run(
    runtime: &Runtime,
    hook: &LifecycleHandler,
    target: &Target<'_>,
    limit: Duration,
    pod: &PodId,
) -> Result<(), String> {
    let whose = format!("for Container {:?} in Pod {:?} failed", target.specification.name, pod.full_name());
    if let Some(exec) = &hook.exec {
        let command = exec.command.as_deref().unwrap_or_default();
        let ended = runtime.exec_to_end(target.container, command, limit).await;
        let why = match ended {
            Ok(Outcome { code: Some(0), .. }) => return Ok(()),
            Ok(Outcome { code: None, .. }) => format!("{}, message: \"\"", out_of_time(command, limit)),
            Ok(Outcome { code: Some(code), output }) => format!(
                "command '{}' exited with {code}: , message: {:?}",
                command.join(" "),
                String::from_utf8_lossy(&output)
            ),
            Err(error) => format!("{}, message: \"\"", api::text::chain(&error)),
        };
        return Err(format!("Exec lifecycle hook ([{}]) {whose} - error: {why}", command.join(" ")));
    }
    let work = async {
        if let Some(http) = &hook.http_get {
            let path = http.path.as_deref().unwrap_or_default();
            let called = http_get::call(http, target).await;
            called.map_err(|why| format!("HTTP lifecycle hook ({path}) {whose} - error: {why}"))
        } else if let Some(sleep) = &hook.sleep {
            tokio::time::sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or_default())).await;
            Ok(())
        } else {
            Err("Cannot run handler: invalid handler".to_owned())
        }
    };
    let late = || Err(format!("Lifecycle hook {whose} - error: timed out after {limit:?}"));
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| late())
}
