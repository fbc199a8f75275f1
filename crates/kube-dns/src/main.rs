//! `kube-dns`.

use kube_dns::command_line::CommandLine;

fn main() -> anyhow::Result<()> {
    let command_line: CommandLine = daemon::config::parse_from(upstream_config::arguments::<CommandLine>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = command_line.flags.common.clone();
    daemon::run(&common, |shell| async move {
        kube_dns::app::assemble_with(&command_line, &shell).await?.finished().await
    })
}
