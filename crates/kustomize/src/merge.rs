//! Strategic merge as a kustomization does it: without a server, by what is
//! known of built-in kinds, new items before those that are there.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::id::Gvk;
use super::known::{Keys, Type};
use api::yaml::Node;

const DIRECTIVE: &str = "$patch";

/// What a patch says of a whole map or list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Directive {
    Merge,
    Replace,
    Delete,
}

impl Directive {
    fn parse(word: &str) -> Result<Self, String> {
        match word {
            "merge" => Ok(Self::Merge),
            "replace" => Ok(Self::Replace),
            "delete" => Ok(Self::Delete),
            other => Err(format!("unknown patch strategy '{other}'")),
        }
    }
}

/// What became of a part.
struct Merged {
    node: Node,
    /// Whether it is the patch's, and what was there stays beside it in a list.
    is_new: bool,
}

type Outcome = Result<Option<Merged>, String>;

/// An object with a patch applied; nothing, if the patch takes it away.
///
/// # Errors
/// A patch that has another shape than the object.
pub(crate) fn strategic(object: Node, patch: Node) -> Result<Option<Node>, String> {
    Ok(merge(Some(object), Some(patch), None, None)?.map(|merged| merged.node))
}

fn merge(there: Option<Node>, patch: Option<Node>, of: Option<Type>, keys: Option<Keys>) -> Outcome {
    let filled = |node: &Option<Node>| node.as_ref().is_some_and(|node| !node.is_null());
    if let (Some(a), Some(b)) = (&there, &patch)
        && !a.is_null()
        && !b.is_null()
        && std::mem::discriminant(a) != std::mem::discriminant(b)
    {
        return Err(format!("wrong node kind: expected {} but got {}", shape(a), shape(b)));
    }
    let leading = if filled(&there) { &there } else { &patch };
    match leading {
        Some(Node::List(_)) => match keys {
            Some(keys) => merge_items(there, patch, of, keys),
            None => Ok(chosen(there, patch)),
        },
        Some(node @ Node::Scalar { .. }) if !node.is_null() => Ok(chosen(there, patch)),
        _ => merge_maps(there, patch, of),
    }
}

const fn shape(node: &Node) -> &'static str {
    match node {
        Node::Scalar { .. } => "ScalarNode",
        Node::List(_) => "SequenceNode",
        Node::Map(_) => "MappingNode",
    }
}

/// What the patch has, or else what is there; null takes it away.
fn chosen(there: Option<Node>, patch: Option<Node>) -> Option<Merged> {
    let is_new = patch.is_some();
    patch.or(there).filter(|node| !node.is_null()).map(|node| Merged { node, is_new })
}

fn merge_maps(there: Option<Node>, mut patch: Option<Node>, of: Option<Type>) -> Outcome {
    let directive = match &mut patch {
        Some(node @ Node::Map(_)) => match node.remove(DIRECTIVE) {
            Some(word) => Directive::parse(word.as_scalar().unwrap_or_default())?,
            None => Directive::Merge,
        },
        _ => Directive::Merge,
    };
    if directive == Directive::Delete {
        return Ok(None);
    }
    let (node, patch, is_new) = match (there.filter(|node| !is_blank(node)), patch) {
        // A null that is written out stays where no patch speaks of it.
        (Some(there), None) if there.is_null() => return Ok(Some(Merged { node: there, is_new: false })),
        (Some(there), Some(patch)) if !there.is_null() && patch.is_null() => {
            drop(there);
            return Ok(None);
        }
        (Some(there), patch) if !there.is_null() && directive == Directive::Merge => (there, patch, false),
        (_, Some(patch)) if patch.is_null() => return Ok(None),
        // What is new is merged with itself: so its own directives and nulls are followed.
        (_, Some(patch)) => (patch.clone(), Some(patch), true),
        (_, None) => return Ok(None),
    };
    let of = of.or_else(|| type_of(&node)).or_else(|| patch.as_ref().and_then(type_of));
    let mut fields: Vec<(String, Option<Node>, Option<Node>)> =
        into_entries(node).into_iter().map(|(name, there)| (name, Some(there), None)).collect();
    if let Some(patch) = patch {
        let positions: HashMap<String, usize> =
            fields.iter().map(|(name, ..)| name.clone()).zip(0..).collect();
        for (name, wanted) in into_entries(patch) {
            match positions.get(&name) {
                Some(at) => fields[*at].2 = Some(wanted),
                None => fields.push((name, None, Some(wanted))),
            }
        }
    }
    let mut entries = Vec::with_capacity(fields.len());
    for (name, there, wanted) in fields {
        let (below, keys) = of.map_or((None, None), |of| {
            let (below, keys) = of.field(&name);
            (Some(below), keys)
        });
        if let Some(merged) = merge(there, wanted, below, keys)? {
            entries.push((name, merged.node));
        }
    }
    Ok(Some(Merged { node: Node::Map(entries), is_new }))
}

fn into_entries(node: Node) -> Vec<(String, Node)> {
    match node {
        Node::Map(entries) => entries,
        _ => Vec::new(),
    }
}

/// A null that is only a missing value.
fn is_blank(node: &Node) -> bool {
    node.is_null() && node.as_scalar() == Some("")
}

/// The type of an object that says its kind.
fn type_of(node: &Node) -> Option<Type> {
    Type::of_kind(&Gvk::new(node.scalar_at(&["apiVersion"]), node.scalar_at(&["kind"])))
}

/// Takes the item out that says what to do with the whole list.
fn list_directive(items: &mut Vec<Node>) -> Result<Directive, String> {
    let Some(first) = items.iter().find(|item| item.get(DIRECTIVE).is_some()) else {
        return Ok(Directive::Merge);
    };
    if first.entries().len() > 1 {
        return Ok(Directive::Merge);
    }
    let word = first.scalar_at(&[DIRECTIVE]).to_owned();
    let directive = Directive::parse(&word)?;
    items.retain(|item| item.scalar_at(&[DIRECTIVE]) != word);
    Ok(directive)
}

fn merge_items(there: Option<Node>, patch: Option<Node>, of: Option<Type>, keys: Keys) -> Outcome {
    let there = match there {
        Some(Node::List(items)) => Some(items),
        _ => None,
    };
    let mut wanted = match patch {
        Some(Node::List(items)) => items,
        Some(_) if there.is_some() => return Ok(None),
        _ => Vec::new(),
    };
    let (items, is_new) = match there {
        None => (wanted.clone(), true),
        Some(there) => match list_directive(&mut wanted)? {
            Directive::Delete => return Ok(None),
            Directive::Replace => (wanted.clone(), true),
            Directive::Merge => (there, false),
        },
    };
    let merged = match keys {
        Keys::Texts => {
            let mut seen = HashSet::new();
            let is_first = |item: &Node| !item.is_null() && seen.insert(item.as_scalar().map(str::to_owned));
            wanted.into_iter().chain(items).filter(is_first).collect()
        }
        Keys::Fields(keys) => merge_keyed(items, wanted, of, keys)?,
    };
    Ok(Some(Merged { node: Node::List(merged), is_new }))
}

/// What an item is known by.
type Known = Vec<String>;

fn known_by(item: &Node, keys: &[&str]) -> Known {
    keys.iter().map(|key| item.scalar_at(&[key]).to_owned()).collect()
}

/// Two ways to name the same item: equal where both say something.
fn unified(a: &Known, b: &Known) -> Option<Known> {
    let fits = a.iter().zip(b).all(|(a, b)| a == b || a.is_empty() || b.is_empty());
    let shares = a.iter().zip(b).any(|(a, b)| a == b);
    (fits && shares)
        .then(|| a.iter().zip(b).map(|(a, b)| if a.is_empty() { b.clone() } else { a.clone() }).collect())
}

fn merge_keyed(
    there: Vec<Node>,
    wanted: Vec<Node>,
    of: Option<Type>,
    keys: &'static [&'static str],
) -> Result<Vec<Node>, String> {
    let all = known_items(&wanted, &there, keys);
    // A key that no item has tells nothing.
    let told = |at: &usize| all.iter().any(|known| !known[*at].is_empty());
    let told: Vec<usize> = (0..keys.len()).filter(told).collect();
    let keys: Vec<&str> = told.iter().map(|at| keys[*at]).collect();
    let (mut there, wanted) = (Items::new(&keys, there), Items::new(&keys, wanted));
    let mut merged = Items::new(&keys, Vec::new());
    for known in &all {
        let values: Vec<&str> = told.iter().map(|at| known[*at].as_str()).collect();
        let is_meant = |item: &Node| {
            let mut pairs = keys.iter().zip(&values).filter(|(_, value)| !value.is_empty());
            pairs.all(|(key, value)| item.get(key).and_then(Node::as_scalar) == Some(value))
        };
        let (place, current) = there.find(&values, is_meant).unzip();
        let patch = wanted.find(&values, is_meant).map(|(_, item)| item);
        let outcome = merge(current, patch, of, None)?;
        let Some(Merged { mut node, is_new }) = outcome.filter(|merged| !merged.node.is_empty()) else {
            there.put(None, &values);
            continue;
        };
        for (key, value) in keys.iter().zip(&values) {
            if node.get(key).is_none() && !value.is_empty() {
                node.set(key, Node::bare(*value));
            }
        }
        if let Some(at) = place.filter(|_| !is_new) {
            there.set(at, Some(node.clone()));
        }
        merged.put(Some(node), &values);
    }
    for item in wanted.into_nodes().filter(|item| known_by(item, &keys).concat().is_empty()) {
        merged.push(item);
    }
    for item in there.into_nodes() {
        let known = known_by(&item, &keys);
        let values: Vec<&str> = known.iter().map(String::as_str).filter(|value| !value.is_empty()).collect();
        if values.is_empty() {
            merged.push(item);
            continue;
        }
        if keys.len() > 1 {
            merged.put(None, &values);
        }
        merged.put(Some(item), &values);
    }
    Ok(merged.into_nodes().collect())
}

/// What the items are known by, those of the patch first, each once.
fn known_items(wanted: &[Node], there: &[Node], keys: &[&str]) -> Vec<Known> {
    let mut seen = HashSet::new();
    let all = wanted.iter().chain(there).map(|item| known_by(item, keys));
    let mut all: Vec<Known> =
        all.filter(|known| !known.concat().is_empty() && seen.insert(known.clone())).collect();
    if keys.len() < 2 {
        return all;
    }
    // Items whose first keys differ are never unified, unless one lacks it.
    let has_first_keys = all.iter().all(|known| !known[0].is_empty());
    let mut groups: HashMap<Option<String>, Vec<usize>> = HashMap::new();
    for (at, known) in all.iter().enumerate() {
        groups.entry(has_first_keys.then(|| known[0].clone())).or_default().push(at);
    }
    for group in groups.values() {
        for &a in group {
            for &b in group {
                if let Some(both) = unified(&all[a], &all[b]) {
                    all[a].clone_from(&both);
                    all[b] = both;
                }
            }
        }
    }
    all
}

/// The items of a list, indexed by their first merge key. A removed item leaves its position empty.
struct Items<'k> {
    keys: &'k [&'k str],
    nodes: Vec<Option<Node>>,
    by_first_key: HashMap<String, BTreeSet<usize>>,
}

impl<'k> Items<'k> {
    fn new(keys: &'k [&'k str], nodes: Vec<Node>) -> Self {
        let mut items = Self { keys, nodes: Vec::new(), by_first_key: HashMap::new() };
        for node in nodes {
            items.push(node);
        }
        items
    }

    fn into_nodes(self) -> impl Iterator<Item = Node> {
        self.nodes.into_iter().flatten()
    }

    fn push(&mut self, node: Node) {
        self.nodes.push(None);
        self.set(self.nodes.len() - 1, Some(node));
    }

    fn set(&mut self, at: usize, node: Option<Node>) {
        if let Some(old) = self.first_key(at) {
            self.by_first_key.entry(old).or_default().remove(&at);
        }
        self.nodes[at] = node;
        if let Some(new) = self.first_key(at) {
            self.by_first_key.entry(new).or_default().insert(at);
        }
    }

    fn first_key(&self, at: usize) -> Option<String> {
        self.nodes[at].as_ref()?.get(self.keys.first()?)?.as_scalar().map(str::to_owned)
    }

    /// The positions of the items that `is_meant` accepts. These must have the first of `values`,
    /// unless that is empty.
    fn positions(&self, values: &[&str], is_meant: impl Fn(&Node) -> bool) -> Vec<usize> {
        let mut positions: Vec<usize> = match values.first().filter(|first| !first.is_empty()) {
            Some(first) => self.by_first_key.get(*first).into_iter().flatten().copied().collect(),
            None => (0..self.nodes.len()).collect(),
        };
        positions.retain(|at| self.nodes[*at].as_ref().is_some_and(&is_meant));
        positions
    }

    fn find(&self, values: &[&str], is_meant: impl Fn(&Node) -> bool) -> Option<(usize, Node)> {
        let at = *self.positions(values, is_meant).first()?;
        Some((at, self.nodes[at].clone()?))
    }

    /// Puts an item in the place of those that are known by the same, or at the end;
    /// no item takes them away. Keys behind the last value are not looked at.
    fn put(&mut self, item: Option<Node>, values: &[&str]) {
        let positions = self.positions(values, |there| {
            self.keys.iter().zip(values).all(|(key, value)| {
                there.get(key).is_some_and(|found| value.is_empty() || found.as_scalar() == Some(*value))
            })
        });
        for at in &positions {
            self.set(*at, item.clone());
        }
        if let Some(item) = item.filter(|_| positions.is_empty()) {
            self.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::yaml::{nodes, to_string};

    /// Applies a patch to a container of a deployment, and gives what became of the pod.
    fn merged(pod: &str, patch: &str) -> String {
        let object = |pod: &str| {
            let text = format!(
                "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: a}}, spec: {{template: {{spec: {pod}}}}}}}"
            );
            nodes(&text).expect("yaml").remove(0)
        };
        let merged = strategic(object(pod), object(patch)).expect("merged").expect("something is left");
        to_string(&merged.value()["spec"]["template"]["spec"])
    }

    #[test]
    fn items_are_found_by_their_keys_and_new_ones_come_first() {
        assert_eq!(
            merged(
                "{containers: [{name: a, image: 'a:1', args: [x]}, {name: b, image: 'b:1'}], hostNetwork: true}",
                "{containers: [{name: c, image: 'c:1'}, {name: b, image: 'b:2'}, {name: a, args: [y]}], hostNetwork: null}",
            ),
            "containers:\n- image: c:1\n  name: c\n- image: b:2\n  name: b\n- args:\n  - \"y\"\n  image: a:1\n  name: a\n"
        );
        assert_eq!(
            merged(
                "{containers: [{name: a, ports: [{containerPort: 80}, {containerPort: 81, protocol: UDP}]}]}",
                "{containers: [{name: a, ports: [{containerPort: 90}, {containerPort: 81, protocol: UDP, name: u}]}]}",
            ),
            "containers:\n- name: a\n  ports:\n  - containerPort: 90\n  - containerPort: 80\n  - containerPort: 81\n    \
             name: u\n    protocol: UDP\n"
        );
    }

    #[test]
    fn directives_take_away_and_replace() {
        assert_eq!(
            merged(
                "{containers: [{name: a}, {name: b}], securityContext: {runAsUser: 1}, nodeSelector: {x: y}}",
                "{containers: [{name: a, $patch: delete}], securityContext: {$patch: replace, fsGroup: 2}, \
                 nodeSelector: {$patch: delete}}",
            ),
            "containers:\n- name: b\nsecurityContext:\n  fsGroup: 2\n"
        );
        assert_eq!(
            merged("{containers: [{name: a}, {name: b}]}", "{containers: [{$patch: replace}, {name: c}]}"),
            "containers:\n- name: c\n"
        );
        let object = nodes("{apiVersion: v1, kind: Pod, spec: {a: 1}}").expect("yaml").remove(0);
        let patch = nodes("{$patch: delete}").expect("yaml").remove(0);
        assert_eq!(strategic(object.clone(), patch), Ok(None));
        let patch = nodes("{spec: [1]}").expect("yaml").remove(0);
        assert!(
            strategic(object, patch)
                .is_err_and(|why| why.contains("expected MappingNode but got SequenceNode"))
        );
    }

    #[test]
    fn nulls_that_are_written_out_stay_and_missing_values_go() {
        assert_eq!(
            merged(
                "{volumes: [{name: v, emptyDir: null}, {name: w, emptyDir: }]}",
                "{volumes: [{name: x, a: null}]}"
            ),
            "volumes:\n- name: x\n- emptyDir: null\n  name: v\n- name: w\n"
        );
    }
}
