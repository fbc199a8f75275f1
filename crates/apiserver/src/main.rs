//! `kube-apiserver`.

use apiserver::CommandLine;
use apiserver::storage::backend::RestoreFlags;

/// See docs/decisions/0013.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
#[cfg(feature = "jemalloc")]
#[expect(unsafe_code, reason = "jemalloc reads its options from this pointer to a C string")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 48] = b"background_thread:true,max_background_threads:1\0";

fn main() -> anyhow::Result<()> {
    if let Some(restore) = RestoreFlags::from_arguments() {
        return restore.run();
    }
    let command_line: CommandLine = daemon::config::parse_from(upstream_config::arguments::<CommandLine>()?)?;
    let (common, options) = (command_line.flags.common.clone(), command_line.options.clone());
    daemon::shell::run_with_shutdown_delay(&common, options.shutdown_delay_duration, |shell| async move {
        let flags = command_line.complete(shell.clock.now())?;
        let running = apiserver::assemble_with(&flags, &options, &shell).await?;
        tracing::info!(address = %running.address, "serving");
        shell.ready();
        shell.shutdown.begun().await;
        running.finished().await
    })
}
