//! `kube-scheduler`.

use scheduler::config::Settings;

fn main() -> anyhow::Result<()> {
    let settings = Settings::parse()?;
    client::observe_requests(daemon::metrics::api_request);
    let common = settings.flags.serving.shell_flags(&settings.flags.common);
    daemon::run(
        &common,
        |shell| async move { scheduler::assemble(&settings, &shell).await?.finished().await },
    )
}
