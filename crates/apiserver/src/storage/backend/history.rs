//! Maps times to revisions, for `kubectl get --at` and `kubectl history`.

use std::sync::Arc;

use api::{Reason, Status};
use client::to_grpc;
use store::Embedded;
use tonic::{Request, Response};
use wire::history::history_server::History;
use wire::history::{RevisionAtRequest, RevisionAtResponse};

/// Answers from the embedded store's notes.
pub struct HistoryHandler {
    store: Option<Arc<Embedded>>,
}

impl HistoryHandler {
    pub(crate) const fn new(store: Option<Arc<Embedded>>) -> Self {
        Self { store }
    }
}

#[tonic::async_trait]
impl History for HistoryHandler {
    async fn revision_at(
        &self,
        request: Request<RevisionAtRequest>,
    ) -> Result<Response<RevisionAtResponse>, tonic::Status> {
        let Some(store) = &self.store else {
            let why = "an external etcd has no revision timestamps; give a resource version";
            return Err(to_grpc(&Status::bad_request(why)));
        };
        let revision = store.revision_at(request.into_inner().time).ok_or_else(|| {
            to_grpc(&Status::new(
                Reason::Expired,
                "that time is older than the revision history (--history of the API server)",
            ))
        })?;
        Ok(Response::new(RevisionAtResponse { revision }))
    }
}
