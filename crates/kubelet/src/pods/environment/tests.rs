//! Tables for the variables of containers.

use serde_json::{Value, json};

use super::*;
use crate::cluster::fake::Objects;

#[test]
fn fields_and_resources() {
    let pod: Pod = serde_json::from_value(serde_json::json!({
        "metadata": {"name": "p", "labels": {"a": "1", "b": "x\"y"}},
        "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1500m", "memory": "64Mi"}}}]}
    }))
    .expect("a pod");
    assert_eq!(field(&pod, "metadata.labels", &[]).expect("labels"), "a=\"1\"\nb=\"x\\\"y\"");
    assert_eq!(field(&pod, "metadata.labels['a']", &[]).expect("a label"), "1");
    assert!(field(&pod, "spec.nothing", &[]).is_err());
    let of = |resource: &str, divisor: Option<&str>| {
        let wanted = serde_json::json!({"resource": resource, "divisor": divisor});
        let wanted = serde_json::from_value(wanted).expect("a selector");
        let allocatable = [("ephemeral-storage".to_owned(), api::Quantity::from_units(7))].into();
        super::resource(&pod, "c", &wanted, &allocatable).expect(resource)
    };
    assert_eq!(of("limits.cpu", None), "2");
    assert_eq!(of("limits.cpu", Some("1m")), "1500");
    assert_eq!(of("requests.memory", Some("1Mi")), "64");
    assert_eq!(of("limits.ephemeral-storage", None), "7", "the node's");
}

fn objects() -> Objects {
    let objects = Objects::default();
    for (namespace, name, ip, port) in [
        ("default", "kubernetes", "1.2.3.1", 8081),
        ("one", "test", "1.2.3.3", 8083),
        ("two", "kubernetes", "1.2.3.4", 8084),
        ("default", "not-special", "1.2.3.8", 8088),
        ("one", "headless", "None", 8085),
    ] {
        objects.put(
            "services",
            json!({"metadata": {"namespace": namespace, "name": name},
            "spec": {"clusterIP": ip, "ports": [{"port": port}]}}),
        );
    }
    let map =
        json!({"metadata": {"namespace": "one", "name": "map"}, "data": {"FROM": "map", "TWICE": "map"}});
    objects.put("configmaps", map);
    // The bytes 61 E2 82 62 FF.
    objects.put(
        "secrets",
        json!({"metadata": {"namespace": "one", "name": "binary"}, "data": {"ALL": "YeKCYv8="}}),
    );
    objects
}

/// The variables of a container, without those of the API server's service.
async fn variables(namespace: &str, links: bool, container: Value) -> Result<Vec<String>, String> {
    let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": namespace},
        "spec": {"nodeName": "here", "enableServiceLinks": links, "containers": [container]}}))
    .expect("a pod");
    let list = |text: &str| -> Vec<IpAddr> {
        text.split_whitespace().map(|one| one.parse().expect("an address")).collect()
    };
    let around = Surroundings {
        pod: &list("10.0.0.2 fd00::2"),
        host: &list("192.0.2.1"),
        allocatable: &Amounts::new(),
        volumes: &HashMap::new(),
    };
    let all = of(&pod, &pod::spec(&pod).containers[0], around, &objects()).await;
    let all = all.map_err(|error| error.to_string())?;
    let host = all.iter().find(|(name, _)| name == "KUBERNETES_SERVICE_HOST").expect("always there");
    let others = all.iter().filter(|(name, _)| !name.starts_with("KUBERNETES_"));
    Ok([format!("master={}", host.1)]
        .into_iter()
        .chain(others.map(|(name, value)| format!("{name}={value}")))
        .collect())
}

#[tokio::test]
async fn variables_of_containers() {
    let env = |list: Value| json!({"name": "c", "env": list});
    let from = |name: &str, optional: bool| {
        json!({"name": "c", "envFrom": [{"configMapRef": {"name": name, "optional": optional}},
            {"prefix": "1_", "configMapRef": {"name": name, "optional": optional}}],
            "env": [{"name": "X", "value": "$(FROM)"}, {"name": "TWICE", "value": "own"}]})
    };
    let key = |key: &str, optional: bool| {
        env(
            json!([{"name": "K", "valueFrom": {"configMapKeyRef": {"name": "map", "key": key, "optional": optional}}}]),
        )
    };
    let field = |path: &str| env(json!([{"name": "F", "valueFrom": {"fieldRef": {"fieldPath": path}}}]));
    let cases: [(&str, bool, Value, &[&str]); 14] = [
        ("one", false, env(json!([])), &["master=1.2.3.1"]),
        ("two", false, env(json!([])), &["master=1.2.3.1"]),
        ("two", true, env(json!([])), &["master=1.2.3.4"]),
        (
            "one",
            false,
            env(
                json!([{"name": "LATE", "value": "$(LATER)"}, {"name": "LATER", "value": "1"}, {"name": "EMPTY"},
                {"name": "A", "value": "a$(EMPTY)$(LATER)$(UNKNOWN)"}]),
            ),
            &["master=1.2.3.1", "LATE=$(LATER)", "LATER=1", "EMPTY=", "A=a1$(UNKNOWN)"],
        ),
        (
            "one",
            false,
            from("map", false),
            &["master=1.2.3.1", "FROM=map", "1_FROM=map", "1_TWICE=map", "X=map", "TWICE=own"],
        ),
        ("one", false, from("none", true), &["master=1.2.3.1", "X=$(FROM)", "TWICE=own"]),
        ("one", false, from("none", false), &[]),
        ("one", false, key("FROM", false), &["master=1.2.3.1", "K=map"]),
        ("one", false, key("none", true), &["master=1.2.3.1"]),
        ("one", false, key("none", false), &[]),
        ("one", false, field("spec.nodeName"), &["master=1.2.3.1", "F=here"]),
        ("one", false, field("status.podIP"), &["master=1.2.3.1", "F=10.0.0.2"]),
        ("one", false, field("status.podIPs"), &["master=1.2.3.1", "F=10.0.0.2,fd00::2"]),
        ("one", false, field("status.nothing"), &[]),
    ];
    for (namespace, links, container, expected) in cases {
        let found = variables(namespace, links, container.clone()).await;
        assert_eq!(found.is_err(), expected.is_empty(), "{container}: {found:?}");
        assert_eq!(found.unwrap_or_default(), expected, "{container}");
    }
    let linked = env(json!([{"name": "AT", "value": "$(TEST_SERVICE_HOST):$(TEST_SERVICE_PORT)"}]));
    let linked = variables("one", true, linked).await.expect("variables");
    assert!(linked.contains(&"AT=1.2.3.3:8083".to_owned()), "{linked:?}");
    assert!(!linked.iter().any(|one| one.starts_with("HEADLESS")), "{linked:?}");
}

#[test]
fn services() {
    let service: Service = serde_json::from_value(serde_json::json!({
        "metadata": {"name": "my-db"}, "spec": {"clusterIP": "10.0.0.1", "ports": [{"name": "sql", "port": 5432}]}
    }))
    .expect("a service");
    let variables = service_variables(&service);
    let has = |name: &str, value: &str| variables.iter().any(|(n, v)| n == name && v == value);
    assert!(has("MY_DB_SERVICE_HOST", "10.0.0.1") && has("MY_DB_SERVICE_PORT_SQL", "5432"));
    assert!(has("MY_DB_PORT_5432_TCP", "tcp://10.0.0.1:5432"), "{variables:?}");
}

#[test]
fn a_projected_service_gives_the_same_variables() {
    let port = json!({"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 5353});
    let whole = json!({"metadata": {"name": "dns"}, "spec": {"clusterIP": "10.0.0.1", "ports": [port]}});
    let whole = whole.to_string().into_bytes();
    let projected = crate::subscriptions::services().field_set().unwrap().project(&whole).unwrap();
    let variables = |json: &[u8]| service_variables(&serde_json::from_slice(json).unwrap());
    assert_eq!(variables(&projected), variables(&whole));
}

#[tokio::test]
async fn variables_that_double_each_other_are_bounded() {
    let double = |n: usize| json!({"name": format!("V{n}"), "value": format!("$(V{0})$(V{0})", n - 1)});
    let around = Surroundings { pod: &[], host: &[], allocatable: &Amounts::new(), volumes: &HashMap::new() };
    for (count, fits) in [(10, true), (40, false)] {
        let container = json!({"name": "c", "env": (1..count).map(double).collect::<Vec<_>>()});
        let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [container]}})).expect("a pod");
        let environment = of(&pod, &pod::spec(&pod).containers[0], around, &Objects::default()).await;
        assert_eq!(environment.is_ok(), fits, "{count} variables");
    }
}

#[tokio::test]
async fn each_invalid_byte_of_a_secret_is_replaced() {
    let container = json!({"name": "c", "envFrom": [{"secretRef": {"name": "binary"}}],
        "env": [{"name": "ONE", "valueFrom": {"secretKeyRef": {"name": "binary", "key": "ALL"}}}]});
    let all = variables("one", false, container).await.expect("the container starts");
    assert_eq!(all[1..], ["ALL=a\u{fffd}\u{fffd}b\u{fffd}", "ONE=a\u{fffd}\u{fffd}b\u{fffd}"]);
}
