//! Admission webhooks: they change, refuse, fail and are matched.

use http::Method;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

use super::server::Server;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
const VALIDATING: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

fn webhook(server: &Server, name: &str, path: &str, more: Value) -> Value {
    let mut webhook = json!({
        "name": format!("{name}.x.io"), "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": server.client_config(path),
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}],
    });
    for (key, value) in more.as_object().into_iter().flatten() {
        webhook[key] = value.clone();
    }
    webhook
}

async fn plane() -> (ControlPlane, Rest) {
    let plane = ControlPlane::start().await.expect("control plane");
    let rest = plane.rest().expect("client");
    (plane, rest)
}

async fn register(rest: &Rest, at: &str, name: &str, webhooks: Vec<Value>) {
    let made =
        rest.post(at, &json!({"metadata": {"name": name}, "webhooks": webhooks})).await.expect("answers");
    assert_eq!(made.code, 201, "{}", made.json());
    settle(rest, at).await;
}

/// Admission reads from the watch cache, and a consistent list waits for it.
async fn settle(rest: &Rest, at: &str) {
    assert_eq!(rest.get(at).await.expect("answers").code, 200, "{at}");
}

fn patch(operations: Value) -> Value {
    use base64::Engine as _;
    let patch = base64::engine::general_purpose::STANDARD.encode(operations.to_string());
    json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
}

fn map(name: &str) -> Value {
    json!({"metadata": {"name": name}, "data": {"a": "b"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_change_and_refuse() {
    let server = Server::start(|path, asked| match path {
        "/first" => patch(json!([{"op": "add", "path": "/data/first", "value": "1"}])),
        // It sees what the first one did, and the first one sees it again.
        "/second"
            if asked["object"]["data"]["first"] == "1" && asked["object"]["data"]["second"].is_null() =>
        {
            patch(json!([{"op": "add", "path": "/data/second", "value": "2"}]))
        }
        "/judge" if asked["object"]["data"]["bad"] == "yes" => {
            json!({"allowed": false, "status": {"message": "bad is bad", "code": 403}})
        }
        "/judge" => json!({"allowed": true, "warnings": ["look out"]}),
        _ => json!({"allowed": true}),
    })
    .await;
    let (_plane, rest) = plane().await;
    let again = json!({"reinvocationPolicy": "IfNeeded"});
    register(&rest, MUTATING, "b", vec![webhook(&server, "second", "/second", json!({}))]).await;
    register(&rest, MUTATING, "a", vec![webhook(&server, "first", "/first", again)]).await;
    register(&rest, VALIDATING, "v", vec![webhook(&server, "judge", "/judge", json!({}))]).await;
    let made = rest.post(MAPS, &map("m")).await.expect("answers");
    assert_eq!(made.code, 201, "{}", made.json());
    assert_eq!(made.json()["data"], json!({"a": "b", "first": "1", "second": "2"}));
    assert_eq!(made.headers.get("warning").expect("a warning"), r#"299 - "look out""#);
    let paths: Vec<String> = server.hook.asked.lock().iter().map(|(path, _)| path.clone()).collect();
    assert_eq!(paths, ["/first", "/second", "/first", "/judge"]);
    {
        let asked = server.hook.asked.lock();
        let (_, asked) = asked.last().expect("asked");
        assert_eq!(
            (&asked["operation"], &asked["name"], &asked["namespace"]),
            (&json!("CREATE"), &json!("m"), &json!("default"))
        );
        assert_eq!(asked["resource"], json!({"group": "", "version": "v1", "resource": "configmaps"}));
        assert_eq!(asked["userInfo"]["username"], "admin");
        assert_eq!(asked["oldObject"], Value::Null);
    }
    let mut bad = map("bad");
    bad["data"]["bad"] = json!("yes");
    let refused = rest.post(MAPS, &bad).await.expect("answers");
    assert_eq!(refused.code, 403);
    assert_eq!(refused.json()["message"], "admission webhook \"judge.x.io\" denied the request: bad is bad");
    assert_eq!(rest.get(&format!("{MAPS}/bad")).await.expect("answers").code, 404);
    let judged = || server.hook.asked.lock().iter().filter(|(path, _)| path == "/judge").count();
    // A read waits for what was written.
    rest.get(&format!("{MAPS}/m")).await.expect("answers");
    let before = judged();
    let refused = rest.merge(&format!("{MAPS}/m"), &json!({"data": {"bad": "yes"}})).await.expect("answers");
    assert_eq!((refused.code, judged() - before), (403, 1), "who refuses is asked once");
    rest.delete(&format!("{MAPS}/m")).await.expect("answers");
    let (_, last) = server.hook.asked.lock().last().cloned().expect("asked");
    assert_eq!((&last["operation"], &last["object"]), (&json!("DELETE"), &Value::Null));
    assert_eq!(last["oldObject"]["data"]["first"], "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_follow_their_policy() {
    let server = Server::start(|_, _| json!({"allowed": true})).await;
    let (_plane, rest) = plane().await;
    let ignored = webhook(&server, "broken", "/broken", json!({"failurePolicy": "Ignore"}));
    register(&rest, VALIDATING, "v", vec![ignored]).await;
    assert_eq!(rest.post(MAPS, &map("a")).await.expect("answers").code, 201);
    let fatal = webhook(&server, "broken", "/broken", json!({"failurePolicy": "Fail"}));
    register(&rest, VALIDATING, "w", vec![fatal]).await;
    let failed = rest.post(MAPS, &map("b")).await.expect("answers");
    assert_eq!((failed.code, failed.json()["reason"].clone()), (500, "InternalError".into()));
    let message = failed.json()["message"].as_str().expect("message").to_owned();
    assert!(
        message.starts_with("Internal error occurred: failed calling webhook \"broken.x.io\": failed to call webhook: Post \"https://127.0.0.1:"),
        "{message}"
    );
    // Registrations themselves are never held up.
    assert_eq!(rest.delete(&format!("{VALIDATING}/w")).await.expect("answers").code, 200);
    let effects = webhook(&server, "effects", "/", json!({"sideEffects": "Some"}));
    let refused = rest
        .post(VALIDATING, &json!({"metadata": {"name": "x"}, "webhooks": [effects]}))
        .await
        .expect("answers");
    assert_eq!(refused.code, 422, "{}", refused.json());
    // A server whose certificate somebody else signed is not asked.
    let other = Server::start(|_, _| json!({"allowed": true})).await;
    let mut stranger = webhook(&server, "stranger", "/", json!({}));
    stranger["clientConfig"]["caBundle"] = json!(other.ca);
    register(&rest, MUTATING, "s", vec![stranger]).await;
    let failed = rest.post(MAPS, &map("d")).await.expect("answers").json();
    assert!(failed["message"].as_str().expect("message").contains("tls: "), "{failed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_leave_others_alone() {
    let server = Server::start(|_, _| json!({"allowed": false})).await;
    let (_plane, rest) = plane().await;
    let only = json!({"namespaceSelector": {"matchLabels": {"guarded": "yes"}}});
    register(&rest, VALIDATING, "v", vec![webhook(&server, "no", "/", only)]).await;
    assert_eq!(rest.post(MAPS, &map("a")).await.expect("answers").code, 201);
    let merge = [("content-type", "application/merge-patch+json")];
    let label = r#"{"metadata":{"labels":{"guarded":"yes"}}}"#;
    rest.send(Method::PATCH, "/api/v1/namespaces/default", &merge, label).await.expect("answers");
    settle(&rest, "/api/v1/namespaces").await;
    let refused = rest.post(MAPS, &map("b")).await.expect("answers");
    assert_eq!(refused.code, 400);
    assert_eq!(
        refused.json()["message"],
        "admission webhook \"no.x.io\" denied the request without explanation"
    );
}

/// Rules for every operation on resources of any group.
fn on(resources: &[&str]) -> Value {
    json!({"rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_is_reinvoked_after_a_built_in_plugin_has_changed_the_object() {
    let server = Server::start(|_, asked| match asked["object"]["metadata"]["labels"]["seen"].as_str() {
        None => patch(json!([
            {"op": "add", "path": "/metadata/labels", "value": {"seen": "once"}},
            {"op": "remove", "path": "/spec/tolerations"},
        ])),
        Some(_) => patch(json!([{"op": "add", "path": "/metadata/labels/seen", "value": "twice"}])),
    })
    .await;
    let (_plane, rest) = plane().await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    rest.post(accounts, &json!({"metadata": {"name": "default"}})).await.expect("answers");
    settle(&rest, accounts).await;
    let mut again = on(&["pods"]);
    again["reinvocationPolicy"] = json!("IfNeeded");
    register(&rest, MUTATING, "a", vec![webhook(&server, "a", "/", again)]).await;
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let made = rest.post("/api/v1/namespaces/default/pods", &pod).await.expect("answers").json();
    assert_eq!(made["metadata"]["labels"]["seen"], "twice", "{made}");
    assert_eq!(server.hook.asked.lock().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn warnings_come_with_denials_deletes_and_connections() {
    let server = Server::start(
        |path, asked| json!({"allowed": path == "/b" || asked["name"] != "denied", "warnings": [path]}),
    )
    .await;
    let (_plane, rest) = plane().await;
    let hooks =
        ["a", "b"].map(|name| webhook(&server, name, &format!("/{name}"), on(&["configmaps", "pods/exec"])));
    register(&rest, VALIDATING, "v", hooks.into()).await;
    for (answer, code) in [
        (rest.post(MAPS, &map("denied")).await, 400),
        (rest.post(MAPS, &map("m")).await, 201),
        (rest.delete(&format!("{MAPS}/m")).await, 200),
        (rest.get("/api/v1/namespaces/default/pods/absent/exec?command=ls").await, 404),
    ] {
        let answer = answer.expect("answers");
        let warnings: Vec<&str> =
            answer.headers.get_all("warning").iter().map(|value| value.to_str().expect("text")).collect();
        assert_eq!((answer.code, warnings), (code, vec![r#"299 - "/a""#, r#"299 - "/b""#]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reviews_bindings_and_namespaces_have_upstreams_attributes() {
    let server = Server::start(|_, _| json!({"allowed": true, "warnings": ["seen"]})).await;
    let (_plane, rest) = plane().await;
    let resources = on(&["namespaces", "bindings", "tokenreviews", "subjectaccessreviews"]);
    register(&rest, VALIDATING, "v", vec![webhook(&server, "all", "/", resources)]).await;
    let access = json!({"spec": {"user": "u", "nonResourceAttributes": {"path": "/", "verb": "get"}}});
    let binding = json!({"metadata": {"name": "absent"}, "target": {"name": "node"}});
    for (path, body, code, kind, namespace) in [
        ("/api/v1/namespaces", json!({"metadata": {"name": "team"}}), 201, "Namespace", Some("team")),
        ("/api/v1/namespaces/default/bindings", binding, 404, "Binding", Some("default")),
        (
            "/apis/authentication.k8s.io/v1/tokenreviews",
            json!({"spec": {"token": "t"}}),
            201,
            "TokenReview",
            None,
        ),
        ("/apis/authorization.k8s.io/v1/subjectaccessreviews", access, 201, "SubjectAccessReview", None),
    ] {
        let answer = rest.post(path, &body).await.expect("answers");
        assert_eq!((answer.code, answer.headers.contains_key("warning")), (code, true), "{path}");
        let (_, asked) = server.hook.asked.lock().pop().expect("asked");
        assert_eq!(asked["resource"]["resource"].as_str(), path.rsplit('/').next());
        assert_eq!((asked["kind"]["kind"].as_str(), asked["namespace"].as_str()), (Some(kind), namespace));
        assert_eq!(asked["options"]["kind"], "CreateOptions");
        assert!(asked["subResource"].is_null(), "{asked}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authorizer_checks_count_against_the_cost_limits() {
    let server = Server::start(|_, _| json!({"allowed": true})).await;
    let (_plane, rest) = plane().await;
    let check = "authorizer.group('').resource('pods').check('create').allowed()";
    for (checks, count, refusal) in
        [(2, 3, None), (3, 1, Some("actual cost limit exceeded")), (2, 4, Some("running out of cost budget"))]
    {
        let expression = vec![check; checks].join(" && ");
        let conditions: Vec<Value> =
            (0..count).map(|index| json!({"name": format!("c{index}"), "expression": expression})).collect();
        let hook = webhook(&server, "costly", "/", json!({"matchConditions": conditions}));
        register(&rest, VALIDATING, "v", vec![hook]).await;
        let answer = rest.post(&format!("{MAPS}?dryRun=All"), &map("m")).await.expect("answers");
        match refusal {
            None => assert_eq!(answer.code, 201, "{}", answer.json()),
            Some(why) => assert!(answer.json().to_string().contains(why), "{}", answer.json()),
        }
        assert_eq!(rest.delete(&format!("{VALIDATING}/v")).await.expect("answers").code, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mutating_webhooks_run_before_the_server_sets_its_fields() {
    let server = Server::start(|_, _| {
        patch(json!([
            {"op": "add", "path": "/metadata/generateName", "value": "changed-"},
            {"op": "add", "path": "/metadata/creationTimestamp", "value": "2020-01-01T00:00:00Z"},
            {"op": "add", "path": "/metadata/managedFields/0/apiVersion", "value": ""},
        ]))
    })
    .await;
    let (_plane, rest) = plane().await;
    register(&rest, MUTATING, "m", vec![webhook(&server, "m", "/m", json!({}))]).await;
    let body = json!({"metadata": {"generateName": "m-", "uid": "given"}, "data": {"a": "b"}});
    let answer = rest.post(MAPS, &body).await.expect("answers");
    let (metadata, seen) = (&answer.json()["metadata"], server.hook.asked.lock()[0].1.clone());
    for field in ["name", "uid", "creationTimestamp"] {
        assert!(seen["object"]["metadata"][field].is_null(), "{field}: {seen}");
    }
    assert!(metadata["name"].as_str().expect("a name").starts_with("changed-"), "{metadata}");
    assert_ne!(metadata["creationTimestamp"], "2020-01-01T00:00:00Z");
    assert_eq!(metadata["managedFields"][0]["apiVersion"], "v1");
    assert!(
        answer.headers["warning"].to_str().expect("text").contains("managedFields was in an invalid state")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletecollection_reaches_a_webhook_without_a_name() {
    let server = Server::start(|_, _| json!({"allowed": true})).await;
    let (_plane, rest) = plane().await;
    assert_eq!(rest.post(MAPS, &map("m")).await.expect("answers").code, 201);
    register(&rest, VALIDATING, "v", vec![webhook(&server, "v", "/v", json!({}))]).await;
    assert_eq!(rest.delete(MAPS).await.expect("answers").code, 200);
    let seen = server.hook.asked.lock()[0].1.clone();
    assert_eq!((seen.get("name"), &seen["oldObject"]["metadata"]["name"]), (None, &json!("m")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_restarts_although_a_webhook_and_a_policy_refuse_everything() {
    const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";
    let server = Server::start(|_, _| json!({"allowed": true})).await;
    let (mut plane, rest) = plane().await;
    let rules =
        json!([{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*/*"]}]);
    register(&rest, MUTATING, "m", vec![webhook(&server, "m", "/broken", json!({"rules": rules}))]).await;
    let policy =
        json!({"matchConstraints": {"resourceRules": rules}, "validations": [{"expression": "false"}]});
    let binding = json!({"policyName": "p", "validationActions": ["Deny"]});
    for (resource, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        let body = json!({"metadata": {"name": "p"}, "spec": spec});
        assert_eq!(rest.post(&format!("{GROUP}/{resource}"), &body).await.expect("answers").code, 201);
    }
    plane.restart().await.expect("restarts");
    let rest = plane.rest().expect("client");
    assert_eq!(rest.post(MAPS, &map("m")).await.expect("answers").code, 500);
    // A policy sees webhook configurations, but not itself.
    assert_eq!(rest.delete(&format!("{MUTATING}/m")).await.expect("answers").code, 422);
    assert_eq!(
        rest.delete(&format!("{GROUP}/validatingadmissionpolicies/p")).await.expect("answers").code,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_webhook_plugin_presents_the_credentials_of_its_own_kubeconfig() {
    let server = Server::start(|_, _| json!({"allowed": true})).await;
    let file = |name: &str| server.folder.path().join(name);
    let write = |name: &str, text: String| std::fs::write(file(name), text).expect("writes");
    let user = json!({"tokenFile": "token", "client-certificate": "client.crt", "client-key": "client.key"});
    write("token", "first\n".to_owned());
    write("kubeconfig", json!({"users": [{"name": "*", "user": user}]}).to_string());
    let configuration = json!({"apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "WebhookAdmissionConfiguration", "kubeConfigFile": file("kubeconfig")});
    let plugins = json!([{"name": "MutatingAdmissionWebhook", "configuration": configuration}]);
    let admission = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": plugins});
    write("admission", admission.to_string());
    let flag = format!("--admission-control-config-file={}", file("admission").display());
    let plane = ControlPlane::start_with(|_| vec![flag]).await.expect("control plane");
    let rest = plane.rest().expect("client");
    register(&rest, MUTATING, "m", vec![webhook(&server, "m", "/mutate", json!({}))]).await;
    register(&rest, VALIDATING, "v", vec![webhook(&server, "v", "/validate", json!({}))]).await;
    for token in ["first", "second"] {
        write("token", format!("{token}\n"));
        server.hook.credentials.lock().clear();
        assert_eq!(rest.post(MAPS, &map(token)).await.expect("answers").code, 201);
        let seen = server.hook.credentials.lock().clone();
        let expected = [
            ("/mutate".to_owned(), Some(format!("Bearer {token}")), true),
            ("/validate".to_owned(), None, false),
        ];
        assert_eq!(seen, expected);
    }
}
