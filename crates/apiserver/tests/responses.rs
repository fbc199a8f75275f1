//! The shape of responses: field order, transforms and headers.

use anyhow::Result;
use http::Method;
use serde_json::json;
use testkit::ControlPlane;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test(flavor = "multi_thread")]
async fn json_starts_with_its_kind_and_ends_with_a_newline() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    let map = format!("{MAPS}/m");
    for (answer, kind) in [
        (rest.post(MAPS, &json!({"metadata": {"name": "m"}, "data": {"kind": "x"}})).await?, "ConfigMap"),
        (rest.get(&map).await?, "ConfigMap"),
        (rest.get(MAPS).await?, "ConfigMapList"),
        (rest.delete(&map).await?, "Status"),
        (rest.get(&map).await?, "Status"),
    ] {
        let text = str::from_utf8(&answer.body)?;
        assert!(text.starts_with(&format!(r#"{{"kind":"{kind}","apiVersion":"v1","#)), "{text}");
        assert!(text.ends_with("}\n"), "{text}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_subresources_and_deletes_are_transformed() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    let labels = json!({"a": "b"});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let set = json!({
        "metadata": {"name": "s", "finalizers": ["x.io/keep"]},
        "spec": {"selector": {"matchLabels": labels}, "template": template},
    });
    assert_eq!(rest.post(sets, &set).await?.code, 201);
    for (method, path, body, kinds) in [
        (Method::PATCH, "/s/status", "{}", ["PartialObjectMetadata", "Table"]),
        (Method::PATCH, "/s/scale", "{}", ["PartialObjectMetadata", "Table"]),
        (Method::GET, "/s/scale", "", ["PartialObjectMetadata", "Table"]),
        (Method::DELETE, "/s", "", ["PartialObjectMetadata", "Table"]),
        (Method::DELETE, "", "", ["PartialObjectMetadataList", "Table"]),
    ] {
        for kind in kinds {
            let accept = format!("application/json;as={kind};g=meta.k8s.io;v=v1");
            let headers = [("accept", accept.as_str()), ("content-type", "application/merge-patch+json")];
            let shown = rest.send(method.clone(), &format!("{sets}{path}"), &headers, body).await?.json();
            assert_eq!(shown["kind"], kind, "{method} {path}: {shown}");
            let names = ["/metadata/name", "/items/0/metadata/name", "/rows/0/cells/0"];
            assert_eq!(names.iter().find_map(|at| shown.pointer(at)), Some(&json!("s")), "{shown}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_options_are_refused_with_upstreams_messages() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    let (plain, table) = ("application/json", "application/json;as=Table;g=meta.k8s.io;v=v1");
    for (query, accept, code, message) in [
        ("?resourceVersion=0&resourceVersionMatch=Exact", plain, 422, "is forbidden for resourceVersion"),
        ("?continue=x&resourceVersionMatch=Exact", plain, 422, "is forbidden when continue is provided"),
        ("?sendInitialEvents=true", plain, 422, "sendInitialEvents is forbidden for list"),
        ("?watch=1&sendInitialEvents=true", plain, 422, "requires setting resourceVersionMatch"),
        ("?watch=1&resourceVersionMatch=NotOlderThan", plain, 422, "unless sendInitialEvents is provided"),
        ("?watch=1", "application/yaml", 406, "NotAcceptable"),
        ("?includeObject=x", table, 400, "must be 'Metadata', 'Object', 'None', or empty"),
        ("/m?export=true", plain, 400, "the export parameter"),
    ] {
        let answer = rest.send(Method::GET, &format!("{MAPS}{query}"), &[("accept", accept)], "").await?;
        let text = str::from_utf8(&answer.body)?;
        assert!(answer.code == code && text.contains(message), "{query}: {text}");
    }
    let answer = rest.post(&format!("{MAPS}?fieldManager=a%01"), &json!({"metadata": {"name": "m"}})).await?;
    assert!(str::from_utf8(&answer.body)?.contains("invalid character U+0001 (at position 1)"), "{answer:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_private_and_have_the_configured_hsts_header() -> Result<()> {
    let flag = "--strict-transport-security-directives=max-age=60,includeSubDomains";
    let plane = ControlPlane::start_with(|_| vec![flag.to_owned()]).await?;
    let rest = plane.rest()?;
    for path in ["/", "/healthz", "/apis", "/apis/absent", MAPS] {
        let headers = rest.get(path).await?.headers;
        assert_eq!(headers["strict-transport-security"], "max-age=60; includeSubDomains", "{path}");
        assert_eq!(headers["cache-control"], "no-cache, private", "{path}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_is_served_as_yaml() {
    let (_plane, rest) = crate::write_pipeline::plane().await;
    for path in ["/api", "/apis", "/apis/apps", "/apis/apps/v1"] {
        let answer = rest.send(http::Method::GET, path, &[("accept", "application/yaml")], "").await.unwrap();
        assert_eq!(answer.headers["content-type"], "application/yaml", "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_has_no_dry_run() {
    let plane = ControlPlane::start().await.expect("starts");
    let rest = plane.rest().expect("client");
    for part in ["exec", "attach", "portforward", "proxy/"] {
        let path = format!("/api/v1/namespaces/default/pods/p/{part}?dryRun=All");
        let answer = rest.get(&path).await.expect("answers");
        assert_eq!(answer.code, 400, "{part}");
        assert_eq!(answer.json()["message"], "dryRun is not supported", "{part}");
    }
}
