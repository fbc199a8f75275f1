//! Responses in `application/vnd.kubernetes.protobuf`.
//!
//! The encoding of a stored object is made once and kept beside its JSON, shared by
//! all who read or watch it.

use api::protobuf::{encode, put_event, seal, seal_head};
use api::schema::{Schema, StructId};
use api::{Object, Status};
use bytes::Bytes;
use serde_json::{Value, json};

use super::transcode;
use crate::registry::{Registry, View};
use crate::storage::stored::reader::Reader;
use crate::storage::stored::{Sealed, Stored};

/// The media type of answers.
pub(super) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";
/// The media type of watches.
pub(super) const STREAM: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// An object in its envelope, from its JSON.
///
/// # Errors
/// An object of a kind that has no such encoding.
pub(super) fn sealed(json: &[u8]) -> Result<Sealed, Status> {
    let object = Object::from_slice(json).map_err(Status::internal)?;
    let (api_version, kind) = (object.api_version(), object.kind());
    Ok(enveloped(api_version, kind, &message(api_version, kind, &object)?))
}

/// [`sealed`] for the JSON of a [`Stored`], which seldom has to be decoded.
fn sealed_stored(json: &[u8]) -> Result<Sealed, Status> {
    transcoded(json).map_or_else(|| sealed(json), Ok)
}

fn transcoded(json: &[u8]) -> Option<Sealed> {
    let (mut api_version, mut kind) = (None, None);
    // `None` ends the visit: `kind` follows `apiVersion`.
    Reader::new(json).members(|reader, name| match name {
        b"apiVersion" => reader.string().map(|text| api_version = Some(text)),
        b"kind" => {
            kind = reader.string();
            None
        }
        _ => reader.skip(),
    });
    let (api_version, kind) = (str::from_utf8(api_version?).ok()?, str::from_utf8(kind?).ok()?);
    let schema = resources::schema();
    let id = find_struct(&schema, api_version, kind).filter(|_| kind != "CustomResourceDefinition")?;
    Some(enveloped(api_version, kind, &transcode::message(&schema, id, json)?))
}

fn enveloped(api_version: &str, kind: &str, message: &[u8]) -> Sealed {
    let bytes = Bytes::from(seal(api_version, kind, message));
    Sealed { message: bytes.slice(bytes.len() - message.len()..), bytes }
}

fn message(api_version: &str, kind: &str, object: &Object) -> Result<Vec<u8>, Status> {
    let unable =
        |why: &str| Status::internal(format!("a {kind} of {api_version} has no protobuf encoding: {why}"));
    let schema = resources::schema();
    let id = find_struct(&schema, api_version, kind).ok_or_else(|| unable("it is not known"))?;
    encode(&schema, id, object.as_map()).map_err(|error| unable(&error.to_string()))
}

fn find_struct(schema: &Schema, api_version: &str, kind: &str) -> Option<StructId> {
    let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
    let in_meta = || schema.find(&format!("meta/v1.{kind}"));
    schema.find(&format!("{}.{kind}", resources::package(group, version))).or_else(in_meta)
}

/// A stored object as a client sees it.
///
/// # Errors
/// One that cannot be read or encoded.
pub(super) fn of_stored(view: &mut View, registry: &Registry, stored: &Stored) -> Result<Sealed, Status> {
    if view.is_plain() {
        return stored.sealed(sealed_stored).cloned();
    }
    sealed(&view.object(registry, stored)?)
}

/// The envelope and metadata of a list whose items take `length` bytes.
pub(super) fn list_head(
    (kind, api_version): (&str, &str),
    metadata: &Value,
    length: usize,
) -> Result<Vec<u8>, Status> {
    let list = Object::from_value(json!({"metadata": metadata})).map_err(Status::internal)?;
    let head = message("meta/v1", "PartialObjectMetadataList", &list)?;
    Ok([seal_head(api_version, kind, head.len() + length), head].concat())
}

/// Adds an event to a stream.
pub(super) fn put_frame(out: &mut Vec<u8>, kind: &str, object: &Sealed) {
    put_event(out, kind, &object.bytes);
}
