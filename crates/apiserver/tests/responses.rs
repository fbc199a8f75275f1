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
