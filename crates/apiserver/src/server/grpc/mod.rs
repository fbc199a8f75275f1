//! The gRPC services: objects, node streams and scheduler verdicts.

mod aggregated;
mod list_pages;
pub(crate) mod metrics;
mod node;
mod objects;
mod rest_query;
mod verdicts;
pub(crate) mod watch_body;

use std::sync::Arc;

use daemon::Shutdown;
use store::Embedded;
use wire::history::history_server::HistoryServer;
use wire::node::node_server::NodeServer;
use wire::objects::objects_server::ObjectsServer;
use wire::verdicts::verdicts_server::VerdictsServer;

use crate::backend::{EtcdServices, HistoryHandler};
use crate::connect::Connector;
use crate::extensions::aggregation::Aggregation;
use crate::filters::chain::{RequestGuard, RequestOrigin};
use crate::filters::flow_control::Reading;
use crate::request::RequestAttributes;
use crate::request::body::MAX_BODY;
use crate::service::ApiService;

use aggregated::AggregatedApis;
pub use node::NodeHandler;
pub use objects::ObjectsHandler;
pub use verdicts::VerdictsHandler;

/// The largest verdict: a line for each of 5,000 nodes.
const MAX_VERDICT: usize = 16 << 20;

/// The services, ready to be called.
#[derive(Clone)]
pub struct Services {
    /// Every verb on every kind.
    pub objects: ObjectsServer<ObjectsHandler>,
    /// What nodes serve.
    pub node: NodeServer<NodeHandler>,
    /// When revisions were.
    pub history: HistoryServer<HistoryHandler>,
    /// The embedded store's members and maintenance, if there is one.
    pub etcd: Option<EtcdServices>,
    /// What schedulers say of pods.
    pub verdicts: VerdictsServer<VerdictsHandler>,
}

impl Services {
    /// Services before a gate.
    #[must_use]
    pub(crate) fn new(
        api_service: &Arc<ApiService>,
        connector: &Arc<Connector>,
        aggregation: &Arc<Aggregation>,
        member: Option<Arc<Embedded>>,
        shutdown: &Shutdown,
    ) -> Self {
        let others = AggregatedApis::new(Arc::clone(aggregation));
        let objects = ObjectsHandler::new(Arc::clone(api_service), others, shutdown.clone());
        let node = NodeHandler::new(Arc::clone(api_service), Arc::clone(connector));
        Self {
            objects: ObjectsServer::new(objects)
                .max_decoding_message_size(MAX_BODY + 4096)
                .max_encoding_message_size(usize::MAX),
            node: NodeServer::new(node).max_decoding_message_size(MAX_BODY),
            history: HistoryServer::new(HistoryHandler::new(Arc::clone(api_service))),
            etcd: member.map(EtcdServices::new),
            verdicts: VerdictsServer::new(VerdictsHandler::new(Arc::clone(api_service)))
                .max_decoding_message_size(MAX_VERDICT),
        }
    }
}

/// The sender that the connection's front put on the request.
fn sender_of<T>(request: &tonic::Request<T>) -> Result<RequestOrigin, tonic::Status> {
    let sender = request.extensions().get::<RequestOrigin>().cloned();
    sender.ok_or_else(|| tonic::Status::internal("the request was not authenticated"))
}

/// The filters of every gRPC call: audit, impersonation, flow control, authorization.
pub(crate) async fn admit(
    api_service: &ApiService,
    sender: &RequestOrigin,
    attributes: &RequestAttributes,
    reading: Reading,
) -> Result<RequestGuard, tonic::Status> {
    let entered =
        api_service.enter(sender, attributes, reading).await.map_err(|turned| refused(turned.into()))?;
    api_service.authorize(&entered.user, attributes).await.map_err(refused)?;
    Ok(entered)
}

#[expect(clippy::needless_pass_by_value, reason = "fits map_err")]
fn refused(status: api::Status) -> tonic::Status {
    crate::filters::audit::failed(&status);
    client::to_grpc(&status)
}
