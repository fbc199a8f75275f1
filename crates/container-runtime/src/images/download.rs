//! Blob downloads that resume after a broken connection, for as long as they make progress.

use std::io;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use oci_client::errors::OciDistributionError;

use super::registry_client::{MAX_ATTEMPTS, RegistryClient, back_off, is_transient};
use super::store::Blob;

/// The body of one response.
type Part = BoxStream<'static, io::Result<Bytes>>;

struct Download<'a> {
    client: &'a RegistryClient,
    blob: &'a Blob,
    /// Bytes delivered so far.
    offset: u64,
    part: Part,
}

/// Opens a blob. The caller verifies its digest.
pub(super) async fn blob<'a>(
    client: &'a RegistryClient,
    blob: &'a Blob,
) -> Result<BoxStream<'a, Result<Bytes, String>>, OciDistributionError> {
    let download = Download { client, blob, offset: 0, part: open(client, blob, 0).await? };
    let stream = futures::stream::try_unfold(download, |mut download| async move {
        Ok(download.next().await?.map(|bytes| (bytes, download)))
    });
    Ok(stream.boxed())
}

async fn open(client: &RegistryClient, blob: &Blob, offset: u64) -> Result<Part, OciDistributionError> {
    let response = client.blob(&blob.digest, offset).await?;
    let repeated = if response.status() == reqwest::StatusCode::PARTIAL_CONTENT { 0 } else { offset };
    Ok(skip(response.bytes_stream().map_err(io::Error::other).boxed(), repeated))
}

impl Download<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let mut failures = 0;
        while self.offset < self.blob.size {
            let error = match self.part.next().await {
                Some(Ok(bytes)) if bytes.is_empty() => continue,
                Some(Ok(bytes)) => {
                    self.offset += bytes.len() as u64;
                    return Ok(Some(bytes));
                }
                Some(Err(error)) => api::text::chain(&error),
                None => "the connection was closed early".to_owned(),
            };
            if failures == MAX_ATTEMPTS {
                return Err(error);
            }
            tracing::info!(blob = self.blob.digest, offset = self.offset, error, "resuming download");
            tokio::time::sleep(back_off(failures)).await;
            failures += 1;
            self.part = match open(self.client, self.blob, self.offset).await {
                Ok(part) => part,
                Err(error) if is_transient(&error) => {
                    futures::stream::iter([Err(io::Error::other(error))]).boxed()
                }
                Err(error) => return Err(api::text::chain(&error)),
            };
        }
        Ok(None)
    }
}

/// A stream without its first bytes.
fn skip(stream: Part, bytes: u64) -> Part {
    let mut left = bytes;
    stream
        .map(move |item| {
            item.map(|mut piece| {
                let gone = usize::try_from(left).unwrap_or(usize::MAX).min(piece.len());
                left -= gone as u64;
                piece.split_off(gone)
            })
        })
        .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn skipping() {
        let pieces = || {
            let list: Vec<std::io::Result<Bytes>> =
                ["abc", "def", "g"].iter().map(|text| Ok(Bytes::from(*text))).collect();
            futures::stream::iter(list).boxed()
        };
        for (bytes, expected) in [(0, "abcdefg"), (2, "cdefg"), (3, "defg"), (5, "fg"), (7, ""), (9, "")] {
            let rest: Vec<Bytes> = skip(pieces(), bytes).map(|item| item.expect("bytes")).collect().await;
            assert_eq!(rest.concat(), expected.as_bytes(), "{bytes}");
        }
    }
}
