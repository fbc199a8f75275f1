//! Entry point of `kube-apiserver`, for its own executable and for the multi-call one.

use crate::{CommandLine, RestoreFlags};

/// jemalloc keeps freed memory mapped, which counts against a data limit. It reads its options before
/// `main`, so under such a limit the program starts again with others.
#[cfg(feature = "jemalloc")]
fn fit_allocator_to_data_limit() {
    use std::os::unix::process::CommandExt as _;

    use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

    const VARIABLE: &str = "_RJEM_MALLOC_CONF";
    let limits = [Resource::RLIMIT_DATA, Resource::RLIMIT_AS].map(getrlimit);
    if limits.into_iter().flatten().any(|(soft, _)| soft != RLIM_INFINITY)
        && std::env::var_os(VARIABLE).is_none()
        && let Ok(program) = std::env::current_exe()
    {
        let mut command = std::process::Command::new(program);
        // If it fails, the defaults stay.
        drop(command.args(std::env::args_os().skip(1)).env(VARIABLE, "retain:false,narenas:2").exec());
    }
}

/// Runs the daemon with the process's arguments. Call it before any thread starts.
///
/// # Errors
/// Invalid flags, or what ended the daemon.
pub fn main() -> anyhow::Result<()> {
    #[cfg(feature = "jemalloc")]
    fit_allocator_to_data_limit();
    if let Some(restore) = RestoreFlags::from_arguments() {
        return restore.run();
    }
    let mut arguments = upstream_config::arguments::<CommandLine>()?;
    // As upstream, an empty word is ignored, as from an unset variable. One after a flag is its value.
    let mut follows_flag = false;
    arguments.retain(|word| {
        let is_flag = word.to_str().is_some_and(|word| word.starts_with('-') && !word.contains('='));
        std::mem::replace(&mut follows_flag, is_flag) || !word.is_empty()
    });
    let command_line: CommandLine = daemon::config::parse_from(arguments)?;
    let (common, options) = (command_line.flags.common.clone(), command_line.options.clone());
    daemon::shell::run_with_shutdown_delay(&common, options.shutdown_delay_duration, |shell| async move {
        let flags = command_line.complete(shell.clock.now())?;
        let running = crate::assemble_with(&flags, &options, &shell).await?;
        tracing::info!(address = %running.address, "serving");
        shell.ready();
        shell.shutdown.begun().await;
        running.finished().await
    })
}
