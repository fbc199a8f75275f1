//! A bucket of S3-compatible storage. `rusty_s3` signs the requests and reads the responses.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use bytes::Bytes;
use client::{ClientFiles, Material, Trust};
use reqwest::header::{CONTENT_LENGTH, ETAG};
use reqwest::{Method, Response, StatusCode, Url};
use rusty_s3::actions::{CreateMultipartUpload, ListObjectsV2};
use rusty_s3::{Credentials, S3Action as _, UrlStyle};

use super::s3_options::credentials;
use crate::cluster::backup::S3Access;

/// Larger files are uploaded in parts of this size.
const PART: u64 = 8 << 20;
const SIGNATURE_LIFETIME: Duration = Duration::from_hours(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Also limits the upload of one part.
const READ_TIMEOUT: Duration = Duration::from_mins(3);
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
        // A signed URL is a credential.
        Self::Transient(error.without_url().into())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::Permanent(error.into())
    }
}

struct Reply {
    etag: String,
    text: String,
}

impl Bucket {
    pub(super) fn new(name: &str, access: &S3Access) -> anyhow::Result<Self> {
        let endpoint: Url = access.endpoint.parse().context("--s3-endpoint is not a URL")?;
        let is_loopback = matches!(endpoint.host_str(), Some("localhost" | "127.0.0.1" | "[::1]"));
        let signer = rusty_s3::Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), access.region.clone())?;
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

    pub(super) async fn put(&self, key: &str, body: Bytes) -> anyhow::Result<()> {
        let url = self.signer.put_object(Some(&self.credentials), key).sign(SIGNATURE_LIFETIME);
        self.call(Method::PUT, url, body).await.map(drop)
    }

    /// The object appears only when it is complete.
    pub(super) async fn upload(&self, key: &str, file: &File) -> anyhow::Result<()> {
        let size = file.metadata()?.len();
        if size <= PART {
            return self.put(key, read_part(file, 0, size)?).await;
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
            etags.push(self.call(Method::PUT, part.sign(SIGNATURE_LIFETIME), body).await?.etag);
        }
        let tags = etags.iter().map(String::as_str);
        let complete = self.signer.complete_multipart_upload(Some(&self.credentials), key, id, tags);
        let url = complete.sign(SIGNATURE_LIFETIME);
        self.call(Method::POST, url, complete.body().into()).await.map(drop)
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
        let text = response.text().await?;
        // CompleteMultipartUpload can fail after its status line was sent.
        if text.contains("<Error>") {
            return Err(Failure::Transient(describe(StatusCode::OK, &text)));
        }
        Ok(Reply { etag, text })
    }

    async fn send(&self, method: Method, url: Url, body: Bytes) -> Result<Response, Failure> {
        let has_body = method == Method::PUT || method == Method::POST;
        let mut request = self.http.request(method, url);
        if has_body {
            request = request.header(CONTENT_LENGTH, body.len()).body(body);
        }
        let response = request.send().await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let text = response.text().await.unwrap_or_default();
        let is_transient = status.is_server_error()
            || matches!(status.as_u16(), 408 | 429)
            || element(&text, "Code") == Some("RequestTimeout");
        let error = describe(status, &text);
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

fn describe(status: StatusCode, body: &str) -> anyhow::Error {
    let details: Vec<&str> = ["Code", "Message"].iter().filter_map(|name| element(body, name)).collect();
    let hint = match status.as_u16() {
        401 | 403 => "; check the credentials, --s3-region and this host's clock",
        300..=399 => "; check --s3-endpoint and --s3-region",
        _ => "",
    };
    anyhow!("the S3 server answered {status} ({}){hint}", details.join(": "))
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    rest.split_once('<').map(|(text, _)| text)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Downloads from a server that gives each response to one connection, and must give them all.
    async fn download_from(responses: &[&str]) -> anyhow::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let ca = rcgen::generate_simple_self_signed(vec!["ca".to_owned()])?.cert.pem();
        let access = S3Access {
            endpoint: format!("http://{}", listener.local_addr()?),
            region: "here".to_owned(),
            access_key_id: "id".to_owned(),
            secret_access_key: "secret".to_owned(),
            session_token: None,
            ca: Some(ca),
        };
        let serve = async {
            for response in responses {
                let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                let response =
                    response.replacen('\n', "\r\nConnection: close\r\n", 1).replace('|', "\r\n\r\n");
                lines.get_mut().write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            }
        };
        let bucket = Bucket::new("bucket", &access)?;
        let file = tempfile::NamedTempFile::new()?;
        let both = async { tokio::join!(bucket.download("key", file.as_file()), serve) };
        tokio::time::timeout(Duration::from_mins(1), both).await.expect("all responses are requested").0?;
        Ok(std::fs::read_to_string(&file)?)
    }

    #[tokio::test]
    async fn throttling_and_a_cut_off_body_are_retried() {
        let responses = [
            "503 Slow Down\nContent-Length: 0|",
            "200 OK\nContent-Length: 99|the start of another body",
            "200 OK\nContent-Length: 5|whole",
        ];
        assert_eq!(download_from(&responses).await.unwrap(), "whole");
    }

    #[tokio::test]
    async fn wrong_credentials_are_not_retried() {
        let response = "403 Forbidden\nServer: test|<Error><Code>InvalidAccessKeyId</Code></Error>";
        let error = download_from(&[response]).await.unwrap_err().to_string();
        assert!(error.contains("(InvalidAccessKeyId); check the credentials"), "{error}");
    }
}
