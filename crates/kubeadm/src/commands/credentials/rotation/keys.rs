//! The new keys of a rotation: their generation, and their encryption for one control plane.
//!
//! They pass through a ConfigMap, which nodes, backups and the holder of an old key can read. So they are
//! sealed to an X25519 key that exists for one rotation. A key that only control planes have is mixed in,
//! which proves to either side that the other is a control plane.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use jiff::Timestamp;
use rcgen::{KeyPair, PublicKeyData as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::protocol::{Credential, Step};
use crate::cluster::features::ENCRYPTION_FILE;
use crate::commands::credentials::read;
use crate::host::Host;
use crate::pki::{Authority, FRONT_PROXY_AUTHORITY, Folder, bundle};

/// By the name of the file in the PKI directory that each goes into.
pub(super) type Keys = BTreeMap<String, String>;

const KEY_BYTES: usize = 32;

/// Returns the keys, and their public part for [`Step::public`].
pub(super) fn generate(
    host: &Host,
    credential: Credential,
    now: Timestamp,
) -> anyhow::Result<(Keys, String)> {
    let suffix = format!("{:08x}", rand::random::<u32>());
    let (files, public) = match credential {
        Credential::Ca => {
            // OpenSSL looks for an issuer by name, so the names differ from the old ones.
            let ca =
                Folder::new(&host.pki).authority(now)?.successor(&format!("kubernetes-{suffix}"), now)?;
            let (_, proxy) = Authority::generate(&format!("{FRONT_PROXY_AUTHORITY}-{suffix}"), now)?;
            let cross =
                bundle::certificates(&ca.key).next().context("the new CA has no cross certificate")?;
            let public = bundle::merge(&ca.certificate, cross);
            let files = vec![
                ("ca.crt", ca.certificate),
                ("ca.key", ca.key),
                ("front-proxy-ca.crt", proxy.certificate),
                ("front-proxy-ca.key", proxy.key),
            ];
            (files, public)
        }
        Credential::ServiceAccountKey => {
            let key = KeyPair::generate().context("cannot generate the ServiceAccount key")?;
            (vec![("sa.pub", key.public_key_pem()), ("sa.key", key.serialize_pem())], key_id(&key))
        }
        Credential::SecretsKey => {
            let secret = BASE64_STANDARD.encode(rand::random::<[u8; 32]>());
            let provider =
                json!({"secretbox": {"keys": [{"name": format!("key-{suffix}"), "secret": secret}]}});
            (vec![(ENCRYPTION_FILE, provider.to_string())], String::new())
        }
    };
    Ok((files.into_iter().map(|(name, text)| (name.to_owned(), text)).collect(), public))
}

/// The keys of `step`, if this host signs with them already, as one that joined after the switch does.
pub(super) fn in_use(host: &Host, step: &Step) -> anyhow::Result<Option<Keys>> {
    let file = |name: &str| read(&host.pki.join(name));
    let first = |pem: &str| bundle::merge(bundle::blocks(pem).first().copied().unwrap_or_default(), "");
    let pairs: &[(&str, &str)] = match step.credential {
        Credential::Ca if first(&file("ca.crt")?) == first(&step.public) => {
            &[("ca.crt", "ca.key"), ("front-proxy-ca.crt", "front-proxy-ca.key")]
        }
        Credential::ServiceAccountKey
            if KeyPair::from_pem(&file("sa.key")?).is_ok_and(|key| key_id(&key) == step.public) =>
        {
            &[("sa.pub", "sa.key")]
        }
        _ => return Ok(None),
    };
    let mut keys = Keys::new();
    for &(public, private) in pairs {
        keys.extend([(public.to_owned(), first(&file(public)?)), (private.to_owned(), file(private)?)]);
    }
    Ok(Some(keys))
}

fn key_id(key: &KeyPair) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(key.subject_public_key_info()))
}

/// An X25519 private key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Recipient([u8; KEY_BYTES]);

impl Recipient {
    pub(super) fn generate() -> Self {
        Self(rand::random())
    }

    pub(super) fn public_key(&self) -> anyhow::Result<String> {
        let public =
            self.private()?.compute_public_key().map_err(|_| anyhow!("cannot compute a public key"))?;
        Ok(BASE64_STANDARD.encode(public.as_ref()))
    }

    /// Reverses [`seal`].
    pub(super) fn open(&self, host: &Host, step: &Step, sealed: &str) -> anyhow::Result<Keys> {
        let (sender, data) = sealed.split_once('.').context("the sealed keys are damaged")?;
        let mut data = BASE64_STANDARD.decode(data)?;
        let plain = self.cipher(host, step, sender)?.open_in_place(nonce(), associated(step), &mut data);
        let plain = plain.map_err(|_| {
            anyhow!(
                "cannot decrypt the new keys; {} must be the same on all control planes",
                shared_file(step)
            )
        })?;
        Ok(serde_json::from_slice(plain)?)
    }

    fn private(&self) -> anyhow::Result<PrivateKey> {
        PrivateKey::from_private_key(&X25519, &self.0).map_err(|_| anyhow!("invalid X25519 key"))
    }

    fn cipher(&self, host: &Host, step: &Step, other: &str) -> anyhow::Result<LessSafeKey> {
        let shared = read(&host.pki.join(shared_file(step)))?;
        let other = UnparsedPublicKey::new(&X25519, BASE64_STANDARD.decode(other)?);
        agreement::agree(&self.private()?, &other, anyhow!("invalid X25519 public key"), |secret| {
            let key = Sha256::digest([secret, shared.trim().as_bytes()].concat());
            let key = UnboundKey::new(&AES_256_GCM, &key).map_err(|_| anyhow!("invalid AES key"))?;
            Ok(LessSafeKey::new(key))
        })
    }
}

/// Encrypts the keys for the control plane that published `public_key`.
pub(super) fn seal(host: &Host, step: &Step, keys: &Keys, public_key: &str) -> anyhow::Result<String> {
    let sender = Recipient::generate();
    let mut data = serde_json::to_vec(keys)?;
    let sealed =
        sender.cipher(host, step, public_key)?.seal_in_place_append_tag(nonce(), associated(step), &mut data);
    sealed.map_err(|_| anyhow!("cannot encrypt the new keys"))?;
    Ok(format!("{}.{}", sender.public_key()?, BASE64_STANDARD.encode(data)))
}

/// A key that the rotation does not change.
fn shared_file(step: &Step) -> &'static str {
    if step.credential == Credential::Ca { "sa.key" } else { "ca.key" }
}

/// Each message has a sender key of its own, so the nonce can be constant.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

/// Binds a message to its phase, so that it cannot be replayed to retire a credential early.
fn associated(step: &Step) -> Aad<String> {
    Aad::from(format!("{} {} {:?} {}", step.id, step.credential, step.phase, step.public))
}
