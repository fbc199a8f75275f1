//! A store that reaches its quota.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest, poll};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const QUOTA: u64 = 2 << 20;
const SIZE: usize = 200_000;

async fn start() -> Result<ControlPlane> {
    ControlPlane::start_with(|_| vec![format!("--store-quota={QUOTA}")]).await
}

fn map(name: &str, size: usize) -> Value {
    json!({"metadata": {"name": name}, "data": {"a": "x".repeat(size)}})
}

async fn usage(rest: &Rest, field: &str) -> Result<Value> {
    Ok(rest.get("/store/members").await?.json()["quota"][field].take())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_refuses_growth_restarts_and_shrinks() -> Result<()> {
    let mut plane = start().await?;
    let rest = plane.rest()?;
    let mut held = map("held", 1);
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    assert_eq!(rest.post(MAPS, &held).await?.code, 201);
    let mut created = 0;
    while usage(&rest, "used").await?.as_u64() < Some(QUOTA) {
        assert_eq!(rest.post(MAPS, &map(&format!("m{created}"), SIZE)).await?.code, 201, "below the quota");
        created += 1;
    }
    assert_eq!(usage(&rest, "largestNamespace").await?, "default");

    plane.restart().await?;
    let rest = plane.rest()?;
    let refused = rest.post(MAPS, &map("small", 1)).await?;
    assert_eq!(refused.code, 403);
    assert!(String::from_utf8_lossy(&refused.body).contains("store quota of 2 MiB"), "{refused:?}");
    let (first, held) = (format!("{MAPS}/m0"), format!("{MAPS}/held"));
    assert_eq!(rest.put(&first, &map("m0", SIZE + 1)).await?.code, 403);
    let mut same_size = map("m0", SIZE);
    same_size["data"]["a"] = json!("y".repeat(SIZE));
    assert_eq!(rest.put(&first, &same_size).await?.code, 200);

    assert_eq!(rest.post(LEASES, &json!({"metadata": {"name": "n"}})).await?.code, 201);
    let renewal = json!({"spec": {"holderIdentity": "n", "renewTime": "2026-01-01T00:00:00.000000Z"}});
    assert_eq!(rest.merge(&format!("{LEASES}/n"), &renewal).await?.code, 200);
    assert_eq!(rest.delete(&held).await?.code, 200);
    assert_eq!(rest.merge(&held, &json!({"metadata": {"finalizers": null}})).await?.code, 200);
    assert_eq!(rest.get(&held).await?.code, 404);
    assert_eq!(rest.get("/readyz").await?.code, 200);

    for name in ["m0", "m1"] {
        assert_eq!(rest.delete(&format!("{MAPS}/{name}")).await?.code, 200);
    }
    assert_eq!(rest.post(MAPS, &map("small", 1)).await?.code, 201);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_exceed_the_quota_by_one_object_at_most() -> Result<()> {
    let plane = start().await?;
    let rest = plane.rest()?;
    let maps: Vec<Value> = (0..30).map(|number| map(&format!("m{number}"), SIZE)).collect();
    let answers = try_join_all(maps.iter().map(|map| rest.post(MAPS, map))).await?;
    let count = |code| answers.iter().filter(|answer| answer.code == code).count();
    assert!(count(201) > 0 && count(201) + count(403) == maps.len());
    assert!(usage(&rest, "used").await?.as_u64() < Some(QUOTA + SIZE as u64 + 20_000));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_smallest_quota_applies_to_every_member() -> Result<()> {
    let small = start().await?;
    let large = small.join().await?;
    let rest = large.rest()?;
    poll("the other member's quota is known", Duration::from_secs(60), async || {
        ensure!(usage(&rest, "limit").await? == QUOTA);
        Ok(())
    })
    .await
}
