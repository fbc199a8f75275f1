//! Updates name references after objects are renamed.

use std::collections::{HashMap, HashSet};

use super::config::References;
use super::fields::{self, FieldSpec};
use super::id::{CLUSTER_SCOPE, Gvk, Id};
use super::resource::Resource;
use super::set::Set;
use api::yaml::Node;

/// An object that others may name.
struct Target {
    id: Id,
    former: Vec<Id>,
    original_scope: String,
    prefixes: Vec<String>,
    suffixes: Vec<String>,
}

impl Target {
    fn of(resource: &Resource) -> Self {
        Self {
            id: resource.id(),
            former: resource.former_ids(),
            original_scope: resource.original_id().scope().into(),
            prefixes: resource.prefixes.clone(),
            suffixes: resource.suffixes.clone(),
        }
    }

    /// Whether it went through the same kustomizations; `or_none`: or one of both through none.
    fn is_akin(&self, other: &Self, or_none: bool) -> bool {
        let akin = |a: &[String], b: &[String]| {
            if a.is_empty() || b.is_empty() {
                or_none || a.len() == b.len()
            } else {
                a.ends_with(b) || b.ends_with(a)
            }
        };
        akin(&self.prefixes, &other.prefixes) && akin(&self.suffixes, &other.suffixes)
    }
}

/// The targets, by what references say of them.
#[derive(Default)]
struct Targets<'a> {
    by_former_name: HashMap<&'a str, Vec<&'a Target>>,
    /// By former name and current scope.
    by_scoped_name: HashMap<(&'a str, &'a str), Vec<&'a Target>>,
    /// For each original namespace, one target of each namespace that its objects are in now.
    by_original_scope: HashMap<&'a str, HashMap<&'a str, &'a Target>>,
}

impl<'a> Targets<'a> {
    fn new(all: &'a [Target]) -> Self {
        let mut index = Self::default();
        for target in all {
            let names: HashSet<&str> = target.former.iter().map(|id| id.name.as_str()).collect();
            for name in names {
                index.by_former_name.entry(name).or_default().push(target);
                index.by_scoped_name.entry((name, target.id.scope())).or_default().push(target);
            }
            if !target.id.gvk.is_cluster_scoped() {
                let moved = index.by_original_scope.entry(target.original_scope.as_str()).or_default();
                moved.insert(target.id.namespace.as_str(), target);
            }
        }
        index
    }
}

/// Puts all names right, as the places tell where they are.
pub(crate) fn fix(set: &mut Set, references: &[References]) -> Result<(), String> {
    let targets: Vec<Target> = set.iter().map(Target::of).collect();
    let index = Targets::new(&targets);
    for (resource, referrer) in set.all().iter_mut().zip(&targets) {
        let bound = bound_namespaces(resource);
        let role = role_of(&resource.body);
        let original = resource.original_id().gvk;
        for reference in references {
            let kind = reference.target();
            for place in reference.places.iter().filter(|place| place.gvk().selects(&original)) {
                let role = role.as_ref().filter(|_| place.path.ends_with("roleRef/name"));
                let search = Search { referrer, targets: &index, bound: &bound, kind: &kind, role };
                let place = FieldSpec { path: place.path.clone(), ..FieldSpec::default() };
                fields::change(resource, &place, None, &mut |node| search.fix(node))
                    .map_err(|why| format!("updating name reference in '{}' field: {why}", place.path))?;
            }
        }
    }
    Ok(())
}

/// Whether an object can name another one at all.
fn may_name(referrer: &Target, target: &Target, bound: &HashSet<String>) -> bool {
    referrer.id.gvk.is_cluster_scoped()
        || target.id.gvk.is_cluster_scoped()
        || referrer.id.scope() == target.id.scope()
        || bound.contains(&target.id.namespace)
}

/// The other namespaces whose service accounts a role binding names.
fn bound_namespaces(resource: &Resource) -> HashSet<String> {
    if resource.kind() != "RoleBinding" {
        return HashSet::new();
    }
    let subjects = resource.body.get("subjects").map(Node::items).unwrap_or_default();
    let accounts = subjects.iter().filter(|subject| subject.scalar_at(&["kind"]) == "ServiceAccount");
    accounts.map(|subject| subject.scalar_at(&["namespace"]).to_owned()).collect()
}

/// The kind of role that a binding names.
fn role_of(body: &Node) -> Option<Gvk> {
    let role = body.get("roleRef")?;
    let (group, kind) = (role.get("apiGroup")?.as_scalar()?, role.get("kind")?.as_scalar()?);
    Some(Gvk { group: group.into(), version: String::new(), kind: kind.into() })
}

struct Search<'a> {
    referrer: &'a Target,
    targets: &'a Targets<'a>,
    bound: &'a HashSet<String>,
    kind: &'a Gvk,
    role: Option<&'a Gvk>,
}

impl<'a> Search<'a> {
    /// Puts right a name, an object with a name, or each of several.
    fn fix(&self, node: &mut Node) -> Result<(), String> {
        match node {
            null if null.is_null() => Ok(()),
            Node::Scalar { text, .. } => {
                if let Some(target) = self.find(&self.named(text), false)? {
                    text.clone_from(&target.id.name);
                }
                Ok(())
            }
            Node::List(items) => items.iter_mut().try_for_each(|item| self.fix(item)),
            Node::Map(_) => self.fix_object(node),
        }
    }

    fn fix_object(&self, node: &mut Node) -> Result<(), String> {
        let name =
            node.get("name").and_then(Node::as_scalar).ok_or("path config error; no 'name' field in node")?;
        let mut targets = self.named(name);
        if let Some(namespace) = node.get("namespace").and_then(Node::as_scalar) {
            let mut moved =
                self.targets.by_original_scope.get(namespace).into_iter().flat_map(HashMap::values);
            let is_original = moved.any(|target| may_name(self.referrer, target, self.bound));
            targets.retain(|target| {
                let scope = if is_original { target.original_scope.as_str() } else { target.id.scope() };
                !target.id.gvk.is_cluster_scoped() && scope == namespace
            });
        }
        let Some(target) = self.find(&targets, true)? else { return Ok(()) };
        let Id { name, namespace, .. } = &target.id;
        node.set("name", Node::text(name));
        if !namespace.is_empty() {
            node.set("namespace", Node::text(namespace));
        }
        Ok(())
    }

    /// The objects that had a name, and that the referrer can name.
    fn named(&self, name: &str) -> Vec<&'a Target> {
        let Some((&name, all)) = self.targets.by_former_name.get_key_value(name) else { return Vec::new() };
        if self.referrer.id.gvk.is_cluster_scoped() || !self.bound.is_empty() {
            return all
                .iter()
                .copied()
                .filter(|target| may_name(self.referrer, target, self.bound))
                .collect();
        }
        let scopes = [self.referrer.id.scope(), CLUSTER_SCOPE].into_iter();
        scopes
            .filter_map(|scope| self.targets.by_scoped_name.get(&(name, scope)))
            .flatten()
            .copied()
            .collect()
    }

    /// The one of `targets` that is meant, if that is clear.
    fn find<'t>(&self, targets: &[&'t Target], with_namespace: bool) -> Result<Option<&'t Target>, String> {
        let was = |target: &Target, kind: &Gvk| target.former.iter().any(|id| kind.selects(&id.gvk));
        let is_meant = |target: &&Target| {
            was(target, self.kind)
                && self.role.is_none_or(|role| was(target, role))
                && self.is_in_reach(target)
        };
        let mut found: Vec<&Target> = targets.iter().copied().filter(is_meant).collect();
        if found.len() != 1 {
            found.retain(|target| target.is_akin(self.referrer, true));
        }
        if found.len() > 1 {
            found.retain(|target| target.is_akin(self.referrer, false));
        }
        let Some(first) = found.first().copied() else { return Ok(None) };
        let same = |target: &&Target| {
            target.id.name == first.id.name && (!with_namespace || target.id.namespace == first.id.namespace)
        };
        if found.iter().all(same) {
            return Ok(Some(first));
        }
        let ids: Vec<String> = found.iter().map(|target| target.id.to_string()).collect();
        Err(format!("found multiple possible referrals: {}", ids.join(", ")))
    }

    fn is_in_reach(&self, target: &Target) -> bool {
        self.referrer.id.gvk.is_cluster_scoped()
            || target.id.gvk.is_cluster_scoped()
            || target.id.gvk.kind == "ServiceAccount"
            || self.referrer.id.scope() == target.id.scope()
    }
}
