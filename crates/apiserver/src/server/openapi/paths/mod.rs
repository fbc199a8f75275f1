//! OpenAPI paths and operations. Operation IDs are upstream's, since generated clients use them.

mod parameters;

use resources::openapi::{definition_name, definition_of, definition_of_list, definition_of_part, reference};
use resources::{Descriptor, Subresource};
use serde_json::{Map, Value, json};

use parameters::{DELETING, DELETING_ALL, LISTING, PATCHING, WRITING, of_part, of_path, of_query};

const PATCHES: [&str; 4] = [
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];
const MEDIA: [&str; 3] = ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];
const STREAMS: [&str; 2] =
    ["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"];
const OK: (&str, &str) = ("200", "OK");
const CREATED: (&str, &str) = ("201", "Created");
const ACCEPTED: (&str, &str) = ("202", "Accepted");

/// How a verb of ours shows in a document: the word in the names of operations, the
/// method, and what upstream's extension calls it.
const VERBS: [(&str, &str, &str, &str); 7] = [
    ("list", "list", "get", "list"),
    ("create", "create", "post", "post"),
    ("deletecollection", "delete", "delete", "deletecollection"),
    ("get", "read", "get", "get"),
    ("update", "replace", "put", "put"),
    ("patch", "patch", "patch", "patch"),
    ("delete", "delete", "delete", "delete"),
];

/// One operation, as far as it is its own.
struct Operation {
    method: String,
    name: String,
    text: String,
    action: &'static str,
    kind: Value,
    query: Vec<&'static str>,
    asked: Option<Asked>,
    answer: Value,
    media: Vec<&'static str>,
    codes: Vec<(&'static str, &'static str)>,
}

/// What an operation takes.
struct Asked {
    schema: Value,
    media: Vec<&'static str>,
    is_required: bool,
}

impl Operation {
    /// The operation without the parameters that all of its path have.
    fn shown(self, tag: &str, shared: &[&str]) -> (String, Value) {
        let content = |media: &[&str], schema: &Value| -> Value {
            media
                .iter()
                .map(|media| ((*media).to_owned(), json!({"schema": schema})))
                .collect::<Map<_, _>>()
                .into()
        };
        let mut responses = Map::new();
        for (code, text) in &self.codes {
            let answer = json!({"description": text, "content": content(&self.media, &self.answer)});
            responses.insert((*code).to_owned(), answer);
        }
        responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
        let mut shown = json!({
            "description": self.text, "operationId": self.name, "tags": [tag], "responses": responses,
        });
        if !self.action.is_empty() {
            shown["x-kubernetes-action"] = self.action.into();
            shown["x-kubernetes-group-version-kind"] = self.kind;
        }
        let own = self.query.iter().filter(|name| !shared.contains(name));
        let own: Vec<Value> = own.map(|name| of_query(name)).collect();
        if !own.is_empty() {
            shown["parameters"] = own.into();
        }
        if let Some(asked) = self.asked {
            shown["requestBody"] = json!({"content": content(&asked.media, &asked.schema)});
            if asked.is_required {
                shown["requestBody"]["required"] = true.into();
            }
        }
        (self.method, shown)
    }
}

/// The operations of a path; `places` are the parts of it that are to be filled in.
fn item(operations: Vec<Operation>, places: Vec<Value>, tag: &str) -> Value {
    let Some(first) = operations.first() else { return Value::Null };
    let is_shared = |name: &&&'static str| operations.iter().all(|one| one.query.contains(name));
    let shared: Vec<&str> = first.query.iter().filter(is_shared).copied().collect();
    let mut parameters = places;
    parameters.extend(shared.iter().map(|name| of_query(name)));
    parameters.sort_by_key(|one| one["name"].as_str().unwrap_or_default().to_owned());
    let mut item: Map<String, Value> = operations.into_iter().map(|one| one.shown(tag, &shared)).collect();
    if !parameters.is_empty() {
        item.insert("parameters".to_owned(), parameters.into());
    }
    item.into()
}

/// What a group version itself answers.
pub(super) fn of_group_version(kind: &Descriptor) -> (String, Value) {
    let place = Place::of(kind);
    let operation = Operation {
        method: "get".to_owned(),
        name: format!("get{}APIResources", place.group_version),
        text: "get available resources".to_owned(),
        action: "",
        kind: Value::Null,
        query: Vec::new(),
        asked: None,
        answer: reference(&definition_name("meta/v1.APIResourceList")),
        media: MEDIA.to_vec(),
        codes: vec![OK],
    };
    (format!("{}/", place.root), item(vec![operation], Vec::new(), &place.tag))
}

/// The paths of a kind with their operations.
pub(super) fn of_kind(kind: &Descriptor) -> Vec<(String, Value)> {
    let place = Place::of(kind);
    let (mut of_collection, mut of_object) = (Vec::new(), Vec::new());
    for (verb, word, method, action) in VERBS.into_iter().filter(|(verb, ..)| kind.allows(verb)) {
        let is_of_all = matches!(verb, "list" | "create" | "deletecollection");
        let name = place.name(word, if verb == "deletecollection" { "Collection" } else { "" }, "");
        let text = described(verb, "", &kind.kind);
        let definition = definition_of(kind);
        let answer = match verb {
            "list" => reference(&definition_of_list(kind)),
            "delete" if kind.shows_deleted() => reference(&definition),
            "delete" | "deletecollection" => reference(&definition_name("meta/v1.Status")),
            _ => reference(&definition),
        };
        let operation =
            place.operation((verb, method, action), (name, text), &reference(&definition), answer);
        if is_of_all {
            of_collection.push(operation)
        } else {
            of_object.push(operation)
        };
    }
    let in_namespace = || kind.namespaced.then(|| of_path("namespace", "the namespace of the objects"));
    let named = |what: &str| -> Vec<Value> {
        std::iter::once(of_path("name", &format!("name of the {what}"))).chain(in_namespace()).collect()
    };
    let mut paths = Vec::new();
    let mut add = |path: String, operations: Vec<Operation>, places: Vec<Value>| {
        if !operations.is_empty() {
            paths.push((path, item(operations, places, &place.tag)));
        }
    };
    let (root, scope, resource) = (&place.root, &place.scope, &kind.resource);
    let object = format!("{scope}/{resource}/{{name}}");
    add(format!("{scope}/{resource}"), of_collection, in_namespace().into_iter().collect());
    if kind.namespaced && kind.allows("list") {
        let name = format!("list{}{}ForAllNamespaces", place.group_version, kind.kind);
        add(format!("{root}/{resource}"), vec![place.listing(kind, name)], Vec::new());
    }
    add(object.clone(), of_object, named(&kind.kind));
    for sub in &kind.subresources {
        let is_options = sub.kind.ends_with("Options");
        let path = format!("{object}/{}", sub.name);
        add(path.clone(), place.subresource(kind, sub, ""), named(&sub.kind));
        if is_options && sub.name == "proxy" {
            let mut places = named(&sub.kind);
            places.push(of_path("path", "path to the resource"));
            add(format!("{path}/{{path}}"), place.subresource(kind, sub, "WithPath"), places);
        }
    }
    // What watches were before a list could be watched; custom resources came later.
    if kind.allows("watch") && !place.is_custom {
        let watch = scope.replacen(root.as_str(), &format!("{root}/watch"), 1);
        let list = place.watching(kind, place.name("watch", "", "List"), true);
        add(format!("{watch}/{resource}"), vec![list], in_namespace().into_iter().collect());
        let one = place.watching(kind, place.name("watch", "", ""), false);
        add(format!("{watch}/{resource}/{{name}}"), vec![one], named(&kind.kind));
        if kind.namespaced {
            let name = format!("watch{}{}ListForAllNamespaces", place.group_version, kind.kind);
            add(format!("{root}/watch/{resource}"), vec![place.watching(kind, name, true)], Vec::new());
        }
    }
    paths
}

/// What an operation does, in words.
fn described(verb: &str, part: &str, kind: &str) -> String {
    let article = match kind.chars().next() {
        _ if kind.ends_with('s') && !kind.ends_with("ss") => "",
        Some('A' | 'E' | 'I' | 'O' | 'U') => "an ",
        _ => "a ",
    };
    let of = if part.is_empty() { String::new() } else { format!("{part} of ") };
    match verb {
        "list" => format!("list or watch objects of kind {kind}"),
        "create" => format!("create {of}{article}{kind}"),
        "deletecollection" => format!("delete collection of {kind}"),
        "get" => format!("read {of}the specified {kind}"),
        "update" => format!("replace {of}the specified {kind}"),
        "patch" => format!("partially update {of}the specified {kind}"),
        _ => format!("delete {of}{article}{kind}"),
    }
}

/// Where a kind's paths are, and what its operations are called after.
struct Place {
    root: String,
    scope: String,
    tag: String,
    group_version: String,
    kind: Value,
    /// `NamespacedPod`, or `Node`.
    what: String,
    is_custom: bool,
}

impl Place {
    fn of(kind: &Descriptor) -> Self {
        let root = match kind.group.as_str() {
            "" => format!("/api/{}", kind.version),
            group => format!("/apis/{group}/{}", kind.version),
        };
        let scope = if kind.namespaced { format!("{root}/namespaces/{{namespace}}") } else { root.clone() };
        let group = match kind.group.as_str() {
            "" => "core",
            group => group.strip_suffix(".k8s.io").unwrap_or(group),
        };
        let words: String = group.split(['.', '-']).map(capital).collect();
        let scoped = if kind.namespaced { "Namespaced" } else { "" };
        Self {
            root,
            scope,
            tag: format!("{}_{}", small(&words), kind.version),
            group_version: format!("{words}{}", capital(&kind.version)),
            kind: json!({"group": kind.group, "version": kind.version, "kind": kind.kind}),
            what: format!("{scoped}{}", kind.kind),
            is_custom: kind.strategy.document().is_some(),
        }
    }

    fn name(&self, verb: &str, before: &str, after: &str) -> String {
        format!("{verb}{}{before}{}{after}", self.group_version, self.what)
    }

    fn media(&self) -> Vec<&'static str> {
        if self.is_custom { MEDIA[..2].to_vec() } else { MEDIA.to_vec() }
    }

    /// An operation on an object or a collection; `object` is what a write sends.
    fn operation(
        &self,
        (verb, method, action): (&str, &str, &'static str),
        (name, text): (String, String),
        object: &Value,
        answer: Value,
    ) -> Operation {
        let (query, codes): (&[&str], Vec<_>) = match verb {
            "list" => (&LISTING, vec![OK]),
            "create" => (&WRITING, vec![OK, CREATED, ACCEPTED]),
            "update" => (&WRITING, vec![OK, CREATED]),
            "patch" => (&PATCHING, vec![OK, CREATED]),
            "delete" => (&DELETING, vec![OK, ACCEPTED]),
            "deletecollection" => (&DELETING_ALL, vec![OK]),
            _ => (&[], vec![OK]),
        };
        let asked = match verb {
            "create" | "update" => Some((object.clone(), vec!["*/*"], true)),
            "patch" if self.is_custom => {
                let media = PATCHES.into_iter().filter(|media| !media.contains("strategic")).collect();
                Some((reference(&definition_name("meta/v1.Patch")), media, true))
            }
            "patch" => Some((reference(&definition_name("meta/v1.Patch")), PATCHES.to_vec(), true)),
            "delete" | "deletecollection" => {
                Some((reference(&definition_name("meta/v1.DeleteOptions")), vec!["*/*"], false))
            }
            _ => None,
        };
        let mut media = self.media();
        if verb == "list" && !self.is_custom {
            media.extend(STREAMS);
        }
        Operation {
            method: method.to_owned(),
            name,
            text,
            action,
            kind: self.kind.clone(),
            query: query.iter().copied().chain(["pretty"]).collect(),
            asked: asked.map(|(schema, media, is_required)| Asked { schema, media, is_required }),
            answer,
            media,
            codes,
        }
    }

    fn listing(&self, kind: &Descriptor, name: String) -> Operation {
        let answer = reference(&definition_of_list(kind));
        let text = described("list", "", &kind.kind);
        self.operation(("list", "get", "list"), (name, text), &Value::Null, answer)
    }

    fn watching(&self, kind: &Descriptor, name: String, is_list: bool) -> Operation {
        let (what, action) = if is_list { ("a list", "watchlist") } else { ("one object", "watch") };
        let text = format!("watch changes to {what} of kind {}; deprecated: watch a list instead", kind.kind);
        let answer = reference(&definition_name("meta/v1.WatchEvent"));
        self.operation(("list", "get", action), (name, text), &Value::Null, answer)
    }

    /// What can be done with a part of an object.
    fn subresource(&self, kind: &Descriptor, sub: &Subresource, suffix: &str) -> Vec<Operation> {
        let part: String = sub.name.split('/').map(capital).collect();
        let (group, version) =
            sub.group_version.clone().unwrap_or_else(|| (kind.group.clone(), kind.version.clone()));
        let of = json!({"group": group, "version": version, "kind": sub.kind});
        let streams = |method: &str| Operation {
            method: method.to_owned(),
            name: format!("connect{}{}{}{part}{suffix}", self.group_version, capital(method), self.what),
            text: format!("connect {} requests to {} of {}", method.to_uppercase(), sub.name, kind.kind),
            action: "connect",
            kind: of.clone(),
            query: of_part(&sub.name).to_vec(),
            asked: None,
            answer: json!({"type": "string"}),
            media: vec!["*/*"],
            codes: vec![OK],
        };
        let verbs = VERBS.into_iter().filter(|(verb, ..)| sub.verbs.iter().any(|one| one == verb));
        if sub.kind.ends_with("Options") {
            let more = if sub.name == "proxy" { ["head", "options"].as_slice() } else { &[] };
            return verbs.map(|(_, _, method, _)| method).chain(more.iter().copied()).map(streams).collect();
        }
        let body = if sub.name == "log" {
            json!({"type": "string"})
        } else {
            reference(&definition_of_part(kind, sub))
        };
        let operation = |(verb, word, method, action)| {
            let told = (self.name(word, "", &part), described(verb, &sub.name, &kind.kind));
            let mut made = self.operation((verb, method, action), told, &body, body.clone());
            made.kind = of.clone();
            if sub.name == "log" {
                made.media.push("text/plain");
                made.query = of_part("log").to_vec();
            }
            made
        };
        verbs.map(operation).collect()
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

fn small(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

#[cfg(test)]
mod tests {
    use resources::Catalogue;

    use super::*;

    #[test]
    fn operations_are_named_as_upstream_names_them() {
        let catalogue = Catalogue::built_in();
        let named = |group: &str, resource: &str| {
            let kind = catalogue.iter().find(|one| one.group == group && one.resource == resource);
            let mut names = Vec::new();
            for (path, item) in of_kind(kind.expect("a kind")) {
                for (method, operation) in item.as_object().expect("operations") {
                    if let Some(name) = operation["operationId"].as_str() {
                        names.push(format!("{method} {path} {name}"));
                    }
                }
            }
            names
        };
        let pods = named("", "pods");
        for expected in [
            "get /api/v1/namespaces/{namespace}/pods listCoreV1NamespacedPod",
            "delete /api/v1/namespaces/{namespace}/pods deleteCoreV1CollectionNamespacedPod",
            "get /api/v1/pods listCoreV1PodForAllNamespaces",
            "put /api/v1/namespaces/{namespace}/pods/{name} replaceCoreV1NamespacedPod",
            "patch /api/v1/namespaces/{namespace}/pods/{name}/status patchCoreV1NamespacedPodStatus",
            "get /api/v1/namespaces/{namespace}/pods/{name}/log readCoreV1NamespacedPodLog",
            "post /api/v1/namespaces/{namespace}/pods/{name}/eviction createCoreV1NamespacedPodEviction",
            "get /api/v1/namespaces/{namespace}/pods/{name}/exec connectCoreV1GetNamespacedPodExec",
            "options /api/v1/namespaces/{namespace}/pods/{name}/proxy/{path} connectCoreV1OptionsNamespacedPodProxyWithPath",
            "get /api/v1/watch/namespaces/{namespace}/pods watchCoreV1NamespacedPodList",
            "get /api/v1/watch/pods watchCoreV1PodListForAllNamespaces",
        ] {
            assert!(pods.iter().any(|name| name == expected), "{expected}: {pods:#?}");
        }
        let roles = named("rbac.authorization.k8s.io", "clusterroles");
        let expected =
            "get /apis/rbac.authorization.k8s.io/v1/clusterroles/{name} readRbacAuthorizationV1ClusterRole";
        assert!(roles.iter().any(|name| name == expected), "{roles:#?}");
    }

    #[test]
    fn bodies() {
        let catalogue = Catalogue::built_in();
        let kind = catalogue.iter().find(|one| one.resource == "deployments").expect("a kind");
        let paths: Map<String, Value> = of_kind(kind).into_iter().collect();
        let object = &paths["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"];
        assert_eq!(object["put"]["tags"], json!(["apps_v1"]));
        assert_eq!(
            object["put"]["requestBody"],
            json!({"required": true, "content": {"*/*": {"schema": reference("io.k8s.api.apps.v1.Deployment")}}})
        );
        assert_eq!(object["patch"]["requestBody"]["content"].as_object().map(Map::len), Some(4));
        let places: Vec<_> =
            object["parameters"].as_array().expect("a list").iter().map(|one| &one["name"]).collect();
        assert_eq!(places, ["name", "namespace", "pretty"]);
        assert_eq!(object["put"]["parameters"].as_array().map(Vec::len), Some(3));
        let scale = &paths["/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale"]["get"];
        assert_eq!(
            scale["responses"]["200"]["content"]["application/json"]["schema"],
            reference("io.k8s.api.autoscaling.v1.Scale")
        );
        assert_eq!(scale["x-kubernetes-group-version-kind"]["kind"], "Scale");
    }
}
