//! An object at rest and on its way out: its JSON bytes and a small header,
//! computed once when it was written, so that no read ever decodes.
//!
//! The JSON at rest has no resource version, because that is the revision of
//! the write that stores it. The header says where it belongs, and it is put in
//! once, when the object enters the watch cache.

pub(crate) mod outline;
mod packed;
pub(crate) mod reader;
pub(crate) mod version;

use std::sync::{Arc, OnceLock, Weak};

use api::Object;
use api::Status;
use api::selector::Labels;
use bytes::{BufMut as _, Bytes, BytesMut};
use resources::Descriptor;
use serde_json::Value;
use store::StoreError;

use self::outline::Outline;
pub(crate) use self::packed::Entry;
use self::packed::Packed;

/// The format of values in the store; another first byte is not ours.
const FORMAT: u8 = 1;
/// The same, of a value that has to be written anew, whatever the next write changes.
const STALE: u8 = 2;
/// The field of a header that has [`resources::Strategy::form`]; no selector can name it.
pub(crate) const FORM: &str = "/form";
const CRD_PREFIX: &[u8] = b"/registry/apiextensions.k8s.io/customresourcedefinitions/";
/// The bytes before the header: format, splice point, the header's length.
const PREAMBLE: usize = 9;

/// A stored value that is not what this module wrote.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("stored object {key}: {what}")]
pub struct Corrupt {
    /// The key in the store.
    pub key: String,
    /// What is wrong with its value.
    pub what: &'static str,
}

/// An object as readers get it. Clones share the bytes.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The revision of its last write: its resource version.
    pub revision: u64,
    /// The JSON, with the resource version in it.
    pub json: Bytes,
    /// Where in `json` the resource version's text begins, and its length.
    splice: (u32, u32),
    /// The header's strings.
    header: Bytes,
    names: Names,
    /// Whether the store holds it otherwise than it would be written now.
    is_stale: bool,
    /// Its protobuf encoding, made for the first who asks for it.
    sealed: OnceLock<Sealed>,
    memo: Memo,
    /// The cache entry that this was expanded from, which outlives it and so holds its memo.
    origin: Option<Arc<Packed>>,
}

/// Values that the first reader derives from the JSON for all later ones.
#[derive(Clone, Debug, Default)]
struct Memo {
    outline: OnceLock<Option<Outline>>,
    cells: OnceLock<Box<TableCells>>,
}

/// The cells of an object's row in a Table.
#[derive(Clone, Debug)]
pub(crate) struct TableCells {
    /// The version, and for a CRD the generation, whose columns these are.
    pub(crate) kind: Weak<Descriptor>,
    /// The creation time, and a JSON array with a NUL in place of the age. `None` if the cells show
    /// another time too.
    pub(crate) template: Option<(jiff::Timestamp, Box<str>)>,
}

/// An object in protobuf's envelope. Clones share the bytes.
#[derive(Clone, Debug)]
pub(crate) struct Sealed {
    /// All of it.
    pub(crate) bytes: Bytes,
    /// The message alone, as lists have it.
    pub(crate) message: Bytes,
}

/// Lengths of namespace and name, which stand first in the header.
#[derive(Clone, Copy, Debug)]
struct Names {
    namespace: (u32, u32),
    name: (u32, u32),
    uid: (u32, u32),
    labels_at: u32,
    fields_at: u32,
}

/// Encodes an object for the store. `fields` are the values of the kind's
/// selectable fields, in the kind's own order.
#[must_use]
pub fn encode(object: &Object, fields: &[(&str, String)]) -> Bytes {
    let mut json = Vec::with_capacity(8192);
    let splice = write_json(object, &mut json);
    let mut header = BytesMut::with_capacity(1024);
    put_text(&mut header, object.namespace());
    put_text(&mut header, object.name());
    put_text(&mut header, object.uid());
    let labels = object.labels();
    put_length(&mut header, labels.map_or(0, serde_json::Map::len));
    for (key, value) in labels.into_iter().flatten() {
        put_text(&mut header, key);
        put_text(&mut header, value.as_str().unwrap_or_default());
    }
    put_length(&mut header, fields.len());
    for (name, value) in fields {
        put_text(&mut header, name);
        put_text(&mut header, value);
    }
    let mut value = BytesMut::with_capacity(PREAMBLE + header.len() + json.len());
    value.put_u8(FORMAT);
    value.put_u32(splice);
    value.put_u32(u32::try_from(header.len()).unwrap_or(u32::MAX));
    value.extend_from_slice(&header);
    value.extend_from_slice(&json);
    value.freeze()
}

/// Encodes an object that is in the kind's version and follows its present rules.
pub(crate) fn encode_current(kind: &Descriptor, object: &Object) -> Bytes {
    let mut fields = kind.strategy.selectable(object);
    fields.extend(kind.strategy.form().map(|form| (FORM, form.to_owned())));
    encode(object, &fields)
}

/// Whether a value has the shape of what [`encode`] makes.
pub(crate) fn is_stored(value: &[u8]) -> bool {
    Layout::of(value).is_ok()
}

/// The length of the JSON in a value that [`encode`] made.
pub(crate) fn json_size(value: &[u8]) -> usize {
    value.len() - Layout::of(value).map_or(0, |layout| PREAMBLE + layout.header)
}

/// The format version of a value, if this release does not know it.
pub(crate) fn unknown_format(value: &[u8]) -> Option<u8> {
    value.first().copied().filter(|format| ![FORMAT, STALE].contains(format))
}

/// Marks a stored value as one to be written anew.
pub(crate) fn mark_stale(value: &mut [u8]) {
    if let Some(first) = value.first_mut().filter(|first| **first == FORMAT) {
        *first = STALE;
    }
}

/// Writes the JSON without the resource version, and says where it belongs.
fn write_json(object: &Object, out: &mut Vec<u8>) -> u32 {
    let mut splice = 0;
    let mut first = true;
    out.push(b'{');
    for (key, value) in object.as_map() {
        if !std::mem::take(&mut first) {
            out.push(b',');
        }
        write_value(out, key);
        out.push(b':');
        match value {
            Value::Object(metadata) if key == "metadata" => {
                out.push(b'{');
                splice = u32::try_from(out.len()).unwrap_or(u32::MAX);
                let mut first = true;
                for (key, value) in metadata.iter().filter(|(key, _)| *key != "resourceVersion") {
                    if !std::mem::take(&mut first) {
                        out.push(b',');
                    }
                    write_value(out, key);
                    out.push(b':');
                    write_value(out, value);
                }
                out.push(b'}');
            }
            other => write_value(out, other),
        }
    }
    out.push(b'}');
    splice
}

fn write_value<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(out, value).expect("JSON values always encode into memory");
}

fn put_length(out: &mut BytesMut, length: usize) {
    out.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

fn put_text(out: &mut BytesMut, text: &str) {
    put_length(out, text.len());
    out.extend_from_slice(text.as_bytes());
}

/// The resource version as it stands in JSON, comma included.
fn version_text(revision: u64) -> String {
    format!("\"resourceVersion\":\"{revision}\",")
}

/// Joins JSON and a resource version at the splice point.
fn spliced(before: &[u8], after: &[u8], revision: u64) -> (Bytes, u32) {
    let version = version_text(revision);
    let mut json = BytesMut::with_capacity(before.len() + version.len() + after.len());
    json.extend_from_slice(before);
    json.extend_from_slice(version.as_bytes());
    json.extend_from_slice(after);
    (json.freeze(), u32::try_from(version.len()).unwrap_or(u32::MAX))
}

/// Where the parts of a value are.
struct Layout {
    /// Where in the JSON the resource version belongs.
    at: usize,
    /// The header's length.
    header: usize,
}

impl Layout {
    fn of(value: &[u8]) -> Result<Self, &'static str> {
        if value.len() < PREAMBLE || !matches!(value[0], FORMAT | STALE) {
            return Err("unknown format");
        }
        let number = |at: usize| u32::from_be_bytes([value[at], value[at + 1], value[at + 2], value[at + 3]]);
        let (at, header) = (number(1) as usize, number(5) as usize);
        let json = value.len().checked_sub(PREAMBLE + header).ok_or("truncated header")?;
        if at == 0 || at > json {
            return Err("no metadata");
        }
        Ok(Self { at, header })
    }
}

impl Stored {
    /// Reads a value of the store.
    ///
    /// # Errors
    /// A value that this module did not write.
    pub fn read(key: &[u8], value: &Bytes, revision: u64) -> Result<Arc<Self>, Corrupt> {
        let stored = Self::parse(key, value, revision)?;
        // One CRD that Go cannot decode would break every list and watch of CRDs.
        if key.starts_with(CRD_PREFIX)
            && stored.field(FORM).is_none()
            && let Ok(mut definition) = stored.object()
        {
            resources::kinds::custom_resource_definition::repair_stored(&mut definition);
            let mut repaired = Vec::from(encode(&definition, &[]));
            repaired[0] = value[0];
            return Self::parse(key, &repaired.into(), revision);
        }
        Ok(stored)
    }

    fn parse(key: &[u8], value: &Bytes, revision: u64) -> Result<Arc<Self>, Corrupt> {
        let corrupt = |what| Corrupt { key: String::from_utf8_lossy(key).into_owned(), what };
        let Layout { at, header: header_length } = Layout::of(value).map_err(corrupt)?;
        let header = value.slice(PREAMBLE..PREAMBLE + header_length);
        let rest = &value[PREAMBLE + header_length..];
        let names = Names::read(&header).ok_or_else(|| corrupt("header damaged"))?;
        let (json, length) = spliced(&rest[..at], &rest[at..], revision);
        // The header is copied out so that it does not keep the whole value alive.
        let header = Bytes::copy_from_slice(&header);
        let is_stale = value[0] == STALE;
        Ok(Arc::new(Self {
            revision,
            json,
            splice: (u32::try_from(at).unwrap_or(u32::MAX), length),
            header,
            names,
            is_stale,
            sealed: OnceLock::new(),
            memo: Memo::default(),
            origin: None,
        }))
    }

    /// The same object at another revision: as it was when it was deleted.
    #[must_use]
    pub fn at_revision(&self, revision: u64) -> Arc<Self> {
        let (at, length) = (self.splice.0 as usize, self.splice.1 as usize);
        let (json, new_length) = spliced(&self.json[..at], &self.json[at + length..], revision);
        Arc::new(Self {
            revision,
            json,
            splice: (self.splice.0, new_length),
            header: self.header.clone(),
            names: self.names,
            is_stale: self.is_stale,
            sealed: OnceLock::new(),
            memo: Memo::default(),
            origin: None,
        })
    }

    /// The same object with a projection as its JSON, to be sent as it is.
    pub(crate) fn with_json(&self, json: Vec<u8>) -> Arc<Self> {
        let version = version_text(self.revision);
        let at = json.windows(version.len()).position(|window| window == version.as_bytes());
        let splice = at.and_then(|at| Some((u32::try_from(at).ok()?, u32::try_from(version.len()).ok()?)));
        Arc::new(Self {
            revision: self.revision,
            json: json.into_boxed_slice().into(),
            splice: splice.unwrap_or_default(),
            header: self.header.clone(),
            names: self.names,
            is_stale: self.is_stale,
            sealed: OnceLock::new(),
            memo: Memo::default(),
            origin: None,
        })
    }

    /// Whether the JSON of two objects differs at most in the resource version.
    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }

    /// The bytes that it keeps in memory, without what readers have derived from it.
    pub(crate) fn footprint(&self) -> usize {
        size_of::<Self>() + self.json.len() + self.header.len()
    }

    /// The JSON without the resource version, in two parts.
    fn parts(&self) -> (&[u8], &[u8]) {
        let (at, length) = (self.splice.0 as usize, self.splice.1 as usize);
        (&self.json[..at], &self.json[at + length..])
    }

    /// The [`json_size`] of the value that this was read from.
    pub(crate) fn written_size(&self) -> usize {
        self.json.len() - self.splice.1 as usize
    }

    /// Whether a value about to be written says the same.
    #[must_use]
    pub fn is_same(&self, value: &Bytes) -> bool {
        if self.is_stale {
            return false;
        }
        let Ok(header_length) = value.get(5..9).unwrap_or_default().try_into().map(u32::from_be_bytes) else {
            return false;
        };
        let (before, after) = self.parts();
        let json = value.get(PREAMBLE + header_length as usize..).unwrap_or_default();
        json.len() == before.len() + after.len() && json.starts_with(before) && json.ends_with(after)
    }

    /// Decodes the object, resource version included.
    ///
    /// # Errors
    /// JSON that the store damaged.
    pub fn object(&self) -> Result<Object, Corrupt> {
        Object::from_slice(&self.json)
            .map_err(|_| Corrupt { key: self.key_text(), what: "JSON cannot be read" })
    }

    /// Reads the fields that a type has, and steps over the rest.
    ///
    /// # Errors
    /// JSON that does not fit.
    pub fn fields_as<'a, T: serde::Deserialize<'a>>(&'a self) -> Result<T, Corrupt> {
        serde_json::from_slice(&self.json)
            .map_err(|_| Corrupt { key: self.key_text(), what: "its fields cannot be read" })
    }

    /// Its protobuf encoding: made once, whoever asks.
    ///
    /// # Errors
    /// Those of `make`.
    pub(crate) fn sealed<E>(&self, make: fn(&[u8]) -> Result<Sealed, E>) -> Result<&Sealed, E> {
        if let Some(sealed) = self.sealed.get() {
            return Ok(sealed);
        }
        let made = match &self.origin {
            Some(packed) => packed.sealed(&self.json, make)?,
            None => make(&self.json)?,
        };
        Ok(self.sealed.get_or_init(|| made))
    }

    /// Where `metadata` and `managedFields` are in the JSON.
    pub(crate) fn outline(&self) -> Result<&Outline, Corrupt> {
        let outline = self.memo().outline.get_or_init(|| Outline::scan(&self.json, self.splice.0 as usize));
        outline.as_ref().ok_or_else(|| Corrupt { key: self.key_text(), what: "its metadata cannot be read" })
    }

    /// The JSON without `metadata.managedFields`.
    pub(crate) fn without_managed_fields(&self) -> Result<Bytes, Corrupt> {
        Ok(self.outline()?.around_managed_fields(&self.json, 0..self.json.len()).concat().into())
    }

    pub(crate) fn table_cells(&self) -> &OnceLock<Box<TableCells>> {
        &self.memo().cells
    }

    fn memo(&self) -> &Memo {
        self.origin.as_ref().map_or(&self.memo, |packed| &packed.memo)
    }

    fn key_text(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }

    fn text(&self, (at, length): (u32, u32)) -> &str {
        let bytes = self.header.get(at as usize..(at + length) as usize).unwrap_or_default();
        std::str::from_utf8(bytes).unwrap_or_default()
    }

    /// The namespace; empty for cluster-scoped objects.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.text(self.names.namespace)
    }

    /// The name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.text(self.names.name)
    }

    /// The uid.
    #[must_use]
    pub fn uid(&self) -> &str {
        self.text(self.names.uid)
    }

    /// The labels, by name.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        pairs(&self.header, self.names.labels_at)
            .filter_map(|(key, value)| Some((str::from_utf8(key).ok()?, str::from_utf8(value).ok()?)))
    }

    /// The value of a selectable field.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some(self.name()),
            "metadata.namespace" => Some(self.namespace()),
            _ => lookup(&self.header, self.names.fields_at, name),
        }
    }
}

impl Labels for Stored {
    fn label(&self, key: &str) -> Option<&str> {
        lookup(&self.header, self.names.labels_at, key)
    }
}

impl Names {
    fn read(header: &[u8]) -> Option<Self> {
        let mut at = 0;
        let namespace = text_at(header, &mut at)?;
        let name = text_at(header, &mut at)?;
        let uid = text_at(header, &mut at)?;
        let labels_at = at;
        skip_pairs(header, &mut at)?;
        let fields_at = at;
        skip_pairs(header, &mut at)?;
        Some(Self { namespace, name, uid, labels_at, fields_at })
    }
}

fn length_at(header: &[u8], at: &mut u32) -> Option<u32> {
    let bytes = header.get(*at as usize..*at as usize + 4)?;
    *at += 4;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

fn text_at(header: &[u8], at: &mut u32) -> Option<(u32, u32)> {
    let length = length_at(header, at)?;
    let start = *at;
    let end = start.checked_add(length)?;
    std::str::from_utf8(header.get(start as usize..end as usize)?).ok()?;
    *at = end;
    Some((start, length))
}

fn skip_pairs(header: &[u8], at: &mut u32) -> Option<()> {
    for _ in 0..length_at(header, at)? {
        text_at(header, at)?;
        text_at(header, at)?;
    }
    Some(())
}

fn lookup<'a>(header: &'a [u8], at: u32, name: &str) -> Option<&'a str> {
    str::from_utf8(pairs(header, at).find(|(key, _)| *key == name.as_bytes())?.1).ok()
}

fn pairs(header: &[u8], mut at: u32) -> impl Iterator<Item = (&[u8], &[u8])> {
    let count = length_at(header, &mut at).unwrap_or(0);
    (0..count).map_while(move |_| {
        let mut text = || {
            let length = length_at(header, &mut at)?;
            let bytes = header.get(at as usize..(at + length) as usize)?;
            at += length;
            Some(bytes)
        };
        Some((text()?, text()?))
    })
}

/// A failure of the store as clients see it.
#[must_use]
pub fn store_failed(error: &StoreError) -> Status {
    match error {
        StoreError::Compacted { .. } => {
            Status::expired("The resourceVersion for the provided list is too old.")
        }
        StoreError::TooLarge { .. } => {
            Status::new(api::Reason::RequestEntityTooLarge, format!("the object cannot be stored: {error}"))
        }
        StoreError::OutcomeUnknown => Status::new(
            api::Reason::Timeout,
            "the write stalled: the store did not commit it in time (slow disk, overloaded host or \
             lost quorum); it may still take effect",
        ),
        StoreError::DiskFull { .. } | StoreError::Corrupt { .. } | StoreError::Unreadable { .. } => {
            Status::internal(error)
        }
        _ => Status::unavailable(format!("the store is unavailable: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object() -> Object {
        Object::from_value(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "n", "uid": "u", "resourceVersion": "1", "labels": {"a": "b"}},
            "spec": {"metadata": {"resourceVersion": "keep"}},
        }))
        .expect("object")
    }

    #[test]
    fn the_resource_version_is_the_revision() {
        let value = encode(&object(), &[("spec.nodeName", "w1".into())]);
        let stored = Stored::read(b"k", &value, 42).expect("reads");
        let mut expected = object();
        expected.set_at(&["metadata", "resourceVersion"], "42");
        assert_eq!(stored.object().expect("decodes"), expected);
        assert_eq!((stored.namespace(), stored.name(), stored.uid()), ("n", "p", "u"));
        assert_eq!((stored.label("a"), stored.label("b")), (Some("b"), None));
        assert_eq!((stored.field("spec.nodeName"), stored.field("x")), (Some("w1"), None));
        assert!(stored.is_same(&value));
        let mut old = value.to_vec();
        mark_stale(&mut old);
        let old = Stored::read(b"k", &old.into(), 42).expect("reads");
        assert!(!old.is_same(&value) && old.json == stored.json, "it is to be written anew");
        expected.set_at(&["metadata", "resourceVersion"], "7000");
        let deleted = stored.at_revision(7000);
        assert_eq!(deleted.object().expect("decodes"), expected);
        assert_eq!(deleted.at_revision(42).json, stored.json);
    }

    #[test]
    fn only_the_objects_own_managed_fields_are_cut_out() {
        let mut plain = object();
        plain.set("data", json!({"metadata": {"managedFields": [1]}}));
        plain.set_at(&["metadata", "annotations"], json!({"managedFields": "\"},"}));
        plain.set_at(&["metadata", "generation"], 3);
        let mut managed = plain.clone();
        managed.set_at(&["metadata", "managedFields"], json!([{"fieldsV1": {"k:{\"a\":\"]\"}": {}}}]));
        for object in [&plain, &managed] {
            let stored = Stored::read(b"k", &encode(object, &[]), 1).unwrap();
            assert_eq!(Object::from_slice(&stored.without_managed_fields().unwrap()).unwrap(), plain);
            let metadata = &stored.json[stored.outline().unwrap().metadata.clone()];
            assert_eq!(serde_json::from_slice(metadata).ok().as_ref(), object.get("metadata"));
        }
    }

    #[test]
    fn a_packed_object_keeps_its_own_bytes_in_both_encodings() {
        let [base, other] =
            [1, 2].map(|revision| Stored::read(b"k", &encode(&object(), &[]), revision).unwrap());
        let packed = Entry::pack(&other, &Entry::Plain(base)).unwrap();
        let seal: fn(&[u8]) -> Result<Sealed, ()> =
            |json| Ok(Sealed { bytes: [b"k8s", json].concat().into(), message: json.to_vec().into() });
        assert_eq!((packed.cached_message(), packed.cached_message_length()), (None, None));
        assert_eq!(packed.object().sealed(seal).unwrap().message, other.json);
        assert_eq!(packed.cached_message(), Some(other.json.clone()));
        assert_eq!(packed.cached_message_length(), Some(other.json.len()));
        assert_eq!(packed.object().sealed(|_| Err(())).unwrap().message, other.json, "it is cached");
    }

    #[test]
    fn damaged_values_are_refused() {
        let value = encode(&object(), &[]);
        for length in [0, 5, 9, 12, 40] {
            assert!(Stored::read(b"k", &value.slice(..length), 1).is_err(), "{length}");
        }
    }
}
