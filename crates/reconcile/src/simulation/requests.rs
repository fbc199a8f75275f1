//! The in-memory server's handlers for single requests.

use api::{LabelSelector, Object, ObjectKey, Reason, Status};
use bytes::Bytes;
use client::{DeleteOptions, ListOptions, Patch, Target};
use serde_json::{Value, json};

use super::world::{ObjectId, World};
use crate::request::{Request, Response, encode};
use crate::writes::resource_of;

fn id_of(target: &Target) -> ObjectId {
    (resource_of(target), ObjectKey::new(&*target.namespace, &*target.name))
}

fn decode(json: &[u8]) -> Result<Object, Status> {
    Object::from_slice(json).map_err(|error| Status::bad_request(error.to_string()))
}

impl World {
    pub(super) fn handle(&mut self, request: &Request) -> Result<Response, Status> {
        if request.target().is_some_and(|target| !self.serves(target)) {
            return Err(Status::no_such_resource());
        }
        match request {
            Request::Get(target) => Ok(self.respond(self.find(target)?)),
            Request::List(target, options) => self.select(target, options),
            Request::Discover => Ok(Response { json: encode(&self.discovery), ..Response::default() }),
            Request::Create(target, json) => self.create(target, decode(json)?),
            Request::Update(target, json) if target.subresource == "scale" => {
                let replicas = decode(json)?.at(&["spec", "replicas"]).cloned().unwrap_or_default();
                let mut object = self.find(target)?.clone();
                object.set_at(&["spec", "replicas"], replicas);
                self.update(&Target { subresource: String::new(), ..target.clone() }, object)
            }
            Request::Update(target, json) => self.update(target, decode(json)?),
            Request::Patch(target, patch) => self.patch(target, patch),
            Request::Delete(target, options) => self.delete(target, options),
            Request::DeleteCollection(target, options) => {
                let names: Vec<String> = self.collection(target).map(|one| one.name().to_owned()).collect();
                for name in names {
                    self.delete(&Target { name, ..target.clone() }, options)?;
                }
                Ok(Response::default())
            }
        }
    }

    fn serves(&self, target: &Target) -> bool {
        !self.unserved.contains(&(target.group.clone(), target.version.clone()))
    }

    fn find(&self, target: &Target) -> Result<&Object, Status> {
        let found = self.objects.get(&id_of(target));
        found.ok_or_else(|| Status::not_found(&target.group, &target.resource, &target.name))
    }

    fn respond(&self, object: &Object) -> Response {
        let revision = object.resource_version().parse().unwrap_or(self.revision());
        Response { json: object.to_vec().into(), revision, ..Response::default() }
    }

    /// The response to a write, which may have removed the object.
    fn written(&self, id: &ObjectId) -> Response {
        let removed = || Response { revision: self.revision(), ..Response::default() };
        self.objects.get(id).map_or_else(removed, |object| self.respond(object))
    }

    fn collection<'a>(&'a self, target: &'a Target) -> impl Iterator<Item = &'a Object> {
        let objects = self.of_resource(&target.group, &target.resource);
        objects.filter(|object| target.namespace.is_empty() || object.namespace() == target.namespace)
    }

    fn select(&self, target: &Target, options: &ListOptions) -> Result<Response, Status> {
        let labels = LabelSelector::parse(&options.labels).map_err(Status::internal)?;
        let name = options.fields.strip_prefix("metadata.name=");
        let selected = self.collection(target).filter(|object| {
            labels.matches(&object.labels()) && name.is_none_or(|name| name == object.name())
        });
        let items = selected.map(|object| Bytes::from(object.to_vec())).collect();
        Ok(Response { items, revision: self.revision(), ..Response::default() })
    }

    fn create(&mut self, target: &Target, mut object: Object) -> Result<Response, Status> {
        if target.resource == "subjectaccessreviews" {
            // Authorization is left to tests with the real server.
            object.set_at(&["status", "allowed"], true);
            return Ok(self.respond(&object));
        }
        if !target.subresource.is_empty() || target.resource.ends_with("reviews") {
            let answer = self.clerk.unwrap_or(|_, question| question)(target, object.into_value());
            return Ok(Response { json: encode(&answer), ..Response::default() });
        }
        let namespace = ((String::new(), "namespaces".to_owned()), ObjectKey::new("", &*target.namespace));
        let is_terminating = |namespace: &Object| {
            namespace.is_terminating() || namespace.text(&["status", "phase"]) == "Terminating"
        };
        if self.objects.get(&namespace).map_or_else(|| self.was_deleted(&namespace), is_terminating) {
            return Err(Status::new(Reason::Forbidden, "the namespace is being terminated"));
        }
        self.serial += 1;
        if object.name().is_empty() {
            let name = format!("{}{:05x}", object.text(&["metadata", "generateName"]), self.serial);
            object.set_at(&["metadata", "name"], name);
        }
        let id = (resource_of(target), ObjectKey::new(&*target.namespace, object.name()));
        if self.objects.contains_key(&id) {
            return Err(Status::already_exists(&target.group, &target.resource, object.name()));
        }
        object.set_at(&["metadata", "uid"], format!("uid-{}", self.serial));
        object.set_at(&["metadata", "creationTimestamp"], api::time::format(self.now));
        self.store(id.clone(), object, None);
        Ok(self.written(&id))
    }

    fn patch(&mut self, target: &Target, patch: &Patch) -> Result<Response, Status> {
        let mut value = self.find(target)?.clone().into_value();
        match patch {
            Patch::Json(operations) => api::patch::json_patch(&mut value, &encode(operations))
                .map_err(|error| Status::new(Reason::Invalid, error.to_string()))?,
            Patch::Strategic(patch) => strategic_merge(&mut value, patch),
            Patch::Merge(patch) | Patch::Apply(patch) => api::patch::merge_patch(&mut value, patch.clone()),
        }
        self.update(
            target,
            Object::from_value(value).map_err(|error| Status::bad_request(error.to_string()))?,
        )
    }

    fn update(&mut self, target: &Target, mut new: Object) -> Result<Response, Status> {
        let (id, old) = (id_of(target), self.find(target)?.clone());
        let is_stale = |seen: &str, stored: &str| !seen.is_empty() && seen != stored;
        if is_stale(new.resource_version(), old.resource_version()) || is_stale(new.uid(), old.uid()) {
            return Err(Status::conflict(&target.group, &target.resource, &target.name, Status::MODIFIED));
        }
        let is_of_status = matches!(target.subresource.as_str(), "status" | "approval");
        let (status, mut kept) = if is_of_status {
            (new.remove("status"), old.clone())
        } else {
            (old.get("status").cloned(), new)
        };
        match status {
            Some(status) => kept.set("status", status),
            None => drop(kept.remove("status")),
        }
        if kept != old {
            self.store(id.clone(), kept, old.get("spec"));
        }
        Ok(self.written(&id))
    }

    fn delete(&mut self, target: &Target, options: &DeleteOptions) -> Result<Response, Status> {
        let (id, old) = (id_of(target), self.find(target)?.clone());
        let wanted = options.preconditions.clone().unwrap_or_default();
        if wanted.uid.is_some_and(|uid| uid != old.uid())
            || wanted.resource_version.is_some_and(|version| version != old.resource_version())
        {
            return Err(Status::conflict(
                &target.group,
                &target.resource,
                &target.name,
                "precondition failed",
            ));
        }
        let mut object = old.clone();
        let finalizer = match options.propagation_policy.as_deref() {
            Some("Foreground") => Some("foregroundDeletion"),
            Some("Orphan") => Some("orphan"),
            _ => None,
        };
        if let Some(finalizer) = finalizer.filter(|finalizer| !old.finalizers().any(|one| one == *finalizer))
        {
            let finalizers: Vec<&str> = old.finalizers().chain([finalizer]).collect();
            object.set_at(&["metadata", "finalizers"], json!(finalizers));
        }
        if !old.is_terminating() {
            object.set_at(&["metadata", "deletionTimestamp"], api::time::format(self.now));
        }
        let is_graceful =
            !old.text(&["spec", "nodeName"]).is_empty() && options.grace_period_seconds != Some(0);
        if target.resource == "pods" && !is_graceful {
            object.set_at(&["metadata", "deletionGracePeriodSeconds"], 0);
        }
        if object != old {
            self.store(id.clone(), object, old.get("spec"));
        }
        // Like the API server, it answers the removal of most kinds with a Status.
        let is_status = target.resource != "pods" && !self.objects.contains_key(&id);
        Ok(if is_status { Response::default() } else { self.written(&id) })
    }
}

/// The part of strategic merge that controllers use: conditions, owner references and finalizers.
fn strategic_merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return patch.clone_into(target) };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in fields {
        let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
        if let Some(list) = name.strip_prefix("$deleteFromPrimitiveList/") {
            if let Some(list) = target.get_mut(list).and_then(Value::as_array_mut) {
                list.retain(|item| !items.contains(item));
            }
        } else if value.is_null() {
            api::patch::merge_patch(target, json!({name: null}));
        } else if matches!(name.as_str(), "conditions" | "ownerReferences" | "finalizers") {
            let mut list = target[name].as_array().cloned().unwrap_or_default();
            items.iter().for_each(|item| merge_item(&mut list, item));
            target[name] = list.into();
        } else if !name.starts_with('$') {
            strategic_merge(&mut target[name], value);
        }
    }
}

fn merge_item(list: &mut Vec<Value>, item: &Value) {
    let key = |item: &Value| item.get("uid").or_else(|| item.get("type")).unwrap_or(item).clone();
    match (list.iter().position(|other| key(other) == key(item)), item["$patch"] == "delete") {
        (Some(index), true) => drop(list.remove(index)),
        (Some(index), false) => strategic_merge(&mut list[index], item),
        (None, true) => {}
        (None, false) => list.push(item.clone()),
    }
}
