//! Gives the crate `undo` kubectl's connection, and bridges to servers with less history.

use std::sync::Arc;

use api::{Reason, Status};
use change_history::{CHANGES_PATH, ChangePage, DELETED_KINDS_PATH, DeletedKindList, StateQuery};
use client::{DeleteOptions, Target};
use serde_json::Value;
use undo::{Cluster, Write};

use crate::commands::past;
use crate::connection::discovery::{Discovery, Resource};
use crate::connection::transport::{Query, WriteOptions};
use crate::error::Error;
use crate::kube::{Kube, object};
use crate::printers::escape;

pub(super) struct KubeCluster<'a> {
    pub(super) kube: &'a Kube,
    pub(super) field_manager: &'a str,
}

impl Cluster for KubeCluster<'_> {
    async fn resources(&self) -> Result<Vec<undo::Resource>, Status> {
        let discovery = Box::pin(discover(self.kube)).await.map_err(into_status)?;
        let resources = discovery.preferred().map(|resource| undo::Resource {
            group: resource.group.clone(),
            version: resource.version.clone(),
            plural: resource.plural.clone(),
            kind: resource.kind.clone(),
            namespaced: resource.namespaced,
            is_served: !resource.verbs.is_empty(),
        });
        Ok(resources.collect())
    }

    async fn changes(&self, query: &StateQuery) -> Result<ChangePage, Status> {
        Box::pin(states(self.kube, query)).await.map_err(into_status)
    }

    async fn get(&self, target: &Target, revision: Option<u64>) -> Result<Value, Status> {
        let found = match revision {
            Some(revision) => {
                let objects = Box::pin(past::fetch(self.kube, Query::new(target.clone()), revision)).await;
                objects.map(|mut objects| objects.pop().unwrap_or_default())
            }
            None => Box::pin(self.kube.get(target.clone())).await.map(api::Object::into_value),
        };
        found.map_err(into_status)
    }

    async fn write(&self, target: &Target, value: &Value, write: Write) -> Result<Value, Status> {
        let field_manager = self.field_manager.to_owned();
        let options = WriteOptions { dry_run: write.is_dry_run, field_manager, ..WriteOptions::default() };
        let desired = object(value.clone()).map_err(into_status)?;
        let written = if write.is_create {
            let collection = Target { name: String::new(), ..target.clone() };
            Box::pin(self.kube.create(collection, &desired, &options)).await
        } else {
            Box::pin(self.kube.update(target.clone(), &desired, &options)).await
        };
        written.map(api::Object::into_value).map_err(into_status)
    }

    async fn list(&self, target: &Target) -> Result<Vec<Value>, Status> {
        let objects = Box::pin(self.kube.list(target.clone(), "", "")).await.map_err(into_status)?;
        Ok(objects.into_iter().map(api::Object::into_value).collect())
    }

    async fn delete(&self, target: &Target, options: &DeleteOptions) -> Result<(), Status> {
        Box::pin(self.kube.delete(target.clone(), options)).await.map(drop).map_err(into_status)
    }

    fn field_manager(&self) -> &str {
        self.field_manager
    }

    fn notify(&self, text: &str) {
        eprintln!("{}", escape(text));
    }
}

/// The served resources, then those of deleted CRDs, which have no verbs. Not cached, because the console
/// runs while CRDs come and go.
pub(super) async fn discover(kube: &Kube) -> Result<Discovery, Error> {
    let mut discovery = kube.with_timeout(kube.transport().await?.discovery()).await?;
    let deleted: DeletedKindList = match kube.document(DELETED_KINDS_PATH).await {
        Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => DeletedKindList::default(),
        list => serde_json::from_value(list?)?,
    };
    discovery.resources.extend(deleted.items.into_iter().map(|kind| {
        Arc::new(Resource {
            group: kind.group,
            version: kind.version,
            plural: kind.resource,
            kind: kind.kind,
            namespaced: kind.namespaced,
            short_names: kind.aliases,
            ..Resource::default()
        })
    }));
    Ok(discovery)
}

async fn states(kube: &Kube, query: &StateQuery) -> Result<ChangePage, Error> {
    match kube.document(&query.to_path()).await {
        Err(error)
            if error.is_not_found() || error.is(Reason::Forbidden) && error.text().contains(CHANGES_PATH) => {
        }
        page => {
            let page: ChangePage = serde_json::from_value(page?)?;
            if page.retention.is_some() {
                return Ok(page);
            }
        }
    }
    // An earlier release folds owned objects and masks Secrets, and other servers know only revisions.
    let mut changes = query.changes.clone();
    changes.all |= changes.resource.is_empty();
    changes.objects = true;
    let (mut list, reach) = past::changes(kube, &changes).await?;
    for change in list.items.iter_mut().filter(|change| change.kind == "Secret" && change.api_version == "v1")
    {
        (change.before, change.after) = (None, None);
        if !changes.resource.is_empty() {
            past::reveal_secret(kube, change).await?;
        }
    }
    Ok(ChangePage { list, reach, retention: None })
}

fn into_status(error: Error) -> Status {
    match error {
        Error::Server { status, .. } => status,
        Error::Connection(_) | Error::ConnectionRefused(_) => Status::unavailable(error.to_string()),
        _ => Status::bad_request(error.text()),
    }
}
