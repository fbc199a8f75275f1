//! The gRPC service that serves image blobs to other nodes.

use std::sync::Arc;

use api::text::chain;
use container_runtime::images::store::ImageStore;
use daemon::server::Peer;
use futures::StreamExt as _;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};
use wire::node as pb;
use wire::node::images_server::Images;

use super::Answers;
use super::auth::certified;

/// Blobs that are given away at once: pods need the disk and the network, too.
const MOST: usize = 4;

/// Gives images away.
#[derive(Clone)]
pub(super) struct Sharing {
    /// The images; nothing, if they are not shared.
    store: Option<ImageStore>,
    turns: Arc<Semaphore>,
}

impl Sharing {
    pub(super) fn new(store: Option<ImageStore>) -> Self {
        Self { store, turns: Arc::new(Semaphore::new(MOST)) }
    }
}

/// Lets nodes in, by their certificates.
pub(super) fn admit(peer: &Peer) -> Result<(), Status> {
    let user = certified(peer).ok_or_else(|| Status::unauthenticated("a client certificate is required"))?;
    let is_node = user.username.is_some_and(|name| name.starts_with("system:node:"))
        && user.groups.iter().flatten().any(|group| group == "system:nodes");
    if is_node { Ok(()) } else { Err(Status::permission_denied("this client certificate is not a node's")) }
}

#[tonic::async_trait]
impl Images for Sharing {
    type BlobStream = Answers<pb::BlobPart>;

    async fn blob(&self, request: Request<pb::BlobRequest>) -> Result<Response<Self::BlobStream>, Status> {
        let pb::BlobRequest { image, digest } = request.into_inner();
        let store = self
            .store
            .as_ref()
            .ok_or_else(|| Status::unimplemented("image sharing is disabled on this node"))?;
        // Whoever is turned away has other nodes to ask, and the registry.
        let turn = Arc::clone(&self.turns).try_acquire_owned();
        let turn = turn.map_err(|_| Status::resource_exhausted("too many concurrent blob requests"))?;
        let found =
            store.give_away(&image, &digest).await.map_err(|error| Status::internal(chain(&error)))?;
        let (blob, bytes) = found.ok_or_else(|| Status::not_found("no such blob"))?;
        let first = pb::BlobPart {
            digest: blob.digest,
            media_type: blob.media_type,
            size: blob.size,
            ..pb::BlobPart::default()
        };
        let rest = bytes.map(move |part| {
            let _held = &turn;
            let part = part.map_err(|error| Status::internal(chain(&error)))?;
            Ok(pb::BlobPart { data: part, ..pb::BlobPart::default() })
        });
        Ok(Response::new(Box::pin(futures::stream::iter([Ok(first)]).chain(rest))))
    }
}
