//! Whether the keys of an EncryptionConfiguration decrypt the objects of a backup.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use aws_lc_rs::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::cipher::{self, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use crypto_secretbox::XSalsa20Poly1305;
use crypto_secretbox::aead::{Aead as _, KeyInit as _};
use serde_json::Value;

use super::objects::{Objects, Sample};
use crate::cluster::features::ENCRYPTION_FILE;
use crate::host::Host;

/// The API server's flag that names the file.
pub(super) const FLAG: &str = "encryption-provider-config";

/// `PROVIDER:VERSION:NAME` of each key that an object needs, and that none of the `configurations` has.
pub(super) fn missing_keys(objects: &Objects, configurations: &[&str]) -> Vec<String> {
    let parsed: Vec<Value> = configurations.iter().filter_map(|text| api::yaml::parse(text).ok()).collect();
    let rules = parsed.iter().flat_map(|configuration| items(&configuration["resources"]));
    let providers: Vec<&Value> = rules.flat_map(|rule| items(&rule["providers"])).collect();
    let needed = objects.encryption_keys().into_iter();
    needed
        .filter(|(key, sample)| !providers.iter().any(|provider| has_key(provider, key, *sample)))
        .map(|(key, _)| key.escape_debug().to_string())
        .collect()
}

/// Whether the host's API server is given another file than kubeadm's, which no backup holds.
pub(super) fn is_overridden(host: &Host) -> anyhow::Result<bool> {
    let mut files = vec![host.units.join("kube-apiserver.service"), "/etc/default/kube-apiserver".into()];
    let drop_ins = host.units.join("kube-apiserver.service.d");
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    match fs::read_dir(&drop_ins) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        entries => {
            for entry in entries.with_context(|| unreadable(&drop_ins))? {
                files.push(entry.with_context(|| unreadable(&drop_ins))?.path());
            }
        }
    }
    for file in files {
        let bytes = match fs::read(&file) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::IsADirectory) => continue,
            read => read.with_context(|| unreadable(&file))?,
        };
        if names_another_file(&String::from_utf8_lossy(&bytes), &host.pki.join(ENCRYPTION_FILE)) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn names_another_file(text: &str, own: &Path) -> bool {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let values = lines.flat_map(|line| line.split(FLAG).skip(1));
    values
        .filter_map(|rest| rest.strip_prefix(['=', ' ']))
        .any(|value| !value.starts_with(&*own.to_string_lossy()))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Without a sample, and for a KMS plugin, only the name can be compared.
fn has_key(provider: &Value, key: &str, sample: Option<&Sample>) -> bool {
    let [kind, _, name] = key.splitn(3, ':').collect::<Vec<_>>()[..] else { return false };
    if kind == "kms" {
        return provider[kind]["name"] == name;
    }
    let named = items(&provider[kind]["keys"]).iter().filter(|key| key["name"] == name);
    let mut secrets = named.filter_map(|key| BASE64_STANDARD.decode(key["secret"].as_str()?.trim()).ok());
    secrets.any(|secret| sample.is_none_or(|sample| decrypt(kind, &secret, sample).is_some()))
}

fn decrypt(kind: &str, secret: &[u8], sample: &Sample) -> Option<()> {
    let by_length = [16, 24, 32].iter().position(|length| *length == secret.len())?;
    match kind {
        "secretbox" => {
            let (nonce, data) = sample.ciphertext.split_first_chunk::<24>()?;
            XSalsa20Poly1305::new_from_slice(secret).ok()?.decrypt(&(*nonce).into(), data).ok().map(drop)
        }
        "aesgcm" => {
            let algorithm = [&aead::AES_128_GCM, &aead::AES_192_GCM, &aead::AES_256_GCM][by_length];
            let (nonce, data) = sample.ciphertext.split_first_chunk()?;
            let (key, nonce) =
                (UnboundKey::new(algorithm, secret).ok()?, Nonce::assume_unique_for_key(*nonce));
            LessSafeKey::new(key)
                .open_in_place(nonce, Aad::from(&sample.key), &mut data.to_vec())
                .ok()
                .map(drop)
        }
        // Only its padding shows a wrong key.
        "aescbc" => {
            let algorithm = [&cipher::AES_128, &cipher::AES_192, &cipher::AES_256][by_length];
            let (vector, data) = sample.ciphertext.split_first_chunk::<16>()?;
            let key =
                PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(algorithm, secret).ok()?).ok()?;
            key.decrypt(&mut data.to_vec(), DecryptionContext::Iv128((*vector).into())).ok().map(drop)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn configuration(name: &str, secret: u8) -> String {
        let keys = json!([{"name": name, "secret": BASE64_STANDARD.encode([secret; 32])}]);
        json!({"resources": [{"providers": [{"secretbox": {"keys": keys}}, {"identity": {}}]}]}).to_string()
    }

    /// A change of one Secret, encrypted with the key `name`.
    fn write(objects: &mut Objects, revision: u64, name: &str, secret: u8) {
        let cipher = XSalsa20Poly1305::new_from_slice(&[secret; 32]).unwrap();
        let sealed = cipher.encrypt(&[0; 24].into(), &b"value"[..]).unwrap();
        let (key, prefix) = ("/registry/core/secrets/a/s", format!("k8s:enc:secretbox:v1:{name}:"));
        let length = u32::try_from(key.len()).unwrap().to_le_bytes();
        let head = [&[0; 37][..], &length, key.as_bytes(), prefix.as_bytes(), &[0; 24], &sealed].concat();
        objects.add(&[&b"r"[..], &revision.to_be_bytes(), &[0; 4]].concat(), &head).unwrap();
    }

    #[test]
    fn the_keys_must_decrypt_the_current_values_and_need_not_decrypt_the_history() {
        let mut objects = Objects::until(u64::MAX);
        write(&mut objects, 1, "old", 1);
        write(&mut objects, 2, "new", 2);
        let missing = |text: &str| missing_keys(&objects, &[text]);
        assert_eq!(missing(&configuration("new", 2)), [""; 0]);
        for text in [configuration("old", 1), configuration("new", 1), String::new(), "{".to_owned()] {
            assert_eq!(missing(&text), ["secretbox:v1:new"], "{text}");
        }
    }

    #[test]
    fn only_a_flag_with_another_file_overrides_kubeadms() {
        for (text, expected) in [
            (
                "ExecStart=x --encryption-provider-config=/pki/e.yaml --encryption-provider-config-automatic-reload",
                false,
            ),
            ("# --encryption-provider-config=/own.yaml", false),
            ("ARGS=\"--encryption-provider-config /own.yaml\"", true),
        ] {
            assert_eq!(names_another_file(text, Path::new("/pki/e.yaml")), expected, "{text}");
        }
    }

    #[test]
    fn a_drop_in_that_cannot_be_read_is_not_taken_for_absent() {
        let root = tempfile::tempdir().unwrap();
        let host = crate::fixtures::host(root.path());
        let file = host.units.join("kube-apiserver.service.d/own.conf");
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, b"# \xe9\nARGS=--encryption-provider-config=/own.yaml").unwrap();
        assert!(is_overridden(&host).unwrap(), "a comment in Latin-1");
        fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&file, &file).unwrap();
        assert!(is_overridden(&host).is_err());
    }
}
