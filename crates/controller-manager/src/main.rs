//! `kube-controller-manager`.

use controller_manager::CommandLine;

/// See docs/decisions/0013.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;
#[cfg(feature = "jemalloc")]
#[expect(unsafe_code, reason = "jemalloc reads its options from this pointer to a C string")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_OPTIONS: &[u8; 48] = b"background_thread:true,max_background_threads:1\0";

fn main() -> anyhow::Result<()> {
    let command_line: CommandLine = daemon::config::parse_from(upstream_config::arguments::<CommandLine>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = command_line.flags.serving.shell_flags(&command_line.flags.common);
    daemon::run(&common, |shell| controller_manager::run_command_line(command_line, shell))
}
