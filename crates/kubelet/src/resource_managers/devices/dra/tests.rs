//! Claims of pods, with drivers that are there and that are not.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use http::Uri;
use serde_json::{Value, json};
use tonic::transport::Channel;
use wire::plugins::health::dra_resource_health_server::{DraResourceHealth, DraResourceHealthServer};
use wire::plugins::health::{DeviceHealth, DeviceIdentifier, NodeWatchResourcesResponse};

use super::driver::in_version;
use super::*;

fn pod(status: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "uid": "u"}, "status": status, "spec": {"resourceClaims": [
        {"name": "own", "resourceClaimName": "shared"}, {"name": "made", "resourceClaimTemplateName": "t"}]}}))
    .expect("a pod")
}

#[test]
fn claims_have_objects() {
    let none = pod(json!({}));
    assert_eq!(object_of(&none, "own"), Ok(Some("shared".to_owned())));
    assert!(object_of(&none, "made").is_err() && object_of(&none, "other").is_err());
    let made = pod(json!({"resourceClaimStatuses": [{"name": "made", "resourceClaimName": "p-made-x"}]}));
    assert_eq!(object_of(&made, "made"), Ok(Some("p-made-x".to_owned())));
    assert_eq!(object_of(&pod(json!({"resourceClaimStatuses": [{"name": "made"}]})), "made"), Ok(None));
}

#[test]
fn devices_stand_for_extended_resources() {
    let mapping = |container: &str, resource: &str, request: &str| json!({"containerName": container, "resourceName": resource, "requestName": request});
    let mappings =
        [mapping("c", "x.io/gpu", "r0"), mapping("c", "x.io/nic", "r1"), mapping("d", "x.io/gpu", "r2")];
    let status = json!({"resourceClaimName": "p-extended-x", "requestMappings": mappings});
    let pod = pod(json!({"extendedResourceClaimStatus": status}));
    assert_eq!(names(&pod), ["own", "made", EXTENDED]);
    assert_eq!(object_of(&pod, EXTENDED), Ok(Some("p-extended-x".to_owned())));
    let container = json!({"name": "c", "resources": {
        "claims": [{"name": "own"}], "requests": {"x.io/gpu": "2", "x.io/nic": "0"}}});
    let used = used_by(&pod, &serde_json::from_value(container).expect("a container"));
    assert_eq!(json!(used), json!([{"name": "own"}, {"name": EXTENDED, "request": "r0"}]));
}

#[test]
fn only_who_has_a_claim_uses_it() {
    let claim = |uid: &str, allocation: Value| -> ResourceClaim {
        serde_json::from_value(json!({"metadata": {"name": "c"}, "spec": {}, "status": {
            "reservedFor": [{"resource": "pods", "name": "p", "uid": uid}], "allocation": allocation}}))
        .expect("a claim")
    };
    let results =
        json!({"devices": {"results": [{"driver": "d", "pool": "p", "device": "x", "request": "r"}]}});
    let one = pod(json!({}));
    assert_eq!(drivers_of(&claim("u", results.clone()), &one), Ok(["d".to_owned()].into()));
    assert!(drivers_of(&claim("other", results), &one).is_err());
    assert!(drivers_of(&claim("u", Value::Null), &one).is_err());
}

#[tokio::test]
async fn devices_of_drivers_that_stay_away_are_withdrawn() {
    let root = tempfile::tempdir().expect("temp dir");
    let cluster = Arc::new(crate::cluster::fake::Objects::default());
    let slice = |name: &str, driver: &str, node: &str| {
        cluster.put(
            "resourceslices",
            json!({"metadata": {"name": name}, "spec": {"driver": driver, "nodeName": node}}),
        );
    };
    slice("gone", "e", "n");
    slice("here", "d", "n");
    slice("elsewhere", "e", "m");
    let claims = DraManager::new(root.path(), "n", Arc::clone(&cluster) as Arc<dyn Cluster>);
    let driver = || Driver {
        channel: Channel::from_static("http://127.0.0.1:1").connect_lazy(),
        version: VERSIONS[0],
    };
    claims.drivers.write().insert("d".to_owned(), driver());
    let patience = Duration::from_millis(20);
    let tidying = daemon::tasks::spawn("tidy", Arc::clone(&claims).withdraw_absent(patience));
    let is_there = |name: &str| cluster.find("resourceslices", "", name).is_some();
    let withdrawn = async |name: &str| {
        let waiting = async {
            while is_there(name) {
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), waiting).await.expect(name);
    };
    withdrawn("gone").await;
    assert!(is_there("here") && is_there("elsewhere"));
    claims.deregister("d".to_owned()).await;
    withdrawn("here").await;
    assert!(is_there("elsewhere"));
    tidying.abort();
}

#[tokio::test]
async fn a_new_claim_waits_until_the_one_of_its_name_is_given_back() {
    let root = tempfile::tempdir().expect("temp dir");
    let cluster = Arc::new(crate::cluster::fake::Objects::default());
    let claims = DraManager::new(root.path(), "n", Arc::clone(&cluster) as Arc<dyn Cluster>);
    let status = json!({"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}], "allocation": {}});
    cluster.put(
        "resourceclaims",
        json!({"metadata": {"name": "c", "namespace": "ns", "uid": "new"}, "spec": {}, "status": status}),
    );
    let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": [], "resourceClaims": [{"name": "own", "resourceClaimName": "c"}]}}))
    .expect("a pod");
    let (namespace, claim) = ("ns".to_owned(), "c".to_owned());
    let old = Prepared { namespace, claim, uid: "old".to_owned(), ..Prepared::default() };
    claims.write("before", &[old]).expect("written");
    let why = claims.prepare(&pod).await.expect_err("it waits");
    assert_eq!(why, "old ResourceClaim with same name c and different UID old still exists");
    claims.release("before").await.expect("it has no driver");
    claims.prepare(&pod).await.expect("it has no driver");
}

#[test]
fn methods_by_version() {
    let method = Uri::from_static("/k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin/NodePrepareResources");
    assert_eq!(in_version(&method, VERSIONS[0]), method);
    assert_eq!(
        in_version(&method, VERSIONS[1]),
        "/k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin/NodePrepareResources"
    );
}

/// Says of its only device what the test wants.
struct Driven(watch::Receiver<wire::plugins::health::HealthStatus>);

#[tonic::async_trait]
impl DraResourceHealth for Driven {
    type NodeWatchResourcesStream = BoxStream<'static, Result<NodeWatchResourcesResponse, tonic::Status>>;

    async fn node_watch_resources(
        &self,
        _: tonic::Request<wire::plugins::health::NodeWatchResourcesRequest>,
    ) -> Result<tonic::Response<Self::NodeWatchResourcesStream>, tonic::Status> {
        let said = tokio_stream::wrappers::WatchStream::new(self.0.clone()).map(|health| {
            let device = DeviceIdentifier { pool_name: "p".to_owned(), device_name: "x".to_owned() };
            let device =
                DeviceHealth { device: Some(device), health: health.into(), ..DeviceHealth::default() };
            Ok(NodeWatchResourcesResponse { devices: vec![device] })
        });
        Ok(tonic::Response::new(said.boxed()))
    }
}

#[tokio::test]
async fn a_driver_says_how_its_devices_are() {
    use wire::plugins::health::HealthStatus::{Healthy, Unhealthy};
    let root = tempfile::tempdir().expect("temp dir");
    let claims = DraManager::new(root.path(), "n", Arc::new(crate::cluster::standalone::Standalone));
    let device = |driver: &str, device: &str, request: &str, names: &[&str]| Assigned {
        requests: [request.to_owned()].into(),
        driver: driver.to_owned(),
        pool: "p".to_owned(),
        device: device.to_owned(),
        share: None,
        names: names.iter().map(|name| (*name).to_owned()).collect(),
    };
    let assigned = vec![
        device("d", "x", "a", &["d/x=1"]),
        device("d", "x", "a", &["d/x=1"]),
        device("e", "y", "b", &[]),
    ];
    let prepared = Prepared { name: "own".to_owned(), assigned, ..Prepared::default() };
    claims.write("u", &[prepared]).expect("written");
    let container: Container = serde_json::from_value(json!({"name": "c", "resources": {"claims": [
        {"name": "own"}, {"name": "own", "request": "a/first"}, {"name": "own", "request": "none"}]}}))
    .expect("a container");
    let pod = pod(json!({}));
    let told = || serde_json::to_value(claims.health(&pod, &container)).expect("a status");
    let expected = |health: &str| {
        let first = json!({"resourceID": "d/x=1", "health": health});
        json!([
            {"name": "claim:own", "resources": [first, {"resourceID": "e/p/y", "health": "Unknown"}]},
            {"name": "claim:own/a/first", "resources": [first]},
        ])
    };
    assert_eq!(told(), expected("Unknown"));

    let (says, said) = watch::channel(Healthy);
    let endpoint = root.path().join("d.sock");
    let (socket, server) = (endpoint.clone(), DraResourceHealthServer::new(Driven(said)));
    let serving =
        daemon::tasks::spawn("driver", async move { crate::plugin_manager::serve(&socket, server).await });
    while !endpoint.exists() {
        tokio::task::yield_now().await;
    }
    let mut news = claims.news();
    let versions = vec![VERSIONS[0].to_owned()];
    claims.register(Plugin { name: "d".to_owned(), endpoint, versions }).await.expect("registered");
    for (health, name) in [(Healthy, "Healthy"), (Unhealthy, "Unhealthy")] {
        says.send_replace(health);
        while told() != expected(name) {
            news.changed().await.expect("more news");
        }
    }
    claims.deregister("d".to_owned()).await;
    assert_eq!(told(), expected("Unknown"));
    serving.abort();
}

#[test]
fn devices_by_request() {
    let set = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
    let devices = [("a".to_owned(), set(&["x=1"])), ("b".to_owned(), set(&["x=1", "x=2"]))].into();
    let prepared = Prepared { devices, ..Prepared::default() };
    assert_eq!(devices_for(&prepared, "a"), set(&["x=1"]));
    assert_eq!(devices_for(&prepared, ""), set(&["x=1", "x=2"]));
}

#[test]
fn a_device_without_request_names_serves_all_requests() {
    let device = Assigned { names: vec!["x=1".to_owned()], ..Assigned::default() };
    assert!(device.serves(Some("a")));
    let prepared = Prepared { assigned: vec![device], ..Prepared::default() };
    for request in ["", "a"] {
        assert_eq!(devices_for(&prepared, request), BTreeSet::from(["x=1".to_owned()]), "{request:?}");
    }
}
