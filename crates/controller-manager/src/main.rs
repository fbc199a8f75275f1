//! `kube-controller-manager`.

use controller_manager::flags::Flags;

fn main() -> anyhow::Result<()> {
    let flags: Flags = daemon::config::parse_from(upstream_config::arguments::<Flags>()?)?;
    client::observe_requests(daemon::metrics::api_request);
    let common = flags.serving.shell_flags(&flags.common);
    daemon::run(&common, |shell| controller_manager::run(flags, shell))
}
