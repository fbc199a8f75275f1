//! Revoked client certificates, and the binding whose deletion revokes `admin.conf`.

use std::time::Duration;

use api::Reason;
use api::types::core::v1::Namespace;
use api::types::rbac::v1::ClusterRoleBinding;
use client::{Client, DeleteOptions, Material, Session};
use daemon::{Clock as _, SystemClock};
use http_body_util::BodyExt as _;
use kubeadm::commands::init::ensure_roles;
use kubeadm::pki::{Pair, Subject, bundle};
use serde_json::json;
use testkit::{ControlPlane, Rest, holds, poll};

const TIMEOUT: Duration = Duration::from_secs(30);
const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";

async fn is_refused(plane: &ControlPlane, pair: &Pair) -> anyhow::Result<bool> {
    let session = plane.session_with(Some(pair.clone()), None);
    let by_rest = Rest::new(&session)?.get("/api/v1/namespaces/default").await?.code == 401;
    let by_grpc = Client::new(&session, "test")?.get::<Namespace>("", "default").await;
    assert_eq!(by_grpc.is_err_and(|status| status.reason == Reason::Unauthorized), by_rest);
    Ok(by_rest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_certificate_is_refused_by_every_server_and_its_watch_ends() -> anyhow::Result<()> {
    let first = ControlPlane::start().await?;
    let mut second = first.join().await?;
    let issue = || first.authority().issue(&Subject::client("jane", &["system:masters"]), SystemClock.now());
    let (leaked, other) = (issue()?, issue()?);
    let mut watches = Vec::new();
    for plane in [&first, &second] {
        assert!(!is_refused(plane, &leaked).await?);
        let rest = Rest::new(&plane.session_with(Some(leaked.clone()), None))?;
        let watch = rest.open(http::Method::GET, "/api/v1/secrets?watch=true", &[], "").await?;
        assert_eq!(watch.status(), 200);
        watches.push((rest, watch.into_body()));
    }

    let id = bundle::certificate_id(&leaked.certificate)?;
    let list = json!({"metadata": {"name": client::revocation::CONFIG_MAP}, "data": {id: "jane"}});
    assert_eq!(first.rest()?.post(MAPS, &list).await?.code, 201);
    for (_client, watch) in watches {
        assert!(tokio::time::timeout(TIMEOUT, watch.collect()).await?.is_err(), "the connection is cut");
    }
    for plane in [&first, &second] {
        assert!(is_refused(plane, &leaked).await? && !is_refused(plane, &other).await?);
    }
    second.restart().await?;
    poll("the restarted server refuses it", TIMEOUT, async || holds(is_refused(&second, &leaked).await?))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_client_uses_its_renewed_certificate_after_the_old_one_expires() -> anyhow::Result<()> {
    let (plane, directory) = (ControlPlane::start().await?, tempfile::tempdir()?);
    let file = directory.path().join("client.pem");
    let renew = |lifetime| -> anyhow::Result<()> {
        let subject = Subject::client("jane", &["system:masters"]);
        let pair = plane.authority().issue_for(&subject, SystemClock.now(), lifetime)?;
        Ok(std::fs::write(&file, pair.certificate + &pair.key)?)
    };
    renew(Some(Duration::from_secs(2)))?;
    let identity = Some((Material::File(file.clone()), Material::File(file.clone())));
    let client = Client::new(&Session { identity, ..plane.session_with(None, None) }, "test")?;
    poll("the certificate expires", TIMEOUT, async || {
        let answer = client.get::<Namespace>("", "default").await;
        holds(answer.is_err_and(|status| status.reason == Reason::Unauthorized))
    })
    .await?;
    renew(None)?;
    poll("the renewed one is used", TIMEOUT, async || {
        holds(client.get::<Namespace>("", "default").await.is_ok())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_deleted_binding_of_admin_conf_stays_deleted() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, name) = (plane.admin()?, "kubeadm:cluster-admins");
    ensure_roles(&client).await?;
    assert_eq!(plane.rest()?.post(MAPS, &json!({"metadata": {"name": "kubeadm-config"}})).await?.code, 201);
    client.delete::<ClusterRoleBinding>("", name, &DeleteOptions::default()).await?;
    ensure_roles(&client).await?;
    assert!(client.find::<ClusterRoleBinding>("", name).await?.is_none());
    Ok(())
}
