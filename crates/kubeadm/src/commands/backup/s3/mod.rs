//! A bucket of S3-compatible storage. `rusty_s3` signs the requests and reads the responses.

use std::error::Error;
use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use client::{ClientFiles, Material, Trust};
use md5::{Digest as _, Md5};
use reqwest::header::{CONTENT_LENGTH, ETAG};
use reqwest::{Method, Response, StatusCode, Url};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action, UrlStyle};

use super::s3_options::credentials;
use crate::cluster::backup::S3Access;

/// Larger files are uploaded in parts of this size.
const PART: u64 = 8 << 20;
const SIGNATURE_LIFETIME: Duration = Duration::from_hours(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Also limits the upload of one part.
const READ_TIMEOUT: Duration = Duration::from_mins(3);
/// Object Lock requires a checksum. Unlike `x-amz-checksum-*`, every server knows this one.
const CONTENT_MD5: &str = "content-md5";
const RETRIES: u32 = 5;
/// It doubles with each retry.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Bucket {
    signer: rusty_s3::Bucket,
    credentials: Credentials,
    http: reqwest::Client,
}

/// The failure of one attempt.
enum Failure {
    Transient(anyhow::Error),
    Permanent(anyhow::Error),
}

impl From<reqwest::Error> for Failure {
    fn from(error: reqwest::Error) -> Self {
        let is_untrusted = is_invalid_certificate(&error);
        // A signed URL is a credential.
        let error = anyhow::Error::from(error.without_url());
        if is_untrusted {
            return Self::Permanent(error.context(
                "cannot verify the S3 server's certificate; for a private CA or a self-signed certificate, give \
                 --s3-ca-file",
            ));
        }
        Self::Transient(error)
    }
}

fn is_invalid_certificate(error: &(dyn Error + 'static)) -> bool {
    // The source of an `io::Error` skips the error that it wraps.
    let cause = match error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref) {
        Some(wrapped) => Some(wrapped as &(dyn Error + 'static)),
        None => error.source(),
    };
    matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_)))
        || cause.is_some_and(is_invalid_certificate)
}

/// A server's error response.
#[derive(Debug)]
struct Refusal {
    status: StatusCode,
    code: String,
    message: String,
}

impl Refusal {
    fn new(status: StatusCode, body: &str) -> Self {
        let [code, message] = ["Code", "Message"]
            .map(|name| element(body, name).unwrap_or_default().replace(char::is_control, " "));
        Self { status, code, message }
    }
}

impl Error for Refusal {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { status, code, message } = self;
        let hint = match status.as_u16() {
            401 | 403 => "; check the credentials, --s3-region, --s3-addressing-style and this host's clock",
            300..=399 => "; check --s3-endpoint and --s3-region",
            _ => "",
        };
        let separator = if message.is_empty() { "" } else { ": " };
        write!(f, "the S3 server answered {status} ({code}{separator}{message}){hint}")
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Permanent(error.into())
    }
}

struct Reply {
    etag: String,
    /// Whether the bucket keeps the versions of objects.
    is_versioned: bool,
    text: String,
}

impl Bucket {
    pub(super) fn new(name: &str, access: &S3Access) -> anyhow::Result<Self> {
        let endpoint: Url = access.endpoint.parse().context("--s3-endpoint is not a URL")?;
        let is_loopback = matches!(endpoint.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        let style = if access.is_virtual_hosted { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let signer = rusty_s3::Bucket::new(endpoint, style, name.to_owned(), access.region.clone())
            .context("--s3-addressing-style virtual needs an endpoint and a bucket that form a host name")?;
        let trust = Trust::of(access.ca.clone().map(|pem| Material::Bytes(pem.into_bytes())));
        let tls = client::client_tls(&ClientFiles { trust, identity: None, server_name: None }, &[])
            .context("cannot load the CA certificates for S3")?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .read_timeout(READ_TIMEOUT);
        // As in Go, and so in restic, $HTTPS_PROXY does not apply to this host.
        let http = if is_loopback { http.no_proxy() } else { http }.build()?;
        Ok(Self { signer, credentials: credentials(access), http })
    }

    /// The names and sizes of the objects directly below a prefix, which is empty or ends with a slash.
    pub(super) async fn list(&self, prefix: &str) -> anyhow::Result<Vec<(String, Option<u64>)>> {
        let (mut names, mut token) = (Vec::new(), None::<String>);
        loop {
            let mut request = self.signer.list_objects_v2(Some(&self.credentials));
            request.with_prefix(prefix);
            request.with_delimiter("/");
            if let Some(token) = token.take() {
                request.with_continuation_token(token);
            }
            let reply = self.call(Method::GET, request.sign(SIGNATURE_LIFETIME), Bytes::new()).await?;
            let page = ListObjectsV2::parse_response(&reply.text).context("the response is not a listing")?;
            for object in &page.contents {
                names.extend(object.key.strip_prefix(prefix).map(|name| (name.to_owned(), object.size)));
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
    }

    /// The content of a small object.
    pub(super) async fn get(&self, key: &str) -> anyhow::Result<String> {
        let url = self.signer.get_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        self.call(Method::GET, url, Bytes::new()).await.map(|reply| reply.text)
    }

    /// Returns whether the bucket keeps the versions of objects.
    pub(super) async fn put(&self, key: &str, body: Bytes) -> anyhow::Result<bool> {
        let url = sign_upload(self.signer.put_object(Some(&self.credentials), key), &body);
        self.call(Method::PUT, url, body).await.map(|reply| reply.is_versioned)
    }

    /// The object appears only when it is complete. Success proves nothing: the caller downloads it to compare.
    pub(super) async fn upload(&self, key: &str, file: &File) -> anyhow::Result<()> {
        let size = file.metadata()?.len();
        if size <= PART {
            return self.put(key, read_part(file, 0, size)?).await.map(drop);
        }
        let url = self.signer.create_multipart_upload(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        let reply = self.call(Method::POST, url, Bytes::new()).await?;
        let upload =
            CreateMultipartUpload::parse_response(&reply.text).context("the response has no upload ID")?;
        let uploaded = self.upload_parts(key, upload.upload_id(), file, size).await;
        if uploaded.is_err() {
            let abort = self.signer.abort_multipart_upload(Some(&self.credentials), key, upload.upload_id());
            // The upload's own error is the one to report.
            let _ = self.send(Method::DELETE, abort.sign(SIGNATURE_LIFETIME), Bytes::new()).await;
        }
        uploaded
    }

    async fn upload_parts(&self, key: &str, id: &str, file: &File, size: u64) -> anyhow::Result<()> {
        let mut etags = Vec::new();
        for index in 0..size.div_ceil(PART) {
            let part = self.signer.upload_part(Some(&self.credentials), key, u16::try_from(index + 1)?, id);
            let body = read_part(file, index * PART, size)?;
            etags.push(self.call(Method::PUT, sign_upload(part, &body), body).await?.etag);
        }
        let tags = etags.iter().map(String::as_str);
        let complete = self.signer.complete_multipart_upload(Some(&self.credentials), key, id, tags);
        let url = complete.sign(SIGNATURE_LIFETIME);
        match self.call(Method::POST, url, complete.body().into()).await {
            // An attempt whose response was lost may have completed the upload.
            Err(error) if error.downcast_ref::<Refusal>().is_some_and(|one| one.code == "NoSuchUpload") => {
                Ok(())
            }
            completed => completed.map(drop),
        }
    }

    /// Replaces the file's content with the object's.
    pub(super) async fn download(&self, key: &str, file: &File) -> anyhow::Result<()> {
        self.retry(async || self.download_once(key, file).await).await
    }

    async fn download_once(&self, key: &str, file: &File) -> Result<(), Failure> {
        let url = self.signer.get_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        let mut response = self.send(Method::GET, url, Bytes::new()).await?;
        file.set_len(0)?;
        let mut offset = 0;
        while let Some(chunk) = response.chunk().await? {
            file.write_all_at(&chunk, offset)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    pub(super) async fn delete(&self, key: &str) -> anyhow::Result<()> {
        let url = self.signer.delete_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        self.call(Method::DELETE, url, Bytes::new()).await.map(drop)
    }

    async fn call(&self, method: Method, url: Url, body: Bytes) -> anyhow::Result<Reply> {
        self.retry(async || self.call_once(method.clone(), url.clone(), body.clone()).await).await
    }

    async fn call_once(&self, method: Method, url: Url, body: Bytes) -> Result<Reply, Failure> {
        let response = self.send(method, url, body).await?;
        let etag = response.headers().get(ETAG).and_then(|value| value.to_str().ok());
        let etag = etag.unwrap_or_default().to_owned();
        let is_versioned = response.headers().get("x-amz-version-id").is_some_and(|id| id != "null");
        let text = response.text().await?;
        // CompleteMultipartUpload can fail after its status line was sent.
        if text.contains("<Error>") {
            return Err(Failure::Transient(Refusal::new(StatusCode::OK, &text).into()));
        }
        Ok(Reply { etag, is_versioned, text })
    }

    async fn send(&self, method: Method, url: Url, body: Bytes) -> Result<Response, Failure> {
        let has_body = method == Method::PUT || method == Method::POST;
        let checksum = (method == Method::PUT).then(|| content_md5(&body));
        let mut request = self.http.request(method, url);
        if let Some(checksum) = checksum {
            request = request.header(CONTENT_MD5, checksum);
        }
        if has_body {
            request = request.header(CONTENT_LENGTH, body.len()).body(body);
        }
        let response = request.send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let refusal = Refusal::new(status, &response.text().await.unwrap_or_default());
        let is_transient = status.is_server_error()
            || matches!(status.as_u16(), 408 | 429)
            || matches!(refusal.code.as_str(), "RequestTimeout" | "BadDigest");
        let error = refusal.into();
        Err(if is_transient { Failure::Transient(error) } else { Failure::Permanent(error) })
    }

    async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T, Failure>) -> anyhow::Result<T> {
        let mut retries = 0;
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(Failure::Permanent(error)) => return Err(error),
                Err(Failure::Transient(error)) if retries == RETRIES => {
                    bail!("{} attempts at {} failed: {error:#}", RETRIES + 1, self.signer.base_url())
                }
                Err(Failure::Transient(_)) => tokio::time::sleep(FIRST_PAUSE * 2_u32.pow(retries)).await,
            }
            retries += 1;
        }
    }
}

fn read_part(file: &File, offset: u64, size: u64) -> anyhow::Result<Bytes> {
    let mut part = vec![0; PART.min(size - offset) as usize];
    file.read_exact_at(&mut part, offset).context("cannot read the staged backup")?;
    Ok(part.into())
}

/// Amazon refuses a checksum that the signature does not cover.
fn sign_upload<'a>(mut action: impl S3Action<'a>, body: &[u8]) -> Url {
    action.headers_mut().insert(CONTENT_MD5, content_md5(body));
    action.sign(SIGNATURE_LIFETIME)
}

fn content_md5(body: &[u8]) -> String {
    BASE64_STANDARD.encode(Md5::digest(body))
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _)| text)
}

#[cfg(test)]
mod tests;
