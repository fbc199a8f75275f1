//! `kubeadm certs revoke`: adds a client certificate to the list that [`client::revocation`] describes.
//!
//! Every control plane keeps a copy of the list and adds missing entries again, so that the restore of an
//! earlier backup does not bring a revoked certificate back.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use api::Reason;
use api::metav1::ObjectMeta;
use api::types::core::v1::ConfigMap;
use client::revocation::{CONFIG_MAP, NAMESPACE};
use client::{Client, Material, Patch, Session};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{REQUEST_TIMEOUT, decode_versioned, encode_versioned, has_ca_key, read};
use crate::commands::certs;
use crate::host::{Host, installation};
use crate::pki::{Folder, Subject, bundle, certificate, write_secret};

/// The start of a client certificate's `credential-id` in the audit log.
const FINGERPRINT_PREFIX: &str = "X509SHA256=";

/// Notes by digest.
type Entries = BTreeMap<String, String>;

#[derive(Default, Deserialize, Serialize)]
struct LocalCopy {
    revoked: Entries,
}

/// Revokes a certificate, given as a PEM file, a kubeconfig, a name from `check-expiration`, its ID, or its
/// `credential-id`. If this host uses the certificate, it gets a new one.
///
/// # Errors
/// It is no client certificate of this cluster, or an API server runs a release that cannot refuse it.
pub async fn revoke(host: &Host, target: &str, now: Timestamp, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    ensure!(has_ca_key(host), "this host does not have the CA's key; run this command on a control plane");
    let (id, note) = identify(host, target, say)?;
    let session = own_session(host, now)?;
    let client = connect(&session)?;
    let members = client.members().await.context("cannot list the API servers")?;
    // Renewal comes first, because a store member whose certificate is refused serves no request. The copy
    // comes before that, so that an interruption cannot lose the old certificate's ID.
    let lock = installation::lock(host)?;
    let revoked = extend_copy(host, Entries::from([(id.clone(), note.clone())]))?;
    let renewed = renew_revoked(host, &revoked, now, say).await;
    drop(lock);
    add(&client, revoked)
        .await
        .context("cannot list the certificate yet; kubeadm-monitor.service on this host keeps trying")?;
    renewed.context("the certificate is revoked, but this host still uses it")?;
    let mut earlier = Vec::new();
    for member in members {
        let server = format!("https://{}", member.address);
        let client = connect(&Session { server, servers_file: None, ..session.clone() })?;
        let confirmed = async { client.store_report().await.and(listed(&client).await) };
        match tokio::time::timeout(REQUEST_TIMEOUT, confirmed).await {
            Ok(Ok(entries)) if entries.contains_key(&id) => {}
            Ok(Err(status)) if status.reason == Reason::NotFound => earlier.push(member.name),
            _ => say(&format!(
                "\t[WARNING Revocation]: {} did not confirm; it refuses the certificate once it has caught up",
                member.name
            )),
        }
    }
    ensure!(
        earlier.is_empty(),
        "the certificate is listed, but an earlier release still accepts it on {}; there, run: kubeadm upgrade apply",
        earlier.join(", ")
    );
    say(&format!("revoked {id} ({note})"));
    Ok(())
}

/// Makes the cluster's list and this host's copy equal, and renews this host's revoked certificates.
pub(super) async fn synchronize(host: &Host, now: Timestamp, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let merged = merge_copy(host, now).await;
    let revoked = extend_copy(host, Entries::new())?;
    if !revoked.is_empty()
        && let Some(_lock) = installation::try_lock(host)
    {
        renew_revoked(host, &revoked, now, say).await?;
    }
    merged
}

/// The digest to list, and its note.
fn identify(host: &Host, target: &str, say: &dyn Fn(&str)) -> anyhow::Result<(String, String)> {
    let digest = target.strip_prefix(FINGERPRINT_PREFIX).unwrap_or(target);
    if digest.len() == 64 && digest.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        if digest != target {
            say(
                "\t[WARNING Revocation]: the holder can give a certificate another fingerprint; if you have its \
                 file or ID, revoke that too",
            );
        }
        say(
            "\t[WARNING Revocation]: kubeadm cannot tell whether a certificate has this digest; check it for typos",
        );
        return Ok((digest.to_ascii_lowercase(), "given by its digest".to_owned()));
    }
    let pem = if Path::new(target).is_file() {
        certificate_in(Path::new(target))?
    } else {
        let held = certs::named(host, target);
        held.with_context(|| format!("{target:?} is neither a file nor a certificate's ID"))?.pem().to_owned()
    };
    let first =
        bundle::certificates(&pem).next().with_context(|| format!("{target} holds no certificate"))?;
    // A certificate with SANs that kubeadm never issues, such as an email address, can be revoked too.
    let facts = certificate::read(first).ok();
    ensure!(
        facts.as_ref().is_none_or(|facts| !facts.is_authority) && !is_own_server(host, first),
        "{target} is not a client certificate; to replace it everywhere: kubeadm certs rotate ca"
    );
    let authorities = read(&host.pki.join("ca.crt"))? + &read(&host.pki.join("front-proxy-ca.crt"))?;
    ensure!(bundle::issuer(first, &authorities).is_some(), "this cluster's CA did not issue {target}");
    if facts.as_ref().is_some_and(|facts| facts.subject.name == "kube-apiserver-kubelet-client") {
        say("\t[WARNING Revocation]: kubelets still accept this certificate; run: kubeadm certs rotate ca");
    }
    let note = facts.map(|facts| format!("{}, expires {}", facts.subject.name, facts.expires));
    Ok((bundle::certificate_id(first)?, note.unwrap_or_else(|| target.to_owned())))
}

/// A user's certificate from a CSR may have SANs too, so they alone do not make it a server's.
fn is_own_server(host: &Host, pem: &str) -> bool {
    let is_it = |name: &&str| certs::named(host, name).is_ok_and(|held| held.pem().contains(pem));
    ["apiserver", "kubelet-serving"].iter().any(is_it)
}

fn certificate_in(path: &Path) -> anyhow::Result<String> {
    let text = read(path)?;
    if bundle::certificates(&text).next().is_some() {
        return Ok(text);
    }
    let session = Session::from_file(path)
        .with_context(|| format!("{} is neither a PEM certificate nor a kubeconfig", path.display()))?;
    let Some((certificate, _)) = session.identity else {
        bail!("the current context of {} has no client certificate", path.display());
    };
    Ok(String::from_utf8(certificate.read()?)?)
}

/// A session with a certificate that is never stored, because any stored one may be the revoked one. It fails
/// over as the kubelet does, because this host's API server may have lost its place in the store with it.
fn own_session(host: &Host, now: Timestamp) -> anyhow::Result<Session> {
    let subject = Subject::client("kubeadm-revocation", &["system:masters"]);
    let pair = Folder::new(&host.pki).authority(now)?.issue(&subject, now)?;
    let identity = (Material::Bytes(pair.certificate.into_bytes()), Material::Bytes(pair.key.into_bytes()));
    Ok(Session { identity: Some(identity), ..Session::from_file(&host.kubeconfig("kubelet.conf"))? })
}

fn connect(session: &Session) -> anyhow::Result<Client> {
    Ok(Client::new(session, "kubeadm")?.with_timeout(REQUEST_TIMEOUT))
}

async fn listed(client: &Client) -> Result<Entries, api::Status> {
    Ok(client.find::<ConfigMap>(NAMESPACE, CONFIG_MAP).await?.and_then(|map| map.data).unwrap_or_default())
}

async fn add(client: &Client, entries: Entries) -> Result<(), api::Status> {
    let patch = Patch::Merge(json!({"data": entries}));
    let metadata = ObjectMeta {
        name: Some(CONFIG_MAP.to_owned()),
        namespace: Some(NAMESPACE.to_owned()),
        ..ObjectMeta::default()
    };
    match client.create(&ConfigMap { metadata, data: Some(entries), ..ConfigMap::default() }).await {
        Err(status) if status.reason == Reason::AlreadyExists => {
            client.patch::<ConfigMap>(NAMESPACE, CONFIG_MAP, &patch).await.map(drop)
        }
        created => created.map(drop),
    }
}

fn copy_file(host: &Host) -> PathBuf {
    host.kubelet_pki().join("revoked-certificates.json")
}

/// Adds entries to this host's copy, and returns all that it has.
fn extend_copy(host: &Host, entries: Entries) -> anyhow::Result<Entries> {
    let path = copy_file(host);
    let mut copy: LocalCopy = if path.exists() {
        decode_versioned(&read(&path)?, &path.to_string_lossy())?
    } else {
        LocalCopy::default()
    };
    let before = copy.revoked.len();
    copy.revoked.extend(entries);
    if copy.revoked.len() > before {
        write_secret(&path, &encode_versioned(&copy)?)?;
    }
    Ok(copy.revoked)
}

/// Gives the cluster's list and this host's copy each other's entries.
async fn merge_copy(host: &Host, now: Timestamp) -> anyhow::Result<()> {
    let client = connect(&own_session(host, now)?)?;
    let known = listed(&client).await.context("cannot read the revoked certificates")?;
    let in_cluster = known.len();
    let all = extend_copy(host, known)?;
    if all.len() > in_cluster {
        add(&client, all).await.context("cannot list the revoked certificates again")?;
    }
    Ok(())
}

async fn renew_revoked(
    host: &Host,
    revoked: &Entries,
    now: Timestamp,
    say: &dyn Fn(&str),
) -> anyhow::Result<()> {
    for held in certs::held(host)? {
        let digests = [bundle::certificate_id(held.pem())?, bundle::fingerprint(held.pem())?];
        if digests.iter().any(|digest| revoked.contains_key(digest)) {
            certs::renew(host, held.name(), None, now, say).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[tokio::test]
    async fn a_host_renews_its_revoked_certificate_without_an_api_server() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        fixtures::control_plane(&host);
        std::fs::remove_file(host.kubeconfig("kubelet.conf")).unwrap();
        let id = || identify(&host, crate::pki::STORE_CLIENT, &|_| {}).unwrap();
        let revoked = id();
        extend_copy(&host, Entries::from([revoked.clone()])).unwrap();
        assert!(synchronize(&host, fixtures::NOW, &|_| {}).await.is_err());
        assert_ne!(id().0, revoked.0);
    }

    #[test]
    fn only_client_certificates_of_this_cluster_are_revoked() {
        let root = tempfile::tempdir().unwrap();
        let [host, other] = ["own", "other"].map(|name| fixtures::host(&root.path().join(name)));
        let _ = [&host, &other].map(fixtures::control_plane);
        let id = |target: &str| identify(&host, target, &|_| {}).map(|(id, _)| id).ok();
        let of_file = |path: PathBuf| id(path.to_str().unwrap());
        let admin = id("admin.conf").unwrap();
        assert_eq!(of_file(host.kubeconfig("admin.conf")), Some(admin.clone()));
        assert_eq!(id(&format!("X509SHA256={}", admin.to_uppercase())), Some(admin.clone()));
        assert_eq!(of_file(host.kubelet_client()), id("kubelet-client"));
        assert!(id("kubelet-client").is_some_and(|kubelet| kubelet != admin));
        for refused in [other.kubeconfig("admin.conf"), host.pki.join("ca.crt"), host.pki.join("sa.pub")] {
            assert_eq!(of_file(refused.clone()), None, "{}", refused.display());
        }
        assert_eq!([id("apiserver"), id("nobody"), id(&admin[1..])], [None, None, None]);
    }
}
