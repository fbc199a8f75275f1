//! Reads all objects of a cluster through its REST API. It can only send GET.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::json::Fields as _;
use api::{Object, metav1};
use client::Session;
use http::{Request, Uri, header};
use http_body_util::{BodyExt as _, Empty};
use serde_json::Value;

use super::inventory::{Inventory, Item, Key};

const PAGE_SIZE: usize = 500;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
const ATTEMPTS: u64 = 4;

pub(super) struct Reader<'a>(pub(super) &'a Session);

impl Reader<'_> {
    pub(super) async fn version(&self) -> anyhow::Result<String> {
        Ok(self.get("/version").await?.text("gitVersion").to_owned())
    }

    /// Every object but Events and those of aggregated APIs.
    pub(super) async fn inventory(&self) -> anyhow::Result<Inventory> {
        let mut inventory = Inventory::new();
        for ((group, resource), (version, kind)) in self.resources().await? {
            let api_version = if group.is_empty() { version.clone() } else { format!("{group}/{version}") };
            for mut object in self.list(&format!("{}/{resource}", prefix(&api_version))).await? {
                object.set("apiVersion", api_version.as_str());
                object.set("kind", kind.as_str());
                object.remove_at(&["metadata", "resourceVersion"]);
                let key = Key::new(&group, &resource, object.namespace(), object.name());
                inventory.insert(key, Item { version: version.clone(), object });
            }
        }
        Ok(inventory)
    }

    /// The version and kind of each stored resource. A custom resource is read in its storage
    /// version, which needs no conversion webhook.
    async fn resources(&self) -> anyhow::Result<BTreeMap<(String, String), (String, String)>> {
        let services = self.list("/apis/apiregistration.k8s.io/v1/apiservices").await?;
        let aggregated: BTreeSet<&str> = services
            .iter()
            .filter(|service| service.field("spec").has("service"))
            .map(Object::name)
            .collect();
        let groups: metav1::APIGroupList = serde_json::from_value(self.get("/apis").await?)?;
        let versions =
            groups.groups.iter().flat_map(|group| group.preferred_version.iter().chain(&group.versions));
        let (mut found, mut seen) = (BTreeMap::new(), BTreeSet::new());
        for api_version in ["v1"].into_iter().chain(versions.map(|version| version.group_version.as_str())) {
            let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
            if !seen.insert(api_version) || aggregated.contains(format!("{version}.{group}").as_str()) {
                continue;
            }
            let list: metav1::APIResourceList =
                serde_json::from_value(self.get(&prefix(api_version)).await?)?;
            for resource in list.resources {
                let is_stored =
                    ["list", "create"].iter().all(|verb| resource.verbs.iter().any(|own| own == verb));
                if is_stored && !matches!((group, resource.name.as_str()), ("" | "events.k8s.io", "events")) {
                    found
                        .entry((group.to_owned(), resource.name))
                        .or_insert((version.to_owned(), resource.kind));
                }
            }
        }
        for crd in self.list("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").await? {
            let (resource, group) = crd.name().split_once('.').unwrap_or_default();
            let stored = crd
                .field("spec")
                .list("versions")
                .iter()
                .find(|version| version.flag("storage") && version.flag("served"));
            if let Some((entry, stored)) = found.get_mut(&(group.to_owned(), resource.to_owned())).zip(stored)
            {
                stored.text("name").clone_into(&mut entry.0);
            }
        }
        Ok(found)
    }

    async fn list(&self, path: &str) -> anyhow::Result<Vec<Object>> {
        let (mut objects, mut token) = (Vec::new(), String::new());
        loop {
            let mut page = self.get(&format!("{path}?limit={PAGE_SIZE}&continue={token}")).await?;
            token = form_urlencoded::byte_serialize(page["metadata"].text("continue").as_bytes()).collect();
            if let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) {
                objects.extend(items.into_iter().map(Object::from_value).collect::<Result<Vec<_>, _>>()?);
            }
            if token.is_empty() {
                return Ok(objects);
            }
        }
    }

    async fn get(&self, path: &str) -> anyhow::Result<Value> {
        let url = format!("{}{path}", self.0.server.trim_end_matches('/'));
        let mut attempt = 1;
        loop {
            let sent = async { tokio::time::timeout(REQUEST_TIMEOUT, self.send(&url.parse()?)).await? };
            match sent.await.with_context(|| format!("cannot read {url}")) {
                Ok((200, body)) => return Ok(body),
                Ok((429 | 500.., _)) | Err(_) if attempt < ATTEMPTS => {
                    tokio::time::sleep(Duration::from_secs(attempt)).await
                }
                Ok((code @ (401 | 403), body)) => bail!(
                    "cannot read {url}: {code} {}; use a kubeconfig with a certificate or token that may list everything",
                    body.text("message")
                ),
                Ok((code, body)) => bail!("cannot read {url}: {code} {}", body.text("message")),
                Err(error) => return Err(error),
            }
            attempt += 1;
        }
    }

    async fn send(&self, url: &Uri) -> anyhow::Result<(u16, Value)> {
        let mut request = Request::get(url.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, url.authority().map_or("", |authority| authority.as_str()))
            .header(header::USER_AGENT, "kubeadm-migrate")
            .header(header::ACCEPT, "application/json");
        if let Some(token) = &self.0.token {
            ensure!(url.scheme_str() == Some("https"), "a token is sent only over https");
            request = request.header(
                header::AUTHORIZATION,
                format!("Bearer {}", String::from_utf8(token.read()?)?.trim()),
            );
        }
        let stream = self.0.connect(url, &[b"http/1.1"]).await?.stream;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream)).await?;
        client::spawn_task(connection);
        let response = sender.send_request(request.body(Empty::<bytes::Bytes>::new())?).await?;
        let code = response.status().as_u16();
        let body = serde_json::from_slice(&response.collect().await?.to_bytes());
        Ok((code, if code == 200 { body? } else { body.unwrap_or_default() }))
    }
}

fn prefix(api_version: &str) -> String {
    format!("/{}/{api_version}", if api_version.contains('/') { "apis" } else { "api" })
}
