//! Changes of API discovery.

use api::Object;
use serde_json::{Value, json};

use super::*;

fn discovery(versions: &[(&str, &str)]) -> Discovery {
    let widgets = json!({"resource": "widgets", "responseKind": {"kind": "Widget"}, "verbs": ["list", "watch", "delete"]});
    let versions: Vec<Value> = versions
        .iter()
        .map(|(version, freshness)| json!({"version": version, "freshness": freshness, "resources": [widgets]}))
        .collect();
    let document = json!({"items": [{"metadata": {"name": "example.com"}, "versions": versions}]});
    Discovery::parse(&Object::from_value(document).unwrap()).unwrap()
}

fn widget(uid: &str, owner: Option<&str>) -> bytes::Bytes {
    let owners =
        owner.map(|uid| json!({"apiVersion": "example.com/v1", "kind": "Widget", "name": uid, "uid": uid}));
    json!({"metadata": {"name": uid, "uid": uid, "ownerReferences": Vec::from_iter(owners)}})
        .to_string()
        .into()
}

/// An informer with a Widget `owner` and its `dependent`, in `v1alpha1`.
fn filled() -> (MetadataInformer, Arc<Kind>) {
    let informer = MetadataInformer::default();
    let kind = informer.set_discovery(discovery(&[("v1alpha1", "Current")])).remove(0);
    let items = vec![widget("owner", None), widget("dependent", Some("owner"))];
    informer.take(&kind, Step::Listed { items, revision: 1 });
    (informer, kind)
}

#[test]
fn objects_stay_until_the_new_version_of_their_resource_is_listed() {
    let (informer, old) = filled();
    let new = informer.set_discovery(discovery(&[("v1", "Current")])).remove(0);
    assert!(informer.get("owner").is_some() && informer.get("dependent").is_some());
    informer.take(&new, Step::Listed { items: vec![widget("owner", None)], revision: 2 });
    assert_eq!(
        (informer.get("owner").unwrap().kind.version.as_str(), informer.get("dependent")),
        ("v1", None)
    );
    assert!(!informer.take(&old, Step::Listed { items: Vec::new(), revision: 3 }), "the old watch ends");
    assert!(informer.get("owner").is_some());
}

#[test]
fn an_unavailable_api_keeps_its_resources_and_objects() {
    let (informer, kind) = filled();
    assert_eq!(informer.set_discovery(discovery(&[("v1alpha1", "Stale")])), [kind]);
    assert!(informer.get("owner").is_some());
    informer.set_discovery(discovery(&[]));
    assert!(informer.get("owner").is_none() && informer.deleted_owner("owner").is_none());
}

#[test]
fn a_deleted_owner_is_remembered_while_it_has_dependents() {
    let (informer, kind) = filled();
    informer.take(&kind, Step::Deleted { json: widget("owner", None), revision: 2 });
    assert!(informer.deleted_owner("owner").is_some());
    informer.take(&kind, Step::Deleted { json: widget("dependent", Some("owner")), revision: 3 });
    assert!(informer.state.read().deleted_owners.is_empty());
}

#[test]
fn a_relist_shows_the_deletion_of_an_owner_only_in_the_same_version() {
    for (version, is_deleted) in [("v1alpha1", true), ("v1", false)] {
        let (informer, _) = filled();
        let kind = informer.set_discovery(discovery(&[(version, "Current")])).remove(0);
        informer.take(&kind, Step::Listed { items: vec![widget("dependent", Some("owner"))], revision: 2 });
        assert!(informer.get("owner").is_none());
        assert_eq!(informer.deleted_owner("owner").is_some(), is_deleted, "{version}");
    }
}

#[test]
fn an_owner_reference_may_name_its_kind_in_lower_case() {
    let (informer, _) = filled();
    for (kind, is_known) in [("Widget", true), ("widget", true), ("WIDGET", false)] {
        let owner = OwnerReference {
            api_version: "example.com/v1".into(),
            kind: kind.into(),
            ..OwnerReference::default()
        };
        assert_eq!(informer.kind_of(&owner).is_some(), is_known, "{kind}");
    }
}

#[test]
fn an_unknown_owner_is_looked_for_only_if_its_version_is_served() {
    let (informer, _) = filled();
    informer.set_discovery(discovery(&[("v2", "Current"), ("v1", "Current")]));
    for (version, uid, is_resolved) in
        [("v2", "x", true), ("v1", "x", true), ("v0", "x", false), ("v0", "owner", true)]
    {
        let owner = OwnerReference {
            api_version: format!("example.com/{version}"),
            kind: "Widget".into(),
            uid: uid.into(),
            ..OwnerReference::default()
        };
        assert_eq!(informer.kind_of_owner(&owner).is_some(), is_resolved, "{version} {uid}");
    }
}
