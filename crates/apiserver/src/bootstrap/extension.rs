//! What extension API servers have to know in order to believe this server: the
//! config map `kube-system/extension-apiserver-authentication`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use api::Object;
use resources::Part;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Map, Value, json};

use super::{ApiService, ensure};
use crate::flags::{Flags, given};
use crate::registry::UpdateOptions;
use crate::request::{Address, Caller};

const NAME: &str = "extension-apiserver-authentication";
const NAMESPACE: &str = "kube-system";

/// Whose certificates prove who asks, and who may ask for others.
#[derive(Clone)]
pub(crate) struct Authentication {
    data: Map<String, Value>,
    /// The keys of `data` that hold a CA bundle, with its file.
    bundles: Vec<(&'static str, PathBuf)>,
}

impl Authentication {
    /// As the flags say.
    ///
    /// # Errors
    /// A file that cannot be read.
    pub(crate) fn read(flags: &Flags) -> anyhow::Result<Self> {
        let (mut data, mut bundles) = (Map::new(), Vec::new());
        if let Some(path) = given(&flags.client_ca_file) {
            bundles.push(("client-ca-file", path.to_path_buf()));
        }
        let proxies = &flags.authentication.front_proxies;
        if let Some(path) = &proxies.requestheader_client_ca_file {
            bundles.push(("requestheader-client-ca-file", path.clone()));
            for (key, value) in [
                ("allowed-names", json!(proxies.requestheader_allowed_names)),
                ("username-headers", json!(proxies.requestheader_username_headers)),
                ("uid-headers", json!(proxies.requestheader_uid_headers)),
                ("group-headers", json!(proxies.requestheader_group_headers)),
                ("extra-headers-prefix", json!(proxies.requestheader_extra_headers_prefix)),
            ] {
                data.insert(format!("requestheader-{key}"), value.to_string().into());
            }
        }
        for (key, path) in &bundles {
            data.insert((*key).to_owned(), certificates(path)?.into());
        }
        Ok(Self { data, bundles })
    }

    /// Publishes again if a CA file has changed or the ConfigMap was deleted. Other content stays, or
    /// API servers whose files differ during a rotation would overwrite each other without end.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) async fn refresh(&mut self, api_service: &ApiService) -> anyhow::Result<()> {
        let reloaded = self.reloaded();
        let is_deleted =
            api_service.registry().cache().resource("", "configmaps").get(NAMESPACE, NAME).is_none();
        if is_deleted || reloaded.data != self.data {
            reloaded.publish(api_service).await?;
            *self = reloaded;
        }
        Ok(())
    }

    /// A file that is unreadable or half written keeps its last content. The TLS reload reports it.
    fn reloaded(&self) -> Self {
        let mut reloaded = self.clone();
        for (key, path) in &self.bundles {
            if let Ok(pem) = certificates(path) {
                reloaded.data.insert((*key).to_owned(), pem.into());
            }
        }
        reloaded
    }

    /// Makes the config map, or brings it up to date.
    ///
    /// # Errors
    /// It cannot be written.
    pub(super) async fn publish(&self, api_service: &ApiService) -> anyhow::Result<()> {
        let failed = || format!("cannot publish the ConfigMap {NAMESPACE}/{NAME}");
        let map = json!({"metadata": {"name": NAME, "namespace": NAMESPACE}, "data": self.data});
        ensure(api_service, "", "configmaps", NAMESPACE, &map).await?;
        let kind = api_service.registry().kinds().find("", "v1", "configmaps").with_context(failed)?;
        let address = Address { kind, namespace: NAMESPACE.to_owned(), name: NAME.to_owned() };
        let transform = |current: &Object| {
            let mut data = current.get("data").and_then(Value::as_object).cloned().unwrap_or_default();
            data.extend(self.data.clone());
            let mut new = current.clone();
            new.set("data", data);
            Ok((new, Vec::new()))
        };
        let options = UpdateOptions::default();
        let changed = api_service
            .registry()
            .change(&Caller::server(), &address, Part::Main, &options, &transform)
            .await;
        changed.map(drop).with_context(failed)
    }
}

/// The certificates of a PEM file. A key beside them must not reach the ConfigMap, which many may read.
fn certificates(path: &Path) -> anyhow::Result<String> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    let failed = || format!("cannot read {}", path.display());
    let text = std::fs::read_to_string(path).with_context(failed)?;
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    anyhow::ensure!(!parsed.with_context(failed)?.is_empty(), "{} has no certificate", path.display());
    let bodies = text.split(BEGIN).skip(1).filter_map(|rest| Some(rest.split_once(END)?.0));
    Ok(bodies.flat_map(|body| [BEGIN, body, END, "\n"]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_file_is_published_once_it_is_complete_and_without_its_key() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("ca.crt");
        let data = Map::from_iter([("ca".to_owned(), Value::from("old"))]);
        let published = Authentication { data, bundles: vec![("ca", path.clone())] };
        assert_eq!(published.reloaded().data["ca"], "old");
        let whole = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n";
        let with_key = format!("{}{whole}# a comment\n", whole.replace("CERTIFICATE", "PRIVATE KEY"));
        let damaged = whole.replace("AA==", "!");
        for (written, expected) in
            [(&whole[..30], "old"), (&damaged, "old"), (whole, whole), (&with_key, whole)]
        {
            std::fs::write(&path, written).expect("writes");
            assert_eq!(published.reloaded().data["ca"], expected);
        }
    }
}
