//! NodePrepareResources and NodeUnprepareResources calls that fail or are interrupted.

use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;
use tonic::{Request, Response, Status};
use wire::plugins::claims::dra_plugin_server::{DraPlugin, DraPluginServer};

use super::*;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reply {
    #[default]
    Success,
    NoResult,
    Never,
}

/// A DRA driver for the claim with the UID `c1`.
#[derive(Default)]
struct FakeDriver {
    reply: Mutex<Reply>,
    calls: Mutex<Vec<&'static str>>,
    hangs: Notify,
}

impl FakeDriver {
    /// Records a call, and returns the UID to put into the response.
    async fn handle(&self, method: &'static str) -> Option<String> {
        self.calls.lock().push(method);
        let reply = *self.reply.lock();
        if reply == Reply::Never {
            self.hangs.notify_one();
            std::future::pending::<()>().await;
        }
        (reply == Reply::Success).then(|| "c1".to_owned())
    }
}

#[tonic::async_trait]
impl DraPlugin for FakeDriver {
    async fn node_prepare_resources(
        &self,
        _: Request<pb::NodePrepareResourcesRequest>,
    ) -> Result<Response<pb::NodePrepareResourcesResponse>, Status> {
        let result =
            self.handle("prepare").await.map(|uid| (uid, pb::NodePrepareResourceResponse::default()));
        Ok(Response::new(pb::NodePrepareResourcesResponse { claims: result.into_iter().collect() }))
    }

    async fn node_unprepare_resources(
        &self,
        _: Request<pb::NodeUnprepareResourcesRequest>,
    ) -> Result<Response<pb::NodeUnprepareResourcesResponse>, Status> {
        let result =
            self.handle("unprepare").await.map(|uid| (uid, pb::NodeUnprepareResourceResponse::default()));
        Ok(Response::new(pb::NodeUnprepareResourcesResponse { claims: result.into_iter().collect() }))
    }
}

/// A manager, and a Pod with the UID `u` whose claim has a device of the driver `d`.
fn manager_and_pod(root: &Path) -> (Arc<DraManager>, Pod) {
    let cluster = Arc::new(crate::cluster::fake::Objects::default());
    let results = json!([{"driver": "d", "pool": "p", "device": "x", "request": "r"}]);
    let status = json!({"reservedFor": [{"resource": "pods", "name": "p", "uid": "u"}],
        "allocation": {"devices": {"results": results}}});
    cluster.put(
        "resourceclaims",
        json!({"metadata": {"name": "c", "namespace": "ns", "uid": "c1"}, "spec": {}, "status": status}),
    );
    let pod = json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"},
        "spec": {"containers": [], "resourceClaims": [{"name": "own", "resourceClaimName": "c"}]}});
    (DraManager::new(root, "n", cluster), serde_json::from_value(pod).expect("a pod"))
}

async fn register_driver(manager: &DraManager, root: &Path, reply: Reply) -> Arc<FakeDriver> {
    let driver = Arc::new(FakeDriver { reply: Mutex::new(reply), ..FakeDriver::default() });
    let endpoint = root.join("d.sock");
    let (socket, server) = (endpoint.clone(), DraPluginServer::from_arc(Arc::clone(&driver)));
    let _serving =
        daemon::tasks::spawn("driver", async move { crate::plugin_manager::serve(&socket, server).await });
    while !endpoint.exists() {
        tokio::task::yield_now().await;
    }
    let versions = vec![VERSIONS[0].to_owned()];
    manager.register(Plugin { name: "d".to_owned(), endpoint, versions }).await.expect("registered");
    driver
}

#[tokio::test]
async fn a_failed_prepare_is_unprepared_until_the_driver_confirms() {
    let root = tempfile::tempdir().expect("temp dir");
    let (manager, pod) = manager_and_pod(root.path());
    let driver = register_driver(&manager, root.path(), Reply::NoResult).await;
    let error = Err("DRA driver d returned no result for the ResourceClaim".to_owned());
    assert_eq!(manager.prepare(&pod).await, error);
    assert_eq!(manager.release("u").await, error);
    *driver.reply.lock() = Reply::Success;
    assert_eq!(manager.release("u").await, Ok(()));
    assert_eq!(*driver.calls.lock(), ["prepare", "unprepare", "unprepare"]);
}

#[tokio::test]
async fn an_interrupted_prepare_is_repeated() {
    let root = tempfile::tempdir().expect("temp dir");
    let (manager, pod) = manager_and_pod(root.path());
    let driver = register_driver(&manager, root.path(), Reply::Never).await;
    tokio::select! {
        result = manager.prepare(&pod) => panic!("prepare ended without a response: {result:?}"),
        () = driver.hangs.notified() => {}
    }
    *driver.reply.lock() = Reply::Success;
    for _ in 0..2 {
        assert_eq!(manager.prepare(&pod).await, Ok(()));
    }
    assert_eq!(manager.release("u").await, Ok(()));
    assert_eq!(*driver.calls.lock(), ["prepare", "prepare", "unprepare"]);
}

#[tokio::test]
async fn an_unregistered_driver_does_not_block_deletion() {
    let root = tempfile::tempdir().expect("temp dir");
    let (manager, pod) = manager_and_pod(root.path());
    assert_eq!(manager.prepare(&pod).await, Err("DRA driver d is not registered".to_owned()));
    assert_eq!(manager.release("u").await, Ok(()));
}
