use std::io::Cursor;

use super::*;

/// The status and the body, or the error.
async fn read(response: &[u8]) -> String {
    let source = Box::new(Cursor::new(response.to_vec()));
    let (status, _, mut body) = match read_response(source, false).await {
        Ok(response) => response,
        Err(error) => return error.to_string(),
    };
    let mut text = format!("{} ", status.as_u16());
    loop {
        match body.read().await {
            Ok(Some(data)) => text.push_str(&String::from_utf8_lossy(&data)),
            Ok(None) => return text,
            Err(error) => return format!("body: {error}"),
        }
    }
}

#[tokio::test]
async fn responses_that_go_accepts() {
    let many = format!("HTTP/1.1 200 OK\r\n{}\r\nok", "Set-Cookie: a\r\n".repeat(5000));
    let large = format!("HTTP/1.1 200 OK\r\nX: {}\r\n\r\nok", "a".repeat(2 << 20));
    for response in [
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok and more",
        "HTTP/1.0 200\n\nok",
        "HTTP/1.1   200 \x01\r\n\r\nok",
        "HTTP/2.0 200 OK\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nX Y: z\r\nContent-Length : 1\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nX: é\r\n\tfolded\r\nEmpty:\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2 \r\n\r\nok",
        "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nok",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\nHTTP/1.1 200 OK\r\n\r\nok",
        "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: Chunked\r\n\r\n1;a=b\r\no\r\n1 \r\nk\r\n0\r\nT: 1\r\n\r\n",
        many.as_str(),
        large.as_str(),
    ] {
        assert_eq!(read(response.as_bytes()).await, "200 ok", "{response:.80}");
    }
    assert_eq!(read(b"HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n").await, "204 ");
}

#[tokio::test]
async fn responses_that_go_rejects() {
    let endless = format!("X: {}", "a".repeat(11 << 20));
    for (response, expected) in [
        ("", "EOF"),
        ("ok\n", "malformed HTTP response"),
        ("http/1.1 200 OK\r\n\r\n", "malformed HTTP response"),
        ("HTTP/1.1 2000 OK\r\n\r\n", "malformed HTTP status code"),
    ] {
        let found = read(response.as_bytes()).await;
        assert!(found.starts_with(expected), "{response:?}: {found}");
    }
    for (rest, expected) in [
        ("X: y\r\n", "unexpected EOF"),
        (" X: y\r\n\r\n", "malformed HTTP header line"),
        ("no colon\r\n\r\n", "malformed HTTP header line"),
        (": y\r\n\r\n", "malformed HTTP header line"),
        ("X(: y\r\n\r\n", "malformed HTTP header line"),
        ("X: a\0b\r\n\r\n", "malformed HTTP header line"),
        ("Content-Length: +2\r\n\r\nok", "malformed HTTP Content-Length"),
        ("Content-Length: 2\r\nContent-Length: 3\r\n\r\nok", "malformed HTTP Content-Length"),
        ("Transfer-Encoding: gzip, chunked\r\n\r\n", "malformed HTTP Transfer-Encoding"),
        ("Content-Length: 3\r\n\r\nok", "body: unexpected EOF"),
        ("Transfer-Encoding: chunked\r\n\r\nok\r\n", "body: malformed HTTP chunk size"),
        ("Transfer-Encoding: chunked\r\n\r\n2\nok\n0\n\n", "body: malformed HTTP chunk size"),
        ("Transfer-Encoding: chunked\r\n\r\n1\r\nok\r\n", "body: malformed HTTP chunk end"),
        ("Transfer-Encoding: chunked\r\n\r\n2\r\nok\r\n", "body: unexpected EOF"),
        (endless.as_str(), "server response headers are too large"),
    ] {
        let found = read(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await;
        assert!(found.starts_with(expected), "{rest:.80}: {found}");
    }
}

#[test]
fn requests_have_canonical_header_names() {
    let mut headers = HeaderMap::new();
    for (name, value) in [("x-api-key", " 1 "), ("accept", "*/*"), ("x-api-key", "2"), ("user-agent", "a")] {
        headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    assert_eq!(
        String::from_utf8_lossy(&request_head(&Method::GET, "h:1", "/a", &headers, 0)),
        "GET /a HTTP/1.1\r\nHost: h:1\r\nUser-Agent: a\r\nAccept: */*\r\nX-Api-Key: 1\r\nX-Api-Key: 2\r\n\
         Connection: close\r\n\r\n"
    );
    assert_eq!(
        String::from_utf8_lossy(&request_head(&Method::POST, "h\r\nX: y", "/\r\n", &HeaderMap::new(), 0)),
        "POST /%0D%0A HTTP/1.1\r\nHost: \r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
}
