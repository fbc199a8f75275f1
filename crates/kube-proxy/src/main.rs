//! `kube-proxy`.

use kube_proxy::command_line::CommandLine;

fn main() -> anyhow::Result<()> {
    kube_proxy::memory::share_one_arena();
    let command_line: CommandLine = daemon::config::parse_from(upstream_config::arguments::<CommandLine>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = command_line.flags.common.clone();
    daemon::run(&common, |shell| async move { kube_proxy::app::run(&command_line, &shell).await })
}
