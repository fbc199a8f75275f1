//! How a client sees objects of one kind: as they are, as rows of a table, or by
//! their metadata alone.

use std::sync::Arc;

use api::{Object, Status};
use bytes::Bytes;
use resources::Descriptor;
use serde_json::{Value, json};

use super::table::{IncludeObject, MetaVersion, Tables, append_metadata, partial, partial_metadata_of};
use super::{Listed, Registry};
use crate::storage::stored::Stored;

/// The shape of what is shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shape {
    /// The object as it is.
    #[default]
    Object,
    /// `meta.k8s.io` `Table`, with so much of each object.
    Table(IncludeObject, MetaVersion),
    /// `meta.k8s.io` `PartialObjectMetadata`, or the list of it.
    Metadata(MetaVersion),
}

/// One client's view of one kind.
pub struct View {
    kind: Arc<Descriptor>,
    shape: Shape,
    /// Whether the next table needs its headings: in a watch, only the first does.
    headings: bool,
    omits_managed_fields: bool,
}

impl View {
    /// A view that has shown nothing yet.
    #[must_use]
    pub const fn new(kind: Arc<Descriptor>, shape: Shape) -> Self {
        Self { kind, shape, headings: true, omits_managed_fields: false }
    }

    /// Leaves out `metadata.managedFields` where that takes no decoding.
    pub(crate) fn omitting_managed_fields(self, omits_managed_fields: bool) -> Self {
        Self { omits_managed_fields, ..self }
    }

    /// The kind.
    #[must_use]
    pub const fn kind(&self) -> &Arc<Descriptor> {
        &self.kind
    }

    fn tables(&self, registry: &Registry, include: IncludeObject, version: MetaVersion) -> Tables<'_> {
        Tables {
            kind: &self.kind,
            now: registry.clock().now(),
            include,
            version,
            omits_managed_fields: self.omits_managed_fields,
        }
    }

    /// A subresource that was built for the request. Of these, only Scale has a Table.
    pub(crate) fn subresource(&self, json: Bytes) -> Bytes {
        let Shape::Table(_, version) = self.shape else { return json };
        let scale = serde_json::from_slice::<Value>(&json).unwrap_or_default();
        if scale["kind"] != "Scale" {
            return json;
        }
        let columns = [("Name", "string", "name"), ("Desired", "integer", ""), ("Available", "integer", "")]
            .map(|(name, of, format)| json!({"name": name, "type": of, "format": format, "description": "", "priority": 0}));
        let replicas = |part: &str| scale[part]["replicas"].as_i64().unwrap_or_default();
        let row = json!({"cells": [scale["metadata"]["name"], replicas("spec"), replicas("status")], "object": scale});
        let table = json!({
            "kind": "Table", "apiVersion": version.api_version(), "metadata": {},
            "columnDefinitions": columns, "rows": [row],
        });
        table.to_string().into()
    }

    /// A stored object.
    ///
    /// # Errors
    /// One that cannot be read.
    pub fn object(&mut self, registry: &Registry, stored: &Stored) -> Result<Bytes, Status> {
        match self.shape {
            Shape::Object if self.omits_managed_fields && self.is_plain() => {
                stored.without_managed_fields().map_err(Status::internal)
            }
            Shape::Object => registry.present(&self.kind, stored),
            Shape::Metadata(_) => {
                let mut json = Vec::with_capacity(1024);
                self.append_item(registry, &mut json, stored).map(|()| json.into())
            }
            Shape::Table(include, version) => {
                let metadata = json!({"resourceVersion": stored.revision.to_string()});
                let headings = std::mem::take(&mut self.headings);
                self.tables(registry, include, version).table([stored], &metadata, headings)
            }
        }
    }

    /// An object that was just written, from its JSON.
    ///
    /// # Errors
    /// One that cannot be read.
    pub fn written(&self, registry: &Registry, json: &Bytes) -> Result<Bytes, Status> {
        if self.shape == Shape::Object {
            return Ok(json.clone());
        }
        let mut object = Object::from_slice(json).map_err(Status::internal)?;
        match self.shape {
            Shape::Object => Ok(json.clone()),
            Shape::Metadata(version) => partial_metadata_of(&mut object, version),
            Shape::Table(include, version) => {
                let metadata = json!({"resourceVersion": object.resource_version()});
                Ok(self.tables(registry, include, version).table_of(object, &metadata))
            }
        }
    }

    /// A list as one table; `None` in any other shape.
    ///
    /// # Errors
    /// An object that cannot be read.
    pub fn table(
        &self,
        registry: &Registry,
        listed: &Listed,
        metadata: Value,
    ) -> Option<Result<Bytes, Status>> {
        let Shape::Table(include, version) = self.shape else { return None };
        let objects = listed.objects.iter().map(|object| &**object);
        Some(self.tables(registry, include, version).table(objects, &metadata, true))
    }

    /// The JSON of a list or Table up to its first item; `]}` closes it.
    pub(crate) fn list_head(&self, registry: &Registry, metadata: &Value) -> Vec<u8> {
        if let Shape::Table(include, version) = self.shape {
            return self.tables(registry, include, version).head(metadata, true);
        }
        let [kind, version] = <[String; 2]>::from(self.list_kind()).map(Value::from);
        format!(r#"{{"kind":{kind},"apiVersion":{version},"metadata":{metadata},"items":["#).into_bytes()
    }

    /// Appends an item of a list, or a row of a Table.
    pub(crate) fn append_item(
        &self,
        registry: &Registry,
        out: &mut Vec<u8>,
        stored: &Stored,
    ) -> Result<(), Status> {
        match self.shape {
            Shape::Object => registry.present(&self.kind, stored).map(|json| out.extend_from_slice(&json)),
            Shape::Metadata(version) => append_metadata(out, stored, version, self.omits_managed_fields),
            Shape::Table(include, version) => self.tables(registry, include, version).append_row(out, stored),
        }
    }

    /// `kind` and `apiVersion` of a list.
    #[must_use]
    pub fn list_kind(&self) -> (String, String) {
        match self.shape {
            Shape::Metadata(version) => {
                ("PartialObjectMetadataList".to_owned(), version.api_version().to_owned())
            }
            _ => (self.kind.list_kind(), self.kind.api_version()),
        }
    }

    /// Whether objects are shown by the very bytes that the cache has.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        self.shape == Shape::Object && !self.kind.strategy.converts()
    }

    /// A bookmark: everything up to a revision was shown.
    #[must_use]
    pub fn bookmark(&self, revision: u64, initial_end: bool) -> Bytes {
        let mut metadata = json!({"resourceVersion": revision.to_string(), "creationTimestamp": null});
        if initial_end {
            metadata["annotations"] = json!({"k8s.io/initial-events-end": "true"});
        }
        let bookmark = match self.shape {
            Shape::Table(_, version) => json!({
                "kind": "Table", "apiVersion": version.api_version(), "columnDefinitions": null,
                "metadata": {"resourceVersion": revision.to_string()},
                "rows": [{"cells": [], "object": partial(metadata, version)}],
            }),
            Shape::Metadata(version) => partial(metadata, version),
            Shape::Object => {
                json!({"kind": self.kind.kind, "apiVersion": self.kind.api_version(), "metadata": metadata})
            }
        };
        bookmark.to_string().into()
    }
}
