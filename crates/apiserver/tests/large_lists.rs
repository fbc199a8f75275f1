//! Lists that span many pieces.

use std::io::Read as _;

use futures::{StreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use testkit::{ControlPlane, Rest};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const COUNT: usize = 600;

async fn list(rest: &Rest, accept: &str) -> Vec<u8> {
    let plain = rest.send(Method::GET, MAPS, &[("accept", accept)], "").await.expect("a list").body.to_vec();
    let gzip = rest
        .send(Method::GET, MAPS, &[("accept", accept), ("accept-encoding", "gzip")], "")
        .await
        .expect("a list");
    assert_eq!(gzip.headers["content-encoding"], "gzip");
    let mut unpacked = Vec::new();
    flate2::read::GzDecoder::new(&gzip.body[..]).read_to_end(&mut unpacked).expect("a list");
    assert!(unpacked.ends_with(&plain[plain.len() - 100..]));
    unpacked
}

#[tokio::test(flavor = "multi_thread")]
async fn every_form_of_a_large_list_is_complete() {
    let plane = ControlPlane::start().await.unwrap();
    let rest = &plane.rest().unwrap();
    let create = |number: usize| async move {
        let map = json!({"metadata": {"name": format!("m{number:04}")}, "data": {"k": "x".repeat(100), "n": number.to_string()}});
        rest.post(MAPS, &map).await.unwrap().json()["metadata"].take()
    };
    let created: Vec<Value> = stream::iter(0..COUNT).map(create).buffered(16).collect().await;
    let assert_complete = |items: &Value, metadata: &str| {
        assert!(items.as_array().unwrap().iter().map(|item| item.pointer(metadata).unwrap()).eq(&created));
    };

    for (accept, items, metadata) in [
        ("application/json", "items", "/metadata"),
        ("application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io", "items", "/metadata"),
        ("application/json;as=Table;v=v1;g=meta.k8s.io", "rows", "/object/metadata"),
    ] {
        assert_complete(
            &serde_json::from_slice::<Value>(&list(rest, accept).await).unwrap()[items],
            metadata,
        );
    }
    let omit = [(client::reflector::OMIT_MANAGED_FIELDS, "true")];
    let mut expected = created[0].clone();
    expected.as_object_mut().unwrap().remove("managedFields").unwrap();
    assert_eq!(
        rest.send(Method::GET, MAPS, &omit, "").await.unwrap().json()["items"][0]["metadata"],
        expected
    );

    let (bytes, schema) = (list(rest, "application/vnd.kubernetes.protobuf").await, resources::schema());
    let envelope = api::protobuf::open(&bytes).unwrap();
    let decoded = api::protobuf::decode(&schema, schema.find("core/v1.ConfigMapList").unwrap(), envelope.raw);
    assert_complete(&decoded.unwrap()["items"], "/metadata");

    let path = format!(
        "{MAPS}?watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"
    );
    let (mut watch, mut text) = (rest.open(Method::GET, &path, &[], "").await.unwrap(), String::new());
    while !text.contains("initial-events-end") {
        text += str::from_utf8(&watch.frame().await.unwrap().unwrap().into_data().unwrap()).unwrap();
    }
    assert_eq!(text.lines().position(|event| event.contains("BOOKMARK")), Some(COUNT));
}
