//! Blobs in containerd's content store, by digest: read and written in pieces.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bytes::Bytes;
use containerd_client::services::v1 as services;
use containerd_client::tonic::Status;
use futures::{Stream, StreamExt as _};
use oci_client::Reference;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::store::{Blob, ImageStore};
use crate::containerd::{LIMIT, RuntimeError, failed};

/// Largest piece of a blob sent at once: several are under way, and their memory stays.
const CHUNK: usize = 64 << 10;
/// Largest manifest or configuration that is read.
const LARGEST_DOCUMENT: i64 = 16 << 20;
/// A commit syncs the whole blob to disk.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(600);
/// containerd's limit on a label's key and value together.
const MAX_LABEL_SIZE: usize = 4096;

impl ImageStore {
    /// Whether a blob is here.
    pub(crate) async fn has(&self, digest: &str) -> Result<bool, RuntimeError> {
        let request = self.containerd.request(services::InfoRequest { digest: digest.to_owned() });
        match self.containerd.content().info(request).await.map_err(failed(format!("look for blob {digest}")))
        {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// A small blob.
    pub(crate) async fn read(&self, digest: &str) -> Result<Vec<u8>, RuntimeError> {
        let request =
            services::ReadContentRequest { digest: digest.to_owned(), offset: 0, size: LARGEST_DOCUMENT };
        let what = || failed(format!("read blob {digest}"));
        // The size asked for must not exceed the blob's.
        let info = services::InfoRequest { digest: digest.to_owned() };
        let info = self.containerd.content().info(self.containerd.request(info)).await.map_err(what())?;
        let size = info.into_inner().info.map_or(0, |info| info.size).min(LARGEST_DOCUMENT);
        let request = services::ReadContentRequest { size, ..request };
        let mut stream = self
            .containerd
            .content()
            .read(self.containerd.request(request))
            .await
            .map_err(what())?
            .into_inner();
        let mut bytes = Vec::new();
        while let Some(part) = stream.message().await.map_err(what())? {
            bytes.extend(part.data);
        }
        Ok(bytes)
    }

    /// A blob of any size, piece by piece.
    pub(super) async fn stream(
        &self,
        digest: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, RuntimeError>> + Send + use<>, RuntimeError> {
        let request = services::ReadContentRequest { digest: digest.to_owned(), offset: 0, size: 0 };
        let what = format!("read blob {digest}");
        let opened = self.containerd.content().read(self.containerd.open_ended(request)).await;
        let parts = opened.map_err(failed(what.clone()))?.into_inner();
        Ok(parts.map(move |part| part.map(|part| part.data.into()).map_err(failed(what.clone()))))
    }

    /// Writes a blob from a stream; containerd checks its digest.
    pub(crate) async fn write<S, E>(
        &self,
        blob: &Blob,
        labels: HashMap<String, String>,
        data: S,
    ) -> Result<(), RuntimeError>
    where
        S: Stream<Item = Result<Bytes, E>> + Unpin + Send,
        E: std::fmt::Display,
    {
        if self.has(&blob.digest).await? {
            return self.label(&blob.digest, labels).await;
        }
        let reference = format!("corten-{}-{}", blob.digest, uuid::Uuid::new_v4());
        let (sender, receiver) = mpsc::channel(4);
        let call = async {
            let request = self.containerd.open_ended(ReceiverStream::new(receiver));
            let mut answers = self.containerd.content().write(request).await?.into_inner();
            while answers.message().await?.is_some() {}
            Ok::<(), Status>(())
        };
        let mut call = Box::pin(call);
        let (answer, sent) = tokio::select! {
            sent = send(sender, reference.clone(), blob, labels, data) => {
                let timeout = if sent.is_ok() { COMMIT_TIMEOUT } else { LIMIT };
                let answer = tokio::time::timeout(timeout, &mut call).await;
                (answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("timed out"))), sent)
            }
            answer = &mut call => (answer, Ok(())),
        };
        drop(call);
        let answer = answer.map_err(failed(format!("write blob {}", blob.digest)));
        if sent.is_err() || answer.as_ref().is_err_and(|error| !error.already_exists()) {
            let abort = self.containerd.request(services::AbortRequest { r#ref: reference });
            // The lease or containerd's own clean-up takes what this leaves.
            let _ignored = self.containerd.content().abort(abort).await;
        }
        sent?;
        match answer {
            Err(error) if !error.already_exists() => Err(error),
            _ => Ok(()),
        }
    }

    /// Adds a repository to a blob's distribution source label, as containerd does on a pull. Spegel
    /// advertises only blobs that have this label.
    pub(super) async fn add_source(&self, digest: &str, reference: &Reference) -> Result<(), RuntimeError> {
        let request = self.containerd.request(services::InfoRequest { digest: digest.to_owned() });
        let found = self.containerd.content().info(request).await;
        let info = found.map_err(failed(format!("look for blob {digest}")))?.into_inner().info;
        let label = source_label(&info.unwrap_or_default().labels, reference);
        self.label(digest, label.into_iter().collect()).await
    }

    /// Adds labels to a blob.
    pub(super) async fn label(
        &self,
        digest: &str,
        labels: HashMap<String, String>,
    ) -> Result<(), RuntimeError> {
        if labels.is_empty() {
            return Ok(());
        }
        let paths = labels.keys().map(|key| format!("labels.{key}")).collect();
        let info = services::Info { digest: digest.to_owned(), labels, ..Default::default() };
        let request =
            services::UpdateRequest { info: Some(info), update_mask: Some(prost_types::FieldMask { paths }) };
        let updated = self.containerd.content().update(self.containerd.request(request)).await;
        updated.map(drop).map_err(failed(format!("label blob {digest}")))
    }
}

/// The label with one more repository; `None` if that is listed already or does not fit.
fn source_label(labels: &HashMap<String, String>, reference: &Reference) -> Option<(String, String)> {
    let registry = reference.registry();
    let without_port = registry.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = without_port.map_or(registry, |(host, _)| host).trim_matches(['[', ']']);
    let key = format!("containerd.io/distribution.source.{host}");
    let mut repositories: BTreeSet<&str> =
        labels.get(&key).into_iter().flat_map(|list| list.split(',')).collect();
    let is_new = repositories.insert(reference.repository());
    let value = Vec::from_iter(repositories).join(",");
    (is_new && key.len() + value.len() <= MAX_LABEL_SIZE).then_some((key, value))
}

/// Sends a blob in pieces, and asks to commit it.
async fn send<S, E>(
    sender: mpsc::Sender<services::WriteContentRequest>,
    reference: String,
    blob: &Blob,
    labels: HashMap<String, String>,
    mut data: S,
) -> Result<(), RuntimeError>
where
    S: Stream<Item = Result<Bytes, E>> + Unpin,
    E: std::fmt::Display,
{
    let total = i64::try_from(blob.size).unwrap_or(i64::MAX);
    let message = |action: services::WriteAction, offset: i64, data: Vec<u8>| services::WriteContentRequest {
        action: action.into(),
        r#ref: reference.clone(),
        total,
        expected: blob.digest.clone(),
        offset,
        data,
        labels: HashMap::new(),
    };
    let mut offset = 0_i64;
    while let Some(part) = data.next().await {
        let mut part =
            part.map_err(|error| RuntimeError::Unfit(format!("read blob {}: {error}", blob.digest)))?;
        while !part.is_empty() {
            let piece = part.split_to(part.len().min(CHUNK));
            let length = i64::try_from(piece.len()).unwrap_or_default();
            if !send_message(&sender, message(services::WriteAction::Write, offset, piece.to_vec())).await? {
                return Ok(());
            }
            offset += length;
        }
    }
    let commit = services::WriteContentRequest {
        labels,
        ..message(services::WriteAction::Commit, offset, Vec::new())
    };
    send_message(&sender, commit).await.map(drop)
}

/// Returns false if the call has ended; its own error then says why.
async fn send_message(
    sender: &mpsc::Sender<services::WriteContentRequest>,
    message: services::WriteContentRequest,
) -> Result<bool, RuntimeError> {
    let sent = tokio::time::timeout(LIMIT, sender.send(message)).await;
    sent.map(|sent| sent.is_ok()).map_err(|_| failed("write blob")(Status::deadline_exceeded("timed out")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_label_lists_each_repository_once_in_order() {
        let key = "containerd.io/distribution.source.registry.example";
        let labels = HashMap::from([(key.to_owned(), "b/app".to_owned())]);
        let label = |name: &str| source_label(&labels, &crate::images::reference::parse(name).unwrap());
        assert_eq!(label("registry.example:5000/a/app:1"), Some((key.to_owned(), "a/app,b/app".to_owned())));
        assert_eq!(label("registry.example/b/app:2"), None);
        let (key, value) = label("nginx").unwrap();
        assert_eq!(format!("{key}={value}"), "containerd.io/distribution.source.docker.io=library/nginx");
    }
}
