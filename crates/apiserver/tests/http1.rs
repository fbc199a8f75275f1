//! What only HTTP/1 has: keep-alive after an unread body, and WebSockets.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use client::client_tls;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use testkit::ControlPlane;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The first bytes of unfragmented WebSocket frames.
const TEXT: u8 = 0x81;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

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

    /// Asks for a WebSocket as a browser does, and returns the head of the response.
    async fn upgrade(&mut self, path: &str, accept: &str, token: &str) -> Result<String> {
        let token = URL_SAFE_NO_PAD.encode(token);
        let head = format!(
            "GET {path} HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             sec-websocket-protocol: base64url.bearer.authorization.k8s.io.{token}, binary.k8s.io\r\n\r\n"
        );
        self.send(head.as_bytes()).await?;
        self.response().await
    }

    /// The first byte and the payload of a frame below 64 KiB.
    async fn frame(&mut self) -> Result<(u8, Vec<u8>)> {
        let head = self.read(2).await?;
        let length = if head[1] == 126 { self.0.read_u16().await? } else { u16::from(head[1]) };
        Ok((head[0], self.read(usize::from(length)).await?))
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

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_watches_over_a_web_socket() -> Result<()> {
    let plane = ControlPlane::start_with(|folder| {
        let file = folder.join("tokens.csv");
        std::fs::write(&file, "secret,root,1,system:masters\n").expect("written");
        vec![format!("--token-auth-file={}", file.display())]
    })
    .await?;
    let rest = plane.rest()?;
    for name in ["a", "b"] {
        assert_eq!(rest.post(MAPS, &json!({"metadata": {"name": name}})).await?.code, 201);
    }
    let watch = format!("{MAPS}?watch=true");
    let refused = Connection::open(&plane).await?.upgrade(&watch, "*/*", "wrong").await?;
    assert!(refused.starts_with("http/1.1 401"), "{refused}");

    let mut socket = Connection::open(&plane).await?;
    let head = socket.upgrade(&watch, "*/*", "secret").await?;
    assert!(head.starts_with("http/1.1 101") && head.contains("protocol: binary.k8s.io\r\n"), "{head}");
    for name in ["a", "b"] {
        let (kind, payload) = socket.frame().await?;
        let event: Value = serde_json::from_slice(&payload)?;
        assert_eq!((kind, event["object"]["metadata"]["name"].as_str()), (TEXT, Some(name)));
    }
    for (sent, expected) in [(PING, PONG), (CLOSE, CLOSE)] {
        socket.send(&[sent, 0x80, 0, 0, 0, 0]).await?;
        assert_eq!(socket.frame().await?.0, expected);
    }

    let mut socket = Connection::open(&plane).await?;
    socket
        .upgrade(&format!("{watch}&timeoutSeconds=2"), "application/vnd.kubernetes.protobuf", "secret")
        .await?;
    for _ in 0..2 {
        let (kind, payload) = socket.frame().await?;
        assert_eq!((kind, &payload[..7]), (BINARY, &b"\x0a\x05ADDED"[..]));
    }
    assert_eq!(socket.frame().await?.0, CLOSE);
    Ok(())
}
