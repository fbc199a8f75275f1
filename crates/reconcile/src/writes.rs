//! Read-your-writes: what an informer must show before a key is planned again.

use api::{ObjectKey, Status};
use client::{ListOptions, Target};
use serde_json::Value;

use crate::precondition::decode;
use crate::request::{Request, Transport};
use crate::wiring::{Cache, ResourceName};

/// The state that the informer of a resource must reach.
#[derive(Clone, Debug)]
pub(crate) struct Expectation {
    pub(crate) resource: ResourceName,
    pub(crate) revision: u64,
    /// An object that does not exist at `revision`. A quiet informer reaches the revision of a list
    /// only with its next bookmark, so it is enough that it lacks this object.
    absent: Option<ObjectKey>,
}

/// A write that may or may not have been applied, for example after a timeout.
#[derive(Clone, Debug)]
pub(crate) struct UncertainWrite {
    /// Without a name for a create with `generateName`.
    target: Target,
    /// Selects the object of such a create, among others.
    labels: String,
}

pub(crate) fn resource_of(target: &Target) -> ResourceName {
    (target.group.clone(), target.resource.clone())
}

impl Expectation {
    pub(crate) fn of_write(target: &Target, revision: u64) -> Self {
        Self { resource: resource_of(target), revision, absent: None }
    }

    pub(crate) fn is_met_by(&self, cache: &dyn Cache) -> bool {
        cache.revision() >= self.revision || self.absent.as_ref().is_some_and(|key| !cache.contains(key))
    }
}

impl UncertainWrite {
    pub(crate) fn of(target: &Target) -> Self {
        Self { target: Target { subresource: String::new(), ..target.clone() }, labels: String::new() }
    }

    pub(crate) fn of_create(target: &Target, object: &Value) -> Self {
        let (mut write, metadata) = (Self::of(target), &object["metadata"]);
        if write.target.name.is_empty() {
            metadata["name"].as_str().unwrap_or_default().clone_into(&mut write.target.name);
        }
        if write.target.name.is_empty() {
            let labels = metadata["labels"].as_object().into_iter().flatten();
            let terms: Vec<String> =
                labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?))).collect();
            write.labels = terms.join(",");
        }
        write
    }

    pub(crate) fn resource(&self) -> ResourceName {
        resource_of(&self.target)
    }

    /// Finds out, with a consistent list, what the informer must show.
    pub(crate) async fn resolve(&self, transport: &dyn Transport) -> Result<Expectation, Status> {
        let Target { namespace, name, .. } = &self.target;
        let fields = if name.is_empty() { String::new() } else { format!("metadata.name={name}") };
        let options = ListOptions { labels: self.labels.clone(), fields, ..ListOptions::default() };
        let collection = Target { name: String::new(), ..self.target.clone() };
        let list = transport.send(Request::List(collection, options)).await?;
        if list.items.is_empty() && !name.is_empty() {
            let absent = Some(ObjectKey::new(namespace.as_str(), name.as_str()));
            return Ok(Expectation { resource: self.resource(), revision: list.revision, absent });
        }
        let mut newest = 0;
        for json in &list.items {
            newest = decode(json)?.resource_version().parse().unwrap_or(newest).max(newest);
        }
        Ok(Expectation::of_write(&self.target, newest))
    }
}
