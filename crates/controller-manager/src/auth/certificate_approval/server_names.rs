//! The control plane endpoint and the extra SANs of `kubeadm-config`. A kubelet's serving certificate has the
//! cluster's CA too, so with one of these its holder could pose as the API server.

use std::net::IpAddr;

use api::types::core::v1::ConfigMap;

#[derive(Debug, Default)]
pub(super) struct ServerNames {
    /// In lower case; one may start with `*.`.
    names: Vec<String>,
    /// The configuration cannot be parsed, so any name may be among them.
    is_unknown: bool,
}

impl ServerNames {
    pub(super) fn of(config: &ConfigMap) -> Self {
        let text = config.data.as_ref().and_then(|data| data.get("ClusterConfiguration"));
        let Some(text) = text else { return Self::default() };
        let Ok(config) = api::yaml::parse(text) else { return Self { names: Vec::new(), is_unknown: true } };
        let endpoint = config["controlPlaneEndpoint"].as_str().map(host_of);
        let extra = config["apiServer"]["certSANs"].as_array().into_iter().flatten();
        let names = extra.filter_map(|name| name.as_str()).chain(endpoint);
        let names = names.map(|name| name.trim_end_matches('.').to_ascii_lowercase()).collect();
        Self { names, is_unknown: false }
    }

    pub(super) fn has_name(&self, name: &str) -> bool {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        self.is_unknown || self.names.iter().any(|own| *own == name || Some(own) == wildcard.as_ref())
    }

    pub(super) fn has_address(&self, address: IpAddr) -> bool {
        let mut own = self.names.iter().filter_map(|name| name.parse::<IpAddr>().ok());
        own.any(|own| own.to_canonical() == address.to_canonical())
    }
}

/// The host of `HOST` or `HOST:PORT`.
fn host_of(endpoint: &str) -> &str {
    let host =
        endpoint.rsplit_once(':').filter(|_| endpoint.parse::<IpAddr>().is_err() && !endpoint.ends_with(']'));
    host.map_or(endpoint, |(host, _)| host).trim_matches(['[', ']'])
}
