//! Values against their OpenAPI schema, in the order and words of kube-openapi's `SchemaValidator`.
//!
//! Given the old object, validation ratchets: a value that did not change is not checked, so that a
//! stricter schema does not block updates of other fields. [`extensions`] has the `x-kubernetes-*` rules.

pub(super) mod extensions;
mod number;

use std::collections::HashSet;

use api::field::{ErrorKind, quote, shortened};
use api::schema::format;
use api::schema::structural::{JsonType, Structural};
use api::{ErrorList, FieldError, Path};
use serde_json::{Map, Value};

use super::correlate::{is_unchanged, key_of, olds_by_key};
use super::prune::member_schema;

/// Checks a whole object. Errors about its root are never ratcheted.
pub(super) fn validate_object(
    object: &Map<String, Value>,
    old: Option<&Map<String, Value>>,
    schema: &Structural,
) -> ErrorList {
    let mut validator = Validator::new(&Path::ROOT);
    let rules = &schema.rules;
    // Only these rules need the object as one value, which costs a copy.
    if rules.all_of.len() + rules.any_of.len() + rules.one_of.len() + rules.allowed.len() > 0
        || rules.not.is_some()
    {
        let whole = Value::Object(object.clone());
        validator.junctors(&whole, schema, None);
        validator.enumeration(&whole, schema, None);
    }
    validator.object(object, old, schema, None);
    validator.finish()
}

/// Checks a value by itself, such as a status or a default. The errors' fields begin with `base`.
pub(super) fn validate_value(
    value: &Value,
    old: Option<&Value>,
    schema: &Structural,
    base: &Path<'_>,
) -> ErrorList {
    let mut validator = Validator::new(base);
    validator.value(value, old, schema, None);
    validator.finish()
}

/// The path of a value below the one that validation started at; `None` for that one.
type Name<'a> = Option<&'a Path<'a>>;

struct Validator<'b> {
    base: &'b Path<'b>,
    errors: ErrorList,
    /// Upstream's `MatchCount`, by which the branch of a failed `anyOf` or `oneOf` is chosen whose
    /// errors are reported.
    matches: usize,
}

impl<'b> Validator<'b> {
    const fn new(base: &'b Path<'b>) -> Self {
        Self { base, errors: ErrorList::new(), matches: 0 }
    }

    fn finish(mut self) -> ErrorList {
        let mut seen = HashSet::new();
        self.errors.retain(|error| seen.insert(error.to_string()));
        self.errors
    }

    fn value(&mut self, value: &Value, old: Option<&Value>, schema: &Structural, name: Name<'_>) {
        if old.is_some_and(|old| is_unchanged(value, old, schema)) {
            return;
        }
        self.value_type(value, schema, name);
        if value.is_null() {
            return self.enumeration(value, schema, name);
        }
        self.junctors(value, schema, name);
        match value {
            Value::String(text) => self.string(text, schema, name),
            Value::Number(number) => self.number(number, schema, name),
            Value::Array(items) => self.array(items, old, schema, name),
            _ => {}
        }
        self.enumeration(value, schema, name);
        if let Value::Object(map) = value {
            self.object(map, old.and_then(Value::as_object), schema, name);
        }
        self.matches += match value {
            Value::Number(_) | Value::Array(_) => 6,
            Value::String(_) | Value::Object(_) => 5,
            _ => 4,
        };
    }

    fn value_type(&mut self, value: &Value, schema: &Structural, name: Name<'_>) {
        let format = checked_format(schema);
        let wanted =
            if schema.is_int_or_string { "integer,string" } else { schema.kind.map_or("", JsonType::name) };
        let (found, found_format) = match value {
            Value::Null => ("null", ""),
            Value::Bool(_) => ("boolean", ""),
            Value::Number(number) if number.is_i64() => ("integer", "int64"),
            Value::Number(_) => ("number", "float64"),
            Value::String(_) => ("string", ""),
            Value::Array(_) => ("array", ""),
            Value::Object(_) => ("object", ""),
        };
        let takes_integers = wanted.starts_with("integer");
        let fits = match value {
            Value::Null => wanted.is_empty() || schema.is_nullable,
            _ if wanted.is_empty() && format.is_empty() => return,
            Value::Number(number) => wanted == "number" || takes_integers && number::is_integer(number),
            // With a format, upstream does not tell these two apart.
            Value::String(_) | Value::Array(_)
                if !format.is_empty() && !takes_integers && wanted != "number" =>
            {
                true
            }
            _ => wanted.ends_with(found),
        };
        self.matches += usize::from(fits) + usize::from(!value.is_null());
        if fits {
            return;
        }
        if format.is_empty() || matches!(found, "null" | "string" | "array") || format == found_format {
            self.wrong_type(name, wanted, found);
        } else {
            self.wrong_type(name, format, found_format);
        }
    }

    fn junctors(&mut self, value: &Value, schema: &Structural, name: Name<'_>) {
        let (rules, base) = (&schema.rules, self.base);
        let branch = |schema: &Structural| {
            let mut branch = Self::new(base);
            branch.value(value, None, schema, name);
            branch
        };
        if let Some((best, valid)) = best_branch(rules.any_of.iter().map(branch), 1) {
            if valid == 0 {
                self.junctor_failed(name, "must validate at least one schema (anyOf)");
            }
            self.matches += best.matches;
            self.errors.extend(best.errors);
        }
        if let Some((best, valid)) = best_branch(rules.one_of.iter().map(branch), usize::MAX) {
            let rule = "must validate one and only one schema (oneOf)";
            match valid {
                0 => self.junctor_failed(name, &format!("{rule}. Found none valid")),
                1 => {}
                _ => self.junctor_failed(name, &format!("{rule}. Found {valid} valid alternatives")),
            }
            self.matches += if valid > 1 { 0 } else { best.matches };
            self.errors.extend(best.errors);
        }
        let mut valid = 0;
        for branch in rules.all_of.iter().map(branch) {
            valid += usize::from(branch.errors.is_empty());
            self.matches += branch.matches;
            self.errors.extend(branch.errors);
        }
        if valid < rules.all_of.len() {
            let none = if valid == 0 { ". None validated" } else { "" };
            self.junctor_failed(name, &format!("must validate all the schemas (allOf){none}"));
        }
        if rules.not.as_deref().is_some_and(|schema| branch(schema).errors.is_empty()) {
            self.junctor_failed(name, "must not validate the schema (not)");
        }
    }

    fn string(&mut self, text: &str, schema: &Structural, name: Name<'_>) {
        let (least, most) = schema.rules.length;
        let length = || text.chars().count() as u64;
        if let Some(most) = most.filter(|most| length() > *most) {
            self.report(name, |path| FieldError::too_long(path, to_usize(most)));
        } else if let Some(least) = least.filter(|least| length() < *least) {
            self.invalid(name, text, &format!("should be at least {least} chars long"));
        } else if let Some((pattern, _)) =
            schema.rules.pattern.as_ref().filter(|(_, regex)| !regex.is_match(text))
        {
            self.invalid(name, text, &format!("should match '{pattern}'"));
        }
        let format = checked_format(schema);
        if !format.is_empty() {
            self.matches += 1;
            if !format::fits(format, text) {
                self.wrong_type(name, format, text);
            }
        }
    }

    fn array(&mut self, items: &[Value], old: Option<&Value>, schema: &Structural, name: Name<'_>) {
        if let Some(item_schema) = &schema.items {
            let olds = olds_by_key(schema, old);
            for (index, item) in items.iter().enumerate() {
                let old = old.and_then(|_| olds.get(&key_of(schema, item)?).copied());
                self.value(item, old, item_schema, Some(&name.unwrap_or(&Path::ROOT).index(index)));
            }
        }
        self.count(items.len(), schema.rules.items, "items", name);
    }

    fn enumeration(&mut self, value: &Value, schema: &Structural, name: Name<'_>) {
        let allowed = &schema.rules.allowed;
        // Null is never one of the values, even where it is listed.
        let is_same = |one: &Value| match (one.as_f64(), value.as_f64()) {
            (Some(left), Some(right)) if one.is_f64() || value.is_f64() => left.total_cmp(&right).is_eq(),
            _ => one == value && !value.is_null(),
        };
        if allowed.is_empty() || allowed.iter().any(is_same) {
            return;
        }
        let shown: Vec<String> =
            allowed.iter().map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned)).collect();
        let shown: Vec<&str> = shown.iter().map(String::as_str).collect();
        self.report(name, |path| FieldError::not_supported(path, value.clone(), &shown));
    }

    fn object(
        &mut self,
        map: &Map<String, Value>,
        old: Option<&Map<String, Value>>,
        schema: &Structural,
        name: Name<'_>,
    ) {
        // This is how `Structural` has `additionalProperties: false`.
        if matches!((&schema.additional, schema.rules.properties), (Some(None), (None, Some(0)))) {
            for key in map.keys().map(|key| shortened(key)) {
                let detail = format!("{}.{key} in body is a forbidden property", show(name));
                self.report(name, |path| FieldError::invalid(path, key, detail));
            }
        } else {
            self.count(map.len(), schema.rules.properties, "properties", name);
        }
        let parent = name.unwrap_or(&Path::ROOT);
        for (key, value) in map {
            let Some(member) = member_schema(schema, key) else { continue };
            // Conversion has changed these in the old object.
            let is_type_meta = name.is_none() && matches!(key.as_str(), "apiVersion" | "kind");
            let old = old.and_then(|old| old.get(key)).filter(|_| !is_type_meta);
            self.value(value, old, member, Some(&parent.child(shortened(key))));
        }
        for key in schema.rules.required.iter().filter(|key| !map.contains_key(*key)) {
            self.report(Some(&parent.child(shortened(key))), |path| FieldError::required(path, ""));
        }
    }

    fn count(&mut self, count: usize, (least, most): (Option<u64>, Option<u64>), noun: &str, name: Name<'_>) {
        if let Some(least) = least.filter(|least| count < to_usize(*least)) {
            self.invalid(name, count, &format!("should have at least {least} {noun}"));
        }
        if let Some(most) = most.map(to_usize).filter(|most| count > *most) {
            self.report(name, |path| FieldError::too_many(path, count, most));
        }
    }

    fn report(&mut self, name: Name<'_>, build: impl FnOnce(&Path<'_>) -> FieldError) {
        self.errors.push(match name {
            Some(name) => build(&self.base.child(&name.to_string())),
            None => build(self.base),
        });
    }

    fn invalid(&mut self, name: Name<'_>, value: impl Into<Value>, rule: &str) {
        self.report(name, |path| FieldError::invalid(path, value, format!("{} in body {rule}", show(name))));
    }

    fn wrong_type(&mut self, name: Name<'_>, wanted: &str, found: &str) {
        let detail = format!("{} in body must be of type {wanted}: {}", show(name), quote(found));
        self.report(name, |path| FieldError {
            kind: ErrorKind::TypeInvalid,
            ..FieldError::invalid(path, found, detail)
        });
    }

    fn junctor_failed(&mut self, name: Name<'_>, rule: &str) {
        self.errors.push(FieldError::invalid(self.base, "", format!("{} {rule}", quote(&show(name)))));
    }
}

/// The first valid branch, or else the first that matched most, and how many are valid, up to `enough`.
fn best_branch<'b>(
    branches: impl Iterator<Item = Validator<'b>>,
    enough: usize,
) -> Option<(Validator<'b>, usize)> {
    let (mut best, mut valid) = (None::<Validator<'b>>, 0);
    for branch in branches {
        let is_valid = branch.errors.is_empty();
        if valid == 0 && (is_valid || best.as_ref().is_none_or(|best| branch.matches > best.matches)) {
            best = Some(branch);
        }
        valid += usize::from(is_valid);
        if valid == enough {
            break;
        }
    }
    best.map(|best| (best, valid))
}

/// A schema's format, or empty if upstream does not know it for the schema's type.
fn checked_format(schema: &Structural) -> &str {
    let format = schema.format();
    let is_known = match schema.kind.filter(|_| !schema.is_int_or_string) {
        None | Some(JsonType::String) => format::is_known(format),
        Some(JsonType::Integer) => matches!(format, "int32" | "int64"),
        Some(JsonType::Number) => matches!(format, "float" | "double"),
        Some(_) => false,
    };
    if is_known { format } else { "" }
}

fn show(name: Name<'_>) -> String {
    name.map(ToString::to_string).unwrap_or_default()
}

fn to_usize(limit: u64) -> usize {
    usize::try_from(limit).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests;
