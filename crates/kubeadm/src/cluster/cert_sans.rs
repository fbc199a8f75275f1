//! The API servers' extra subject alternative names (SANs), for control planes that join. As upstream,
//! they are `apiServer.certSANs` of the ClusterConfiguration in `kubeadm-config`.

use anyhow::Context as _;
use api::types::core::v1::ConfigMap;
use serde_json::{Value, json};

const KEY: &str = "ClusterConfiguration";

pub(crate) fn read(map: &ConfigMap) -> anyhow::Result<Vec<String>> {
    let configuration = configuration(map)?;
    let names = configuration["apiServer"]["certSANs"].as_array().into_iter().flatten();
    Ok(names.filter_map(Value::as_str).map(str::to_owned).collect())
}

/// Adds names, and keeps the rest of the ClusterConfiguration.
pub(crate) fn add(map: &mut ConfigMap, added: &[String]) -> anyhow::Result<()> {
    if added.is_empty() {
        return Ok(());
    }
    let mut names = read(map)?;
    names.extend_from_slice(added);
    names.sort();
    names.dedup();
    let mut configuration = configuration(map)?;
    let server = configuration.as_object_mut().map(|fields| fields.entry("apiServer").or_insert(json!({})));
    let server = server.and_then(Value::as_object_mut).context("kubeadm-config has an invalid apiServer")?;
    server.insert("certSANs".to_owned(), names.into());
    map.data.get_or_insert_default().insert(KEY.to_owned(), api::yaml::format(&configuration)?);
    Ok(())
}

fn configuration(map: &ConfigMap) -> anyhow::Result<Value> {
    let text = map
        .data
        .as_ref()
        .and_then(|data| data.get(KEY))
        .context("kubeadm-config has no ClusterConfiguration")?;
    api::yaml::parse(text).context("cannot read the cluster's settings")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::configuration::Cluster;

    #[test]
    fn names_accumulate_beside_the_other_settings() {
        let cluster = Cluster {
            endpoint: String::new(),
            pod_range: "10.244.0.0/16".parse().unwrap(),
            service_range: "10.96.0.0/16".parse().unwrap(),
            dns_domain: "cluster.local".to_owned(),
        };
        let mut map = cluster.to_config_map().unwrap();
        assert!(read(&map).unwrap().is_empty());
        add(&mut map, &["k8s.example".to_owned()]).unwrap();
        add(&mut map, &["10.0.0.9".to_owned(), "k8s.example".to_owned()]).unwrap();
        assert_eq!(read(&map).unwrap(), ["10.0.0.9", "k8s.example"]);
        assert_eq!(Cluster::from_config_map(&map).unwrap(), cluster);
    }
}
