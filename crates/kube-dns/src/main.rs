//! `kube-dns`.

use kube_dns::flags::Flags;

fn main() -> anyhow::Result<()> {
    let flags: Flags = daemon::config::parse_from(upstream_config::arguments::<Flags>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = flags.common.clone();
    daemon::run(
        &common,
        |shell| async move { kube_dns::app::assemble(&flags, &shell).await?.finished().await },
    )
}
