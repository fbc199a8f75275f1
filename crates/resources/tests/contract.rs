//! What holds for every kind of the catalogue.

use api::Object;
use api::schema::conform;
use resources::{Catalogue, Part};
use serde_json::json;

fn now() -> jiff::Timestamp {
    "2026-01-02T00:00:00Z".parse().expect("a time")
}

/// An object with nothing but what every object has.
fn bare(kind: &resources::Descriptor) -> Object {
    let mut metadata = json!({"name": "a", "uid": "u", "creationTimestamp": "2026-01-01T00:00:00Z"});
    if kind.namespaced {
        metadata["namespace"] = "n".into();
    }
    let object = json!({"apiVersion": kind.api_version(), "kind": kind.kind, "metadata": metadata});
    Object::from_value(object).expect("an object")
}

fn conformed(kind: &resources::Descriptor, mut object: Object) -> Object {
    let found = conform(&kind.shape.0, kind.shape.1, object.as_map_mut());
    let found = found.unwrap_or_else(|error| panic!("{kind:?}: {error}"));
    assert_eq!(found.unknown, Vec::<String>::new(), "{kind:?}");
    object
}

#[test]
fn a_bare_object_of_every_kind_passes_through_everything() {
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter() {
        let mut object = conformed(kind, bare(kind));
        kind.strategy.default(&mut object);
        let once = object.clone();
        kind.strategy.default(&mut object);
        assert_eq!(object, once, "{kind:?} defaults twice to something else");
        kind.strategy.prepare_create(&mut object);
        let object = conformed(kind, object);
        kind.strategy.validate(&object);
        kind.strategy.warnings(&object, None);
        if kind.is_stored() {
            let cells = kind.strategy.cells(&object, now());
            assert_eq!(cells.len(), kind.columns.len(), "{kind:?}");
        }
        for part in [Part::Main, Part::Status, Part::Other("resize"), Part::Other("finalize")] {
            let mut new = object.clone();
            kind.strategy.prepare_update(part, &mut new, &object);
            let errors = kind.strategy.validate_update(part, &new, &object);
            if part == Part::Main {
                assert_eq!(new, object, "{kind:?} changes by itself");
                // It may be refused for itself, not for a change that is none.
                let alone = kind.strategy.validate_create(&object);
                assert!(errors.iter().all(|error| alone.contains(error)), "{kind:?}: {errors:?}");
            }
        }
    }
}

#[test]
fn selectable_fields_are_named_as_they_are_read() {
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter() {
        let object = conformed(kind, bare(kind));
        let found: Vec<&str> = kind.strategy.selectable(&object).iter().map(|(name, _)| *name).collect();
        for name in kind.strategy.selectable_names() {
            let stored = kind.strategy.stored_field(name);
            assert!(found.contains(&stored.as_ref()), "{kind:?}: {name} is stored as {stored}");
        }
    }
}

#[test]
fn stored_forms_convert_there_and_back() {
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter().filter(|kind| kind.is_stored()) {
        let (group, resource) = &kind.storage;
        let stored = catalogue.iter().find(|one| {
            one.api_version() == kind.stored_version && one.resource == *resource && one.group == *group
        });
        let stored = stored.unwrap_or_else(|| panic!("{kind:?} has no stored form"));
        assert_eq!(kind.strategy.converts(), stored.api_version() != kind.api_version(), "{kind:?}");
        let mut object = conformed(kind, bare(kind));
        kind.strategy.default(&mut object);
        let object = conformed(kind, object);
        let mut there = object.clone();
        kind.strategy.to_stored(&mut there);
        assert_eq!(there.api_version(), kind.stored_version, "{kind:?}");
        let mut back = conformed(stored, there);
        kind.strategy.from_stored(&mut back);
        assert_eq!(conformed(kind, back), object, "{kind:?}");
    }
}

#[test]
fn every_stored_kind_has_the_verbs_of_storage() {
    for kind in Catalogue::built_in().iter().filter(|kind| kind.is_stored()) {
        for verb in ["create", "delete", "get", "list", "patch", "update", "watch"] {
            assert!(kind.allows(verb), "{kind:?} {verb}");
        }
    }
}

/// Drivers and tools ask for objects by these.
#[test]
fn fields_of_upstream_can_be_selected() {
    let catalogue = Catalogue::built_in();
    for (resource, wanted) in [
        (
            "pods",
            "spec.nodeName spec.restartPolicy spec.schedulerName spec.serviceAccountName spec.hostNetwork status.phase status.podIP status.podIPs status.nominatedNodeName",
        ),
        ("nodes", "spec.unschedulable"),
        ("namespaces", "status.phase"),
        ("secrets", "type"),
        ("services", "spec.clusterIP spec.type"),
        ("replicationcontrollers", "status.replicas"),
        ("replicasets", "status.replicas"),
        ("jobs", "status.successful"),
        ("certificatesigningrequests", "spec.signerName"),
        ("resourceslices", "spec.driver spec.nodeName"),
    ] {
        for kind in
            catalogue.iter().filter(|kind| kind.resource == resource && kind.group != "metrics.k8s.io")
        {
            let names = kind.strategy.selectable_names();
            for field in wanted.split(' ') {
                assert!(names.contains(&field), "{kind:?}: {field}");
            }
        }
    }
}

/// Whether a write to `part` can change the field at a dotted path.
fn is_writable(kind: &resources::Descriptor, part: Part<'_>, field: &str) -> bool {
    let mut old = conformed(kind, bare(kind));
    kind.strategy.default(&mut old);
    kind.strategy.prepare_create(&mut old);
    let path: Vec<&str> = field.split('.').collect();
    let mut new = old.clone();
    new.set_at(&path, json!({"probe": "changed"}));
    kind.strategy.prepare_update(part, &mut new, &old);
    new.at(&path) != old.at(&path)
}

#[test]
fn reset_fields_cannot_be_changed() {
    const METADATA: [&str; 4] =
        ["metadata.labels", "metadata.annotations", "metadata.finalizers", "metadata.ownerReferences"];
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter().filter(|kind| kind.subresource("status").is_some()) {
        let others = ["approval", "finalize"].into_iter().filter(|name| kind.subresource(name).is_some());
        for part in [Part::Main, Part::Status].into_iter().chain(others.map(Part::Other)) {
            let fields = kind.strategy.reset_fields(part);
            // A signer adds conditions to a CertificateSigningRequest without owning them.
            for field in fields.iter().filter(|field| **field != "status.conditions") {
                let probes = if *field == "metadata" { METADATA.to_vec() } else { vec![*field] };
                for probe in probes {
                    assert!(!is_writable(kind, part, probe), "{kind:?} {part:?} {probe}");
                }
            }
        }
    }
}

#[test]
fn a_status_write_changes_labels_where_upstream_lets_it() {
    let catalogue = Catalogue::built_in();
    let kinds = catalogue.iter().filter(|kind| kind.subresource("status").is_some());
    let mut protected: Vec<&str> = kinds
        .filter(|kind| kind.resource != "customresourcedefinitions")
        .filter(|kind| !is_writable(kind, Part::Status, "metadata.labels"))
        .map(|kind| kind.resource.as_str())
        .collect();
    protected.sort_unstable();
    let expected = [
        "apiservices",
        "deployments",
        "flowschemas",
        "podgroups",
        "prioritylevelconfigurations",
        "resourceclaims",
        "servicecidrs",
        "storageversionmigrations",
        "validatingadmissionpolicies",
        "volumeattachments",
    ];
    assert_eq!(protected, expected);
}

#[test]
fn updates_create_and_need_a_resource_version_as_upstream_has_it() {
    let creating = "clusterrolebindings clusterroles endpoints events leases limitranges rolebindings roles \
        runtimeclasses services";
    let conditional = "apiservices csidrivers csinodes csistoragecapacities leases poddisruptionbudgets \
        runtimeclasses storageversionmigrations volumeattachments";
    let catalogue = Catalogue::built_in();
    for kind in catalogue.iter().filter(|kind| kind.is_stored() && kind.group != "apiextensions.k8s.io") {
        let is_in = |list: &str| list.split(' ').any(|resource| resource == kind.resource);
        assert_eq!(kind.strategy.creates_on_update(), is_in(creating), "{kind:?}");
        let needs_version = is_in(conditional) || kind.group == "admissionregistration.k8s.io";
        assert_eq!(kind.strategy.updates_unconditionally(), !needs_version, "{kind:?}");
    }
}
