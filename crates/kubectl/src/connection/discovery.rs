//! API discovery, and the mapping from names on the command line to resources (a RESTMapper).

use std::collections::HashSet;
use std::sync::Arc;

use api::json::Fields as _;
use serde_json::Value;

use crate::error::Error;

/// One resource in one version.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Resource {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) plural: String,
    pub(crate) singular: String,
    pub(crate) kind: String,
    pub(crate) namespaced: bool,
    pub(crate) short_names: Vec<String>,
    pub(crate) categories: Vec<String>,
    pub(crate) verbs: Vec<String>,
    pub(crate) subresources: Vec<String>,
}

impl Resource {
    /// The resource of an object without discovery, for `--local` and client-side dry runs.
    pub(crate) fn guess(object: &api::Object) -> Self {
        let (group, version) = object.api_version().split_once('/').unwrap_or(("", object.api_version()));
        let stub = serde_json::json!({"apiVersion": object.api_version(), "kind": object.kind()});
        Self {
            group: group.to_owned(),
            version: version.to_owned(),
            plural: format!("{}s", object.kind().to_lowercase()),
            kind: object.kind().to_owned(),
            namespaced: kustomize::namespace_of(&stub).is_some(),
            ..Self::default()
        }
    }

    /// `apps/v1`, or `v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// `deployment.apps`, as messages name an object's type.
    pub(crate) fn label(&self) -> String {
        api::status::qualified(&self.group, &self.kind.to_lowercase())
    }

    /// `deployments.apps`.
    pub(crate) fn qualified(&self) -> String {
        api::status::qualified(&self.group, &self.plural)
    }

    pub(crate) fn can(&self, verb: &str) -> bool {
        self.verbs.iter().any(|one| one == verb)
    }

    pub(crate) fn target(&self, namespace: &str, name: &str) -> client::Target {
        client::Target {
            group: self.group.clone(),
            version: self.version.clone(),
            resource: self.plural.clone(),
            subresource: String::new(),
            namespace: if self.namespaced { namespace.to_owned() } else { String::new() },
            name: name.to_owned(),
        }
    }
}

/// Everything that the server has, the preferred version of each group first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Discovery {
    pub(crate) resources: Vec<Arc<Resource>>,
    /// Groups with their versions, in the server's order.
    pub(crate) groups: Vec<(String, Vec<String>)>,
}

impl Discovery {
    /// Reads an `APIGroupDiscoveryList`.
    pub(crate) fn parse(list: &Value) -> Self {
        let mut discovery = Self::default();
        discovery.add_aggregated(list);
        discovery
    }

    pub(super) fn add_aggregated(&mut self, list: &Value) {
        for group in list.list("items") {
            let name = group["metadata"].text("name");
            let mut versions = Vec::new();
            for version in group.list("versions") {
                versions.push(text(version, "version"));
                let resources = version.list("resources").iter();
                self.resources.extend(
                    resources.map(|resource| Arc::new(read(name, version.text("version"), resource))),
                );
            }
            self.groups.push((name.to_owned(), versions));
        }
    }

    /// Adds an `APIResourceList`.
    pub(super) fn add_legacy(&mut self, group_version: &str, list: &Value) {
        let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
        let entries = list.list("resources");
        for entry in entries.iter().filter(|entry| !entry.text("name").contains('/')) {
            let prefix = format!("{}/", entry.text("name"));
            self.resources.push(Arc::new(Resource {
                plural: text(entry, "name"),
                singular: text(entry, "singularName"),
                kind: text(entry, "kind"),
                namespaced: entry.flag("namespaced"),
                subresources: entries
                    .iter()
                    .filter_map(|other| other.text("name").strip_prefix(&prefix))
                    .map(str::to_owned)
                    .collect(),
                ..read(group, version, entry)
            }));
        }
        self.groups.push((group.to_owned(), vec![version.to_owned()]));
    }

    /// Resolves `pods`, `po`, `Pod`, `deploy.apps` or `deployments.v1.apps`. Full names take priority
    /// over short names.
    pub(crate) fn find(&self, argument: &str) -> Result<Arc<Resource>, Error> {
        let lower = argument.to_lowercase();
        let (name, qualifier) = lower.split_once('.').unwrap_or((&lower, ""));
        let (version, group) = qualifier.split_once('.').unwrap_or((qualifier, ""));
        let has_short_name =
            |resource: &&Arc<Resource>| resource.short_names.iter().any(|short| short == name);
        let candidates = || {
            self.resources
                .iter()
                .filter(|resource| is_named(resource, name))
                .chain(self.resources.iter().filter(has_short_name))
        };
        let exact = candidates().find(|resource| {
            qualifier.is_empty()
                || resource.group == qualifier
                || (resource.version == version && resource.group == group)
        });
        let found = exact.or_else(|| candidates().find(|resource| resource.group.starts_with(qualifier)));
        let found = found.ok_or_else(|| {
            Error::message(format!(
                "the server doesn't have a resource type {:?}",
                argument.split('.').next().unwrap_or_default()
            ))
        })?;
        if qualifier.is_empty() && !is_named(found, name) {
            let is_other = |other: &&Arc<Resource>| {
                other.qualified() != found.qualified() && other.qualified() != "events.events.k8s.io"
            };
            for other in self.preferred().filter(has_short_name).filter(is_other) {
                eprintln!(
                    "Warning: short name {name:?} could also match lower priority resource {}",
                    other.qualified()
                );
            }
        }
        Ok(Arc::clone(found))
    }

    /// Each resource once, in the first version of its group that has it.
    pub(crate) fn preferred(&self) -> impl Iterator<Item = &Arc<Resource>> {
        let mut known = HashSet::new();
        self.resources.iter().filter(move |one| known.insert((one.group.as_str(), one.plural.as_str())))
    }

    /// The resources of a category such as `all`.
    pub(crate) fn category(&self, name: &str) -> Vec<Arc<Resource>> {
        self.preferred()
            .filter(|one| one.categories.iter().any(|category| category == name))
            .cloned()
            .collect()
    }

    /// The resource of an object's `apiVersion` and `kind`.
    pub(crate) fn of_kind(&self, api_version: &str, kind: &str) -> Result<Arc<Resource>, Error> {
        let fits = |one: &&Arc<Resource>| one.kind == kind && one.api_version() == api_version;
        self.resources.iter().find(fits).cloned().ok_or_else(|| {
            Error::message(format!(
                "no matches for kind {kind:?} in version {api_version:?}\nensure CRDs are installed first"
            ))
        })
    }
}

fn is_named(resource: &Resource, word: &str) -> bool {
    resource.plural == word || resource.singular == word || resource.kind.eq_ignore_ascii_case(word)
}

fn read(group: &str, version: &str, resource: &Value) -> Resource {
    let kind = text(&resource["responseKind"], "kind");
    let singular = text(resource, "singularResource");
    Resource {
        group: group.to_owned(),
        version: version.to_owned(),
        plural: text(resource, "resource"),
        singular: if singular.is_empty() { kind.to_lowercase() } else { singular },
        kind,
        namespaced: resource["scope"] == "Namespaced",
        short_names: texts(resource, "shortNames"),
        categories: texts(resource, "categories"),
        verbs: texts(resource, "verbs"),
        subresources: resource.list("subresources").iter().map(|one| text(one, "subresource")).collect(),
    }
}

fn text(value: &Value, key: &str) -> String {
    value.text(key).to_owned()
}

fn texts(value: &Value, key: &str) -> Vec<String> {
    value.list(key).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    pub(crate) fn sample() -> Discovery {
        let resource = |name: &str, kind: &str, short: &str, category: &str, scope: &str| {
            json!({"resource": name, "responseKind": {"kind": kind}, "scope": scope, "shortNames": [short],
                   "categories": [category], "verbs": ["get", "list"], "subresources": [{"subresource": "status"}]})
        };
        Discovery::parse(&json!({"items": [
            {"metadata": {}, "versions": [{"version": "v1", "resources": [
                resource("pods", "Pod", "po", "all", "Namespaced"),
                resource("nodes", "Node", "no", "", "Cluster"),
                resource("services", "Service", "svc", "all", "Namespaced")]}]},
            {"metadata": {"name": "apps"}, "versions": [{"version": "v1", "resources": [
                resource("deployments", "Deployment", "deploy", "all", "Namespaced")]}]},
        ]}))
    }

    #[test]
    fn a_word_names_a_resource() {
        let discovery = sample();
        let table = [
            ("pods", "pods"),
            ("po", "pods"),
            ("Pod", "pods"),
            ("deploy.apps", "deployments"),
            ("deployments.v1.apps", "deployments"),
            ("no", "nodes"),
        ];
        for (word, plural) in table {
            assert_eq!(discovery.find(word).expect(word).plural, plural);
        }
        assert_eq!(
            discovery.find("foo").expect_err("unknown").to_string(),
            r#"error: the server doesn't have a resource type "foo""#
        );
        assert_eq!(discovery.category("all").len(), 3);
        let versions = json!({"items": [{"metadata": {"name": "g"}, "versions": [
            {"version": "v1", "resources": [{"resource": "as"}]},
            {"version": "v1alpha1", "resources": [{"resource": "as"}, {"resource": "bs"}]},
        ]}]});
        let discovery_of_two = Discovery::parse(&versions);
        let preferred = discovery_of_two.preferred().map(|one| (one.version.as_str(), one.plural.as_str()));
        assert_eq!(preferred.collect::<Vec<_>>(), [("v1", "as"), ("v1alpha1", "bs")]);
        assert_eq!(discovery.of_kind("apps/v1", "Deployment").expect("there").label(), "deployment.apps");
    }
}
