//! The whole daemon against a real API server: it waits for the lease, leads,
//! and gives the lease up when told to stop.

use api::types::coordination::v1::Lease;
use api::types::core::v1::{Namespace, ServiceAccount};
use clap::Parser as _;
use controller_manager::flags::Flags;
use daemon::Shell;
use testkit::{ControlPlane, eventually};

async fn holder(client: &client::Client) -> Option<String> {
    let lease = client.find::<Lease>("kube-system", "kube-controller-manager").await.ok()??;
    lease.spec?.holder_identity
}

async fn lose_and_regain_the_lease(client: &client::Client) -> anyhow::Result<()> {
    let hand_to = async |holder: &str| {
        let patch = client::Patch::Merge(serde_json::json!({"spec": {"holderIdentity": holder}}));
        client.patch::<Lease>("kube-system", "kube-controller-manager", &patch).await
    };
    // A leader gives each new Namespace a ServiceAccount.
    for attempt in 0..30 {
        hand_to(&format!("another-{attempt}")).await?;
        let name = format!("namespace-{attempt}");
        client
            .create::<Namespace>(&serde_json::from_value(serde_json::json!({"metadata": {"name": name}}))?)
            .await?;
        let has_account = || async { client.get::<ServiceAccount>(&name, "default").await.is_ok() };
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        if !has_account().await {
            hand_to("").await?;
            return eventually("it acts on what it missed", has_account).await;
        }
    }
    anyhow::bail!("it goes on acting without the Lease")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_is_held_while_it_runs_and_given_up_at_the_end() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let client = plane.admin()?;
    let session = plane.session("system:kube-controller-manager", &[])?;
    let (certificate, key) = session.identity.expect("a certificate");
    let file = |name: &str, content: &[u8]| -> anyhow::Result<std::path::PathBuf> {
        let path = plane.folder().join(name);
        std::fs::write(&path, content)?;
        Ok(path)
    };
    let ca = file("ca.pem", &session.trust.authority().expect("a CA").read()?)?;
    let certificate = file("user.pem", &certificate.read()?)?;
    let key = file("user.key", &key.read()?)?;
    let config = serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": {"server": plane.server(), "certificate-authority": ca}}],
        "users": [{"name": "u", "user": {"client-certificate": certificate, "client-key": key}}],
    });
    let kubeconfig = file("kubeconfig", config.to_string().as_bytes())?;
    let flags = Flags::try_parse_from(["x".into(), "--kubeconfig".into(), kubeconfig.into_os_string()])?;

    let shell = Shell::quiet();
    let running = daemon::tasks::spawn("daemon", controller_manager::run(flags, shell.clone()));
    eventually("it leads", || async { holder(&client).await.is_some_and(|holder| !holder.is_empty()) })
        .await?;
    eventually("it acts", || async { client.get::<ServiceAccount>("default", "default").await.is_ok() })
        .await?;
    assert!(shell.health.metrics_text().contains("workqueue_depth"));
    lose_and_regain_the_lease(&client).await?;
    shell.shutdown.begin();
    running.await??;
    assert_eq!(holder(&client).await.unwrap_or_default(), "", "the lease is free for another");
    Ok(())
}
