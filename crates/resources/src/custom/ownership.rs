//! The schema by which server-side apply merges a custom resource, made from its structural schema.

use std::sync::Arc;

use api::schema::structural::{JsonType, Structural};
use api::schema::{Field, ListType, MapType, Schema, Shape, StructId};

/// The schema of a kind, and the struct of its objects.
pub(super) fn schema(name: &str, of: &Structural) -> (Arc<Schema>, StructId) {
    let mut schema = Schema::new();
    let metadata = metadata(&mut schema);
    let mut builder = Builder { schema, metadata };
    let root = builder.structure(name, of, of.preserves_unknown, true);
    (Arc::new(builder.schema), root)
}

struct Builder {
    schema: Schema,
    metadata: StructId,
}

impl Builder {
    /// `is_open`: this object, or one above it, preserves unknown fields.
    fn structure(&mut self, name: &str, of: &Structural, is_open: bool, is_resource: bool) -> StructId {
        let id = self.schema.declare(name);
        for (key, property) in &of.properties {
            // Quoted, because a property's name may have a dot.
            let field = self.field(&format!("{name}.{key:?}"), property, is_open);
            self.schema.get_mut(id).fields.insert(key.clone(), field);
        }
        let own = self.schema.get_mut(id);
        own.atomic = of.map_type == MapType::Atomic;
        if is_resource {
            own.fields.insert("apiVersion".to_owned(), field(Shape::String));
            own.fields.insert("kind".to_owned(), field(Shape::String));
            own.fields.insert("metadata".to_owned(), field(Shape::Struct(self.metadata)));
        }
        if is_open || of.additional.is_some() || own.fields.is_empty() {
            self.schema.open(id);
        }
        id
    }

    fn field(&mut self, name: &str, of: &Structural, is_open: bool) -> Field {
        // The list type of a field that is a map is that of its values.
        let innermost = std::iter::successors(Some(of), |of| of.additional.as_ref()?.as_deref()).last();
        Field {
            list_type: innermost.unwrap_or(of).list_type.clone(),
            map_type: of.map_type,
            default: of.default.as_ref().map(ToString::to_string),
            ..field(self.shape(name, of, is_open))
        }
    }

    fn shape(&mut self, name: &str, of: &Structural, is_open: bool) -> Shape {
        let is_open = is_open || of.preserves_unknown;
        let has_fields = !of.properties.is_empty() || of.is_embedded;
        match (of.kind, &of.additional) {
            _ if of.is_int_or_string => Shape::IntOrString,
            (Some(JsonType::Array), _) => {
                Shape::List(Box::new(self.item(name, of.items.as_deref(), is_open)))
            }
            (Some(JsonType::Object), _) if has_fields => {
                Shape::Struct(self.structure(name, of, is_open, of.is_embedded))
            }
            (Some(JsonType::Object), Some(Some(values))) => {
                Shape::Map(Box::new(self.item(name, Some(values), is_open)))
            }
            (Some(JsonType::Object) | None, _) => Shape::Any,
            (Some(JsonType::String), _) if matches!(of.format(), "" | "byte") => Shape::String,
            // Upstream merges a string with a format as any scalar, and leaves its type to validation.
            (Some(JsonType::String), _) => Shape::IntOrString,
            (Some(JsonType::Integer), _) => Shape::Int64,
            (Some(JsonType::Number), _) => Shape::Float,
            (Some(JsonType::Boolean), _) => Shape::Bool,
        }
    }

    /// An item of a list, or a value of a map. It has no field to mark it atomic, so a struct does.
    fn item(&mut self, parent: &str, of: Option<&Structural>, is_open: bool) -> Shape {
        let name = format!("{parent}[]");
        match of {
            Some(of) if of.map_type == MapType::Atomic => {
                Shape::Struct(self.structure(&name, of, is_open || of.preserves_unknown, of.is_embedded))
            }
            Some(of) => self.shape(&name, of, is_open),
            None => Shape::Any,
        }
    }
}

fn field(shape: Shape) -> Field {
    Field { pointer: true, ..Field::new(shape) }
}

/// Metadata, as far as owners tell its parts apart.
fn metadata(schema: &mut Schema) -> StructId {
    let texts = || field(Shape::Map(Box::new(Shape::String)));
    let set = Field { list_type: ListType::Set, ..field(Shape::List(Box::new(Shape::String))) };
    let owner = schema.declare("meta/v1.OwnerReference");
    for name in ["apiVersion", "kind", "name", "uid"] {
        schema.get_mut(owner).fields.insert(name.to_owned(), field(Shape::String));
    }
    for name in ["controller", "blockOwnerDeletion"] {
        schema.get_mut(owner).fields.insert(name.to_owned(), field(Shape::Bool));
    }
    schema.get_mut(owner).atomic = true;
    let owners = Field {
        list_type: ListType::Map(vec!["uid".to_owned()]),
        ..field(Shape::List(Box::new(Shape::Struct(owner))))
    };
    let id = schema.declare("meta/v1.ObjectMeta");
    let fields = &mut schema.get_mut(id).fields;
    fields.insert("labels".to_owned(), texts());
    fields.insert("annotations".to_owned(), texts());
    fields.insert("finalizers".to_owned(), set);
    fields.insert("ownerReferences".to_owned(), owners);
    for name in ["name", "generateName", "namespace", "uid", "resourceVersion", "selfLink"] {
        fields.insert(name.to_owned(), field(Shape::String));
    }
    for name in ["creationTimestamp", "deletionTimestamp"] {
        fields.insert(name.to_owned(), field(Shape::Time));
    }
    for name in ["generation", "deletionGracePeriodSeconds"] {
        fields.insert(name.to_owned(), field(Shape::Int64));
    }
    let entries = Field { list_type: ListType::Atomic, ..field(Shape::List(Box::new(Shape::Any))) };
    fields.insert("managedFields".to_owned(), entries);
    id
}
