//! The shape of responses: field order, transforms and headers.

use anyhow::Result;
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
