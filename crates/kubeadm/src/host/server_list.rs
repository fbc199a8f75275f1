//! Keeps the API servers current in users' kubeconfigs, for kubectl's failover, and in `cluster-info`.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use client::failover::{self, EXTENSION};
use client::{Client, Session};
use serde_json::{Value, json};

use crate::cluster::cluster_info;
use crate::host::{Host, SHARED_CACHE, installation};
use crate::pki::write_secret;

const INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// On a control plane, follows changes of the API servers and the CA until the process ends.
pub async fn maintain(host: &Host, say: &dyn Fn(&str)) {
    let (mut published, mut last_failure) = (None, None);
    while host.units.join("kube-apiserver.service").exists() {
        tokio::time::sleep(INTERVAL).await;
        let failure = update(host, &mut published).await.err().map(|error| format!("error: {error:#}"));
        if let Some(failure) = failure.as_ref().filter(|_| failure != last_failure) {
            say(failure);
        }
        last_failure = failure;
    }
}

/// `published` has the servers and the CA with which `cluster-info` was last refreshed.
async fn update(host: &Host, published: &mut Option<(Vec<String>, String)>) -> anyhow::Result<()> {
    if let Some(_lock) = installation::try_lock(host) {
        update_admin_kubeconfig(host)?;
    }
    let wanted = (current(), fs::read_to_string(host.pki.join("ca.crt")).context("cannot read ca.crt")?);
    if published.as_ref() != Some(&wanted) {
        let session = Session::from_file(&host.kubeconfig("super-admin.conf"))?;
        let client = Client::new(&session, "kubeadm")?.with_timeout(REQUEST_TIMEOUT);
        cluster_info::refresh(&client, &wanted.0, &wanted.1).await?;
        *published = Some(wanted);
    }
    Ok(())
}

/// The text of a kubeconfig, with the API servers that this host's kubelet knows.
///
/// # Errors
/// The text is not YAML.
pub fn add_to(kubeconfig: &str) -> anyhow::Result<String> {
    Ok(with_servers(kubeconfig, &current())?.unwrap_or_else(|| kubeconfig.to_owned()))
}

/// The URLs of the ready API servers.
fn current() -> Vec<String> {
    let mut servers = failover::current_servers(&Path::new(SHARED_CACHE).join("api-servers"));
    servers.sort();
    servers
}

/// Updates `admin.conf`, unless the operator has removed it from this host.
pub(crate) fn update_admin_kubeconfig(host: &Host) -> anyhow::Result<()> {
    let path = host.kubeconfig("admin.conf");
    let Ok(text) = fs::read_to_string(&path) else { return Ok(()) };
    let updated =
        with_servers(&text, &current()).with_context(|| format!("cannot update {}", path.display()))?;
    updated.map_or(Ok(()), |text| write_secret(&path, &text))
}

/// `None` if nothing changes. Other clusters and extensions, which an operator may have added, stay.
fn with_servers(kubeconfig: &str, servers: &[String]) -> anyhow::Result<Option<String>> {
    let mut config = api::yaml::parse(kubeconfig)?;
    let mut clusters = config.get_mut("clusters").and_then(Value::as_array_mut).into_iter().flatten();
    let own = clusters.find(|entry| entry["name"] == "kubernetes");
    let Some(cluster) = own.and_then(|entry| entry.get_mut("cluster")?.as_object_mut()) else {
        return Ok(None);
    };
    let wanted = json!({"name": EXTENSION, "extension": {"servers": servers}});
    let mut extensions = cluster.get("extensions").and_then(Value::as_array).cloned().unwrap_or_default();
    if extensions.contains(&wanted) {
        return Ok(None);
    }
    extensions.retain(|entry| entry["name"] != EXTENSION);
    extensions.push(wanted);
    cluster.insert("extensions".to_owned(), extensions.into());
    Ok(Some(api::yaml::format(&config)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_list_changes() {
        let text = "clusters: [{name: other, cluster: {}}, {name: kubernetes, cluster: {extensions: [{name: own}]}}]";
        let servers = ["https://10.0.0.1:6443".to_owned(), "https://10.0.0.2:6443".to_owned()];
        let first = with_servers(text, &servers[..1]).unwrap().unwrap();
        let second = with_servers(&first, &servers).unwrap().unwrap();
        assert_eq!(with_servers(&second, &servers).unwrap(), None);
        let clusters = api::yaml::parse(&second).unwrap()["clusters"].take();
        let extensions = &clusters[1]["cluster"]["extensions"];
        assert_eq!(clusters[0]["cluster"], json!({}));
        assert_eq!(extensions[0]["name"], "own");
        assert_eq!(failover::listed_servers(extensions).unwrap(), servers);
    }
}
