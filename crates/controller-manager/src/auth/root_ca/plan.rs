//! The config map as it should be.

use std::collections::BTreeMap;

use api::metav1::ObjectMeta;
use api::types::core::v1::{ConfigMap, Namespace};
use reconcile::{Action, Plan};

use crate::informers::shared::ROOT_CA;
use crate::objects::namespaces::is_active;

const DESCRIPTION: (&str, &str) = (
    "kubernetes.io/description",
    "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the \
     internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes \
     clusters.",
);

pub(super) fn plan(namespace: &Namespace, published: Option<&ConfigMap>, certificate: &str) -> Plan {
    if !is_active(namespace) {
        return Plan::default();
    }
    let data: BTreeMap<String, String> = [("ca.crt".to_owned(), certificate.to_owned())].into();
    let (key, text) = DESCRIPTION;
    let described = |map: &ConfigMap| {
        map.metadata.annotations.as_ref().and_then(|all| all.get(key)).is_some_and(|now| !now.is_empty())
    };
    match published {
        None => {
            let metadata = ObjectMeta {
                name: Some(ROOT_CA.to_owned()),
                namespace: namespace.metadata.name.clone(),
                annotations: Some([(key.to_owned(), text.to_owned())].into()),
                ..ObjectMeta::default()
            };
            Plan::of(vec![Action::create(&ConfigMap { metadata, data: Some(data), ..ConfigMap::default() })])
        }
        Some(map) if map.data.as_ref() == Some(&data) && described(map) => Plan::default(),
        Some(map) => {
            let mut map = map.clone();
            map.data = Some(data);
            map.metadata.annotations.get_or_insert_default().insert(key.to_owned(), text.to_owned());
            Plan::of(vec![Action::update(&map)])
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fault_simulation::{Trial, delete, merge, put};

    #[test]
    fn what_was_changed_is_put_right_and_what_is_right_stays() {
        let mut namespace = Namespace::default();
        namespace.metadata.name = Some("web".to_owned());
        let created = plan(&namespace, None, "PEM");
        let [Action::Create { object, .. }] = &created.actions[..] else { panic!("{created:?}") };
        let map: ConfigMap = serde_json::from_value(object.clone()).expect("a config map");
        assert_eq!(plan(&namespace, Some(&map), "PEM"), Plan::default());
        let changed = |change: &dyn Fn(&mut ConfigMap)| {
            let mut map = map.clone();
            change(&mut map);
            plan(&namespace, Some(&map), "PEM").actions.len()
        };
        let say = |text: &str| [(DESCRIPTION.0.to_owned(), text.to_owned())].into();
        assert_eq!(changed(&|map| map.data = None), 1);
        assert_eq!(changed(&|map| map.data.get_or_insert_default().extend([("x".into(), "y".into())])), 1);
        assert_eq!(changed(&|map| map.metadata.annotations = None), 1);
        assert_eq!(changed(&|map| map.metadata.annotations = Some(say(""))), 1);
        assert_eq!(changed(&|map| map.metadata.annotations = Some(say("of my own"))), 0);
        assert_eq!(plan(&namespace, Some(&map), "NEW").actions.len(), 1, "another authority");
        namespace.status.get_or_insert_default().phase = Some("Terminating".to_owned());
        assert_eq!(plan(&namespace, None, "PEM"), Plan::default());
    }

    #[test]
    fn in_any_order_and_with_faults_the_certificate_is_everywhere() {
        let end = Trial {
            loops: vec![crate::auth::root_ca::start],
            given: |world| {
                for name in ["a", "b"] {
                    put::<Namespace>(
                        world,
                        json!({"metadata": {"name": name}, "status": {"phase": "Active"}}),
                    );
                }
            },
            deeds: vec![
                |world| merge::<ConfigMap>(world, "a", ROOT_CA, json!({"data": {"ca.crt": "mine"}})),
                |world| delete::<ConfigMap>(world, "b", ROOT_CA),
            ],
            ..Trial::default()
        }
        .endure();
        assert_eq!(end.names("configmaps").len(), 2);
        for place in ["configmaps/a/kube-root-ca.crt", "configmaps/b/kube-root-ca.crt"] {
            assert_eq!(end.objects[place]["data"], json!({"ca.crt": "PEM"}));
        }
    }
}
