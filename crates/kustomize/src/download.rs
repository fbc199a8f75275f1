//! Downloads of remote manifests, for `resources` entries and `kubectl -f URL`.

use std::time::Duration;

use api::text::chain;
use reqwest::StatusCode;

/// Attempts while the server responds with a 5xx status.
const ATTEMPTS: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_BYTES: usize = 64 << 20;

/// A failed download, with its URL.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The server responded with an error status.
    #[error("unable to read URL {0:?}, server reported {1}, status code={code}", code = .1.as_u16())]
    Status(String, StatusCode),
    /// The connection failed, or the response is too large.
    #[error("unable to read URL {0:?}: {1}")]
    Transfer(String, String),
}

/// Whether a file name is an HTTP or HTTPS URL.
#[must_use]
pub fn is_url(name: &str) -> bool {
    name.starts_with("http://") || name.starts_with("https://")
}

/// Downloads a URL, verifying the server against the system's CAs.
///
/// # Errors
/// See [`DownloadError`].
pub async fn fetch(url: &str) -> Result<Vec<u8>, DownloadError> {
    // Fails only if a provider is already installed.
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let failed = |error: reqwest::Error| DownloadError::Transfer(url.to_owned(), chain(&error));
    let client =
        reqwest::Client::builder().connect_timeout(Duration::from_secs(30)).build().map_err(failed)?;
    let mut response = client.get(url).send().await.map_err(failed)?;
    for _ in 1..ATTEMPTS {
        if response.status().is_server_error() {
            tokio::time::sleep(RETRY_DELAY).await;
            response = client.get(url).send().await.map_err(failed)?;
        }
    }
    if !response.status().is_success() {
        return Err(DownloadError::Status(url.to_owned(), response.status()));
    }
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_BYTES {
            return Err(DownloadError::Transfer(url.to_owned(), format!("larger than {MAX_BYTES} bytes")));
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Answers each connection with the next of some texts.
    async fn serve(answers: &'static [&'static str]) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("listens");
        let url = format!("http://{}/web.yaml", listener.local_addr().expect("an address"));
        tokio::runtime::Handle::current().spawn(async move {
            for answer in answers {
                let (mut stream, _) = listener.accept().await.expect("connects");
                let mut request = [0; 4096];
                let _length = stream.read(&mut request).await.expect("a request");
                stream.write_all(answer.as_bytes()).await.expect("answered");
            }
        });
        url
    }

    #[tokio::test]
    async fn a_server_with_trouble_is_asked_again() {
        let url = serve(&[
            "HTTP/1.1 503 Busy\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 7\r\nconnection: close\r\n\r\nkind: A",
        ])
        .await;
        assert_eq!(fetch(&url).await.expect("read"), b"kind: A");
        let url = serve(&["HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"]).await;
        let told = fetch(&url).await.expect_err("nothing there").to_string();
        assert!(told.contains("server reported 404 Not Found, status code=404"), "{told}");
    }
}
