//! The data that an old key signed or encrypted: tokens in Pods and Secrets, and the Secrets themselves.

use anyhow::{Context as _, ensure};
use api::Reason;
use api::types::core::v1::{Pod, Secret, ServiceAccount};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use client::{Client, ListOptions, Patch, Target, WriteOptions};
use serde_json::{Value, json};

use crate::host::Host;

const PAGE: u64 = 200;
/// The lifetime that the token controller requests; such a token ends with its Secret.
const SECRET_TOKEN_SECONDS: i64 = 1 << 32;

/// Makes the kubelet renew the projected tokens of another key at its next sync. Fails until none is left.
pub(super) async fn refresh_pod_tokens(
    host: &Host,
    client: &Client,
    node: &str,
    key_id: &str,
) -> anyhow::Result<()> {
    let fields = format!("spec.nodeName={node},status.phase!=Succeeded,status.phase!=Failed");
    let pods = client.list::<Pod>(&ListOptions { fields, ..ListOptions::default() }).await;
    let mut pods = pods.context("cannot list this node's Pods")?.items;
    pods.retain(|pod| pod.metadata.deletion_timestamp.is_none() && expire_tokens(host, pod, key_id));
    let name = |pod: &Pod| api::ObjectKey::of(pod).to_string();
    let names: Vec<String> = pods.iter().take(5).map(name).collect();
    ensure!(pods.is_empty(), "{} Pods still have old tokens, among them {}", pods.len(), names.join(", "));
    Ok(())
}

/// Deletes the kubelet's note of the renewal time for each volume with an old token. Returns whether there is one.
fn expire_tokens(host: &Host, pod: &Pod, key_id: &str) -> bool {
    let directory = host.kubelet.join("pods").join(pod.metadata.uid.as_deref().unwrap_or_default());
    let mut has_old_token = false;
    for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
        let files = directory.join("volumes/kubernetes.io~projected").join(&volume.name);
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let mut tokens = sources.filter_map(|source| {
            std::fs::read(files.join(&source.service_account_token.as_ref()?.path)).ok()
        });
        if tokens.any(|token| !is_signed_by(&token, key_id)) {
            // It is gone already from the second pass on.
            let _ = std::fs::remove_file(directory.join("tokens").join(&volume.name));
            has_old_token = true;
        }
    }
    has_old_token
}

fn is_signed_by(token: &[u8], key_id: &str) -> bool {
    let header =
        token.split(|byte| *byte == b'.').next().and_then(|part| BASE64_URL_SAFE_NO_PAD.decode(part).ok());
    header
        .and_then(|json| serde_json::from_slice::<Value>(&json).ok())
        .is_some_and(|header| header["kid"] == key_id)
}

/// Replaces the tokens of another key in Secrets, and returns their number. No Secret is ever without a token.
pub(super) async fn refresh_secret_tokens(client: &Client, key_id: &str) -> anyhow::Result<usize> {
    let fields = "type=kubernetes.io/service-account-token".to_owned();
    let mut secrets = client.list::<Secret>(&ListOptions { fields, ..ListOptions::default() }).await?.items;
    secrets.retain(|secret| {
        let token = secret.data.as_ref().and_then(|data| data.get("token"));
        secret.metadata.deletion_timestamp.is_none()
            && token.is_some_and(|token| !token.0.is_empty() && !is_signed_by(&token.0, key_id))
    });
    for secret in &secrets {
        let name = api::ObjectKey::of(secret);
        replace_token(client, secret)
            .await
            .with_context(|| format!("cannot replace the token in the Secret {name}"))?;
    }
    Ok(secrets.len())
}

async fn replace_token(client: &Client, secret: &Secret) -> anyhow::Result<()> {
    let (key, metadata) = (api::ObjectKey::of(secret), &secret.metadata);
    let account = metadata.annotations.as_ref().and_then(|all| all.get("kubernetes.io/service-account.name"));
    let account = client::verbs::target::<ServiceAccount>(
        &key.namespace,
        account.context("it names no ServiceAccount")?,
    );
    let bound = json!({"apiVersion": "v1", "kind": "Secret", "name": metadata.name, "uid": metadata.uid});
    let request = json!({
        "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest",
        "spec": {"audiences": [], "expirationSeconds": SECRET_TOKEN_SECONDS, "boundObjectRef": bound},
    });
    let target = Target { subresource: "token".to_owned(), ..account };
    let answer =
        client.create_json(target, request.to_string().into_bytes().into(), &WriteOptions::default()).await?;
    let answer: Value = serde_json::from_slice(&answer.json)?;
    let token = answer["status"]["token"].as_str().context("the TokenRequest has no token")?;
    let patch = Patch::Merge(json!({"data": {"token": BASE64_STANDARD.encode(token)}}));
    client.patch::<Secret>(&key.namespace, &key.name, &patch).await?;
    Ok(())
}

/// Writes every Secret without a change, which encrypts it again if its key is not the first. Returns their number.
pub(super) async fn rewrite_secrets(client: &Client) -> anyhow::Result<usize> {
    let mut options = ListOptions { limit: PAGE, ..ListOptions::default() };
    // All names first: a continue token may expire while the Secrets are written.
    let mut keys = Vec::new();
    loop {
        let page = client.list::<Secret>(&options).await.context("cannot list the Secrets")?;
        keys.extend(page.items.iter().map(api::ObjectKey::of));
        if page.continue_token.is_empty() {
            break;
        }
        options.continue_token = page.continue_token;
    }
    for key in &keys {
        match client.patch::<Secret>(&key.namespace, &key.name, &Patch::Merge(json!({}))).await {
            Err(status) if status.reason != Reason::NotFound => {
                return Err(status).with_context(|| format!("cannot encrypt the Secret {key} again"));
            }
            _ => {}
        }
    }
    Ok(keys.len())
}
