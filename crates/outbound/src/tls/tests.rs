use std::convert::Infallible;

use bytes::Bytes;
use client::Trust;
use futures::TryStreamExt as _;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use openssl::asn1::{Asn1Integer, Asn1Time};
use openssl::bn::BigNum;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::rsa::Rsa;
use openssl::ssl::{AlpnError, SslContextBuilder, SslVerifyMode};
use openssl::x509::{X509Extension, X509Name};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;
use crate::CertificateError::{self, *};
use crate::{Request, round_trip};

const HOST: &str = "hook.default.svc";
const SAN: &str = "subjectAltName=DNS:hook.default.svc";
const CA: &str = "basicConstraints=critical,CA:TRUE";

struct Template {
    name: &'static str,
    key: PKey<Private>,
    /// In the syntax of `openssl.cnf`; none makes an X.509 v1 certificate.
    extensions: Vec<&'static str>,
    digest: MessageDigest,
    is_expired: bool,
}

fn template(name: &'static str, extensions: &[&'static str]) -> Template {
    let key = ec_key(Nid::X9_62_PRIME256V1);
    Template {
        name,
        key,
        extensions: extensions.to_vec(),
        digest: MessageDigest::sha256(),
        is_expired: false,
    }
}

fn ec_key(curve: Nid) -> PKey<Private> {
    PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap()).unwrap()
}

fn rsa_key(bits: u32) -> PKey<Private> {
    PKey::from_rsa(Rsa::generate(bits).unwrap()).unwrap()
}

impl Template {
    /// The issuer's chain follows the certificate.
    #[expect(deprecated, reason = "the typed builders cannot make unusual extensions")]
    fn sign(self, issuer: Option<&Identity>) -> Identity {
        let mut name = X509Name::builder().unwrap();
        name.append_entry_by_text("CN", self.name).unwrap();
        let name = name.build();
        let mut builder = X509::builder().unwrap();
        builder.set_version(if self.extensions.is_empty() { 0 } else { 2 }).unwrap();
        builder.set_serial_number(&Asn1Integer::from_bn(&BigNum::from_u32(1).unwrap()).unwrap()).unwrap();
        builder.set_subject_name(&name).unwrap();
        builder.set_issuer_name(issuer.map_or(&*name, |issuer| issuer.leaf.subject_name())).unwrap();
        builder.set_pubkey(&self.key).unwrap();
        builder.set_not_before(&Asn1Time::from_unix(0).unwrap()).unwrap();
        let end = if self.is_expired { Asn1Time::from_unix(1) } else { Asn1Time::days_from_now(1) };
        builder.set_not_after(&end.unwrap()).unwrap();
        for extension in &self.extensions {
            let (name, value) = extension.split_once('=').unwrap();
            builder.append_extension(X509Extension::new(None, None, name, value).unwrap()).unwrap();
        }
        builder.sign(issuer.map_or(&self.key, |issuer| &issuer.key), self.digest).unwrap();
        let mut intermediates = Vec::new();
        if let Some(issuer) = issuer {
            intermediates.push(issuer.leaf.clone());
            intermediates.extend(issuer.intermediates.iter().cloned());
        }
        Identity { leaf: builder.build(), intermediates, key: self.key }
    }
}

fn server(identity: &Identity) -> SslContextBuilder {
    let mut context = SslContext::builder(SslMethod::tls_server()).unwrap();
    context.set_security_level(0);
    context.set_certificate(&identity.leaf).unwrap();
    context.set_private_key(&identity.key).unwrap();
    for certificate in &identity.intermediates {
        context.add_extra_chain_cert(certificate.clone()).unwrap();
    }
    context
}

fn files(roots: &[&Identity]) -> ClientFiles {
    let bundle = roots.iter().flat_map(|root| root.leaf.to_pem().unwrap()).collect();
    ClientFiles { trust: Trust::Authority(Material::Bytes(bundle)), identity: None, server_name: None }
}

/// Answers one request. HTTP/1 ends its body by closing, without `close_notify`.
async fn serve(session: Ssl, stream: DuplexStream) {
    let mut stream = SslStream::new(session, stream).unwrap();
    if Pin::new(&mut stream).accept().await.is_err() {
        return;
    }
    if stream.ssl().selected_alpn_protocol().is_some() {
        let service = hyper::service::service_fn(|request: http::Request<hyper::body::Incoming>| {
            let body = Full::new(Bytes::from(request.uri().to_string()));
            std::future::ready(Ok::<_, Infallible>(http::Response::new(body)))
        });
        let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _closed = builder.serve_connection(TokioIo::new(stream), service).await;
    } else if matches!(stream.read(&mut [0; 1024]).await, Ok(1..)) {
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok").await.unwrap();
    }
}

/// The body of a response from the server.
async fn get(server: SslContextBuilder, config: &TlsConfig, host: &str) -> Result<String, Error> {
    let (ours, theirs) = tokio::io::duplex(64 << 10);
    daemon::tasks::spawn_contained("server", serve(Ssl::new(&server.build()).unwrap(), theirs));
    let connection = config.connect(Box::new(ours), host, Alpn::Any).await?;
    let request = Request {
        method: http::Method::GET,
        host: HOST.to_owned(),
        target: "/a?<b>".to_owned(),
        headers: http::HeaderMap::new(),
        body: Bytes::new(),
    };
    let body: Vec<Bytes> = round_trip(connection, request).await?.body.try_collect().await?;
    Ok(String::from_utf8(body.concat()).unwrap())
}

/// The reason why a verified connection fails. An unverified one must succeed.
async fn rejection(leaf: &Identity, roots: &[&Identity], host: &str) -> Option<CertificateError> {
    assert_eq!(get(server(leaf), &TlsConfig::insecure(), host).await.unwrap(), "ok");
    match get(server(leaf), &TlsConfig::load(&files(roots)).unwrap(), host).await {
        Ok(_) => None,
        Err(Error::Certificate(error)) => Some(error),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn leaf_certificates_are_verified_as_in_go() {
    let root = template("ca", &[CA]).sign(None);
    let with = |extension| template(HOST, &[SAN, extension]);
    let plain = || template(HOST, &[SAN]);
    let hostname = || Some(Hostname(HOST.to_owned()));
    for (case, leaf, expected) in [
        ("plain", plain(), None),
        ("RSA 1024", Template { key: rsa_key(1024), ..plain() }, None),
        ("P-521", Template { key: ec_key(Nid::SECP521R1), ..plain() }, None),
        ("Ed25519", Template { key: PKey::generate_ed25519().unwrap(), ..plain() }, None),
        ("critical policy", with("certificatePolicies=critical,DER:3007300506032A0304"), None),
        ("CA flag", with(CA), None),
        ("any usage", with("extendedKeyUsage=anyExtendedKeyUsage"), None),
        ("name of the CA", template("ca", &[SAN]), None),
        ("wildcard", template(HOST, &["subjectAltName=DNS:*.DEFAULT.svc"]), None),
        ("wildcard for two labels", template(HOST, &["subjectAltName=DNS:*.svc"]), hostname()),
        ("partial wildcard", template(HOST, &["subjectAltName=DNS:h*.default.svc"]), hostname()),
        ("other name", template(HOST, &["subjectAltName=DNS:other"]), hostname()),
        ("X.509 v1", template(HOST, &[]), hostname()),
        ("unknown critical extension", with("1.2.3.4=critical,DER:0500"), Some(CriticalExtension)),
        ("client usage", with("extendedKeyUsage=clientAuth"), Some(KeyUsage)),
        ("SHA-1", Template { digest: MessageDigest::sha1(), ..plain() }, Some(Algorithm)),
        ("RSA 768", Template { key: rsa_key(768), ..plain() }, Some(Algorithm)),
        ("expired", Template { is_expired: true, ..plain() }, Some(Expired)),
    ] {
        assert_eq!(rejection(&leaf.sign(Some(&root)), &[&root], HOST).await, expected, "{case}");
    }
    // OpenSSL refuses to serve this one.
    let unreadable = with("extendedKeyUsage=DER:0500").sign(Some(&root)).leaf.to_der().unwrap();
    assert_eq!(x509::verify(&[unreadable], &[root.leaf.to_der().unwrap()], HOST), Err(Malformed));
    let leaf = template("a", &["subjectAltName=IP:10.0.0.1,DNS:10.0.0.2"]).sign(Some(&root));
    assert_eq!(rejection(&leaf, &[&root], "10.0.0.1").await, None);
    assert_eq!(rejection(&leaf, &[&root], "10.0.0.2").await, Some(Hostname("10.0.0.2".to_owned())));
}

#[tokio::test]
async fn issuers_are_verified_as_in_go() {
    let root = template("root", &[CA]).sign(None);
    let with = |extension| template("ca", &[CA, extension]);
    let names = "subjectAltName=DNS:*.default.svc,IP:10.0.0.1";
    // Each case holds for a root and for an intermediate.
    for (issuer, expected) in [
        (with("keyUsage=keyCertSign"), None),
        (with("nameConstraints=critical,permitted;DNS:svc,permitted;IP:10.0.0.0/255.0.0.0"), None),
        (with("nameConstraints=permitted;DNS:.default.svc,excluded;DNS:other.svc"), None),
        (with("nameConstraints=permitted;DNS:fault.svc"), Some(NameConstraints)),
        (with("nameConstraints=excluded;DNS:hook.default.svc"), Some(NameConstraints)),
        (with("nameConstraints=excluded;IP:10.0.0.0/255.0.0.0"), Some(NameConstraints)),
        (with("keyUsage=digitalSignature"), Some(NotAuthority)),
        (with("extendedKeyUsage=clientAuth"), Some(KeyUsage)),
        (template("ca", &["basicConstraints=CA:FALSE"]), Some(NotAuthority)),
        (template("ca", &["keyUsage=keyCertSign"]), Some(NotAuthority)),
        (Template { is_expired: true, ..template("ca", &[CA]) }, Some(Expired)),
    ] {
        let case = issuer.extensions.join(" ");
        let issuer = issuer.sign(Some(&root));
        let leaf = template(HOST, &[names]).sign(Some(&issuer));
        assert_eq!(rejection(&leaf, &[&root], HOST).await, expected, "intermediate: {case}");
        assert_eq!(rejection(&leaf, &[&issuer], HOST).await, expected, "root: {case}");
    }
}

#[tokio::test]
async fn chains_must_end_in_the_bundle() {
    let leaf_of = |issuer: &Identity| template(HOST, &[SAN]).sign(Some(issuer));
    let (old, new) = (template("ca", &[CA]).sign(None), template("ca", &[CA]).sign(None));
    assert_eq!(rejection(&leaf_of(&new), &[&old, &new], HOST).await, None);
    assert_eq!(rejection(&leaf_of(&new), &[&old], HOST).await, Some(UnknownAuthority));

    let own = template(HOST, &[SAN]).sign(None);
    assert_eq!(rejection(&own, &[&own], HOST).await, None);
    assert_eq!(rejection(&own, &[&old], HOST).await, Some(UnknownAuthority));

    let v1 = template("v1", &[]).sign(Some(&old));
    assert_eq!(rejection(&leaf_of(&v1), &[&v1], HOST).await, None);
    assert_eq!(rejection(&leaf_of(&v1), &[&old], HOST).await, Some(NotAuthority));

    let short = template("short", &["basicConstraints=CA:TRUE,pathlen:0"]).sign(None);
    let intermediate = template("intermediate", &[CA]).sign(Some(&short));
    assert_eq!(rejection(&leaf_of(&short), &[&short], HOST).await, None);
    assert_eq!(rejection(&leaf_of(&intermediate), &[&short], HOST).await, Some(NotAuthority));
}

#[tokio::test]
async fn versions_ciphers_and_groups_are_those_of_go() {
    let identity = Template { key: rsa_key(1024), ..template(HOST, &[]) }.sign(None);
    for (version, cipher, group, is_accepted) in [
        (SslVersion::TLS1_3, "DEFAULT", "P-521", true),
        (SslVersion::TLS1_2, "ECDHE-RSA-AES128-SHA", "P-256", true),
        (SslVersion::TLS1_2, "ECDHE-RSA-AES256-SHA", "P-521", true),
        (SslVersion::TLS1_2, "ECDHE-RSA-CHACHA20-POLY1305", "X25519", true),
        (SslVersion::TLS1_3, "DEFAULT", "X448", false),
        (SslVersion::TLS1_2, "ECDHE-RSA-AES128-SHA256", "P-256", false),
        (SslVersion::TLS1_2, "AES128-GCM-SHA256", "P-256", false),
        (SslVersion::TLS1_1, "ECDHE-RSA-AES128-SHA", "P-256", false),
    ] {
        let mut server = server(&identity);
        server.set_min_proto_version(Some(version)).unwrap();
        server.set_max_proto_version(Some(version)).unwrap();
        server.set_cipher_list(cipher).unwrap();
        server.set_groups_list(group).unwrap();
        let result = get(server, &TlsConfig::insecure(), HOST).await;
        assert_eq!(result.is_ok(), is_accepted, "{version:?} {cipher} {group}: {result:?}");
    }
}

#[tokio::test]
async fn http2_is_negotiated() {
    let mut server = server(&template(HOST, &[]).sign(None));
    server.set_alpn_select_callback(|_, offered| {
        ssl::select_next_proto(b"\x02h2", offered).ok_or(AlpnError::ALERT_FATAL)
    });
    let uri = get(server, &TlsConfig::insecure(), HOST).await.unwrap();
    assert_eq!(uri, "https://hook.default.svc/a?%3Cb%3E");
}

#[tokio::test]
async fn the_client_certificate_is_presented() {
    let root = template("ca", &[CA]).sign(None);
    let leaf = template(HOST, &[SAN]).sign(Some(&root));
    let demanding = || {
        let mut server = server(&leaf);
        server.cert_store_mut().add_cert(root.leaf.clone()).unwrap();
        server.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
        server
    };
    let load = |key: &PKey<Private>| {
        let (certificate, key) = (leaf.leaf.to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap());
        let identity = Some((Material::Bytes(certificate), Material::Bytes(key)));
        TlsConfig::load(&ClientFiles { identity, ..files(&[&root]) })
    };
    assert_eq!(get(demanding(), &load(&leaf.key).unwrap(), HOST).await.unwrap(), "ok");
    assert!(get(demanding(), &TlsConfig::insecure(), HOST).await.is_err());
    assert!(load(&root.key).is_err(), "the key of another certificate");
    assert!(TlsConfig::load(&files(&[])).is_err(), "an empty bundle");
}

/// kubectl's `insecure-skip-tls-verify` stays on rustls; only this crate can serve such certificates.
#[tokio::test]
async fn rustls_without_verification_accepts_old_certificates() {
    let identity = Template { key: rsa_key(1024), ..template(HOST, &[]) }.sign(None);
    let files = ClientFiles { trust: Trust::Anybody, identity: None, server_name: None };
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client::client_tls(&files, &[]).unwrap()));
    for version in [SslVersion::TLS1_2, SslVersion::TLS1_3] {
        let mut server = server(&identity);
        server.set_max_proto_version(Some(version)).unwrap();
        let (ours, theirs) = tokio::io::duplex(64 << 10);
        daemon::tasks::spawn_contained("server", serve(Ssl::new(&server.build()).unwrap(), theirs));
        connector.connect(HOST.try_into().unwrap(), ours).await.unwrap();
    }
}
