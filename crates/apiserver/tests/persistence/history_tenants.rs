//! The change history on a shared cluster: reused namespace names, floods, erasure and audit.

use base64::Engine as _;
use change_history::{CHANGES_PATH, ChangeList, REVISION_PATH};
use serde_json::{Value, json};
use testkit::{ControlPlane, Events, Rest, eventually};

use super::history_fixture::user;

const NAMESPACES: &str = "/api/v1/namespaces";
/// `marker` in base64, so that a Secret can hold it too.
const MARKER: &str = "bWFya2Vy";

/// Returns the revision of the write.
async fn create(rest: &Rest, collection: &str, name: &str, value: &str) -> u64 {
    let mut object = json!({"metadata": {"name": name}});
    if !value.is_empty() {
        object["data"] = json!({"key": value});
    }
    let answer = rest.post(&format!("{NAMESPACES}{collection}"), &object).await.expect("answers");
    assert_eq!(answer.code, 201, "{}", answer.json());
    answer.json()["metadata"]["resourceVersion"]
        .as_str()
        .and_then(|text| text.parse().ok())
        .expect("a revision")
}

async fn set(rest: &Rest, object: &str, value: &str) {
    let answer = rest.merge(&format!("{NAMESPACES}{object}"), &json!({"data": {"key": value}})).await;
    assert_eq!(answer.expect("answers").code, 200);
}

async fn grant(admin: &Rest, namespace: &str, name: &str) -> anyhow::Result<()> {
    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings");
    let role = json!({"kind": "ClusterRole", "name": "cluster-admin"});
    let binding =
        json!({"metadata": {"name": name}, "roleRef": role, "subjects": [{"kind": "User", "name": name}]});
    assert_eq!(admin.post(&path, &binding).await?.code, 201);
    // A consistent read returns once the authorizer sees the binding too.
    admin.get(&path).await.map(drop)
}

async fn history(rest: &Rest, query: &str) -> Value {
    let answer = rest.get(&format!("{CHANGES_PATH}?objects=true&{query}")).await.expect("answers");
    assert_eq!(answer.code, 200, "{}", answer.json());
    answer.json()
}

async fn summaries(rest: &Rest, query: &str) -> Vec<String> {
    let list: ChangeList = serde_json::from_value(history(rest, query).await).expect("a ChangeList");
    list.items.iter().rev().map(|change| format!("{} {}", change.name, change.summary())).collect()
}

fn exact(collection: &str, revision: u64) -> String {
    format!("{NAMESPACES}{collection}?resourceVersion={revision}&resourceVersionMatch=Exact")
}

/// Every way to read a collection as of `revision` must expire.
async fn assert_expired(rest: &Rest, collection: &str, revision: u64) -> anyhow::Result<()> {
    let token = json!({"v": "corten/v1", "rv": revision, "start": "a", "at": i64::MAX}).to_string();
    let token = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(token);
    for path in [
        exact(collection, revision),
        format!("{NAMESPACES}{collection}?resourceVersion={revision}&limit=5"),
        format!("{NAMESPACES}{collection}?continue={token}"),
        format!("{NAMESPACES}{collection}?resourceVersion={}&watch=true&timeoutSeconds=1", revision - 1),
    ] {
        assert_eq!(rest.get(&path).await?.code, 410, "{path}");
    }
    assert_eq!(rest.delete(&format!("{}&dryRun=All", exact(collection, revision))).await?.code, 410);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reused_namespace_name_starts_without_a_past() -> anyhow::Result<()> {
    let mut plane = ControlPlane::start().await?;
    let admin = plane.rest()?;
    create(&admin, "", "team", "").await;
    let old = create(&admin, "/team/secrets", "db", MARKER).await;
    create(&admin, "/team/configmaps", "settings", MARKER).await;
    for path in ["/team/secrets/db", "/team/configmaps/settings", "/team"] {
        assert_eq!(admin.delete(&format!("{NAMESPACES}{path}")).await?.code, 200);
    }
    let mut namespace = admin.get(&format!("{NAMESPACES}/team")).await?.json();
    namespace["spec"]["finalizers"] = json!([]);
    admin.put(&format!("{NAMESPACES}/team/finalize"), &namespace).await?;
    admin.delete(&format!("{NAMESPACES}/team")).await?;
    create(&admin, "", "team", "").await;
    grant(&admin, "team", "alice").await?;
    let new = create(&admin, "/team/configmaps", "settings", "new").await;
    set(&admin, "/team/configmaps/settings", "newer").await;
    for _ in 0..2 {
        let (admin, alice) = (plane.rest()?, Rest::new(&plane.session("alice", &[])?)?);
        let named = "namespace=team&resource=configmaps&name=settings";
        assert_eq!(summaries(&alice, named).await, ["settings created", "settings data.key: new -> newer"]);
        for query in ["", "&people=true", "&resource=secrets&name=db", &format!("&maxRevision={}", old + 1)] {
            let page = history(&alice, &format!("namespace=team{query}")).await.to_string();
            assert!(!page.contains(MARKER) && !page.contains("\"db\""), "{query}: {page}");
        }
        assert_expired(&alice, "/team/secrets", old).await?;
        assert_eq!(
            alice.get(&exact("/team/configmaps", new)).await?.json()["items"][0]["data"]["key"],
            "new"
        );
        let watch = format!("{NAMESPACES}/team/configmaps?watch=true&resourceVersion={new}");
        Events::open(&alice, &watch).await.expect("MODIFIED", "settings").await;
        assert_eq!(summaries(&admin, named).await.len(), 4);
        assert_eq!(admin.get(&exact("/team/secrets", old)).await?.json()["items"][0]["data"]["key"], MARKER);
        plane.restart().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erased_past_stays_erased() -> anyhow::Result<()> {
    let mut plane = ControlPlane::start().await?;
    let admin = plane.rest()?;
    grant(&admin, "default", "alice").await?;
    create(&admin, "/default/configmaps", "kept-too", "old").await;
    let leaked = create(&admin, "/default/configmaps", "kept", MARKER).await;
    create(&admin, "/default/configmaps", "gone", MARKER).await;
    set(&admin, "/default/configmaps/kept", "safe").await;
    admin.delete(&format!("{NAMESPACES}/default/configmaps/gone")).await?;

    let erase = |rest: &str| format!("{CHANGES_PATH}?namespace=default&resource=configmaps{rest}");
    assert_eq!(Rest::new(&plane.session("alice", &[])?)?.delete(&erase("&name=kept")).await?.code, 403);
    for query in ["", "&name=kept&dryRun=All", "&name=kept&maxRevision=1"] {
        assert_eq!(admin.delete(&erase(query)).await?.code, 400, "{query}");
    }
    for (name, exists, found) in [("kept", true, true), ("gone", false, true), ("typo", false, false)] {
        let answer = admin.delete(&erase(&format!("&name={name}"))).await?.json();
        assert_eq!((&answer["exists"], &answer["found"]), (&json!(exists), &json!(found)), "{answer}");
    }
    set(&admin, "/default/configmaps/kept", "later").await;
    for _ in 0..2 {
        let admin = plane.rest()?;
        let query = "namespace=default&resource=configmaps";
        assert_eq!(summaries(&admin, query).await, ["kept-too created", "kept data.key: safe -> later"]);
        for query in ["", "people=true", &format!("{query}&name=kept"), &format!("{query}&name=gone")] {
            let page = history(&admin, query).await.to_string();
            assert!(!page.contains(MARKER) && page.contains("was erased"), "{query}: {page}");
            assert!(!page.contains("typo"), "{query}: {page}");
        }
        assert_expired(&admin, "/default/configmaps", leaked).await?;
        let other =
            format!("{}&fieldSelector=metadata.name%3Dkept-too", exact("/default/configmaps", leaked));
        assert_eq!(admin.get(&other).await?.json()["items"][0]["data"]["key"], "old");
        plane.restart().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_by_people_evicts_only_its_own_changes() -> anyhow::Result<()> {
    // An archive of 256 KiB.
    let flags = ["--history=1", "--history-max-size=1Mi"].map(str::to_owned);
    let mut plane = ControlPlane::start_with(|_| flags.to_vec()).await?;
    let admin = plane.rest()?;
    create(&admin, "", "loud", "").await;
    create(&admin, "/default/configmaps", "settings", "old").await;
    admin.delete(&format!("{NAMESPACES}/default/configmaps/settings")).await?;
    let mut last = 0;
    for name in ["a", "b", "c", "d", "e", "f"] {
        last = create(&user(&plane, name), "/loud/configmaps", name, &"x".repeat(55_000)).await;
    }
    let oldest = async || admin.get(REVISION_PATH).await.expect("answers").json()["oldestRevision"].as_u64();
    eventually("the revisions are compacted", || async { oldest().await >= Some(last) }).await?;
    plane.restart().await?;
    let (admin, loud) = (plane.rest()?, "namespace=loud&resource=configmaps");
    eventually("the oldest are evicted", || async { summaries(&admin, loud).await.len() == 4 }).await?;
    let (loud, quiet) =
        (history(&admin, loud).await, history(&admin, "namespace=default&resource=configmaps").await);
    assert_eq!(quiet["items"][0]["before"]["data"]["key"], "old");
    assert!(quiet["warnings"].is_null(), "{quiet}");
    assert!(loud["warnings"].to_string().contains("namespace loud had the largest share"));
    let deleted = quiet["items"][0]["time"].as_str();
    assert!(quiet["reach"]["peopleSince"].as_str().is_some_and(|since| Some(since) <= deleted), "{quiet}");
    assert!(loud["reach"]["peopleSince"].as_str() > deleted);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_revisions_leaves_other_namespaces_their_recent_past() -> anyhow::Result<()> {
    let mut plane = ControlPlane::start_with(|_| vec!["--history-max-size=16Mi".to_owned()]).await?;
    let operator = user(&plane, "system:serviceaccount:loud:operator");
    create(&operator, "", "loud", "").await;
    create(&operator, "/default/secrets", "changed", MARKER).await;
    create(&operator, "/default/secrets", "deleted", MARKER).await;
    let before = create(&operator, "/default/secrets", "untouched", MARKER).await;
    set(&operator, "/default/secrets/changed", "bmV3").await;
    operator.delete(&format!("{NAMESPACES}/default/secrets/deleted")).await?;
    create(&operator, "/default/secrets", "added", MARKER).await;
    let flooded = create(&operator, "/loud/configmaps", "c", "").await;
    let (query, listed) = ("namespace=default&resource=secrets", exact("/default/secrets", before));
    let (changes, secrets) = (history(&operator, query).await, operator.get(&listed).await?.json());
    assert_eq!(secrets["items"].as_array().map(Vec::len), Some(3));

    let mut turn = 0;
    while operator.get(REVISION_PATH).await?.json()["oldestRevision"].as_u64() <= Some(flooded) {
        turn += 1;
        assert!(turn < 5_000, "the flood is never compacted");
        set(&operator, "/loud/configmaps/c", &format!("{turn}{}", "x".repeat(40_000))).await;
    }
    for _ in 0..2 {
        let admin = plane.rest()?;
        let page = history(&admin, query).await;
        assert_eq!(page["items"], changes["items"]);
        let (first, last) = (changes["items"][5]["time"].as_str(), changes["items"][0]["time"].as_str());
        assert!(page["reach"]["allSince"].as_str().is_some_and(|since| Some(since) <= first), "{page}");
        assert_eq!(admin.get(&listed).await?.json()["items"], secrets["items"]);
        let token = admin.get(&format!("{listed}&limit=2")).await?.json()["metadata"]["continue"].clone();
        let rest = format!("{NAMESPACES}/default/secrets?continue={}", token.as_str().expect("a token"));
        assert_eq!(admin.get(&rest).await?.json()["items"], json!([secrets["items"][2]]));
        let at = admin.get(&format!("{REVISION_PATH}?time={}", last.expect("a time"))).await?.json();
        assert!(at["revision"].as_u64() >= changes["items"][0]["revision"].as_u64(), "{at}");

        assert_eq!(admin.get(&exact("/loud/configmaps", flooded)).await?.code, 410);
        assert!(history(&admin, "namespace=loud&limit=1").await["reach"]["allSince"].as_str() > last);
        plane.restart().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_is_audited_as_a_read_of_its_resources() -> anyhow::Result<()> {
    let plane = ControlPlane::start_with(|folder| {
        let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], rules: [
            {level: Metadata, namespaces: [default], resources: [{group: '', resources: [configmaps]}]}]}";
        std::fs::write(folder.join("policy.yaml"), policy).expect("writes");
        vec![
            format!("--audit-policy-file={}/policy.yaml", folder.display()),
            format!("--audit-log-path={}/audit.log", folder.display()),
        ]
    })
    .await?;
    let (admin, jane) = (plane.rest()?, Rest::new(&plane.session("jane", &[])?)?);
    let all = format!("{CHANGES_PATH}?namespace=default");
    let named = format!("{all}&resource=configmaps&name=app");
    for rest in [&admin, &jane] {
        for path in [&named, &all, &format!("{all}&resource=pods")] {
            rest.get(path).await?;
        }
    }
    admin.delete(&named).await?;
    let log = std::fs::read_to_string(plane.folder().join("audit.log"))?;
    let rows: Vec<Value> = log
        .lines()
        .map(|line| {
            let event: Value = serde_json::from_str(line).expect("an event");
            let (object, decision) =
                (&event["objectRef"], &event["annotations"]["authorization.k8s.io/decision"]);
            json!([event["verb"], object["resource"], object["name"], object["subresource"], decision])
        })
        .collect();
    let expected = json!([
        ["list", "configmaps", "app", null, "allow"],
        ["list", "*", null, null, "allow"],
        ["list", "configmaps", "app", null, "forbid"],
        ["list", "*", null, null, "forbid"],
        ["delete", "configmaps", "app", "history", "allow"],
    ]);
    assert_eq!(json!(rows), expected);
    Ok(())
}
