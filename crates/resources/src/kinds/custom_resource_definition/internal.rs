//! Parts of a definition as upstream's errors show them.

use serde_json::Value;

use crate::internal::{Field, Holds, list, show};
use api::json::Fields;

const RULE: &[Field] = &[
    ("rule", "Rule", Holds::Text),
    ("message", "Message", Holds::Text),
    ("messageExpression", "MessageExpression", Holds::Text),
    ("reason", "Reason", Holds::Any),
    ("fieldPath", "FieldPath", Holds::Text),
    ("optionalOldSelf", "OptionalOldSelf", Holds::Any),
];

const SCHEMA: &[Field] = &[
    ("id", "ID", Holds::Text),
    ("$schema", "Schema", Holds::Text),
    ("$ref", "Ref", Holds::Any),
    ("description", "Description", Holds::Text),
    ("type", "Type", Holds::Text),
    ("nullable", "Nullable", Holds::Flag),
    ("format", "Format", Holds::Text),
    ("title", "Title", Holds::Text),
    ("default", "Default", Holds::Any),
    ("maximum", "Maximum", Holds::Any),
    ("exclusiveMaximum", "ExclusiveMaximum", Holds::Flag),
    ("minimum", "Minimum", Holds::Any),
    ("exclusiveMinimum", "ExclusiveMinimum", Holds::Flag),
    ("maxLength", "MaxLength", Holds::Any),
    ("minLength", "MinLength", Holds::Any),
    ("pattern", "Pattern", Holds::Text),
    ("maxItems", "MaxItems", Holds::Any),
    ("minItems", "MinItems", Holds::Any),
    ("uniqueItems", "UniqueItems", Holds::Flag),
    ("multipleOf", "MultipleOf", Holds::Any),
    ("enum", "Enum", Holds::Any),
    ("maxProperties", "MaxProperties", Holds::Any),
    ("minProperties", "MinProperties", Holds::Any),
    ("required", "Required", Holds::Any),
    ("items", "Items", Holds::Shown(items)),
    ("allOf", "AllOf", Holds::Shown(schemas)),
    ("oneOf", "OneOf", Holds::Shown(schemas)),
    ("anyOf", "AnyOf", Holds::Shown(schemas)),
    ("not", "Not", Holds::Shown(schema)),
    ("properties", "Properties", Holds::Shown(schema_map)),
    ("additionalProperties", "AdditionalProperties", Holds::Shown(schema_or_flag)),
    ("patternProperties", "PatternProperties", Holds::Shown(schema_map)),
    ("dependencies", "Dependencies", Holds::Any),
    ("additionalItems", "AdditionalItems", Holds::Shown(schema_or_flag)),
    ("definitions", "Definitions", Holds::Shown(schema_map)),
    (
        "externalDocs",
        "ExternalDocs",
        Holds::Struct(&[("description", "Description", Holds::Text), ("url", "URL", Holds::Text)]),
    ),
    ("example", "Example", Holds::Any),
    ("x-kubernetes-preserve-unknown-fields", "XPreserveUnknownFields", Holds::Any),
    ("x-kubernetes-embedded-resource", "XEmbeddedResource", Holds::Flag),
    ("x-kubernetes-int-or-string", "XIntOrString", Holds::Flag),
    ("x-kubernetes-list-map-keys", "XListMapKeys", Holds::Any),
    ("x-kubernetes-list-type", "XListType", Holds::Any),
    ("x-kubernetes-map-type", "XMapType", Holds::Any),
    ("x-kubernetes-validations", "XValidations", Holds::List(RULE)),
];

const SCALE: &[Field] = &[
    ("specReplicasPath", "SpecReplicasPath", Holds::Text),
    ("statusReplicasPath", "StatusReplicasPath", Holds::Text),
    ("labelSelectorPath", "LabelSelectorPath", Holds::Any),
];

const COLUMN: &[Field] = &[
    ("name", "Name", Holds::Text),
    ("type", "Type", Holds::Text),
    ("format", "Format", Holds::Text),
    ("description", "Description", Holds::Text),
    ("priority", "Priority", Holds::Number),
    ("jsonPath", "JSONPath", Holds::Text),
];

const VERSION: &[Field] = &[
    ("name", "Name", Holds::Text),
    ("served", "Served", Holds::Flag),
    ("storage", "Storage", Holds::Flag),
    ("deprecated", "Deprecated", Holds::Flag),
    ("deprecationWarning", "DeprecationWarning", Holds::Any),
    ("schema", "Schema", Holds::Struct(&[("openAPIV3Schema", "OpenAPIV3Schema", Holds::Shown(schema))])),
    (
        "subresources",
        "Subresources",
        Holds::Struct(&[("status", "Status", Holds::Struct(&[])), ("scale", "Scale", Holds::Struct(SCALE))]),
    ),
    ("additionalPrinterColumns", "AdditionalPrinterColumns", Holds::List(COLUMN)),
    ("selectableFields", "SelectableFields", Holds::List(&[("jsonPath", "JSONPath", Holds::Text)])),
];

/// A rule of a schema.
pub(super) fn rule(of: &Value) -> String {
    show(of, RULE)
}

/// A schema.
pub(super) fn schema(of: &Value) -> String {
    show(of, SCHEMA)
}

/// Versions, without what all of them have in common.
pub(super) fn versions(of: &[Value]) -> String {
    let mut own: Vec<Value> = of.to_vec();
    for field in ["schema", "subresources", "additionalPrinterColumns", "selectableFields"] {
        let is_shared = of.iter().all(|one| crate::fields::same(one.field(field), of[0].field(field)));
        for version in own.iter_mut().filter_map(Value::as_object_mut).filter(|_| is_shared) {
            version.remove(field);
        }
    }
    list(own.iter().map(|one| show(one, VERSION)))
}

/// The names of the fields that a schema has set, as upstream's type has them.
pub(super) fn set_fields(schema: &Value) -> impl Iterator<Item = &'static str> {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::Bool(is) => *is,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Number(_) | Value::Object(_) => true,
    };
    SCHEMA.iter().filter(move |(name, ..)| is_set(schema.field(name))).map(|(_, shown, _)| *shown)
}

fn schemas(of: &Value) -> String {
    list(of.as_array().into_iter().flatten().map(schema))
}

fn schema_map(of: &Value) -> String {
    let all = of.as_object().into_iter().flatten();
    let shown = all.map(|(name, of)| format!("{}:{}", Value::from(name.as_str()), schema(of)));
    format!("{{{}}}", shown.collect::<Vec<_>>().join(","))
}

fn items(of: &Value) -> String {
    match of {
        Value::Array(_) => format!("{{\"Schema\":null,\"JSONSchemas\":{}}}", schemas(of)),
        of => format!("{{\"Schema\":{},\"JSONSchemas\":null}}", schema(of)),
    }
}

fn schema_or_flag(of: &Value) -> String {
    match of {
        Value::Bool(allows) => format!("{{\"Allows\":{allows},\"Schema\":null}}"),
        of => format!("{{\"Allows\":true,\"Schema\":{}}}", schema(of)),
    }
}
