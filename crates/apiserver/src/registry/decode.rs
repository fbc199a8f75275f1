//! From a request's body to an object of the kind that its path names.

use api::protobuf;
use api::schema::{Conformed, conform};
use api::{FieldError, Object, Path, Reason, Status};
use resources::Descriptor;
use serde_json::Value;

use super::field_validation::{FieldValidation, Mistakes};

/// The formats of patches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// RFC 6902.
    Json,
    /// RFC 7396.
    Merge,
    /// Kubernetes' own.
    Strategic,
    /// Server-side apply.
    Apply {
        /// Whether fields are taken from their owners.
        force: bool,
    },
}

/// The largest YAML body; JSON is bounded by the front.
const MAX_YAML_BYTES: usize = 3 << 20;

/// The encoding of a body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MediaType {
    /// `application/json`.
    #[default]
    Json,
    /// `application/yaml`.
    Yaml,
    /// `application/vnd.kubernetes.protobuf`; of built-in kinds only.
    Protobuf,
}

/// An object and what the client should know about it.
#[derive(Debug)]
pub struct Decoded {
    /// The object, conformed to its kind.
    pub object: Object,
    /// Advice.
    pub warnings: Vec<String>,
}

/// Decodes a body into an object of a struct of the kind's schema.
///
/// # Errors
/// A body that is not of its encoding, of another kind, or of wrong types.
pub fn decode(
    kind: &Descriptor,
    body_kind: &BodyKind<'_>,
    media: MediaType,
    body: &[u8],
    validation: FieldValidation,
) -> Result<Decoded, Status> {
    let unknown = |status: Status| {
        let (kind, why) = (body_kind.kind, status.message);
        let shown = summary(body);
        let message =
            format!("the object provided is unrecognized (must be of type {kind}): {why} ({shown})");
        Status::bad_request(message)
    };
    let (value, repeated) = match media {
        MediaType::Protobuf => (from_protobuf(kind, body_kind, body)?, Vec::new()),
        MediaType::Json => api::json::parse(body).map_err(|error| unknown(not_json(&error)))?,
        MediaType::Yaml => (parse(media, body).map_err(unknown)?, Vec::new()),
    };
    let mut object = Object::from_value(value).map_err(|error| {
        unknown(Status::bad_request(format!(
            "couldn't get version/kind; json parse error: json: cannot unmarshal {} into Go value of type struct {{ APIVersion string \"json:\\\"apiVersion,omitempty\\\"\"; Kind string \"json:\\\"kind,omitempty\\\"\" }}",
            error.found
        )))
    })?;
    let is_custom = kind.strategy.document().is_some();
    check_kind(body_kind, is_custom, &mut object)?;
    if body_kind.shape.is_some() && kind.is_stored() {
        super::field_manager::keep_reset(&mut object);
    }
    let schema = &kind.shape.0;
    let conformed = match body_kind.shape {
        Some(_) => super::empty_lists::conform_keeping(kind, &mut object),
        None => match schema.find(&struct_name(body_kind)) {
            Some(shape) => conform(schema, shape, object.as_map_mut()),
            None => Ok(Conformed::default()),
        },
    };
    let unfit = |why: String| {
        let BodyKind { kind, version, .. } = body_kind;
        Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}"))
    };
    let unknown = conformed.map_err(|error| unfit(error.to_string()))?.unknown;
    let mistakes = match media {
        MediaType::Yaml => Mistakes::of_yaml(body).with_unknown(&unknown),
        MediaType::Json if !is_custom => Mistakes::of_typed_json(body, &repeated, &unknown),
        _ => Mistakes::default().with_duplicates(&repeated).with_unknown(&unknown),
    };
    let warnings =
        mistakes.judge(validation).map_err(|why| unfit(format!("strict decoding error: {why}")))?;
    Ok(Decoded { object, warnings })
}

/// The group, version and kind that a body must have.
#[derive(Clone, Copy, Debug)]
pub struct BodyKind<'a> {
    /// The group.
    pub group: &'a str,
    /// The version.
    pub version: &'a str,
    /// The kind.
    pub kind: &'a str,
    /// Its struct, where it is known.
    pub shape: Option<api::schema::StructId>,
}

impl<'a> BodyKind<'a> {
    /// The kind of the main resource's objects.
    #[must_use]
    pub fn of(kind: &'a Descriptor) -> Self {
        Self { group: &kind.group, version: &kind.version, kind: &kind.kind, shape: Some(kind.shape.1) }
    }

    /// Another kind, as some subresources take.
    #[must_use]
    pub const fn other(group: &'a str, version: &'a str, kind: &'a str) -> Self {
        Self { group, version, kind, shape: None }
    }

    fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }
}

/// The struct of a kind as the API tables name it: the group's first word.
fn struct_name(of: &BodyKind<'_>) -> String {
    format!("{}.{}", resources::package(of.group, of.version), of.kind)
}

/// A protobuf body as JSON, by the schema of its kind.
fn from_protobuf(kind: &Descriptor, of: &BodyKind<'_>, body: &[u8]) -> Result<Value, Status> {
    let unreadable =
        |error: protobuf::ProtobufError| Status::bad_request(format!("cannot decode the body: {error}"));
    let envelope = protobuf::open(body).map_err(unreadable)?;
    let schema = &kind.shape.0;
    let shape = of
        .shape
        .or_else(|| schema.find(&struct_name(of)))
        .ok_or_else(|| Status::bad_request(format!("a {} cannot be read from protobuf", of.kind)))?;
    let mut object = protobuf::decode(schema, shape, envelope.raw).map_err(unreadable)?;
    object.insert("apiVersion".to_owned(), envelope.api_version.into());
    object.insert("kind".to_owned(), envelope.kind.into());
    Ok(Value::Object(object))
}

/// The beginning of a body, as upstream shows it.
fn summary(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    let (start, rest) = body.split_at(body.len().min(SHOWN));
    let shown = match start {
        [] => return "<empty>".to_owned(),
        [b'{', ..] => String::from_utf8_lossy(start).into_owned(),
        _ => hex::encode(start),
    };
    if rest.is_empty() { shown } else { format!("{shown} ...") }
}

fn not_json(error: &serde_json::Error) -> Status {
    let why = if error.is_eof() { "unexpected end of JSON input".to_owned() } else { error.to_string() };
    Status::bad_request(format!("couldn't get version/kind; json parse error: {why}"))
}

fn parse(media: MediaType, body: &[u8]) -> Result<Value, Status> {
    match media {
        MediaType::Json => serde_json::from_slice(body).map_err(|error| not_json(&error)),
        MediaType::Yaml => {
            if body.len() > MAX_YAML_BYTES {
                return Err(Status::too_large(MAX_YAML_BYTES));
            }
            let text = std::str::from_utf8(body)
                .map_err(|error| Status::bad_request(format!("error converting YAML to JSON: {error}")))?;
            api::yaml::parse(text).map_err(|error| {
                use std::error::Error as _;
                let cause = error.source().map(ToString::to_string).unwrap_or_default();
                Status::bad_request(format!("error converting YAML to JSON: {cause}"))
            })
        }
        MediaType::Protobuf => Err(Status::bad_request("this body cannot be read from protobuf")),
    }
}

/// A body may leave its kind out; if it says one, it must be the path's.
fn check_kind(of: &BodyKind<'_>, is_custom: bool, object: &mut Object) -> Result<(), Status> {
    let (api_version, given, kind) = (of.api_version(), object.api_version(), object.kind());
    // Older drain tools send it, and it has the same fields.
    let is_old_eviction = (of.group, of.kind, given) == ("policy", "Eviction", "policy/v1beta1");
    // The core group may be spelled as an empty one.
    if !given.is_empty() && !is_old_eviction && given.strip_prefix('/').unwrap_or(given) != api_version {
        return Err(Status::bad_request(format!(
            "the API version in the data ({given}) does not match the expected API version ({api_version})"
        )));
    }
    if !kind.is_empty() && kind != of.kind {
        let (version, wanted) = (of.version, of.kind);
        return Err(if is_custom {
            let error = FieldError::invalid(&Path::new("kind"), kind, format!("must be {wanted}"));
            Status::invalid(of.group, kind, object.name(), &[error])
        } else {
            Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {wanted}"))
        });
    }
    object.set("apiVersion", api_version);
    object.set("kind", of.kind);
    Ok(())
}

/// Decodes the small option bodies (`DeleteOptions`); an empty body is none.
///
/// # Errors
/// A body that is not of its encoding or type.
pub fn decode_options<T: serde::de::DeserializeOwned + Default>(
    schema: Option<&api::schema::Schema>,
    media: MediaType,
    body: &[u8],
) -> Result<T, Status> {
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(T::default());
    }
    let value = match media {
        MediaType::Protobuf => {
            let unreadable = |error: protobuf::ProtobufError| {
                Status::bad_request(format!("cannot decode the body: {error}"))
            };
            let raw = protobuf::open(body).map_err(unreadable)?.raw;
            let options = schema
                .and_then(|schema| Some((schema, schema.find("meta/v1.DeleteOptions")?)))
                .ok_or_else(|| Status::bad_request("these options cannot be read from protobuf"))?;
            Value::Object(protobuf::decode(options.0, options.1, raw).map_err(unreadable)?)
        }
        _ => parse(media, body)?,
    };
    serde_json::from_value(value).map_err(|error| {
        Status::new(Reason::BadRequest, format!("cannot decode the request's options: {error}"))
    })
}
