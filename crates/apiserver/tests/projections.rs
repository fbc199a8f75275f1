//! Lists and watches that name their fields in the gRPC metadata `corten-fields`.

use std::time::Duration;

use anyhow::{Context as _, Result};
use api::types::core::v1::{ConfigMap, Service};
use client::field_set::FIELDS_METADATA;
use client::verbs::target;
use client::{Client, Informer, Scope, Subscription};
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};
use tokio::time::timeout;
use tonic::codec::CompressionEncoding;
use tonic::{Request, Streaming};
use wire::objects::watch_event::Type;
use wire::objects::{ListRequest, WatchBatch, WatchRequest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const FIELDS: &str = "data.read";
const SELECTOR: &str = "set=in";
const DEADLINE: Duration = Duration::from_secs(30);

/// The type, revision and `data` of an event.
type Event = (Type, u64, Value);

fn with_fields<T>(message: T, fields: &str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FIELDS_METADATA, fields.parse().expect("ASCII"));
    request
}

fn list_request() -> ListRequest {
    let target = Some(target::<ConfigMap>("default", ""));
    ListRequest { target, label_selector: SELECTOR.to_owned(), ..ListRequest::default() }
}

fn watch_request(resource_version: String) -> WatchRequest {
    let ListRequest { target, label_selector, .. } = list_request();
    WatchRequest { target, label_selector, resource_version, ..WatchRequest::default() }
}

async fn watch(client: &Client, request: WatchRequest) -> Result<Streaming<WatchBatch>> {
    Ok(client.objects().watch(with_fields(request, FIELDS)).await?.into_inner())
}

async fn next(stream: &mut Streaming<WatchBatch>) -> Result<Vec<Event>> {
    let batch = timeout(DEADLINE, stream.message()).await??.context("the watch ended")?;
    let mut events = Vec::new();
    for event in batch.events {
        let object: Value = serde_json::from_slice(&event.json)?;
        events.push((event.r#type(), event.revision, object["data"].clone()));
    }
    Ok(events)
}

fn revision(object: &Value) -> Result<u64> {
    Ok(object["metadata"]["resourceVersion"].as_str().context("no resource version")?.parse()?)
}

async fn create(rest: &Rest) -> Result<u64> {
    let map =
        json!({"metadata": {"name": "a", "labels": {"set": "in"}}, "data": {"read": "1", "other": "1"}});
    revision(&rest.post(MAPS, &map).await?.json())
}

async fn patch(rest: &Rest, patch: Value) -> Result<u64> {
    revision(&rest.merge(&format!("{MAPS}/a"), &patch).await?.json())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_only_the_fields_and_rest_ignores_them() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    let created = create(&rest).await?;
    let whole = rest.send(http::Method::GET, MAPS, &[(FIELDS_METADATA, FIELDS)], "").await?.json();
    let items = whole["items"].as_array().context("no items")?;
    let whole = items.iter().find(|map| map["metadata"]["name"] == "a").context("not listed")?;
    assert_eq!(whole["data"], json!({"read": "1", "other": "1"}));

    let mut pages = client.objects().list(with_fields(list_request(), FIELDS)).await?.into_inner();
    let page = pages.message().await?.context("no page")?;
    let metadata = json!({
        "name": "a", "namespace": "default", "uid": whole["metadata"]["uid"],
        "resourceVersion": created.to_string(),
    });
    let expected =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"read": "1"}});
    assert_eq!(serde_json::from_slice::<Value>(&page.items[0])?, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_skips_other_fields_and_follows_its_selector() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    let created = create(&rest).await?;
    let mut stream = watch(&client, watch_request(String::new())).await?;
    assert_eq!(next(&mut stream).await?, [(Type::Added, created, json!({"read": "1"}))]);
    let mut expected = Vec::new();
    for (step, (change, kind)) in [
        (json!({"data": {"read": "2"}}), Type::Modified),
        (json!({"metadata": {"labels": {"set": "out"}}}), Type::Deleted),
        (json!({"metadata": {"labels": {"set": "in"}}}), Type::Added),
    ]
    .into_iter()
    .enumerate()
    {
        patch(&rest, json!({"data": {"other": format!("step {step}")}})).await?;
        let event = (kind, patch(&rest, change).await?, json!({"read": "2"}));
        assert_eq!(next(&mut stream).await?, std::slice::from_ref(&event));
        expected.push(event);
    }

    drop(stream);
    let mut resumed = watch(&client, watch_request(created.to_string())).await?;
    let mut replayed = Vec::new();
    while replayed.len() < expected.len() {
        replayed.extend(next(&mut resumed).await?);
    }
    assert_eq!(replayed, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bookmark_passes_skipped_events_and_a_watch_resumes_from_it() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    let created = create(&rest).await?;
    let skipped = patch(&rest, json!({"data": {"other": "2"}})).await?;
    // The last bookmark precedes the timeout.
    let request =
        WatchRequest { allow_bookmarks: true, timeout_seconds: 4, ..watch_request(created.to_string()) };
    let (kind, bookmark, _) = next(&mut watch(&client, request).await?).await?.remove(0);
    assert!(kind == Type::Bookmark && bookmark >= skipped, "{kind:?} at {bookmark}");

    let changed = patch(&rest, json!({"data": {"read": "2"}})).await?;
    let mut resumed = watch(&client, watch_request(bookmark.to_string())).await?;
    assert_eq!(next(&mut resumed).await?, [(Type::Modified, changed, json!({"read": "2"}))]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_informer_caches_the_fields_of_its_subscription() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    create(&rest).await?;
    let subscription = Subscription::of::<ConfigMap>(Scope::default()).fields(&[FIELDS]);
    let informer = Informer::<ConfigMap>::empty(Vec::new()).subscribe_to(&client, &subscription);
    timeout(DEADLINE, informer.synced()).await?;
    let changed = patch(&rest, json!({"data": {"read": "2"}})).await?;
    timeout(DEADLINE, informer.reached(changed)).await?;
    let cached = informer.get("default", "a").context("not cached")?;
    assert_eq!((json!(cached.data), &cached.metadata.labels), (json!({"read": "2"}), &None));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_permission_or_with_invalid_fields_are_refused() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (admin, stranger) = (plane.admin()?, Client::new(&plane.session("stranger", &[])?, "test")?);
    // The stranger asks for a feed that exists already.
    let _shared = watch(&admin, watch_request(String::new())).await?;
    let too_long = "a".repeat(3000);
    for (client, fields, code, text) in [
        (&stranger, FIELDS, 403, "forbidden"),
        (&admin, "data..read", 400, "is not a field path"),
        (&admin, "a.b.c.d.e.f.g.h.i", 400, "segments"),
        (&admin, too_long.as_str(), 400, "longer than"),
    ] {
        let listed = client.objects().list(with_fields(list_request(), fields)).await.err();
        let watched = client.objects().watch(with_fields(watch_request(String::new()), fields)).await.err();
        for refusal in [listed, watched] {
            let status = client::of_grpc(&refusal.context("not refused")?);
            assert!(status.code == code && status.message.contains(text), "{status:?}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_watchers_get_the_same_event_with_or_without_compression() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    let created = create(&rest).await?;
    let mut streams = Vec::new();
    for _ in 0..20 {
        let mut objects = client.objects().accept_compressed(CompressionEncoding::Gzip);
        let response = objects.watch(with_fields(watch_request(created.to_string()), FIELDS)).await?;
        assert!(response.metadata().contains_key("grpc-encoding"));
        streams.push(response.into_inner());
        streams.push(watch(&client, watch_request(created.to_string())).await?);
    }
    let data = json!({"read": "x".repeat(4000)});
    let changed = patch(&rest, json!({"data": data})).await?;
    for stream in &mut streams {
        assert_eq!(next(stream).await?, [(Type::Modified, changed, data.clone())]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_with_too_many_field_lists_gets_whole_objects() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let (client, rest) = (plane.admin()?, plane.rest()?);
    let created = create(&rest).await?;
    let mut others = Vec::new();
    for number in 0..32 {
        let request = with_fields(watch_request(String::new()), &format!("data.f{number}"));
        others.push(client.objects().watch(request).await?);
    }
    let mut stream = watch(&client, watch_request(String::new())).await?;
    assert_eq!(next(&mut stream).await?, [(Type::Added, created, json!({"read": "1", "other": "1"}))]);
    drop(others);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_each_service_once_although_its_pods_interrupt_the_pause() -> Result<()> {
    const NAMESPACE: &str = "/api/v1/namespaces/default";
    let plane = ControlPlane::start().await?;
    let (node, rest) =
        (Client::new(&plane.session("system:node:w", &["system:nodes"])?, "test")?, plane.rest()?);
    rest.post(&format!("{NAMESPACE}/serviceaccounts"), &json!({"metadata": {"name": "default"}})).await?;
    let from = create(&rest).await?;
    let mut streams = Vec::new();
    // So many make the feed pause.
    for _ in 0..100 {
        let request =
            WatchRequest { target: Some(target::<Service>("", "")), ..watch_request(from.to_string()) };
        streams.push(node.objects().watch(with_fields(request, "spec.type")).await?.into_inner());
    }
    let mut expected = Vec::new();
    for name in ["a", "b", "c"] {
        let spec = json!({"type": "ExternalName", "externalName": "example.com"});
        let service = json!({"metadata": {"name": name, "labels": {"set": "in"}}, "spec": spec});
        let created = revision(&rest.post(&format!("{NAMESPACE}/services"), &service).await?.json())?;
        expected.push((Type::Added, created, Value::Null));
        let spec = json!({"nodeName": "w", "containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"metadata": {"name": name}, "spec": spec});
        revision(&rest.post(&format!("{NAMESPACE}/pods"), &pod).await?.json())?;
    }
    for stream in &mut streams {
        let mut events = Vec::new();
        while events.len() < expected.len() {
            events.extend(next(stream).await?);
        }
        assert_eq!(events, expected);
    }
    Ok(())
}
