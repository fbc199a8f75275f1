//! Every pod runs as a service account that exists, with a token of its own
//! mounted where programs look for it.

use std::collections::HashSet;
use std::sync::Arc;

use api::json::Fields as _;
use api::{Object, Status};
use futures::future::BoxFuture;
use resources::kinds::pod::MIRROR;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Operation, Plugin, Request, lookup};
use crate::storage::names::random_suffix;
use crate::storage::stored::Stored;
use crate::storage::watch_cache::WatchCache;

const MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ENFORCE_MOUNTABLE_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";
/// Upstream's lifetime for such tokens, in seconds.
const TOKEN_SECONDS: i64 = 3607;

pub(super) struct ServiceAccount {
    cache: Arc<WatchCache>,
}

/// What an account says of its pods.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Account {
    automount_service_account_token: Option<bool>,
    image_pull_secrets: Option<Value>,
    secrets: Value,
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: Value,
}

impl ServiceAccount {
    pub(super) const fn new(cache: Arc<WatchCache>) -> Self {
        Self { cache }
    }

    async fn admit(&self, request: &mut Request<'_>) -> Result<(), Status> {
        if !request.is("", "pods", "") || request.operation != Operation::Create {
            return Ok(());
        }
        let Some(mut pod) = request.object.take() else { return Ok(()) };
        let admitted = self.equip(request, &mut pod).await;
        request.object = Some(pod);
        admitted
    }

    async fn equip(&self, request: &Request<'_>, pod: &mut Object) -> Result<(), Status> {
        // Mirror pods stand for pods that run whatever the cluster says.
        if pod.annotation(MIRROR).is_some() {
            return Ok(());
        }
        if pod.text(&["spec", "serviceAccountName"]).is_empty() {
            pod.set_at(&["spec", "serviceAccountName"], "default");
        }
        let name = pod.text(&["spec", "serviceAccountName"]).to_owned();
        pod.set_at(&["spec", "serviceAccount"], name.as_str());
        let account: Account = self.find(request, &name).await?.fields_as().map_err(Status::internal)?;
        let wanted = pod.at(&["spec", "automountServiceAccountToken"]).and_then(Value::as_bool);
        if wanted.or(account.automount_service_account_token).unwrap_or(true) {
            mount_token(pod);
        }
        if pod.at(&["spec", "imagePullSecrets"]).is_none()
            && let Some(secrets) = account.image_pull_secrets
        {
            pod.set_at(&["spec", "imagePullSecrets"], secrets);
        }
        Ok(())
    }

    /// Runs after the mutating webhooks, which may have changed the account or added Secrets.
    async fn check(&self, request: &Request<'_>) -> Result<(), Status> {
        let is_create = request.is("", "pods", "") && request.operation == Operation::Create;
        let is_checked = is_create || request.is("", "pods", "ephemeralcontainers");
        let Some(pod) = request.object.as_ref().filter(|_| is_checked) else { return Ok(()) };
        let spec = pod.field("spec");
        if pod.annotation(MIRROR).is_some() {
            return mirror_reference(spec).map_or(Ok(()), |message| Err(request.forbidden(message)));
        }
        let name = spec.text("serviceAccountName");
        if name.is_empty() {
            let message =
                format!("no service account specified for pod {}/{}", request.namespace, pod.name());
            return Err(request.forbidden(&message));
        }
        let stored = self.find(request, name).await?;
        // Few accounts have the annotation, so most are not decoded a second time.
        if memchr::memmem::find(&stored.json, ENFORCE_MOUNTABLE_SECRETS.as_bytes()).is_none() {
            return Ok(());
        }
        let account: Account = stored.fields_as().map_err(Status::internal)?;
        let enforces = account.metadata.annotations.text(ENFORCE_MOUNTABLE_SECRETS);
        if !matches!(enforces, "1" | "t" | "T" | "true" | "True" | "TRUE") {
            return Ok(());
        }
        let Some((usage, list)) = unlisted_secret(spec, &account, is_create) else { return Ok(()) };
        Err(request.forbidden(&format!(
            "{usage} is not allowed because service account {name} does not reference that {list}"
        )))
    }

    async fn find(&self, request: &Request<'_>, name: &str) -> Result<Arc<Stored>, Status> {
        let namespace = request.namespace;
        match lookup::find(&self.cache, ("", "serviceaccounts"), namespace, name).await? {
            Some(stored) => Ok(stored),
            None => Err(request.forbidden(&format!(
                "error looking up service account {namespace}/{name}: serviceaccount {name:?} not found"
            ))),
        }
    }
}

impl Plugin for ServiceAccount {
    fn resource(&self) -> Option<&str> {
        Some("pods")
    }

    fn mutate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.admit(request))
    }

    fn validate<'a>(&'a self, request: &'a mut Request<'_>) -> BoxFuture<'a, Result<(), Status>> {
        Box::pin(self.check(request))
    }
}

/// Why a mirror Pod is refused. The node authorizer would grant its node whatever it refers to.
fn mirror_reference(spec: &Value) -> Option<&'static str> {
    if !spec.text("serviceAccountName").is_empty() {
        return Some("a mirror pod may not reference service accounts");
    }
    let mut found = Vec::new();
    resources::kinds::pod::references::visit(spec, &mut |resource| found.push(resource));
    if found.contains(&"secrets") {
        return Some("a mirror pod may not reference secrets");
    }
    found
        .contains(&"serviceaccounts")
        .then_some("a mirror pod may not use ServiceAccountToken volume projections")
}

/// The first use of a Secret that the ServiceAccount does not list, and the name of that list.
fn unlisted_secret(spec: &Value, account: &Account, is_create: bool) -> Option<(String, &'static str)> {
    fn names(list: Option<&Value>) -> HashSet<&str> {
        list.and_then(Value::as_array).into_iter().flatten().map(|one| one.text("name")).collect()
    }
    let mountable = names(Some(&account.secrets));
    let in_containers = |list, noun| {
        let mut uses = spec.list(list).iter().flat_map(secrets_in_environment);
        let (usage, secret) = uses.find(|(_, secret)| !mountable.contains(secret))?;
        Some((format!("{noun} {usage} referencing secret.secretName=\"{secret}\""), "secret"))
    };
    if !is_create {
        return in_containers("ephemeralContainers", "ephemeral container");
    }
    let volumes = spec.list("volumes").iter().filter(|volume| volume.has("secret"));
    let mut mounted = volumes.map(|volume| volume.field("secret").text("secretName"));
    if let Some(secret) = mounted.find(|secret| !mountable.contains(secret)) {
        return Some((format!("volume with secret.secretName=\"{secret}\""), "secret"));
    }
    in_containers("initContainers", "init container")
        .or_else(|| in_containers("containers", "container"))
        .or_else(|| {
            let listed = names(account.image_pull_secrets.as_ref());
            let mut used = spec.list("imagePullSecrets").iter().map(|one| one.text("name")).enumerate();
            let (index, secret) = used.find(|(_, secret)| !listed.contains(secret))?;
            Some((format!("imagePullSecrets[{index}].name=\"{secret}\""), "imagePullSecret"))
        })
}

/// The Secrets in a container's `env` and `envFrom`, each after a description of its use.
fn secrets_in_environment(container: &Value) -> impl Iterator<Item = (String, &str)> {
    let name = container.text("name");
    let variables = container.list("env").iter().filter_map(move |variable| {
        let secret = variable.field("valueFrom").field("secretKeyRef").as_object()?;
        Some((format!("{name} with envVar {}", variable.text("name")), secret.text("name")))
    });
    let sources = container.list("envFrom").iter().filter_map(move |source| {
        Some((format!("{name} with envFrom"), source.field("secretRef").as_object()?.text("name")))
    });
    variables.chain(sources)
}

fn mount_token(pod: &mut Object) {
    let existing = existing_token_volume(pod);
    let is_new = existing.is_none();
    let volume = existing.unwrap_or_else(|| format!("kube-api-access-{}", random_suffix()));
    let Some(spec) = pod.as_map_mut().get_mut("spec").and_then(Value::as_object_mut) else { return };
    let mut mounted = false;
    for list in ["initContainers", "containers"] {
        let containers = spec.get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten().filter_map(Value::as_object_mut) {
            let mounts = container.entry("volumeMounts").or_insert(Value::Null);
            let mounts = items(mounts);
            if !mounts.iter().any(|mount| mount["mountPath"] == MOUNT) {
                mounts.push(json!({"name": volume, "readOnly": true, "mountPath": MOUNT}));
                mounted = true;
            }
        }
    }
    if mounted && is_new {
        items(spec.entry("volumes").or_insert(Value::Null)).push(token_volume(&volume));
    }
}

/// The items of a list that may not be there yet.
fn items(list: &mut Value) -> &mut Vec<Value> {
    if !list.is_array() {
        *list = Value::Array(Vec::new());
    }
    list.as_array_mut().expect("it is a list now")
}

fn existing_token_volume(pod: &Object) -> Option<String> {
    let volumes = pod.at(&["spec", "volumes"])?.as_array()?;
    let names = volumes.iter().filter_map(|volume| volume["name"].as_str());
    names.filter(|name| name.starts_with("kube-api-access-")).map(str::to_owned).next()
}

fn token_volume(name: &str) -> Value {
    json!({
        "name": name,
        "projected": {
            "defaultMode": 0o644,
            "sources": [
                {"serviceAccountToken": {"path": "token", "expirationSeconds": TOKEN_SECONDS}},
                {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                {"downwardAPI": {"items": [{
                    "path": "namespace",
                    "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"},
                }]}},
            ],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_mounted_once_in_every_container() {
        let mut pod = Object::default();
        pod.set_at(
            &["spec", "containers"],
            json!([{"name": "a"}, {"name": "b", "volumeMounts": [{"name": "x", "mountPath": MOUNT}]}]),
        );
        mount_token(&mut pod);
        let once = pod.clone();
        mount_token(&mut pod);
        assert_eq!(pod, once);
        let volumes = pod.at(&["spec", "volumes"]).and_then(Value::as_array).expect("volumes");
        assert_eq!(volumes.len(), 1);
        assert_eq!(
            pod.at(&["spec", "containers"]).expect("list")[0]["volumeMounts"][0]["name"],
            volumes[0]["name"]
        );
        assert_eq!(
            pod.at(&["spec", "containers"]).expect("list")[1]["volumeMounts"].as_array().map(Vec::len),
            Some(1)
        );
    }
}
