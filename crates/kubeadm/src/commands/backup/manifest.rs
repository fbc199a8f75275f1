//! The backup manifest: keys, certificates and the control plane's settings.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::encryption;
use super::objects::Objects;
use crate::cluster::configuration::Cluster;
use crate::cluster::extra_args::ExtraArgs;
use crate::cluster::features::{self, AUDIT_POLICY_FILE, ENCRYPTION_FILE, Feature};
use crate::cluster::network::NetworkConfig;
use crate::host::Host;
use crate::host::installation::Installation;
use crate::os::files;
use crate::pki::{bundle, certificate};

/// The files of the PKI directory from which all others can be issued again.
const ROOTS: [&str; 6] = ["ca.crt", "ca.key", "front-proxy-ca.crt", "front-proxy-ca.key", "sa.key", "sa.pub"];

/// Empty for a backup of release 0.1, or one that was taken away from a control plane.
#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    /// Files of the PKI directory, by name.
    pki: BTreeMap<String, String>,
    /// Only in an encrypted backup.
    pub(super) control_plane: Option<ControlPlane>,
    /// Whether a run with `--keep` took the backup. Earlier releases do not say.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) is_rotated: Option<bool>,
    /// The `--keep` that the run was given. It outlasts the loss of the catalog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) keep: Option<usize>,
    /// Whether the API server had an EncryptionConfiguration of the operator's, which no backup holds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    overrides_encryption: bool,
}

/// The settings of the host on which the backup was taken.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ControlPlane {
    pub(super) node_name: String,
    pub(super) address: IpAddr,
    pub(super) detects_address: bool,
    pub(super) port: u16,
    pub(super) subject_alternative_names: Vec<String>,
    /// The `kubeadm-config` ConfigMap.
    pub(super) config: ConfigMap,
    audit_policy: Option<String>,
}

impl Manifest {
    /// The CA's certificate, and no key.
    pub(super) fn without_keys(host: &Host) -> anyhow::Result<Self> {
        Ok(Self { pki: [("ca.crt".to_owned(), read_pki(host, "ca.crt")?)].into(), ..Self::default() })
    }

    /// For a backup that cannot rebuild a host: the CA's certificate, and the keys without which its Secrets are lost.
    pub(super) fn minimal(host: &Host) -> anyhow::Result<Self> {
        Self::of_files(host, &["ca.crt"])
    }

    /// For an encrypted backup: all that a new host needs.
    pub(super) fn complete(installation: &Installation, config: ConfigMap) -> anyhow::Result<Self> {
        let host = &installation.host;
        let plane = installation.control_plane.as_ref().context("this host is not a control plane")?;
        let control_plane = ControlPlane {
            node_name: installation.node.name.clone(),
            address: plane.address,
            detects_address: installation.detects_address,
            port: plane.port,
            subject_alternative_names: certificate::read(&read_pki(host, "apiserver.crt")?)?.subject.hosts,
            config,
            audit_policy: fs::read_to_string(host.configuration.join(AUDIT_POLICY_FILE)).ok(),
        };
        Ok(Self { control_plane: Some(control_plane), ..Self::of_files(host, &ROOTS)? })
    }

    fn of_files(host: &Host, names: &[&str]) -> anyhow::Result<Self> {
        let names = names.iter().copied().chain(needs_encryption_file(host)?.then_some(ENCRYPTION_FILE));
        let pki =
            names.map(|name| Ok((name.to_owned(), read_pki(host, name)?))).collect::<anyhow::Result<_>>()?;
        Ok(Self { pki, overrides_encryption: encryption::is_overridden(host)?, ..Self::default() })
    }

    /// Reads the keys and the settings as the rebuild of a control plane does.
    pub(super) fn check_control_plane(&self) -> anyhow::Result<()> {
        let Some(plane) = &self.control_plane else { return Ok(()) };
        let file = |name: &str| self.pki.get(name).with_context(|| format!("it has no {name}"));
        // A CA signs with the first certificate of its bundle, while any key of `sa.pub` verifies tokens.
        for (private, public, candidates) in [
            ("ca.key", "ca.crt", 1),
            ("front-proxy-ca.key", "front-proxy-ca.crt", 1),
            ("sa.key", "sa.pub", usize::MAX),
        ] {
            let key = rcgen::KeyPair::from_pem(file(private)?).ok();
            let key = key.with_context(|| format!("its {private} is no private key"))?;
            ensure!(
                bundle::blocks(file(public)?)
                    .iter()
                    .take(candidates)
                    .any(|one| bundle::has_public_half(one, &key)),
                "its {private} does not belong to its {public}"
            );
        }
        Cluster::from_config_map(&plane.config)?;
        NetworkConfig::from_config_map(&plane.config)?;
        ExtraArgs::from_config_map(&plane.config).map(drop)
    }

    /// Fails if the backup should hold the encryption keys of its objects, and does not. Returns the names of
    /// those that it is not meant to hold.
    pub(super) fn check_encryption_keys(&self, objects: &Objects) -> anyhow::Result<Vec<String>> {
        let own = self.pki.get(ENCRYPTION_FILE).map(String::as_str);
        let missing = encryption::missing_keys(objects, own.as_slice());
        ensure!(
            missing.is_empty() || own.is_none() || self.has_foreign_keys(),
            "its {ENCRYPTION_FILE} lacks a key that its objects are encrypted with: {}",
            missing.join(", ")
        );
        Ok(missing)
    }

    /// Fails unless the backup's keys and the host's, which a restore merges, decrypt the objects.
    pub(super) fn check_encryption_keys_on(&self, host: &Host, objects: &Objects) -> anyhow::Result<()> {
        let of_host = read_pki(host, ENCRYPTION_FILE).unwrap_or_default();
        let own = self.pki.get(ENCRYPTION_FILE).map(String::as_str).unwrap_or_default();
        let missing = encryption::missing_keys(objects, &[own, &of_host]);
        ensure!(
            missing.is_empty() || self.has_foreign_keys() || encryption::is_overridden(host)?,
            "its objects are encrypted with a key that neither it nor {} has: {}. Add that key there, or restore \
             another backup",
            host.pki.join(ENCRYPTION_FILE).display(),
            missing.join(", ")
        );
        Ok(())
    }

    /// Earlier releases recorded such a file only among the daemons' flags.
    fn has_foreign_keys(&self) -> bool {
        let flag = format!("{}\"", encryption::FLAG);
        let settings = self.control_plane.as_ref().and_then(|plane| plane.config.data.as_ref());
        self.overrides_encryption
            || settings.is_some_and(|data| data.values().any(|text| text.contains(&flag)))
    }

    /// The manifest as it is stored.
    pub(super) fn encode(self, keep: Option<usize>) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Self { is_rotated: Some(keep.is_some()), keep, ..self })
    }

    /// Whether the host's CA is the backup's, or replaced it in a rotation; `None` if either has none.
    pub(super) fn has_ca_of(&self, host: &Host) -> Option<bool> {
        let (own, key) = (read_pki(host, "ca.crt").ok()?, read_pki(host, "ca.key").unwrap_or_default());
        Some(crate::pki::bundle::is_or_succeeds(&own, &key, self.pki.get("ca.crt")?))
    }

    /// The features of the cluster.
    pub(super) fn features(&self) -> features::Features {
        let mut features = self
            .control_plane
            .as_ref()
            .map(|plane| features::of_config_map(&plane.config))
            .unwrap_or_default();
        features.remove(&Feature::SecretsEncryption);
        features.extend(self.pki.contains_key(ENCRYPTION_FILE).then_some(Feature::SecretsEncryption));
        features
    }

    /// Writes the keys and the audit policy to a host that has no cluster.
    pub(super) fn install(&self, host: &Host) -> anyhow::Result<()> {
        for name in ROOTS {
            let content = self.pki.get(name).with_context(|| format!("the backup has no {name}"))?;
            files::write(&host.pki.join(name), content, if name.ends_with(".key") { 0o600 } else { 0o644 })?;
        }
        if let Some(policy) = self.control_plane.as_ref().and_then(|plane| plane.audit_policy.as_ref()) {
            files::write(&host.configuration.join(AUDIT_POLICY_FILE), policy, 0o600)?;
        }
        self.add_encryption_keys(host)
    }

    /// Lets the host decrypt the backup's Secrets. It keeps its own keys, and goes on writing with them.
    pub(super) fn add_encryption_keys(&self, host: &Host) -> anyhow::Result<()> {
        let Some(saved) = self.pki.get(ENCRYPTION_FILE) else { return Ok(()) };
        let path = host.pki.join(ENCRYPTION_FILE);
        if !path.exists() {
            return files::write(&path, saved, 0o600);
        }
        let merged = merge_providers(&read_pki(host, ENCRYPTION_FILE)?, saved);
        files::write(
            &path,
            merged.with_context(|| format!("cannot add the backup's keys to {}", path.display()))?,
            0o600,
        )
    }
}

/// A running API server keeps its keys in memory, so a missing file does not show that Secrets are in clear.
fn needs_encryption_file(host: &Host) -> anyhow::Result<bool> {
    let file = host.pki.join(ENCRYPTION_FILE);
    if file.try_exists().with_context(|| format!("cannot read {}", file.display()))? {
        return Ok(true);
    }
    let is_encrypted =
        Installation::require(host).is_ok_and(|found| found.features.contains(&Feature::SecretsEncryption));
    ensure!(
        !is_encrypted,
        "{} is missing, and no backup can be restored without its keys; copy it from another control plane, or \
         restore an earlier backup",
        file.display()
    );
    Ok(false)
}

fn read_pki(host: &Host, name: &str) -> anyhow::Result<String> {
    let path = host.pki.join(name);
    fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
struct EncryptionConfiguration {
    api_version: String,
    kind: String,
    resources: Vec<ResourceRule>,
}

#[derive(Clone, Deserialize, PartialEq, Serialize)]
struct ResourceRule {
    resources: Vec<String>,
    providers: Vec<Value>,
}

/// Only the first rule that matches a resource counts, so a saved rule that `own` does not have with
/// the same resources lends its providers to all rules.
fn merge_providers(own: &str, saved: &str) -> anyhow::Result<String> {
    let parse =
        |text| anyhow::Ok(serde_json::from_value::<EncryptionConfiguration>(api::yaml::parse(text)?)?);
    let (before, saved) = (parse(own)?, parse(saved)?);
    ensure!(
        before.api_version == saved.api_version,
        "the backup's keys have apiVersion {:?}",
        saved.api_version
    );
    let mut merged = before.clone();
    for saved in saved.resources {
        let is_known = merged.resources.iter().any(|rule| rule.resources == saved.resources);
        for rule in merged.resources.iter_mut().filter(|rule| !is_known || rule.resources == saved.resources)
        {
            let missing: Vec<_> =
                saved.providers.iter().filter(|one| !rule.providers.contains(one)).cloned().collect();
            rule.providers.extend(missing);
        }
        merged.resources.extend((!is_known).then_some(saved));
    }
    if merged == before { Ok(own.to_owned()) } else { Ok(api::yaml::format(&serde_json::to_value(merged)?)?) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn keys_move_to_another_host_which_keeps_its_own() {
        let root = tempfile::tempdir().unwrap();
        let [old, other, bare] = ["old", "other", "bare"].map(|name| fixtures::host(&root.path().join(name)));
        let [installation, _] = [&old, &other].map(fixtures::control_plane);
        let providers = |host: &Host| {
            Feature::SecretsEncryption.ensure_file(host).unwrap();
            let configuration = api::yaml::parse(&read_pki(host, ENCRYPTION_FILE).unwrap()).unwrap();
            configuration["resources"][0]["providers"].as_array().unwrap().clone()
        };
        let expected = [&providers(&other)[..], &providers(&old)[..1]].concat();

        let key = providers(&old)[0]["secretbox"]["keys"][0]["secret"].as_str().unwrap().to_owned();
        let holds_key = |manifest: &Manifest| serde_json::to_string(manifest).unwrap().contains(&key);
        let minimal = Manifest::minimal(&old).unwrap();
        assert!(holds_key(&minimal) && !holds_key(&Manifest::without_keys(&old).unwrap()));
        assert!(!serde_json::to_string(&minimal).unwrap().contains("PRIVATE KEY"));
        assert_eq!(
            [&old, &other, &bare].map(|host| minimal.has_ca_of(host)),
            [Some(true), Some(false), None]
        );
        for _ in 0..2 {
            minimal.add_encryption_keys(&other).unwrap();
            assert_eq!(providers(&other), expected);
        }

        Manifest::complete(&installation, ConfigMap::default()).unwrap().install(&bare).unwrap();
        for name in ROOTS.into_iter().chain([ENCRYPTION_FILE]) {
            assert_eq!(read_pki(&bare, name).unwrap(), read_pki(&old, name).unwrap(), "{name}");
        }
    }

    #[test]
    fn a_key_that_is_damaged_or_of_another_ca_fails_the_check() {
        let root = tempfile::tempdir().unwrap();
        let [host, other] = ["own", "other"].map(|name| fixtures::host(&root.path().join(name)));
        let [installation, _] = [&host, &other].map(fixtures::control_plane);
        let check = || {
            let manifest = Manifest::complete(&installation, ConfigMap::default()).unwrap();
            manifest.check_control_plane().unwrap_err().to_string()
        };
        assert!(check().contains("kubeadm-config has no"), "only its settings are wrong: {}", check());
        for name in ROOTS {
            let good = read_pki(&host, name).unwrap();
            for bad in [String::new(), read_pki(&other, name).unwrap()] {
                fs::write(host.pki.join(name), bad).unwrap();
                assert!(check().contains(&format!("its {name}")), "{name}: {}", check());
            }
            fs::write(host.pki.join(name), good).unwrap();
        }
    }
}
