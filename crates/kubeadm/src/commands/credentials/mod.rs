//! Replacement of credentials: renewal, revocation, and rotation of the keys that hosts share.

pub mod renewal;
pub mod revocation;
pub mod rotation;

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use daemon::Clock;

use crate::host::Host;

const NAMESPACE: &str = "kube-system";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(10);

/// Does this host's part until the process ends. `kubeadm monitor` runs it.
pub(crate) async fn maintain(host: &Host, clock: &dyn Clock, say: &dyn Fn(&str)) {
    let mut renewer = renewal::Renewer::default();
    let mut agent = rotation::Agent::default();
    tokio::join!(
        repeat(say, async || renewer.pass(host, clock, say).await),
        repeat(say, async || agent.pass(host, clock, say).await),
        repeat(say, async || {
            if has_ca_key(host) {
                revocation::synchronize(host, clock.now(), say).await?;
            }
            Ok(INTERVAL)
        }),
    );
}

/// Runs `pass`, which returns the pause before the next one. An error is reported once while it lasts.
async fn repeat(say: &dyn Fn(&str), mut pass: impl AsyncFnMut() -> anyhow::Result<Duration>) {
    let mut reported = None;
    loop {
        let outcome = pass().await;
        let failure = outcome.as_ref().err().map(|error| format!("error: {error:#}"));
        if let Some(line) = failure.as_ref().filter(|_| failure != reported) {
            say(line);
        }
        reported = failure;
        tokio::time::sleep(outcome.unwrap_or(INTERVAL)).await;
    }
}

fn has_ca_key(host: &Host) -> bool {
    host.pki.join("ca.key").exists()
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Decodes a JSON document with a `version` field, and refuses a newer one.
fn decode_versioned<T: serde::de::DeserializeOwned>(text: &str, name: &str) -> anyhow::Result<T> {
    let value: serde_json::Value =
        serde_json::from_str(text).with_context(|| format!("{name} is damaged"))?;
    let version = value["version"].as_u64().with_context(|| format!("{name} has no version"))?;
    anyhow::ensure!(
        version == VERSION,
        "{name} has version {version}, and this kubeadm knows only {VERSION}"
    );
    serde_json::from_value(value).with_context(|| format!("{name} is damaged"))
}

/// The reverse of [`decode_versioned`], for a struct.
fn encode_versioned(document: &impl serde::Serialize) -> anyhow::Result<String> {
    let mut value = serde_json::to_value(document)?;
    value["version"] = VERSION.into();
    Ok(value.to_string())
}

const VERSION: u64 = 1;
