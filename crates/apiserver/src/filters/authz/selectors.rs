//! Field and label selectors as authorization attributes.
//!
//! In reviews selectors are `fieldSelector` and `labelSelector` of the resource
//! attributes: requirements, or the raw text of a query. What cannot be read only makes
//! the request look wider.

use api::names;
use api::selector::{FieldTerm, Requirement, Test};
use api::{ErrorList, FieldError, FieldSelector, LabelSelector, Path};
use serde_json::{Map, Value, json};

use crate::json_strings::texts;

/// The selectors of a review's resource attributes.
pub(crate) fn of_review(attributes: &Value) -> (LabelSelector, FieldSelector) {
    let labels = match raw(&attributes["labelSelector"]) {
        Some(text) => LabelSelector::parse(text).unwrap_or_default(),
        None => {
            let read = requirements(&attributes["labelSelector"]).filter_map(label_requirement);
            LabelSelector::of(read.collect())
        }
    };
    let fields = match raw(&attributes["fieldSelector"]) {
        Some(text) => FieldSelector::parse(text).unwrap_or_default(),
        None => {
            let read = requirements(&attributes["fieldSelector"]).filter_map(field_term);
            FieldSelector::of(read.collect())
        }
    };
    (labels, fields)
}

/// What is wrong with the selectors of a review's resource attributes.
pub(crate) fn validate(attributes: &Value) -> ErrorList {
    let mut errors = ErrorList::new();
    let spec = Path::new("spec");
    let parent = spec.child("resourceAttributes");
    for field in ["fieldSelector", "labelSelector"] {
        let selector = &attributes[field];
        let path = parent.child(field);
        match (raw(selector), requirements(selector).next()) {
            (Some(text), Some(_)) => {
                let detail = "may not specified at the same time as requirements";
                errors.push(FieldError::invalid(&path.child("rawSelector"), text, detail));
            }
            (None, None) if !selector.is_null() => {
                let detail = format!(
                    "when spec.resourceAttributes.{field} is specified, requirements or rawSelector is required"
                );
                errors.push(FieldError::required(&path.child("requirements"), detail));
            }
            _ => {}
        }
        for (index, requirement) in requirements(selector).enumerate() {
            let list = path.child("requirements");
            check(requirement, field == "labelSelector", &list.index(index), &mut errors);
        }
    }
    errors
}

/// What is wrong with a requirement. Operators that are not known here may be to who decides.
fn check(requirement: &Value, is_label: bool, path: &Path<'_>, errors: &mut ErrorList) {
    let (key, values) = (requirement["key"].as_str().unwrap_or_default(), values(requirement));
    let at = path.child("values");
    match requirement["operator"].as_str().unwrap_or_default() {
        "In" | "NotIn" if values.is_empty() => {
            let detail = "must be specified when `operator` is 'In' or 'NotIn'";
            errors.push(FieldError::required(&at, detail));
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.push(FieldError::forbidden(&at, detail));
        }
        _ => {}
    }
    let invalid = |path: &Path<'_>, text: &str, wrong: Vec<String>, errors: &mut ErrorList| {
        errors.extend(wrong.into_iter().map(|detail| FieldError::invalid(path, text, detail)));
    };
    if is_label {
        invalid(&path.child("key"), key, names::qualified(key), errors);
        for (index, value) in values.iter().enumerate() {
            invalid(&at.index(index), value, names::label_value(value), errors);
        }
    } else if key.is_empty() {
        errors.push(FieldError::required(&path.child("key"), "must be specified"));
    }
}

/// What a review is told of selectors that cannot be read.
pub(crate) fn unreadable(attributes: &Value) -> Vec<String> {
    let field = raw(&attributes["fieldSelector"]).is_some_and(|text| FieldSelector::parse(text).is_err());
    let label = raw(&attributes["labelSelector"]).is_some_and(|text| LabelSelector::parse(text).is_err());
    let told = [("fieldSelector", field), ("labelSelector", label)].into_iter().filter(|(_, is)| *is);
    told.map(|(field, _)| format!("spec.resourceAttributes.{field} ignored due to parse error")).collect()
}

/// The selectors as a review has them; nothing for what selects everything.
pub(super) fn to_review(labels: &LabelSelector, fields: &FieldSelector) -> Map<String, Value> {
    let mut said = Map::new();
    let fields: Vec<Value> = fields.terms().iter().map(shown_term).collect();
    let labels: Vec<Value> = labels.requirements().iter().filter_map(shown_requirement).collect();
    for (name, requirements) in [("fieldSelector", fields), ("labelSelector", labels)] {
        if !requirements.is_empty() {
            said.insert(name.to_owned(), json!({"requirements": requirements}));
        }
    }
    said
}

fn raw(selector: &Value) -> Option<&str> {
    selector["rawSelector"].as_str().filter(|text| !text.is_empty())
}

fn requirements(selector: &Value) -> impl Iterator<Item = &Value> {
    selector["requirements"].as_array().into_iter().flatten()
}

fn values(requirement: &Value) -> Vec<String> {
    texts(&requirement["values"])
}

fn label_requirement(requirement: &Value) -> Option<Requirement> {
    let test = match requirement["operator"].as_str()? {
        "In" => Test::In(values(requirement)),
        "NotIn" => Test::NotIn(values(requirement)),
        "Exists" => Test::Exists,
        "DoesNotExist" => Test::DoesNotExist,
        _ => return None,
    };
    Some(Requirement { key: requirement["key"].as_str()?.to_owned(), test })
}

fn field_term(requirement: &Value) -> Option<FieldTerm> {
    let equal = match requirement["operator"].as_str()? {
        "In" => true,
        "NotIn" => false,
        _ => return None,
    };
    let [value] = <[String; 1]>::try_from(values(requirement)).ok()?;
    Some(FieldTerm { field: requirement["key"].as_str()?.to_owned(), equal, value })
}

fn shown_term(term: &FieldTerm) -> Value {
    json!({"key": term.field, "operator": if term.equal { "In" } else { "NotIn" }, "values": [term.value]})
}

fn shown_requirement(requirement: &Requirement) -> Option<Value> {
    let key = &requirement.key;
    Some(match &requirement.test {
        Test::In(values) => json!({"key": key, "operator": "In", "values": values}),
        Test::NotIn(values) => json!({"key": key, "operator": "NotIn", "values": values}),
        Test::Exists => json!({"key": key, "operator": "Exists"}),
        Test::DoesNotExist => json!({"key": key, "operator": "DoesNotExist"}),
        // Reviews have no words for these.
        Test::Greater(_) | Test::Less(_) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_come_and_go() {
        let attributes = json!({
            "fieldSelector": {"requirements": [
                {"key": "spec.nodeName", "operator": "In", "values": ["n"]},
                {"key": "metadata.name", "operator": "NotIn", "values": ["p"]},
            ]},
            "labelSelector": {"requirements": [
                {"key": "a", "operator": "In", "values": ["b", "c"]},
                {"key": "d", "operator": "DoesNotExist"},
            ]},
        });
        let (labels, fields) = of_review(&attributes);
        assert_eq!(fields.required("spec.nodeName"), Some("n"));
        assert_eq!(labels.to_string(), "a in (b,c),!d");
        assert_eq!(Value::from(to_review(&labels, &fields)), attributes);
        let raw =
            json!({"fieldSelector": {"rawSelector": "a=b"}, "labelSelector": {"rawSelector": "a in (b"}});
        let (labels, fields) = of_review(&raw);
        assert!(labels.is_everything() && fields.required("a") == Some("b"));
        assert!(to_review(&LabelSelector::everything(), &FieldSelector::default()).is_empty());
    }

    #[test]
    fn one_form_of_a_selector_is_given() {
        let both = json!({"rawSelector": "a=b", "requirements": [{"key": "a", "operator": "Exists"}]});
        let told = validate(&json!({"fieldSelector": both, "labelSelector": {}}));
        let told: Vec<String> = told.iter().map(ToString::to_string).collect();
        assert_eq!(
            told,
            [
                "spec.resourceAttributes.fieldSelector.rawSelector: Invalid value: \"a=b\": may not specified at the same time as requirements",
                "spec.resourceAttributes.labelSelector.requirements: Required value: when spec.resourceAttributes.labelSelector is specified, requirements or rawSelector is required",
            ]
        );
        assert!(validate(&json!({"verb": "get"})).is_empty());
    }
}
