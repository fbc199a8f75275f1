use api::types::core::v1::Container;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A plain HTTP server on loopback, whose response depends on the path.
struct Server {
    port: u16,
    requests: mpsc::UnboundedReceiver<String>,
    container: Container,
}

impl Server {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (log, requests) = mpsc::unbounded_channel();
        daemon::tasks::spawn_contained("server", async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut buffer = vec![0; 8192];
                let length = stream.read(&mut buffer).await.expect("a request");
                let request = String::from_utf8_lossy(&buffer[..length]).into_owned();
                let path = request.strip_prefix("GET ").and_then(|rest| rest.split(' ').next());
                let path = path.unwrap_or_default().to_owned();
                log.send(request).expect("a running test");
                stream.write_all(response(&path, port).as_bytes()).await.expect("a response");
                if path.starts_with("/open") {
                    let _closed = stream.read(&mut buffer).await;
                }
            }
        });
        Self { port, requests, container: Container::default() }
    }

    fn target(&self) -> Target<'_> {
        let host = Some("127.0.0.1".parse().expect("an address"));
        Target { container: "c", specification: &self.container, host }
    }

    fn action(&self, scheme: &str, path: &str, headers: &[(&str, &str)]) -> HTTPGetAction {
        let headers: Vec<Value> =
            headers.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
        let action = json!({"port": self.port, "scheme": scheme, "path": path, "httpHeaders": headers});
        serde_json::from_value(action).expect("an action")
    }

    async fn probe(&self, path: &str, headers: &[(&str, &str)]) -> Result<Verdict, String> {
        check(&self.action("HTTP", path, headers), &self.target(), TIMEOUT).await
    }

    fn last_request(&mut self) -> String {
        std::iter::from_fn(|| self.requests.try_recv().ok()).last().expect("a request")
    }
}

fn response(path: &str, port: u16) -> String {
    let redirect = |location: &str| format!("302 Found\r\nLocation: {location}\r\n\r\nhi");
    let rest = match path {
        "/" | "/health%20check" => "200 OK\r\nX Y: z\r\n\r\nok".to_owned(),
        "/open-stalled" => "200 OK\r\nContent-Length: 9\r\n\r\nok".to_owned(),
        "/open-endless" => format!("200 OK\r\n\r\n{}", "a".repeat(MAX_BODY)),
        "/truncated" => "200 OK\r\nContent-Length: 9\r\n\r\nok".to_owned(),
        "/away" => redirect("http://127.0.0.2/"),
        "/loop" => redirect("/loop"),
        "/relative" => redirect("/"),
        "/absolute" => redirect(&format!("http://127.0.0.1:{port}/")),
        "/no-scheme" => redirect(&format!("//127.0.0.1:{port}/missing")),
        "/url-in-query" => redirect("/missing?next=http://a/"),
        _ => "404 Not Found\r\n\r\n".to_owned(),
    };
    format!("HTTP/1.1 {rest}")
}

#[tokio::test]
async fn statuses_and_redirects_decide_a_probe() {
    let server = Server::start().await;
    let not_found = || Verdict::Failure("HTTP probe failed with statuscode: 404".to_owned());
    let looped = format!("Get \"http://127.0.0.1:{}/loop\": stopped after 10 redirects", server.port);
    for (path, expected) in [
        ("", Verdict::Success),
        ("health check", Verdict::Success),
        ("/open-endless", Verdict::Success),
        ("/missing", not_found()),
        ("/relative", Verdict::Success),
        ("/no-scheme", not_found()),
        ("/url-in-query", not_found()),
        ("/away", Verdict::Warning("Probe terminated redirects, Response body: hi".to_owned())),
        ("/loop", Verdict::Failure(looped)),
    ] {
        assert_eq!(server.probe(path, &[]).await, Ok(expected), "{path}");
    }
}

#[tokio::test]
async fn an_incomplete_body_is_no_success() {
    let server = Server::start().await;
    assert_eq!(server.probe("/truncated", &[]).await, Err("unexpected EOF".to_owned()));
    let stalled = server.action("HTTP", "/open-stalled", &[]);
    let result = check(&stalled, &server.target(), Duration::from_millis(300)).await;
    assert!(format!("{result:?}").contains("context deadline exceeded"), "{result:?}");
}

#[tokio::test]
async fn headers_override_the_defaults() {
    let mut server = Server::start().await;
    let own = format!("127.0.0.1:{}", server.port);
    let bare = [("Host", "a"), ("User-Agent", ""), ("Accept", "")];
    let cases: [(&str, &[(&str, &str)], String); 4] = [
        ("/", &[("Host", "")], format!("{own}\r\nUser-Agent: kube-probe/1.36\r\nAccept: */*")),
        (
            "/",
            &[("x-a", "1"), ("X-A", "2"), ("user-agent", "b"), ("Accept", "c"), ("Content-Length", "5")],
            format!("{own}\r\nUser-Agent: b\r\nAccept: c\r\nX-A: 1\r\nX-A: 2"),
        ),
        ("/relative", &bare, format!("a\r\nReferer: http://{own}/relative")),
        ("/absolute", &bare, format!("{own}\r\nReferer: http://{own}/absolute")),
    ];
    for (path, headers, expected) in cases {
        assert_eq!(server.probe(path, headers).await, Ok(Verdict::Success), "{path}");
        assert_eq!(
            server.last_request(),
            format!("GET / HTTP/1.1\r\nHost: {expected}\r\nConnection: close\r\n\r\n")
        );
    }
}

#[tokio::test]
async fn only_a_hook_falls_back_to_http_and_without_credentials() {
    let mut server = Server::start().await;
    let action = server.action("HTTPS", "/missing", &[("Authorization", "secret"), ("X-A", "1")]);
    assert_eq!(call(&action, &server.target()).await, Ok(()));
    let request = server.last_request();
    assert!(request.contains("X-A: 1") && !request.contains("secret"), "{request}");

    let url = format!("https://127.0.0.1:{}/missing", server.port);
    let expected = format!("Get \"{url}\": http: server gave HTTP response to HTTPS client");
    assert_eq!(check(&action, &server.target(), TIMEOUT).await, Ok(Verdict::Failure(expected)));
}
