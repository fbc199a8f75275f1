//! Shares the CA and ServiceAccount keys between control planes, encrypted with the certificate key.
//!
//! As upstream, they travel through a secret of the cluster, encrypted with a key that the
//! administrator carries from one host to the other. The secret belongs to a bootstrap token with a
//! short life, and goes with it.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use api::metav1::{ObjectMeta, OwnerReference};
use api::openapi::ByteString;
use api::types::core::v1::Secret;
use api::{Reason, Status};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use client::{Client, DeleteOptions};
use jiff::Timestamp;

use crate::cluster::bootstrap_token::{self, NAMESPACE, Token, TokenSpec};
use crate::cluster::features::ENCRYPTION_FILE;
use crate::host::Host;
use crate::host::installation::manages_encryption;
use crate::pki::replace_key;

/// The secret, by upstream's name.
pub(super) const SECRET: &str = "kubeadm-certs";
/// How long it is there.
const LIFE: Duration = Duration::from_hours(2);
const FILES: [&str; 6] = ["ca.crt", "ca.key", "front-proxy-ca.crt", "front-proxy-ca.key", "sa.key", "sa.pub"];
const KEY_BYTES: usize = 32;

/// Encrypts what is shared; 64 hexadecimal digits.
#[derive(Clone, PartialEq, Eq)]
pub struct CertificateKey([u8; KEY_BYTES]);

impl std::fmt::Debug for CertificateKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // It must not get into logs.
        f.write_str("CertificateKey")
    }
}

impl FromStr for CertificateKey {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bytes = hex::decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| "a certificate key has 64 hexadecimal digits".to_owned())
    }
}

impl CertificateKey {
    /// A key that nobody can guess.
    #[must_use]
    pub fn generate() -> Self {
        Self(std::array::from_fn(|_| rand::random()))
    }

    /// Its text. Whoever has it and can read the secret owns the cluster.
    #[must_use]
    pub fn reveal(&self) -> String {
        hex::encode(self.0)
    }

    fn cipher(&self) -> anyhow::Result<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, &self.0).map_err(|_| anyhow!("the key cannot be used"))?;
        Ok(LessSafeKey::new(key))
    }

    /// Upstream's form: the nonce, then what is encrypted.
    fn seal(&self, plain: &[u8]) -> anyhow::Result<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = std::array::from_fn(|_| rand::random());
        let mut data = plain.to_vec();
        let sealed = self.cipher()?.seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut data,
        );
        sealed.map_err(|_| anyhow!("cannot encrypt"))?;
        Ok([&nonce[..], &data].concat())
    }

    fn open(&self, sealed: &[u8]) -> anyhow::Result<Vec<u8>> {
        let (nonce, data) = sealed.split_at_checked(NONCE_LEN).context("it is truncated")?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| anyhow!("it has no nonce"))?;
        let mut data = data.to_vec();
        let plain = self.cipher()?.open_in_place(nonce, Aad::empty(), &mut data);
        Ok(plain.map_err(|_| anyhow!("wrong --certificate-key"))?.to_vec())
    }
}

/// Puts this host's shared keys into the cluster, encrypted, for a short while.
///
/// # Errors
/// A file cannot be read, or the server refuses.
pub async fn upload(
    host: &Host,
    client: &Client,
    key: &CertificateKey,
    now: Timestamp,
) -> anyhow::Result<()> {
    let mut data = BTreeMap::new();
    for name in FILES.into_iter().chain(manages_encryption(host).then_some(ENCRYPTION_FILE)) {
        let path = host.pki.join(name);
        let plain = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        data.insert(name.to_owned(), ByteString(key.seal(&plain)?));
    }
    let owner = Token::generate();
    let terms = TokenSpec {
        expires: bootstrap_token::expiry(LIFE, now)?,
        usages: Vec::new(),
        groups: Vec::new(),
        description: "Proxy for managing TTL for the kubeadm-certs secret".to_owned(),
    };
    let owner = client
        .create(&bootstrap_token::secret(&owner, &terms))
        .await
        .context("cannot set the expiry of the uploaded certificates")?;
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Secret".to_owned(),
        name: owner.metadata.name.unwrap_or_default(),
        uid: owner.metadata.uid.unwrap_or_default(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(SECRET.to_owned()),
            namespace: Some(NAMESPACE.to_owned()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some(data),
        ..Secret::default()
    };
    let removed = client.delete::<Secret>(NAMESPACE, SECRET, &DeleteOptions::default()).await;
    match removed {
        Err(status) if status.reason != Reason::NotFound => {
            return Err(status).context("cannot replace the uploaded certificates");
        }
        _ => {}
    }
    client.create(&secret).await.map(drop).context("cannot upload the certificates")
}

/// Gets the shared keys from the cluster and writes them into this host's folder. Returns whether the
/// EncryptionConfiguration is among them.
///
/// # Errors
/// They are not there any more, or the key is another.
pub(super) async fn download(host: &Host, client: &Client, key: &CertificateKey) -> anyhow::Result<bool> {
    let secret = client.get::<Secret>(NAMESPACE, SECRET).await.map_err(explain)?;
    std::fs::create_dir_all(&host.pki).with_context(|| format!("cannot create {}", host.pki.display()))?;
    let data = secret.data.unwrap_or_default();
    for name in FILES.into_iter().chain(data.contains_key(ENCRYPTION_FILE).then_some(ENCRYPTION_FILE)) {
        let Some(sealed) = data.get(name) else { bail!("the Secret {SECRET} has no {name}") };
        let plain = key.open(&sealed.0).with_context(|| format!("decrypt {name}"))?;
        let text = String::from_utf8(plain).with_context(|| format!("{name} is not valid UTF-8"))?;
        replace_key(&host.pki.join(name), &text)?;
    }
    Ok(data.contains_key(ENCRYPTION_FILE))
}

fn explain(status: Status) -> anyhow::Error {
    if status.reason == Reason::NotFound {
        return anyhow!(
            "the control plane certificates were not uploaded, or have expired; on a control plane: \
            kubeadm token create --print-join-command --control-plane"
        );
    }
    anyhow::Error::from(status).context("cannot download the control plane certificates")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens() {
        let key = CertificateKey::generate();
        let same: CertificateKey = key.reveal().parse().expect("a key");
        let sealed = key.seal(b"secret").expect("sealed");
        assert_eq!(same.open(&sealed).expect("opened"), b"secret");
        assert!(CertificateKey::generate().open(&sealed).is_err());
        assert!(same.open(&sealed[..5]).is_err());
        for bad in ["", "ab", &"g".repeat(64), &"a".repeat(65)] {
            assert!(bad.parse::<CertificateKey>().is_err(), "{bad}");
        }
    }
}
