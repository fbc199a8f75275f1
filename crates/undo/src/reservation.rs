//! Reserves the names of claims, so that no StatefulSet, operator or GitOps loop creates an empty one first.
//!
//! The API server enforces a reservation. It also names the Pods without a controller that a swap has stopped.

use std::collections::{BTreeMap, BTreeSet};

use api::json::Fields as _;
use api::{Reason, Status};
use client::Target;
use component_rules::undo_keys::{RESERVATION_LABEL, RESERVATION_NAMESPACE, reservation_name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cluster::{Cluster, Write, core_target, find, if_unchanged};

const VERSION: u64 = 1;
const ATTEMPTS: usize = 5;

/// The stopped Pods, by the name of the reserved claim.
pub(crate) type Reserved = BTreeMap<String, BTreeSet<String>>;

#[derive(Deserialize, Serialize)]
struct Record {
    version: u64,
    #[serde(default)]
    pods: BTreeSet<String>,
}

/// The reservations of a namespace. A user who may not read them cannot have made one.
pub(crate) async fn read(cluster: &impl Cluster, namespace: &str) -> Result<Reserved, Status> {
    match find(cluster, &target(namespace)).await {
        Err(status) if status.reason == Reason::Forbidden => Ok(Reserved::new()),
        map => decode(&map?.unwrap_or_default()),
    }
}

/// Changes the reservations of a namespace.
pub(crate) async fn edit(
    cluster: &impl Cluster,
    namespace: &str,
    is_dry_run: bool,
    change: impl Fn(&mut Reserved),
) -> Result<(), Status> {
    let target = target(namespace);
    let attempt = async || {
        let stored = find(cluster, &target).await?;
        let before = decode(stored.as_ref().unwrap_or(&Value::Null))?;
        let mut reserved = before.clone();
        change(&mut reserved);
        if reserved == before {
            return Ok(());
        }
        if let Some(map) = stored.as_ref().filter(|_| reserved.is_empty()) {
            return cluster.delete(&target, &if_unchanged(map)).await;
        }
        let write = Write { is_create: stored.is_none(), is_dry_run };
        let metadata = json!({"name": target.name, "namespace": target.namespace, "labels": {RESERVATION_LABEL: "true"}});
        let mut map =
            stored.unwrap_or_else(|| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}));
        let encode =
            |(claim, pods)| (claim, Value::from(json!(Record { version: VERSION, pods }).to_string()));
        map["data"] = Value::Object(reserved.into_iter().map(encode).collect());
        cluster.write(&target, &map, write).await.map(drop)
    };
    for _ in 1..ATTEMPTS {
        match attempt().await {
            Err(status) if matches!(status.reason, Reason::Conflict | Reason::AlreadyExists) => {}
            outcome => return outcome,
        }
    }
    attempt().await
}

fn target(namespace: &str) -> Target {
    core_target("configmaps", RESERVATION_NAMESPACE, &reservation_name(namespace))
}

fn decode(map: &Value) -> Result<Reserved, Status> {
    let read = |(claim, text): (&String, &Value)| {
        let why = match serde_json::from_str::<Record>(text.as_str().unwrap_or_default()) {
            Ok(record) if record.version <= VERSION => return Ok((claim.clone(), record.pods)),
            Ok(Record { version, .. }) => {
                format!("it has format version {version}, and this release reads version {VERSION}")
            }
            Err(error) => error.to_string(),
        };
        let name = map["metadata"].text("name");
        Err(Status::bad_request(format!("cannot read the ConfigMap {RESERVATION_NAMESPACE}/{name}: {why}")))
    };
    map.entries("data").map(read).collect()
}
