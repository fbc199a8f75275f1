//! The guarantees of create, update, delete and list on which controllers rely.

use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

async fn plane() -> (ControlPlane, Rest) {
    let flags = |_| vec!["--disable-admission-plugins=ServiceAccount".to_owned()];
    let plane = ControlPlane::start_with(flags).await.expect("starts");
    let rest = plane.rest().expect("client");
    (plane, rest)
}

async fn create(rest: &Rest, path: &str, object: &Value) -> Value {
    let answer = rest.post(path, object).await.expect("answers");
    assert_eq!(answer.code, 201, "{}", answer.json());
    answer.json()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explicit_name_is_never_replaced_by_a_generated_one() {
    let (_plane, rest) = plane().await;
    let named = json!({"metadata": {"name": "db-0", "generateName": "db-", "finalizers": ["example.com/f"]}});
    create(&rest, MAPS, &named).await;
    let refused = rest.post(MAPS, &named).await.expect("answers").json();
    assert_eq!(refused["reason"], "AlreadyExists", "{refused}");
    assert_eq!(refused["details"]["name"], "db-0");

    assert_eq!(rest.delete(&format!("{MAPS}/db-0")).await.expect("answers").code, 200);
    let refused = rest.post(MAPS, &named).await.expect("answers").json();
    assert_eq!(refused["message"], "object is being deleted: configmaps \"db-0\" already exists");
}
