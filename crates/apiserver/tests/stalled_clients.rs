//! Clients that stop reading.

use std::time::Duration;

use anyhow::{Result, ensure};
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::json;
use testkit::{ControlPlane, Rest, poll};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Together they exceed the window of the client's stream, which is 2 MiB, and the server's buffer.
const COUNT: usize = 8;

async fn closed_responses(rest: &Rest) -> Result<u64> {
    let metrics = rest.get("/metrics").await?.body;
    let series = r#"stalled_responses_closed_total{reason="timeout"} "#;
    let count = str::from_utf8(&metrics)?.lines().find_map(|line| line.strip_prefix(series));
    Ok(count.map_or(Ok(0), str::parse::<u64>)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_watch_is_reset_and_its_connection_goes_on() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let rest = plane.rest()?;
    for number in 0..COUNT {
        let map = json!({"metadata": {"name": format!("m{number}")}, "data": {"a": "x".repeat(500_000)}});
        assert_eq!(rest.post(MAPS, &map).await?.code, 201);
    }
    let sibling = format!("{MAPS}?watch=1&fieldSelector=metadata.name%3Dlater");
    let mut sibling = rest.open(Method::GET, &sibling, &[], "").await?;
    let before = closed_responses(&rest).await?;
    let unread = rest.open(Method::GET, &format!("{MAPS}?watch=1&timeoutSeconds=3"), &[], "").await?;
    poll("the watch is closed", Duration::from_secs(60), async || {
        ensure!(closed_responses(&rest).await? > before);
        Ok(())
    })
    .await?;
    assert!(unread.into_body().collect().await.is_err(), "the client learns that events are missing");

    assert_eq!(rest.post(MAPS, &json!({"metadata": {"name": "later"}})).await?.code, 201);
    assert!(sibling.frame().await.is_some_and(|frame| frame.is_ok()));
    let yaml = rest.send(Method::GET, MAPS, &[("accept", "application/yaml")], "").await?;
    assert_eq!(str::from_utf8(&yaml.body)?.matches("\n- ").count(), COUNT + 1);
    Ok(())
}
