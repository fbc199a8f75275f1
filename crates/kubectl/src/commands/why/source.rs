//! The `diagnosis` crate's access to the API server. It uses REST, whose lists arrive undecoded.

use std::time::Duration;

use api::Status;
use bytes::Bytes;
use client::Material;
use diagnosis::ObjectRef;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use http::header::{ACCEPT, CONTENT_TYPE};
use http::request::{Builder, Request};
use wire::node::PodRef;

use crate::connection::rest::Rest;
use crate::connection::transport::Transport as _;
use crate::error::Error;
use crate::kube::Kube;

/// The limit for one request, unless `--request-timeout` is set.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct ApiSource {
    rest: Rest,
    timeout: Duration,
    flags: Vec<String>,
    client_certificate: Option<Material>,
}

impl ApiSource {
    pub(crate) fn new(kube: &Kube) -> Result<Self, Error> {
        let config = &kube.config_flags;
        // Credentials are not repeated in printed commands.
        let flags = [
            ("kubeconfig", &config.kubeconfig),
            ("context", &config.context),
            ("cluster", &config.cluster),
            ("user", &config.user),
            ("server", &config.server),
        ];
        Ok(Self {
            rest: kube.rest()?.clone(),
            timeout: Some(kube.request_flags.timeout)
                .filter(|timeout| !timeout.is_zero())
                .unwrap_or(DEFAULT_TIMEOUT),
            flags: flags
                .iter()
                .filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)))
                .collect(),
            client_certificate: config
                .credentials(kube.config()?)?
                .session
                .identity
                .map(|(certificate, _)| certificate),
        })
    }

    async fn send(&self, path: &str, request: Builder, body: &str) -> Result<Bytes, Status> {
        let request = request.body(Bytes::from(body.to_owned())).map_err(Status::internal)?;
        let response = async {
            let (mut chunks, mut body) = (self.rest.stream(path, request).await?, Vec::new());
            while let Some(chunk) = chunks.try_next().await? {
                body.extend_from_slice(&chunk);
            }
            Ok(body.into())
        };
        let response = tokio::time::timeout(self.timeout, response)
            .await
            .map_err(|_| Status::unavailable("timed out"))?;
        response.map_err(|error| match error {
            Error::Server { status, .. } => status,
            other => Status::unavailable(other.text()),
        })
    }
}

impl diagnosis::Source for ApiSource {
    fn get<'a>(&'a self, path: &'a str, accept: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        let request =
            Request::get("/").header(ACCEPT, accept).header(client::reflector::OMIT_MANAGED_FIELDS, "true");
        Box::pin(self.send(path, request, ""))
    }

    fn review_access<'a>(&'a self, review: &'a str) -> BoxFuture<'a, Result<Bytes, Status>> {
        let request = Request::post("/").header(CONTENT_TYPE, "application/json");
        Box::pin(self.send("/apis/authorization.k8s.io/v1/subjectaccessreviews", request, review))
    }

    fn is_listening<'a>(&'a self, pod: &'a ObjectRef, port: u16) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move {
            let pod =
                PodRef { namespace: pod.namespace.clone(), name: pod.name.clone(), ..PodRef::default() };
            let output = self.rest.port_forward(pod, port, futures::stream::empty().boxed()).await.ok()?;
            // The data stream may close before the error arrives.
            match output.try_any(|data| std::future::ready(!data.is_empty())).await {
                Ok(_) => Some(true),
                Err(error) => error.text().contains("connection refused").then_some(false),
            }
        })
    }

    fn kubectl_flags(&self) -> Vec<String> {
        self.flags.clone()
    }

    fn client_certificate(&self) -> Option<Vec<u8>> {
        self.client_certificate.as_ref()?.read().ok()
    }
}
