//! Server-side apply and pruning of one manifest's objects.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use api::{Object, Reason, Status};
use jiff::Timestamp;
use resources::Descriptor;

use super::record::{self, Record, Reference};
use crate::registry::{DeleteOptions, FieldValidation, PatchKind, UpdateOptions};
use crate::request::{Address, Caller, Target};
use crate::service::ApiService;

const FIELD_MANAGER: &str = "addon-manager";
/// Names the manifest that applied an object last.
const SOURCE_ANNOTATION: &str = "corten.dev/addon";
/// Deleting these would delete data.
const NEVER_PRUNED: [&str; 4] =
    ["Namespace", "CustomResourceDefinition", "PersistentVolume", "PersistentVolumeClaim"];

/// A manifest on one control plane.
pub(super) struct Manifest<'a> {
    pub(super) service: &'a ApiService,
    pub(super) host: &'a str,
    pub(super) file: &'a str,
}

/// The result of applying every object of a manifest.
pub(super) struct Applied {
    previous: Record,
    current: Record,
}

impl Manifest<'_> {
    /// Applies as many objects as possible.
    pub(super) async fn apply(&self, objects: Vec<Object>, changed: Timestamp) -> anyhow::Result<Applied> {
        let stored = self.get(&self.record_address()?).await?;
        let previous = stored.as_ref().map(Record::from_config_map).unwrap_or_default();
        let checksum = record::checksum(&objects.iter().flat_map(Object::to_vec).collect::<Vec<_>>());
        let mut current = Record { host: self.host.to_owned(), changed, checksum, ..Record::default() };
        ensure!(!previous.supersedes(&current), "ignored, because {} has a newer copy", previous.host);
        let mut failures = Vec::new();
        for mut object in objects {
            match self.apply_object(&mut object).await {
                Ok(reference) => drop(current.objects.insert(reference)),
                Err(error) => failures.push(format!("{} {}: {error:#}", object.kind(), object.name())),
            }
        }
        let Some(first) = failures.first() else { return Ok(Applied { previous, current }) };
        // Nothing is pruned now, so a later apply has to know the objects of both versions.
        current.objects.extend(previous.objects.iter().cloned());
        self.save(&previous, &current).await?;
        match failures.len() - 1 {
            0 => bail!("{first}"),
            more => bail!("{first} (and {more} more)"),
        }
    }

    /// Deletes the objects that left the manifest; returns whether the manifest had changed.
    pub(super) async fn prune(&self, Applied { previous, current }: &Applied) -> anyhow::Result<bool> {
        for removed in previous.objects.difference(&current.objects) {
            let kind = self.find_kind(|kind| kind.group == removed.group && kind.kind == removed.kind);
            let Some(kind) = kind.filter(|kind| !NEVER_PRUNED.contains(&kind.kind.as_str())) else {
                continue;
            };
            let address = Address { kind, namespace: removed.namespace.clone(), name: removed.name.clone() };
            if self
                .get(&address)
                .await?
                .is_some_and(|live| live.annotation(SOURCE_ANNOTATION) == Some(self.file))
            {
                let caller = Caller::server_as(FIELD_MANAGER);
                let options = DeleteOptions {
                    propagation_policy: Some("Background".to_owned()),
                    ..DeleteOptions::default()
                };
                let deleted = self.service.delete(&caller, &target(&address), &options).await;
                deleted.with_context(|| format!("cannot delete {} {}", removed.kind, removed.name))?;
            }
        }
        self.save(previous, current).await
    }

    async fn apply_object(&self, object: &mut Object) -> anyhow::Result<Reference> {
        let kind =
            self.find_kind(|kind| kind.kind == object.kind() && kind.api_version() == object.api_version());
        let kind = kind.with_context(|| {
            format!("{} does not serve this kind; is its CRD installed?", object.api_version())
        })?;
        let namespace = match (kind.namespaced, object.namespace()) {
            (false, _) => "",
            (true, "") => "default",
            (true, given) => given,
        };
        let address = Address { kind, namespace: namespace.to_owned(), name: object.name().to_owned() };
        object.remove_at(&["metadata", "namespace"]);
        object.set_at(&["metadata", "annotations", SOURCE_ANNOTATION], self.file);
        self.patch(&address, &object.to_vec()).await?;
        let Address { kind, namespace, name } = address;
        Ok(Reference { group: kind.group.clone(), kind: kind.kind.clone(), namespace, name })
    }

    async fn save(&self, previous: &Record, current: &Record) -> anyhow::Result<bool> {
        let differs = previous.checksum != current.checksum || previous.objects != current.objects;
        if differs {
            let map = current.to_config_map(self.file).to_string();
            self.patch(&self.record_address()?, map.as_bytes()).await.context("cannot record the apply")?;
        }
        Ok(differs)
    }

    async fn patch(&self, address: &Address, body: &[u8]) -> Result<(), Status> {
        let options = UpdateOptions { field_validation: FieldValidation::Strict, ..UpdateOptions::default() };
        let caller = Caller::server_as(FIELD_MANAGER);
        self.service
            .patch(&caller, &target(address), PatchKind::Apply { force: true }, body, &options)
            .await
            .map(drop)
    }

    async fn get(&self, address: &Address) -> anyhow::Result<Option<Object>> {
        match self.service.registry().get(address, "").await {
            Ok(stored) => Ok(Some(Object::from_slice(&stored.json)?)),
            Err(status) if status.reason == Reason::NotFound => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

    fn find_kind(&self, matches: impl Fn(&Descriptor) -> bool) -> Option<Arc<Descriptor>> {
        self.service.registry().kinds().all().into_iter().find(|kind| matches(kind))
    }

    fn record_address(&self) -> Result<Address, Status> {
        let kind = self
            .service
            .registry()
            .kinds()
            .find("", "v1", "configmaps")
            .ok_or_else(Status::no_such_resource)?;
        Ok(Address { kind, namespace: "kube-system".to_owned(), name: record::name(self.file) })
    }
}

fn target(address: &Address) -> Target {
    Target {
        group: address.kind.group.clone(),
        version: address.kind.version.clone(),
        resource: address.kind.resource.clone(),
        namespace: address.namespace.clone(),
        name: address.name.clone(),
        ..Target::default()
    }
}
