//! Other shapes of objects: tables for people, metadata alone for controllers
//! that need no more.

use std::sync::{Arc, LazyLock};

use api::time::human_duration;
use api::{Object, Status};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use resources::Descriptor;
use serde_json::{Value, json};

use crate::storage::stored::version::{decode_listed, needs_conversion};
use crate::storage::stored::{Stored, TableCells};

/// Stands for the age in cached cells; JSON never contains it unescaped.
const AGE: char = '\0';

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
    pub(super) kind: &'a Arc<Descriptor>,
    /// For ages.
    pub(super) now: Timestamp,
    /// What goes with each row.
    pub(super) include: IncludeObject,
    /// The version of the table, and of what goes with its rows.
    pub(super) version: MetaVersion,
    pub(super) omits_managed_fields: bool,
}

impl Tables<'_> {
    /// A Table up to its first row; `]}` closes it. Later events of a watch have no `headings`.
    pub(super) fn head(&self, metadata: &Value, headings: bool) -> Vec<u8> {
        let column = |(index, column): (usize, &resources::Column)| {
            json!({
                "name": column.name, "type": column.kind, "format": column.format,
                "description": self.kind.strategy.column_description(index), "priority": column.priority,
            })
        };
        let columns =
            if headings { self.kind.columns.iter().enumerate().map(column).collect() } else { Value::Null };
        let version = self.version.api_version();
        format!(r#"{{"kind":"Table","apiVersion":"{version}","metadata":{metadata},"columnDefinitions":{columns},"rows":["#).into_bytes()
    }

    pub(super) fn table<'o>(
        &self,
        objects: impl IntoIterator<Item = &'o Stored>,
        metadata: &Value,
        headings: bool,
    ) -> Result<Bytes, Status> {
        let mut table = self.head(metadata, headings);
        for (index, stored) in objects.into_iter().enumerate() {
            table.extend((index > 0).then_some(b','));
            self.append_row(&mut table, stored)?;
        }
        table.extend_from_slice(b"]}");
        Ok(table.into())
    }

    /// The Table of one decoded object.
    pub(super) fn table_of(&self, object: Object, metadata: &Value) -> Bytes {
        [&self.head(metadata, true), self.row(object).to_string().as_bytes(), b"]}"].concat().into()
    }

    pub(super) fn append_row(&self, out: &mut Vec<u8>, stored: &Stored) -> Result<(), Status> {
        if needs_conversion(self.kind, stored) {
            let object = decode_listed(self.kind, stored).map_err(|error| super::corrupt(&error))?;
            return serde_json::to_writer(out, &self.row(object)).map_err(Status::internal);
        }
        out.extend_from_slice(b"{\"cells\":");
        self.append_cells(out, stored)?;
        if self.include != IncludeObject::None {
            out.extend_from_slice(b",\"object\":");
        }
        match self.include {
            IncludeObject::None => {}
            IncludeObject::Metadata => append_metadata(out, stored, self.version, self.omits_managed_fields)?,
            IncludeObject::Object => out.extend_from_slice(&stored.json),
        }
        out.push(b'}');
        Ok(())
    }

    /// Appends the cells as a JSON array. They are computed once per revision, unless they show a time
    /// other than the object's age.
    fn append_cells(&self, out: &mut Vec<u8>, stored: &Stored) -> Result<(), Status> {
        let cached = stored.table_cells().get_or_init(|| {
            let template = self.decode(stored).ok().and_then(|object| self.template(&object));
            Box::new(TableCells { kind: Arc::downgrade(self.kind), template })
        });
        let template = cached.template.as_ref().filter(|_| cached.kind.as_ptr() == Arc::as_ptr(self.kind));
        let Some((created, cells)) = template else {
            let cells = self.kind.strategy.cells(&self.decode(stored)?, self.now);
            return serde_json::to_writer(out, &cells).map_err(Status::internal);
        };
        for (index, part) in cells.split(AGE).enumerate() {
            if index > 0 {
                out.extend_from_slice(human_duration(self.now.as_second() - created.as_second()).as_bytes());
            }
            out.extend_from_slice(part.as_bytes());
        }
        Ok(())
    }

    /// Finds the cells that depend on the clock by computing them at two ages.
    fn template(&self, object: &Object) -> Option<(Timestamp, Box<str>)> {
        const AGES: [i64; 2] = [1, 100 * 365 * 86_400];
        static SHOWN: LazyLock<[String; 2]> = LazyLock::new(|| AGES.map(human_duration));
        let created = api::time::parse(object.text(&["metadata", "creationTimestamp"]))?;
        let [young, old] = AGES.map(|age| {
            Some(self.kind.strategy.cells(object, created.checked_add(SignedDuration::from_secs(age)).ok()?))
        });
        let mut json = Vec::with_capacity(256);
        json.push(b'[');
        for (index, (young, old)) in young?.into_iter().zip(old?).enumerate() {
            json.extend((index > 0).then_some(b','));
            if young == old {
                serde_json::to_writer(&mut json, &young).ok()?;
            } else if young == SHOWN[0] && old == SHOWN[1] {
                json.extend_from_slice(&[b'"', AGE as u8, b'"']);
            } else {
                return None;
            }
        }
        json.push(b']');
        Some((created, str::from_utf8(&json).ok()?.into()))
    }

    fn decode(&self, stored: &Stored) -> Result<Object, Status> {
        // Only a CRD's printer column can name a managed field.
        if self.kind.strategy.document().is_some() {
            return stored.object().map_err(Status::internal);
        }
        let json = stored.without_managed_fields().map_err(Status::internal)?;
        super::masked::decode(&json, self.kind.strategy.cell_fields())
            .map_or_else(|| Object::from_slice(&json).map_err(Status::internal), Ok)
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

/// Appends the `PartialObjectMetadata` of an object.
pub(super) fn append_metadata(
    out: &mut Vec<u8>,
    stored: &Stored,
    version: MetaVersion,
    omits_managed_fields: bool,
) -> Result<(), Status> {
    let outline = stored.outline().map_err(Status::internal)?;
    let [before, after] = outline.around_managed_fields(&stored.json, outline.metadata.clone());
    let managed = if omits_managed_fields { &[] } else { &stored.json[outline.managed_fields.clone()] };
    let (start, kind) = (br#"{"apiVersion":""#, br#"","kind":"PartialObjectMetadata","metadata":"#);
    for part in [start, version.api_version().as_bytes(), kind, before, managed, after, b"}"] {
        out.extend_from_slice(part);
    }
    Ok(())
}

/// The `PartialObjectMetadata` of a decoded object.
pub(super) fn partial_metadata_of(object: &mut Object, version: MetaVersion) -> Result<Bytes, Status> {
    serde_json::to_vec(&metadata_of(object, version)).map(Bytes::from).map_err(Status::internal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::stored::encode;

    #[test]
    fn cached_rows_equal_computed_ones_for_every_kind_as_time_passes() {
        let (created, later) = ("2026-01-01T00:00:00Z", "2026-01-01T00:00:30Z");
        let restarted = json!({"restartCount": 1, "lastState": {"terminated": {"finishedAt": later}}});
        let timed = json!({"startTime": later, "lastScheduleTime": later, "containerStatuses": [restarted]});
        for kind in resources::Catalogue::built_in().iter().filter(|kind| !kind.strategy.converts()) {
            for status in [&json!({}), &timed] {
                let metadata = json!({"name": "a\0", "creationTimestamp": created, "managedFields": [{}]});
                let object = Object::from_value(json!({"metadata": metadata, "status": status})).unwrap();
                let stored = Stored::read(b"k", &encode(&object, &[]), 1).unwrap();
                for age in [0, 45, 7200, 900_000] {
                    let now = created.parse::<Timestamp>().unwrap() + SignedDuration::from_secs(age);
                    let (include, version) = Default::default();
                    let tables = Tables { kind, now, include, version, omits_managed_fields: false };
                    let table: Value =
                        serde_json::from_slice(&tables.table([&*stored], &json!({}), true).unwrap()).unwrap();
                    assert_eq!(table["rows"], json!([tables.row(stored.object().unwrap())]), "{}", kind.kind);
                }
            }
        }
    }
}
