//! Protobuf straight from stored JSON, without building the object.
//!
//! This covers the shapes that make up most of an object. Any other member is decoded and given to
//! [`api::protobuf::encode`], which defines the encoding.

use api::protobuf::{encode, put_head};
use api::schema::{Schema, Shape, StructId};
use prost::encoding::encode_varint;
use serde_json::{Map, Value};

use crate::storage::stored::reader::Reader;

/// Stored JSON has its members in the order of their names, but this one first in `metadata`.
const RESOURCE_VERSION: &[u8] = b"resourceVersion";

/// The message of a stored object. `None` if only [`encode`] can make it, or tell what is wrong.
/// The struct must not be recursive, as that of a CRD is.
pub(super) fn message(schema: &Schema, id: StructId, json: &[u8]) -> Option<Vec<u8>> {
    let mut transcoder = Transcoder { schema, out: Vec::with_capacity(json.len()) };
    transcoder.message(id, &mut Reader::new(json))?;
    Some(transcoder.out)
}

struct Transcoder<'s> {
    schema: &'s Schema,
    out: Vec<u8>,
}

impl Transcoder<'_> {
    fn message(&mut self, id: StructId, reader: &mut Reader<'_>) -> Option<()> {
        if !self.schema.get(id).nested_proto.is_empty() {
            return None;
        }
        let mut deferred = None;
        reader.members(|reader, name| {
            if name == RESOURCE_VERSION {
                deferred = Some(*reader);
                return reader.skip();
            }
            if let Some(mut version) = deferred.take_if(|_| name > RESOURCE_VERSION) {
                self.member(id, RESOURCE_VERSION, &mut version)?;
            }
            self.member(id, name, reader)
        })?;
        match deferred {
            Some(mut version) => self.member(id, RESOURCE_VERSION, &mut version),
            None => Some(()),
        }
    }

    fn member(&mut self, id: StructId, name: &[u8], reader: &mut Reader<'_>) -> Option<()> {
        let (schema, name) = (self.schema, str::from_utf8(name).ok()?);
        let field = schema.get(id).fields.get(name).filter(|_| reader.peek() != Some(b'n'));
        let Some((shape, proto)) = field.and_then(|field| Some((&field.shape, field.proto?))) else {
            return reader.skip();
        };
        let (written, start) = (self.out.len(), *reader);
        if self.field(shape, proto.number, reader).is_none() {
            self.out.truncate(written);
            *reader = start;
            let value: Value = serde_json::from_slice(reader.raw()?).ok()?;
            self.out.extend(encode(schema, id, &Map::from_iter([(name.to_owned(), value)])).ok()?);
        }
        Some(())
    }

    fn field(&mut self, shape: &Shape, number: u32, reader: &mut Reader<'_>) -> Option<()> {
        match shape {
            Shape::List(of) => reader.items(|reader| self.value(of, number, reader)),
            Shape::Map(of) if **of == Shape::String => reader.members(|reader, key| {
                let start = self.out.len();
                self.put_text(1, key)?;
                self.put_text(2, reader.string()?)?;
                self.enclose(number, start);
                Some(())
            }),
            _ => self.value(shape, number, reader),
        }
    }

    fn value(&mut self, shape: &Shape, number: u32, reader: &mut Reader<'_>) -> Option<()> {
        let start = self.out.len();
        match shape {
            Shape::String => self.put_text(number, reader.string()?)?,
            Shape::Bool => {
                let flag: bool = str::from_utf8(reader.raw()?).ok()?.parse().ok()?;
                self.put_number(number, i64::from(flag));
            }
            Shape::Int32 | Shape::Int64 => {
                self.put_number(number, str::from_utf8(reader.raw()?).ok()?.parse().ok()?);
            }
            Shape::Fields => {
                self.put_bytes(1, reader.raw()?);
                self.enclose(number, start);
            }
            Shape::Struct(id) => {
                self.message(*id, reader)?;
                self.enclose(number, start);
            }
            _ => return None,
        }
        Some(())
    }

    /// `None` if the content of a JSON string has escapes.
    fn put_text(&mut self, number: u32, text: &[u8]) -> Option<()> {
        (!text.contains(&b'\\')).then(|| self.put_bytes(number, text))
    }

    fn put_bytes(&mut self, number: u32, bytes: &[u8]) {
        put_head(&mut self.out, number, bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn put_number(&mut self, number: u32, value: i64) {
        encode_varint(u64::from(number) << 3, &mut self.out);
        encode_varint(value.cast_unsigned(), &mut self.out);
    }

    /// Makes a field of what was written since `start`.
    fn enclose(&mut self, number: u32, start: usize) {
        let end = self.out.len();
        put_head(&mut self.out, number, end - start);
        let head = self.out.len() - end;
        self.out[start..].rotate_right(head);
    }
}

#[cfg(test)]
mod tests {
    use api::Object;
    use serde_json::json;

    use super::*;
    use crate::storage::stored::{self, Stored};

    /// A value with every field set.
    fn sample(schema: &Schema, shape: &Shape, text: &str) -> Value {
        match shape {
            Shape::String => json!(text),
            Shape::Bytes => json!("YQ=="),
            Shape::Bool => json!(text.is_empty()),
            Shape::Int32 | Shape::IntOrString => json!(-3),
            Shape::Int64 => json!(1_i64 << 40),
            Shape::Float => json!(1.5),
            Shape::Quantity => json!("100m"),
            Shape::Time | Shape::MicroTime => json!("2026-01-01T00:00:00Z"),
            Shape::Duration => json!("1s"),
            Shape::Any | Shape::Fields => json!({"f:a": {"k:{\"b\":\"]\"}": {}}}),
            Shape::List(of) => json!([sample(schema, of, text), sample(schema, of, "second")]),
            Shape::Map(of) => json!({text: sample(schema, of, "value"), "z": sample(schema, of, text)}),
            Shape::Struct(id) => {
                let fields = schema.get(*id).fields.iter();
                fields.map(|(name, field)| (name.clone(), sample(schema, &field.shape, text))).collect()
            }
        }
    }

    /// Asserts that both encoders agree, and returns whether the object has an encoding.
    fn compare(schema: &Schema, id: StructId, object: Value) -> bool {
        let value = stored::encode(&Object::from_value(object).unwrap(), &[]);
        let stored = Stored::read(b"k", &value, 42).unwrap();
        let expected = encode(schema, id, stored.object().unwrap().as_map()).ok();
        assert_eq!(message(schema, id, &stored.json), expected, "{}", schema.get(id).name);
        expected.is_some()
    }

    #[test]
    fn every_field_of_every_kind_is_encoded_as_from_the_object() {
        let (schema, mut encoded) = (resources::schema(), 0);
        for kind in resources::Catalogue::built_in().iter() {
            let name = format!("{}.{}", resources::package(&kind.group, &kind.version), kind.kind);
            let Some(id) = schema.find(&name).filter(|_| kind.kind != "CustomResourceDefinition") else {
                continue;
            };
            for text in ["", "plain é", "\"escaped\\\n"] {
                let mut object = sample(&schema, &Shape::Struct(id), text);
                object["metadata"]["name"] = json!("a");
                encoded += usize::from(compare(&schema, id, object));
            }
        }
        assert!(encoded > 100, "{encoded}");
    }

    #[test]
    fn nulls_unknown_fields_and_wrong_types_are_treated_as_in_the_object() {
        let schema = resources::schema();
        let pod = schema.find("core/v1.Pod").unwrap();
        for (spec, has_encoding) in [
            (json!(null), true),
            (json!({"nodeName": null, "unknown": [1], "containers": [{}, null], "tolerations": []}), true),
            (json!({"nodeSelector": {"a": "b", "c": null}}), true),
            (json!({"priority": 1.5}), false),
            (json!({"hostPID": "true"}), false),
            (json!({"containers": {"name": "a"}}), false),
        ] {
            let object = json!({"metadata": {"name": "a"}, "spec": spec});
            assert_eq!(compare(&schema, pod, object), has_encoding, "{spec}");
        }
    }
}
