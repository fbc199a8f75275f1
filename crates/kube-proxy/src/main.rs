//! `kube-proxy`.

use kube_proxy::flags::Flags;

fn main() -> anyhow::Result<()> {
    kube_proxy::memory::share_one_arena();
    let flags: Flags = daemon::config::parse_from(upstream_config::arguments::<Flags>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = flags.common.clone();
    daemon::run(&common, |shell| async move { kube_proxy::app::assemble(&flags, &shell).await })
}
