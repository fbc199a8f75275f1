//! The gRPC front: the object service, for kubectl the node service, for schedulers
//! the verdict service.

mod aggregated;
mod node;
mod objects;
mod verdicts;

use std::sync::Arc;

use daemon::Shutdown;
use store::Embedded;
use wire::history::history_server::HistoryServer;
use wire::node::node_server::NodeServer;
use wire::objects::objects_server::ObjectsServer;
use wire::verdicts::verdicts_server::VerdictsServer;

use crate::aggregation::Aggregation;
use crate::ask::Attributes;
use crate::body::MAX_BODY;
use crate::connect::Connector;
use crate::entry::{Entered, Sender};
use crate::flow::Reading;
use crate::gate::Gate;
use crate::persistence::{EtcdServices, HistoryFront};

use aggregated::Others;
pub use node::NodeFront;
pub use objects::ObjectsFront;
pub use verdicts::VerdictsFront;

/// The largest verdict: a line for each of 5,000 nodes.
const MAX_VERDICT: usize = 16 << 20;

/// The services, ready to be called.
#[derive(Clone)]
pub struct Services {
    /// Every verb on every kind.
    pub objects: ObjectsServer<ObjectsFront>,
    /// What nodes serve.
    pub node: NodeServer<NodeFront>,
    /// When revisions were.
    pub history: HistoryServer<HistoryFront>,
    /// The embedded store's members and maintenance, if there is one.
    pub etcd: Option<EtcdServices>,
    /// What schedulers say of pods.
    pub verdicts: VerdictsServer<VerdictsFront>,
}

impl Services {
    /// Services before a gate.
    #[must_use]
    pub(crate) fn new(
        gate: &Arc<Gate>,
        connector: &Arc<Connector>,
        aggregation: &Arc<Aggregation>,
        member: Option<Arc<Embedded>>,
        shutdown: &Shutdown,
    ) -> Self {
        let others = Others::new(Arc::clone(aggregation));
        let objects = ObjectsFront::new(Arc::clone(gate), others, shutdown.clone());
        let node = NodeFront::new(Arc::clone(gate), Arc::clone(connector));
        Self {
            objects: ObjectsServer::new(objects)
                .max_decoding_message_size(MAX_BODY + 4096)
                .max_encoding_message_size(usize::MAX),
            node: NodeServer::new(node).max_decoding_message_size(MAX_BODY),
            history: HistoryServer::new(HistoryFront::new(member.clone())),
            etcd: member.map(EtcdServices::new),
            verdicts: VerdictsServer::new(VerdictsFront::new(Arc::clone(gate)))
                .max_decoding_message_size(MAX_VERDICT),
        }
    }
}

/// The sender that the connection's front put on the request.
fn sender_of<T>(request: &tonic::Request<T>) -> Result<Sender, tonic::Status> {
    let sender = request.extensions().get::<Sender>().cloned();
    sender.ok_or_else(|| tonic::Status::internal("the request was not authenticated"))
}

/// The filters of every gRPC call: audit, impersonation, flow control, authorization.
pub(crate) async fn admit(
    gate: &Gate,
    sender: &Sender,
    attributes: &Attributes,
    reading: Reading,
) -> Result<Entered, tonic::Status> {
    let entered = gate.enter(sender, attributes, reading).await.map_err(|turned| refused(turned.into()))?;
    gate.authorize(&entered.user, attributes).await.map_err(refused)?;
    Ok(entered)
}

#[expect(clippy::needless_pass_by_value, reason = "fits map_err")]
fn refused(status: api::Status) -> tonic::Status {
    crate::audit::failed(&status);
    client::to_grpc(&status)
}
