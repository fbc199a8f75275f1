//! Legacy token tracking: records the last use of Secret-based ServiceAccount tokens, for their cleaner.

use std::sync::Arc;

use api::{Object, Status};
use daemon::{Shutdown, tasks};
use resources::Part;
use serde_json::json;
use tokio::sync::mpsc;

use crate::filters::authn::{LAST_USED, Used};
use crate::registry::UpdateOptions;
use crate::request::{Address, Caller};
use crate::service::ApiService;

/// The config map that says since when uses are noted.
const SINCE: &str = "kube-apiserver-legacy-service-account-token-tracking";
const NAMESPACE: &str = "kube-system";
/// So many uses may wait to be noted.
const WAITING: usize = 128;

/// Creates the ConfigMap that says since when uses are recorded.
pub(super) async fn ensure(api_service: &ApiService) -> anyhow::Result<()> {
    let map =
        json!({"metadata": {"name": SINCE, "namespace": NAMESPACE}, "data": {"since": today(api_service)}});
    super::ensure(api_service, "", "configmaps", NAMESPACE, &map).await
}

/// Records uses from now on.
pub(crate) fn start(api_service: &Arc<ApiService>, shutdown: Shutdown) {
    let (uses, mut used) = mpsc::channel::<Used>(WAITING);
    api_service.authenticator().tokens().tell(uses);
    let api_service = Arc::clone(api_service);
    tasks::spawn("kept-tokens", async move {
        loop {
            let secret = tokio::select! {
                () = shutdown.begun() => return,
                secret = used.recv() => secret,
            };
            let Some((namespace, name)) = secret else { return };
            if let Err(error) = note(&api_service, &namespace, &name).await {
                tracing::warn!(%error, namespace, name, "cannot record the use of a legacy ServiceAccount token");
            }
        }
    });
}

fn today(api_service: &ApiService) -> String {
    api_service.registry().clock().now().strftime("%Y-%m-%d").to_string()
}

async fn note(api_service: &ApiService, namespace: &str, name: &str) -> Result<(), Status> {
    let registry = api_service.registry();
    let kind = registry.kinds().find("", "v1", "secrets").ok_or_else(Status::no_such_resource)?;
    let address = Address { kind, namespace: namespace.to_owned(), name: name.to_owned() };
    let today = today(api_service);
    let transform = |current: &Object| {
        let mut new = current.clone();
        new.set_at(&["metadata", "labels", LAST_USED], today.as_str());
        Ok((new, Vec::new()))
    };
    let options = UpdateOptions::default();
    registry.change(&Caller::server(), &address, Part::Main, &options, &transform).await.map(drop)
}
