//! An etcd of Debian's with several members and certificates, as somebody's site has it.

use super::*;
use daemon::SystemClock;
use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use store::{External, Operation, RangeRequest, Store as _, StoreError, Txn};

const MEMBERS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(60);

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        // It ends with the test, whatever it holds.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes an authority, and a certificate for both ends that it signed.
fn write_certificates(dir: &Path) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().expect("a key");
    std::fs::write(dir.join("ca.crt"), params.self_signed(&key).expect("signed").pem()).expect("written");
    let authority = Issuer::new(params, key);
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, &authority).expect("signed");
    std::fs::write(dir.join("own.crt"), certificate.pem()).expect("written");
    std::fs::write(dir.join("own.key"), key.serialize_pem()).expect("written");
}

/// Addresses that were free a moment ago: etcd cannot pick one by itself.
fn free_addresses() -> Vec<String> {
    let bind = || std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let listeners: Vec<_> = std::iter::repeat_with(bind).take(MEMBERS).collect();
    listeners.iter().map(|listener| listener.local_addr().expect("its address").to_string()).collect()
}

fn start(dir: &Path, clients: &[String]) -> Vec<Member> {
    let peers = free_addresses();
    let all: Vec<String> = (0..).zip(&peers).map(|(at, peer)| format!("m{at}=http://{peer}")).collect();
    let start = |at: usize| {
        let (client, peer, file) =
            (&clients[at], &peers[at], |name: &str| dir.join(name).display().to_string());
        let mut command = Command::new("etcd");
        command.arg(format!("--name=m{at}")).arg(format!("--data-dir={}", file(&at.to_string())));
        command.args(["--log-level=error", "--unsafe-no-fsync", "--client-cert-auth"]);
        command.arg(format!("--trusted-ca-file={}", file("ca.crt")));
        command
            .arg(format!("--cert-file={}", file("own.crt")))
            .arg(format!("--key-file={}", file("own.key")));
        command.arg(format!("--listen-client-urls=https://{client}"));
        command.arg(format!("--advertise-client-urls=https://{client}"));
        command.arg(format!("--listen-peer-urls=http://{peer}"));
        command.arg(format!("--initial-advertise-peer-urls=http://{peer}"));
        command.arg(format!("--initial-cluster={}", all.join(",")));
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Member(command.spawn().expect("deploy/install-packages installs etcd"))
    };
    (0..MEMBERS).map(start).collect()
}

/// Does something again and again until it succeeds.
async fn patiently<T>(mut attempt: impl AsyncFnMut() -> Result<T, StoreError>) -> T {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    loop {
        match tokio::time::timeout_at(deadline, attempt()).await.expect("an answer in time") {
            Ok(done) => return done,
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_etcd_servers_with_certificates_are_one_store() {
    let dir = tempfile::tempdir().expect("a directory");
    write_certificates(dir.path());
    let clients = free_addresses();
    let mut members = start(dir.path(), &clients);
    let flags = |own: Option<&str>| StoreFlags {
        etcd_servers: clients.iter().map(|client| format!("https://{client}")).collect(),
        etcd_cafile: Some(dir.path().join("ca.crt")),
        etcd_certfile: own.map(|own| dir.path().join(own).with_extension("crt")),
        etcd_keyfile: own.map(|own| dir.path().join(own).with_extension("key")),
        ..StoreFlags::default()
    };
    let connect = |channel| External::connect(channel, Duration::ZERO, SystemClock::shared());
    let channel = flags(Some("own")).etcd_channel().expect("a channel");
    let store = patiently(async || connect(channel.clone()).await).await;
    let put = async |key: &'static str| {
        patiently(async || store.txn(Txn::always(vec![Operation::put(key, "v")])).await).await
    };
    put("all").await;
    // The one that was asked so far.
    drop(members.remove(0));
    put("two").await;
    let read = patiently(async || store.range(RangeRequest::prefix("")).await).await;
    assert_eq!(read.count, 2);
    let nameless = connect(flags(None).etcd_channel().expect("a channel")).await;
    assert!(nameless.is_err(), "etcd lets nobody in without a certificate");
    let mixed = StoreFlags { etcd_servers: vec!["https://a:1".into(), "http://b:1".into()], ..flags(None) };
    assert!(mixed.etcd_channel().is_err(), "half of it in the clear");
}
