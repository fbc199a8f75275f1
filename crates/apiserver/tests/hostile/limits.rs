//! The limits of docs/limits.md, each at its value and just beyond it.

use anyhow::Result;
use http::Method;
use serde_json::{Value, json};
use testkit::{Answer, ControlPlane, Rest};

use super::{JSON, MAPS};

async fn patch(rest: &Rest, path: &str, media: &str, body: String) -> Result<Answer> {
    rest.send(Method::PATCH, path, &[("content-type", format!("application/{media}").as_str())], body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_of_bodies_and_objects() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    for (length, code) in [(3 << 20, 201), ((3 << 20) + 1, 413)] {
        let mut body = br#"{"metadata":{"name":"padded"}}"#.to_vec();
        body.resize(length, b' ');
        assert_eq!(rest.send(Method::POST, MAPS, &JSON, body).await?.code, code, "{length}");
    }
    // The limit includes the metadata that the server adds, and the key.
    for (length, code) in [((3 << 19) - 4096, 201), (3 << 19, 413)] {
        let data = json!({"text": "x".repeat(length)});
        let revision = json!({"metadata": {"generateName": "r"}, "revision": 1, "data": data});
        let answer = rest.post("/apis/apps/v1/namespaces/default/controllerrevisions", &revision).await?;
        assert_eq!(answer.code, code, "{length}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nesting_of_bodies() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    let body = |depth: usize| {
        let nested = "[".repeat(depth - 1) + &"]".repeat(depth - 1);
        format!(r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"n"}},"unknown":{nested}}}"#)
    };
    for (media, prefix) in [("application/json", ""), ("application/yaml", "---\n")] {
        for (depth, code) in [(127, 201), (128, 400)] {
            let (path, body) = (format!("{MAPS}?dryRun=All"), format!("{prefix}{}", body(depth)));
            let answer = rest.send(Method::POST, &path, &[("content-type", media)], body).await?;
            assert_eq!(answer.code, code, "{media}, {depth}");
        }
    }
    for (depth, reason) in [(127, "field not declared in schema"), (128, "line 1: exceeded max depth of 127")]
    {
        let answer =
            patch(&rest, &format!("{MAPS}/n?fieldManager=m"), "apply-patch+yaml", body(depth)).await?;
        assert!(answer.json()["message"].to_string().contains(reason), "{}", answer.json());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_and_copies_of_json_patches() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    // With its quotes, 24 copies of the first are 3 MiB.
    let data = json!({"fits": "x".repeat((128 << 10) - 2), "over": "x".repeat((128 << 10) - 1)});
    assert_eq!(rest.post(MAPS, &json!({"metadata": {"name": "m"}, "data": data})).await?.code, 201);
    let test = json!({"op": "test", "path": "/kind", "value": "ConfigMap"});
    let copy = |key: &str| json!({"op": "copy", "from": format!("/data/{key}"), "path": "/data/copy"});
    for (operation, times, code) in
        [(&test, 10_000, 200), (&test, 10_001, 413), (&copy("fits"), 24, 200), (&copy("over"), 24, 422)]
    {
        let body = Value::Array(vec![operation.clone(); times]).to_string();
        let answer = patch(&rest, &format!("{MAPS}/m?dryRun=All"), "json-patch+json", body).await?;
        assert_eq!(answer.code, code, "{times} times {operation}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_and_quantities() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    for (time, code) in [
        ("0000-01-01T00:00:59.000000+00:01", 400),
        ("0000-01-01T00:00:00.000000Z", 201),
        ("9999-12-30T22:00:00.000000Z", 201),
        ("9999-12-30T22:00:01.000000Z", 400),
    ] {
        let lease = json!({"metadata": {"name": "l"}, "spec": {"renewTime": time}});
        let answer =
            rest.post("/apis/coordination.k8s.io/v1/namespaces/default/leases?dryRun=All", &lease).await?;
        assert_eq!(answer.code, code, "{time}");
    }
    let largest = i64::MAX.unsigned_abs();
    for (given, stored) in [(largest - 1, largest - 1), (largest, largest), (largest + 1, largest)] {
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"memory": given.to_string()}}});
        let answer = rest.post("/api/v1/namespaces/default/resourcequotas?dryRun=All", &quota).await?;
        assert_eq!(answer.json()["spec"]["hard"]["memory"], stored.to_string());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_fields_and_errors_in_a_response() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    assert_eq!(rest.post(MAPS, &json!({"metadata": {"name": "m"}})).await?.code, 201);
    for (fields, warnings) in [(100, 100), (101, 100)] {
        let mut object: Value = (0..fields).map(|number| (format!("f{number}"), 1)).collect();
        let patched = rest.merge(&format!("{MAPS}/m"), &object).await?;
        object["metadata"] = json!({"generateName": "w"});
        for answer in [patched, rest.post(MAPS, &object).await?] {
            assert_eq!(answer.headers.get_all("warning").iter().count(), warnings, "{fields}");
        }
    }
    for (keys, ending) in [(1000, "]"), (1001, "] and 1 more")] {
        let data: Value = (0..keys).map(|number| (format!("not/valid{number}"), "")).collect();
        let status = rest.post(MAPS, &json!({"metadata": {"name": "e"}, "data": data})).await?.json();
        assert_eq!(status["details"]["causes"].as_array().map(Vec::len), Some(1000));
        assert!(status["message"].as_str().is_some_and(|message| message.ends_with(ending)), "{keys}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_large_write_ends_at_its_timeout_and_changes_nothing() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    assert_eq!(rest.post(MAPS, &json!({"metadata": {"name": "m"}})).await?.code, 201);
    let data: Value = (0..20_000).map(|number| (format!("k{number}"), "")).collect();
    let body = json!({"data": data});
    for (timeout, code, keys) in [("10ms", 504, None), ("60s", 200, Some(20_000))] {
        assert_eq!(rest.merge(&format!("{MAPS}/m?timeout={timeout}"), &body).await?.code, code);
        let stored = rest.get(&format!("{MAPS}/m")).await?.json();
        assert_eq!(stored["data"].as_object().map(|data| data.len()), keys);
    }
    Ok(())
}
