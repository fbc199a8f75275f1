//! What only HTTP/1 has: keep-alive after an unread body, and WebSockets.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use client::client_tls;
use rustls::pki_types::ServerName;
use testkit::ControlPlane;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A connection without a client certificate.
struct Connection(TlsStream<TcpStream>);

impl Connection {
    async fn open(plane: &ControlPlane) -> Result<Self> {
        let config = client_tls(&plane.session_with(None, None).files(), &[b"http/1.1"])?;
        let tcp = TcpStream::connect(plane.server().trim_start_matches("https://")).await?;
        let name = ServerName::try_from("127.0.0.1")?;
        Ok(Self(TlsConnector::from(Arc::new(config)).connect(name, tcp).await?))
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<()> {
        self.0.write_all(bytes).await?;
        Ok(self.0.flush().await?)
    }

    async fn read(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        tokio::time::timeout(TIMEOUT, self.0.read_exact(&mut bytes)).await??;
        Ok(bytes)
    }

    /// Reads a response, and returns its head in lower case.
    async fn response(&mut self) -> Result<String> {
        let mut head: Vec<u8> = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(self.read(1).await?);
        }
        let head = String::from_utf8(head)?.to_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap_or("0");
        self.read(length.parse()?).await?;
        Ok(head)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_write_keeps_its_connection_or_announces_the_close() -> Result<()> {
    let plane = ControlPlane::start().await?;
    let post = |headers: &str| format!("POST {MAPS} HTTP/1.1\r\nhost: x\r\n{headers}\r\n\r\n");
    let mut connection = Connection::open(&plane).await?;
    for _ in 0..10 {
        connection.send(post("content-length: 100000").as_bytes()).await?;
        connection.send(&vec![b' '; 100_000]).await?;
        let head = connection.response().await?;
        assert!(head.starts_with("http/1.1 40") && !head.contains("connection: close"), "{head}");
    }
    // Too large, never sent, and waiting for the server.
    for headers in
        ["content-length: 1000000", "content-length: 9", "content-length: 9\r\nexpect: 100-continue"]
    {
        let mut connection = Connection::open(&plane).await?;
        connection.send(post(headers).as_bytes()).await?;
        let head = connection.response().await?;
        assert!(head.starts_with("http/1.1 40") && head.contains("connection: close"), "{head}");
    }
    Ok(())
}
