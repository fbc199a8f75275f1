//! Other shapes of objects: tables for people, metadata alone for controllers
//! that need no more.

use api::{Object, Status};
use bytes::Bytes;
use jiff::Timestamp;
use resources::Descriptor;
use serde_json::{Value, json};

use crate::storage::stored::Stored;

/// How much of each object a table carries with its row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IncludeObject {
    /// Nothing.
    None,
    /// Its metadata.
    #[default]
    Metadata,
    /// All of it.
    Object,
}

/// A version of `meta.k8s.io`, whose tables and partial objects are the same in both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MetaVersion {
    /// `v1`.
    #[default]
    V1,
    /// `v1beta1`, which clients from before 2019 ask for.
    V1beta1,
}

impl MetaVersion {
    /// The version with its group.
    #[must_use]
    pub const fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1beta1 => "meta.k8s.io/v1beta1",
        }
    }
}

/// Makes tables of one kind.
pub(super) struct Tables<'a> {
    /// The kind.
    pub(super) kind: &'a Descriptor,
    /// For ages.
    pub(super) now: Timestamp,
    /// What goes with each row.
    pub(super) include: IncludeObject,
    /// The version of the table, and of what goes with its rows.
    pub(super) version: MetaVersion,
}

impl Tables<'_> {
    /// A table of objects; `headings` are left out in later events of a watch.
    ///
    /// # Errors
    /// An object that cannot be read.
    pub(super) fn table<'o>(
        &self,
        objects: impl IntoIterator<Item = &'o Stored>,
        metadata: Value,
        headings: bool,
    ) -> Result<Bytes, Status> {
        let objects: Vec<Object> = objects
            .into_iter()
            .map(|stored| {
                let mut object = stored.object().map_err(Status::internal)?;
                if self.kind.strategy.converts() {
                    self.kind.strategy.from_stored(&mut object);
                }
                Ok(object)
            })
            .collect::<Result<_, Status>>()?;
        self.table_of(objects, metadata, headings)
    }

    /// The same of objects that are decoded.
    ///
    /// # Errors
    /// A table that cannot be encoded.
    pub(super) fn table_of(
        &self,
        objects: Vec<Object>,
        metadata: Value,
        headings: bool,
    ) -> Result<Bytes, Status> {
        let rows: Vec<Value> = objects.into_iter().map(|object| self.row(object)).collect();
        let columns: Value = if headings {
            let column = |one: &resources::Column| {
                json!({
                    "name": one.name, "type": one.kind, "format": one.format,
                    "description": "", "priority": one.priority,
                })
            };
            self.kind.columns.iter().map(column).collect()
        } else {
            Value::Null
        };
        let table = json!({
            "kind": "Table", "apiVersion": self.version.api_version(),
            "metadata": metadata, "columnDefinitions": columns, "rows": rows,
        });
        serde_json::to_vec(&table).map(Bytes::from).map_err(Status::internal)
    }

    fn row(&self, mut object: Object) -> Value {
        let cells = self.kind.strategy.cells(&object, self.now);
        let mut row = json!({"cells": cells});
        match self.include {
            IncludeObject::None => {}
            IncludeObject::Metadata => row["object"] = metadata_of(&mut object, self.version),
            IncludeObject::Object => row["object"] = object.into_value(),
        }
        row
    }
}

/// `PartialObjectMetadata` with this metadata.
pub(super) fn partial(metadata: Value, version: MetaVersion) -> Value {
    json!({"kind": "PartialObjectMetadata", "apiVersion": version.api_version(), "metadata": metadata})
}

fn metadata_of(object: &mut Object, version: MetaVersion) -> Value {
    partial(object.remove("metadata").unwrap_or_default(), version)
}

/// `metav1.PartialObjectMetadata` of an object.
///
/// # Errors
/// An object that cannot be read.
pub(super) fn partial_metadata(stored: &Stored, version: MetaVersion) -> Result<Bytes, Status> {
    partial_metadata_of(&mut stored.object().map_err(Status::internal)?, version)
}

/// The same of an object that is decoded.
pub(super) fn partial_metadata_of(object: &mut Object, version: MetaVersion) -> Result<Bytes, Status> {
    serde_json::to_vec(&metadata_of(object, version)).map(Bytes::from).map_err(Status::internal)
}
