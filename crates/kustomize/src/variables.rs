//! `vars`: fields of objects that are named `$(NAME)` elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;

use super::config::Config;
use super::fields;
use super::id::{Gvk, Id};
use super::paths;
use super::set::Set;
use api::yaml::Node;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Variable {
    pub(crate) name: String,
    objref: Object,
    fieldref: Field,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Object {
    api_version: String,
    group: String,
    version: String,
    kind: String,
    name: String,
    namespace: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Field {
    field_path: String,
}

impl Default for Field {
    fn default() -> Self {
        Self { field_path: "metadata.name".into() }
    }
}

impl Variable {
    fn target(&self) -> Id {
        let object = &self.objref;
        let gvk = if object.api_version.is_empty() {
            Gvk { group: object.group.clone(), version: object.version.clone(), kind: object.kind.clone() }
        } else {
            Gvk::new(&object.api_version, &object.kind)
        };
        Id { gvk, name: object.name.clone(), namespace: object.namespace.clone() }
    }
}

/// Adds variables, and notes in the objects which ones are read from them.
pub(crate) fn add(known: &mut Vec<Variable>, set: &mut Set, more: &[Variable]) -> Result<(), String> {
    for variable in more {
        let target = variable.target();
        let anywhere = target.namespace.is_empty() && !target.gvk.is_cluster_scoped();
        let places = set.places(&target.name, |id| {
            if anywhere { id.name == target.name && id.gvk == target.gvk } else { target.is(id) }
        });
        match places.as_slice() {
            [] => {}
            [at] => set.change(*at, |resource| resource.variables.push(variable.name.clone())),
            _ => {
                return Err(format!(
                    "found {} resId matches for var {} (unable to disambiguate)",
                    places.len(),
                    variable.name
                ));
            }
        }
    }
    merge(known, more)
}

/// Adds variables of another kustomization.
pub(crate) fn merge(known: &mut Vec<Variable>, more: &[Variable]) -> Result<(), String> {
    if more.is_empty() {
        return Ok(());
    }
    let mut names: BTreeSet<String> = known.iter().map(|there| there.name.clone()).collect();
    for variable in more {
        if !names.insert(variable.name.clone()) {
            return Err(format!("var '{}' already encountered", variable.name));
        }
        known.push(variable.clone());
    }
    Ok(())
}

/// Puts the values in, and gives the names that nobody uses.
pub(crate) fn resolve(set: &mut Set, variables: &[Variable], config: &Config) -> Result<Vec<String>, String> {
    let mut values: BTreeMap<&str, (Node, bool)> = BTreeMap::new();
    let mut holders = BTreeMap::new();
    for resource in set.iter() {
        for name in &resource.variables {
            holders.entry(name).or_insert(resource);
        }
    }
    for variable in variables {
        let name = &variable.name;
        let holder = holders.get(name).ok_or_else(|| {
            format!("var '{name}' cannot be mapped to a field in the set of known resources")
        })?;
        let path: Vec<String> = paths::split_dotted(&variable.fieldref.field_path)
            .iter()
            .flat_map(|part| with_place(part))
            .collect();
        let value = fields::lookup(&holder.body, &path)
            .ok_or_else(|| format!("field specified in var '{name}' not found in corresponding resource"))?;
        values.insert(name, (value.clone(), false));
    }
    if values.is_empty() {
        return Ok(Vec::new());
    }
    for resource in set.all() {
        for place in &config.var_reference {
            fields::change(resource, place, None, &mut |node| expand(node, &mut values))?;
        }
    }
    Ok(values.into_iter().filter(|(_, (_, used))| !used).map(|(name, _)| name.to_owned()).collect())
}

/// `ports[0]` is two parts of a path.
fn with_place(part: &str) -> Vec<String> {
    let inner = part.strip_suffix(']').and_then(|rest| rest.rsplit_once('['));
    match inner.filter(|(_, place)| place.parse::<usize>().is_ok()) {
        Some(("", place)) => vec![place.to_owned()],
        Some((name, place)) => vec![name.to_owned(), place.to_owned()],
        None => vec![part.to_owned()],
    }
}

type Values<'a> = BTreeMap<&'a str, (Node, bool)>;

fn expand(node: &mut Node, values: &mut Values<'_>) -> Result<(), String> {
    let is_text = |node: &Node| matches!(node, Node::Scalar { bare: false, .. });
    match node {
        Node::Scalar { text, bare: false } => *node = expanded(text, values),
        Node::Scalar { .. } => {}
        Node::Map(entries) => {
            for (_, below) in entries.iter_mut().filter(|(_, below)| is_text(below)) {
                expand(below, values)?;
            }
        }
        Node::List(items) => {
            for item in items {
                if !is_text(item) {
                    return Err("invalid value type expect a string".to_owned());
                }
                expand(item, values)?;
            }
        }
    }
    Ok(())
}

/// A text with the variables' values: alone, a variable keeps the type of its value.
/// `$$` is a dollar sign, and unknown names stay.
fn expanded(text: &str, values: &mut Values<'_>) -> Node {
    let mut done = String::new();
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        done.push_str(&rest[..at]);
        let behind = &rest[at + 1..];
        let named = behind.strip_prefix('(').and_then(|inner| inner.split_once(')'));
        match named {
            Some((name, after)) => {
                match values.get_mut(name) {
                    Some((value @ Node::Scalar { .. }, used)) => {
                        *used = true;
                        if after.is_empty() && at == 0 && done.is_empty() {
                            return value.clone();
                        }
                        done.push_str(value.as_scalar().unwrap_or_default());
                    }
                    _ => done.push_str(&format!("$({name})")),
                }
                rest = after;
            }
            None if behind.starts_with('$') => {
                done.push('$');
                rest = &behind[1..];
            }
            None => {
                done.push('$');
                rest = behind;
            }
        }
    }
    Node::text(done + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_values() {
        let mut values = BTreeMap::from([
            ("A", (Node::text("x"), false)),
            ("N", (Node::bare("3"), false)),
            ("M", (Node::map(), false)),
        ]);
        for (text, expected) in [
            ("$(A)", Node::text("x")),
            ("$(N)", Node::bare("3")),
            ("a$(A)-$(N)$", Node::text("ax-3$")),
            ("$$(A) $x $(B) $(M) $(A", Node::text("$(A) $x $(B) $(M) $(A")),
        ] {
            assert_eq!(expanded(text, &mut values), expected, "{text}");
        }
        assert!(values["A"].1 && !values["M"].1);
    }
}
