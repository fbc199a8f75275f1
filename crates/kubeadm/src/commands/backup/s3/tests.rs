//! The client against servers on loopback that give scripted responses.

use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

const OK: &str = "200 OK\nETag: tag|";

fn access(endpoint: String) -> S3Access {
    S3Access {
        endpoint,
        region: "here".to_owned(),
        access_key_id: "id".to_owned(),
        secret_access_key: "secret".to_owned(),
        session_token: None,
        ca: Some(rcgen::generate_simple_self_signed(vec!["ca".to_owned()]).unwrap().cert.pem()),
        is_virtual_hosted: false,
    }
}

/// Runs `work` against a server that gives each response to one connection, and must give them all. An empty
/// response is lost. Also returns the heads of the requests.
async fn against<T>(responses: &[&str], work: impl AsyncFnOnce(&Bucket) -> T) -> (T, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bucket =
        Bucket::new("bucket", &access(format!("http://{}", listener.local_addr().unwrap()))).unwrap();
    let serve = async {
        let mut heads = Vec::new();
        for response in responses {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            stream.read_exact(&mut vec![0; length.map_or(0, |text| text.parse().unwrap())]).await.unwrap();
            heads.push(head);
            if !response.is_empty() {
                let response =
                    response.replacen('\n', "\r\nConnection: close\r\n", 1).replace('|', "\r\n\r\n");
                stream.write_all(format!("HTTP/1.1 {response}").as_bytes()).await.unwrap();
            }
        }
        heads
    };
    let both = async { tokio::join!(work(&bucket), serve) };
    tokio::time::timeout(Duration::from_mins(1), both).await.expect("all responses are requested")
}

#[tokio::test]
async fn throttling_and_a_cut_off_body_are_retried() {
    let responses = [
        "503 Slow Down\nContent-Length: 0|",
        "200 OK\nContent-Length: 99|the start of another body",
        "200 OK\nContent-Length: 5|whole",
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    against(&responses, async |bucket| bucket.download("key", file.as_file()).await).await.0.unwrap();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "whole");
}

#[tokio::test]
async fn wrong_credentials_are_not_retried() {
    let response = "403 Forbidden\nServer: test|<Error><Code>InvalidAccessKeyId</Code></Error>";
    let error = against(&[response], async |bucket| bucket.get("key").await).await.0.unwrap_err().to_string();
    assert!(error.contains("(InvalidAccessKeyId); check the credentials"), "{error}");
}

#[tokio::test]
async fn an_upload_has_a_signed_checksum_and_shows_whether_versions_are_kept() {
    for (id, expected) in [("null", false), ("3HL4kq", true)] {
        let response = format!("200 OK\nx-amz-version-id: {id}|");
        let (put, heads) = against(&[&response], async |bucket| bucket.put("key", "abc".into()).await).await;
        assert_eq!(put.unwrap(), expected);
        for part in ["content-md5: kAFQmDzST7DWlj99KOF/cg==", "SignedHeaders=content-md5%3Bhost"] {
            assert!(heads[0].contains(part), "{heads:?}");
        }
    }
}

#[tokio::test]
async fn a_lost_response_to_the_completion_does_not_fail_an_upload() {
    let created = "200 OK\nServer: test|<InitiateMultipartUploadResult \
        xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><UploadId>1</UploadId></InitiateMultipartUploadResult>";
    let gone = "404 Not Found\nServer: test|<Error><Code>NoSuchUpload</Code></Error>";
    let file = tempfile::tempfile().unwrap();
    file.set_len(PART + 1).unwrap();
    let (uploaded, heads) =
        against(&[created, OK, OK, "", gone], async |bucket| bucket.upload("key", &file).await).await;
    uploaded.unwrap();
    assert!(heads[1..3].iter().all(|head| head.contains("content-md5: ")), "{heads:?}");
}

#[test]
fn a_virtual_hosted_bucket_is_in_the_host_name() {
    let bucket = |endpoint: &str| {
        Bucket::new("bucket", &S3Access { is_virtual_hosted: true, ..access(endpoint.to_owned()) })
    };
    assert_eq!(
        bucket("https://s3.example").unwrap().signer.base_url().as_str(),
        "https://bucket.s3.example/"
    );
    assert!(bucket("http://127.0.0.1").is_err());
}

#[tokio::test]
async fn an_untrusted_certificate_names_the_flag_and_is_not_retried() {
    daemon::tls::install_crypto();
    let own = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let key = rustls::pki_types::PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    let config = rustls::ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key);
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let bucket =
        Bucket::new("bucket", &access(format!("https://{}", listener.local_addr().unwrap()))).unwrap();
    let serve_once = async move { acceptor.accept(listener.accept().await.unwrap().0).await.is_err() };
    let error = tokio::join!(bucket.get("key"), serve_once).0.unwrap_err().to_string();
    assert!(error.ends_with("give --s3-ca-file"), "{error}");
}
