//! Client for the blobs of one image on another node (`--share-images`).

use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tonic::transport::Channel;
use wire::node as pb;
use wire::node::images_client::ImagesClient;

/// How long a node may send nothing.
const PATIENCE: Duration = Duration::from_secs(10);

/// The largest manifest that is taken.
const LARGEST_DOCUMENT: usize = 16 << 20;

/// Another node that has an image.
pub struct Peer {
    node: String,
    image: String,
    client: ImagesClient<Channel>,
}

impl Peer {
    /// A client for `image`, the name under which `node` has the image.
    #[must_use]
    pub fn new(node: String, image: String, channel: Channel) -> Self {
        Self { node, image, client: ImagesClient::new(channel) }
    }

    /// The node's name.
    pub(super) fn name(&self) -> &str {
        &self.node
    }

    /// A blob of the image as it comes; the caller checks its digest.
    pub(super) async fn blob(
        &self,
        digest: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, String>> + Unpin + Send + use<>, String> {
        let silent = |_| "timed out waiting for the peer".to_owned();
        let request = pb::BlobRequest { image: self.image.clone(), digest: digest.to_owned() };
        let mut client = self.client.clone();
        let opened = tokio::time::timeout(PATIENCE, client.blob(request)).await.map_err(silent)?;
        let parts = opened.map_err(|status| status.message().to_owned())?.into_inner();
        let bytes = futures::stream::try_unfold(parts, move |mut parts| async move {
            let next = tokio::time::timeout(PATIENCE, parts.message()).await.map_err(silent)?;
            let next = next.map_err(|status| status.message().to_owned())?;
            Ok(next.map(|part| (part.data, parts)))
        });
        Ok(Box::pin(bytes))
    }

    /// A manifest of the image; without a digest the one that its name stands for.
    pub(super) async fn document(&self, digest: &str) -> Result<Vec<u8>, String> {
        let mut parts = self.blob(digest).await?;
        let mut bytes = Vec::new();
        while let Some(part) = parts.next().await {
            bytes.extend(part?);
            if bytes.len() > LARGEST_DOCUMENT {
                return Err("the manifest is too large".to_owned());
            }
        }
        Ok(bytes)
    }
}
