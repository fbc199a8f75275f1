//! Field specs: a path, and the kinds that have it.

use serde::Deserialize;

use super::id::Gvk;
use super::paths;
use super::resource::Resource;
use api::yaml::Node;

/// A path below the objects of some kinds. Lists on the way are passed through.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct FieldSpec {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) kind: String,
    pub(crate) path: String,
    /// Whether the way is made where it is missing.
    pub(crate) create: bool,
}

impl FieldSpec {
    /// A place in all objects.
    pub(crate) fn everywhere(path: &str) -> Self {
        Self { path: path.into(), create: true, ..Self::default() }
    }

    pub(crate) fn gvk(&self) -> Gvk {
        Gvk { group: self.group.clone(), version: self.version.clone(), kind: self.kind.clone() }
    }
}

/// Adds places that are not there yet.
///
/// # Errors
/// The same place, once to be made and once not.
pub(crate) fn add(specs: &mut Vec<FieldSpec>, more: &[FieldSpec]) -> Result<(), String> {
    for spec in more {
        let same = |there: &&FieldSpec| there.path == spec.path && spec.gvk().selects(&there.gvk());
        match specs.iter().find(same) {
            None => specs.push(spec.clone()),
            Some(there) if there.create == spec.create => {}
            Some(_) => return Err("conflicting fieldspecs".to_owned()),
        }
    }
    Ok(())
}

/// What is changed at a place.
type Change<'a> = dyn FnMut(&mut Node) -> Result<(), String> + 'a;

/// Changes an object at a place, if it is of the place's kinds. What is missing at
/// the end of the way is made first, where the place allows it and there is a way to make it.
pub(crate) fn change(
    resource: &mut Resource,
    spec: &FieldSpec,
    make: Option<fn() -> Node>,
    change: &mut Change<'_>,
) -> Result<(), String> {
    if !spec.gvk().selects(&resource.gvk()) {
        return Ok(());
    }
    let path = paths::split(&spec.path, '/');
    let make = make.filter(|_| spec.create);
    walk(&mut resource.body, &path, make, change)
        .map_err(|why| format!("considering field '{}' of object {}: {why}", spec.path, resource.id()))
}

fn walk(
    node: &mut Node,
    path: &[String],
    make: Option<fn() -> Node>,
    change: &mut Change<'_>,
) -> Result<(), String> {
    let Some((first, rest)) = path.split_first() else { return change(node) };
    match node {
        Node::List(items) => items.iter_mut().try_for_each(|item| walk(item, path, make, change)),
        Node::Map(_) => {
            let (name, is_list) =
                first.strip_suffix("[]").map_or((first.as_str(), false), |name| (name, true));
            let below = match make {
                Some(make) if !is_list => {
                    let kind = if rest.is_empty() { make } else { Node::map };
                    let below = node.entry(name, kind);
                    if below.is_null() {
                        *below = kind();
                    }
                    below
                }
                _ => match node.get_mut(name) {
                    Some(below) => below,
                    None => return Ok(()),
                },
            };
            if is_list && below.is_null() {
                *below = Node::List(Vec::new());
            }
            walk(below, rest, make, change)
        }
        null if null.is_null() => Ok(()),
        Node::Scalar { .. } => Err("expected sequence or mapping node".to_owned()),
    }
}

/// An empty text, to be filled.
pub(crate) fn no_text() -> Node {
    Node::text("")
}

/// What is at a path of keys, places in lists (`0`, `-` for the last one) and items by a field (`[name=a]`).
pub(crate) fn lookup<'a>(node: &'a Node, path: &[String]) -> Option<&'a Node> {
    path.iter().try_fold(node, |node, part| {
        if let Ok(place) = part.parse::<usize>() {
            return node.items().get(place);
        }
        if part == "-" {
            return node.items().last();
        }
        match part.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            None => node.get(part),
            Some(wanted) => {
                let (key, text) = wanted.split_once('=')?;
                node.items().iter().find(|item| {
                    let found = if key.is_empty() { Some(*item) } else { item.get(key) };
                    found.and_then(Node::as_scalar) == Some(text)
                })
            }
        }
    })
}
