//! The real program, with the flags of controller-runtime's envtest and with upstream's defaults.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use client::kubeconfig::Impersonation;
use client::{Material, Route, Session, Trust};
use daemon::{Clock as _, SystemClock};
use http_body_util::{BodyExt as _, Empty};
use kubeadm::pki::{Authority, Folder, Pair, Subject};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use testkit::Rest;

const PROGRAM: &str = env!("CARGO_BIN_EXE_kube-apiserver");
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The directory and port of one server, which is killed when this is dropped.
struct Server {
    directory: tempfile::TempDir,
    port: u16,
    child: Option<Child>,
}

impl Server {
    /// Writes the ServiceAccount key as envtest does: a private key and a CA certificate.
    fn new() -> Self {
        daemon::tls::install_crypto();
        let directory = tempfile::tempdir().expect("a directory");
        let (_, signer) = Authority::generate("envtest", SystemClock.now()).expect("a signer");
        Folder::new(directory.path()).write("sa-signer", &signer).expect("written");
        Self { directory, port: testkit::free_port().expect("a port"), child: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The flags that upstream requires too. The embedded store stands in for envtest's etcd.
    fn command(&self) -> Command {
        let mut command = Command::new(PROGRAM);
        command.current_dir(self.directory.path()).args([
            "--bind-address=127.0.0.1",
            "--cert-dir=certs",
            "--data-dir=store",
            "--service-account-key-file=sa-signer.crt",
            "--service-account-signing-key-file=sa-signer.key",
        ]);
        command.arg(format!("--secure-port={}", self.port));
        command.arg(format!("--service-account-issuer=https://127.0.0.1:{}/", self.port));
        command
    }

    /// Starts it, and waits as envtest does: for an anonymous `/healthz`.
    async fn start(&mut self, flags: &[&str]) {
        let log = fs::File::create(self.path("log")).expect("a log");
        self.child = Some(self.command().args(flags).stderr(log).spawn().expect("starts"));
        let anonymous = self.client(Trust::Anybody, None, None);
        let healthy = async {
            while !anonymous.get("/healthz").await.is_ok_and(|answer| answer.code == 200) {
                let exited = self.child.as_mut().and_then(|child| child.try_wait().expect("its status"));
                assert_eq!(exited, None, "{:?}", fs::read_to_string(self.path("log")));
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(START_TIMEOUT, healthy).await.expect("healthy in time");
    }

    /// Sends SIGTERM, and expects a clean exit.
    async fn stop(&mut self) {
        let child = self.child.as_mut().expect("started");
        kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).expect("signalled");
        let exited = || std::future::ready(child.try_wait().expect("its status").is_some());
        testkit::eventually("the exit", exited).await.expect("exits");
        assert!(child.wait().expect("its status").success());
    }

    fn client(&self, trust: Trust, pair: Option<Pair>, token: Option<&str>) -> Rest {
        let bytes = |text: &str| Material::Bytes(text.as_bytes().to_vec());
        let session = Session {
            server: format!("https://127.0.0.1:{}", self.port),
            servers_file: None,
            route: Route::Straight,
            trust,
            server_name: None,
            identity: pair.map(|pair| (bytes(&pair.certificate), bytes(&pair.key))),
            token: token.map(bytes),
            impersonation: Impersonation::default(),
            namespace: "default".to_owned(),
        };
        Rest::new(&session).expect("a client")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // It may have exited.
            let _ = child.kill().and_then(|()| child.wait());
        }
    }
}

fn trusting(file: &Path) -> Trust {
    Trust::Authority(Material::File(file.to_owned()))
}

fn error_of(output: &Output) -> String {
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Starts a server with envtest's files and flags, and returns the CA of its users.
async fn start_as_envtest(server: &mut Server) -> Authority {
    let (certs, now) = (Folder::new(server.path("certs")), SystemClock.now());
    let authority = certs.authority(now).expect("a CA");
    let serving = Subject::server("localhost", vec!["127.0.0.1".to_owned()]);
    certs.ensure("apiserver", &authority, &serving, now).expect("a certificate");
    let catalogue = resources::Catalogue::built_in();
    let served: Vec<String> = catalogue
        .iter()
        .map(|kind| format!("{}/{}=true", kind.group, kind.version).trim_start_matches('/').to_owned())
        .collect();
    let runtime_config = format!("--runtime-config=api/all=true,{}", served.join(","));
    let flags = [
        "--allow-privileged=true",
        "--authorization-mode=RBAC",
        "--client-ca-file=certs/ca.crt",
        "--disable-admission-plugins=ServiceAccount",
        "--service-cluster-ip-range=10.0.0.0/24",
        // Test suites often append these.
        "--feature-gates=MutatingAdmissionPolicy=true",
        runtime_config.as_str(),
        "--feature-gates=WatchList=false",
        "--runtime-config=resource.k8s.io/v1beta2=true",
    ];
    server.start(&flags).await;
    authority
}

#[tokio::test]
async fn two_servers_run_side_by_side_with_the_flags_of_envtest() {
    let mut servers = Vec::new();
    for _ in 0..2 {
        let mut server = Server::new();
        let authority = start_as_envtest(&mut server).await;
        servers.push((server, authority));
    }
    for (server, authority) in &mut servers {
        let trust = trusting(&server.path("certs/ca.crt"));
        let user = |name: &str, group: &str| {
            let pair = authority.issue(&Subject::client(name, &[group]), SystemClock.now()).expect("signed");
            server.client(trust.clone(), Some(pair), None)
        };
        let (admin, jane) = (user("admin", "system:masters"), user("jane", "developers"));
        let accounts = "/api/v1/namespaces/default/serviceaccounts";
        let account = json!({"metadata": {"name": "robot"}});
        assert_eq!(jane.post(accounts, &account).await.expect("answers").code, 403);
        assert_eq!(admin.post(accounts, &account).await.expect("answers").code, 201);

        let issued = admin.post(&format!("{accounts}/robot/token"), &json!({"spec": {}})).await;
        let issued = issued.expect("answers").json();
        let robot = server.client(trust, None, Some(issued["status"]["token"].as_str().expect("a token")));
        assert_eq!(robot.get("/api").await.expect("answers").code, 200);
        drop((admin, jane, robot));
        server.stop().await;
    }
}

#[tokio::test]
async fn a_self_signed_certificate_is_generated_once() {
    let mut server = Server::new();
    fs::write(server.path("tokens"), "secret,admin,1,system:masters\n").expect("written");
    let flags = ["--token-auth-file=tokens", "--advertise-address=127.0.0.1"];
    server.start(&flags).await;
    let key = fs::metadata(server.path("certs/apiserver.key")).expect("a key");
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
    let first = fs::read(server.path("certs/apiserver.crt")).expect("a certificate");
    server.stop().await;

    server.start(&flags).await;
    let admin = server.client(Trust::Authority(Material::Bytes(first)), None, Some("secret"));
    let get = async |path: &str| admin.get(path).await.expect("the certificate is trusted").code;
    assert_eq!(get("/api/v1/namespaces/default/services/kubernetes").await, 200);
    assert_eq!(
        get("/api/v1/namespaces/default/endpoints/kubernetes").await,
        404,
        "loopback is not published"
    );
}

#[test]
fn half_a_key_pair_is_refused() {
    let server = Server::new();
    for (flag, missing) in [
        ("--tls-cert-file=x", "--tls-private-key-file"),
        ("--kubelet-client-key=x", "--kubelet-client-certificate"),
    ] {
        let error = error_of(&server.command().arg(flag).output().expect("runs"));
        assert!(error.contains(missing), "{error}");
    }
    let empty_key = ["--kubelet-client-certificate=x", "--kubelet-client-key="];
    let error = error_of(&server.command().args(empty_key).output().expect("runs"));
    assert!(error.contains("must be set together"), "{error}");
    fs::create_dir(server.path("certs")).expect("created");
    fs::write(server.path("certs/apiserver.key"), "mine").expect("written");
    let error = error_of(&server.command().output().expect("runs"));
    assert!(error.contains("supply both or neither"), "{error}");
    assert_eq!(fs::read_to_string(server.path("certs/apiserver.key")).expect("kept"), "mine");
}

#[test]
fn an_unusable_kubelet_ca_stops_the_start() {
    let server = Server::new();
    for (file, expected) in [("absent.crt", "read absent.crt"), ("sa-signer.key", "holds no PEM certificate")]
    {
        let flag = format!("--kubelet-certificate-authority={file}");
        let error = error_of(&server.command().arg(flag).output().expect("runs"));
        assert!(error.contains("--kubelet-certificate-authority") && error.contains(expected), "{error}");
    }
}

/// envtest passes `--insecure-port` if the help mentions it, and gives up if `--help` fails.
#[test]
fn the_help_offers_no_insecure_port() {
    let output = Command::new(PROGRAM).arg("--help").output().expect("runs");
    let help = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && help.contains("--cert-dir") && !help.contains("--insecure-port"));
}

const PODS: &str = "/api/v1/namespaces/default/pods";

/// Starts a server with these flags, and returns an administrator's client.
async fn start_tuned(server: &mut Server, flags: &[&str]) -> Rest {
    fs::write(server.path("tokens"), "secret,admin,1,system:masters\n").expect("written");
    let own = ["--token-auth-file=tokens", "--disable-admission-plugins=ServiceAccount"];
    server.start(&[&own[..], flags].concat()).await;
    server.client(Trust::Anybody, None, Some("secret"))
}

async fn create_pod(admin: &Rest) -> Value {
    let spec = json!({"serviceAccountName": "robot", "containers": [{"name": "c", "image": "i"}]});
    let created = admin.post(PODS, &json!({"metadata": {"name": "p"}, "spec": spec})).await.expect("answers");
    assert_eq!(created.code, 201, "{}", created.json());
    created.json()
}

#[tokio::test]
async fn default_tolerations_follow_their_flags() {
    let mut server = Server::new();
    let flags = ["--default-not-ready-toleration-seconds=30", "--default-unreachable-toleration-seconds=0"];
    let pod = create_pod(&start_tuned(&mut server, &flags).await).await;
    let tolerations = pod["spec"]["tolerations"].as_array().expect("tolerations");
    let seconds: Vec<_> =
        tolerations.iter().map(|one| (one["key"].as_str(), one["tolerationSeconds"].as_i64())).collect();
    assert_eq!(
        seconds,
        [(Some("node.kubernetes.io/not-ready"), Some(30)), (Some("node.kubernetes.io/unreachable"), Some(0))]
    );
}

#[tokio::test]
async fn a_server_is_unready_but_serves_during_its_shutdown_delay() {
    let mut server = Server::new();
    let admin = start_tuned(&mut server, &["--shutdown-delay-duration=10m"]).await;
    let pid = Pid::from_raw(server.child.as_ref().expect("started").id().cast_signed());
    kill(pid, Signal::SIGTERM).expect("signalled");
    let is_unready = || async { admin.get("/readyz").await.is_ok_and(|answer| answer.code >= 500) };
    testkit::eventually("/readyz fails", is_unready).await.expect("it fails");
    let newcomer = server.client(Trust::Anybody, None, Some("secret"));
    assert_eq!(newcomer.get("/livez").await.expect("answers").code, 200);
    create_pod(&newcomer).await;
}

#[tokio::test]
async fn goaway_ends_the_connection_but_not_its_watch() {
    let mut server = Server::new();
    let admin = start_tuned(&mut server, &["--goaway-chance=0.02"]).await;
    let tls = outbound::TlsConfig::insecure();
    let tcp = tokio::net::TcpStream::connect(("127.0.0.1", server.port)).await.expect("connects");
    let connection = tls.connect(Box::new(tcp), "", outbound::Alpn::Any).await.expect("a handshake");
    let mut sender = outbound::Sender::<Empty<Bytes>>::handshake(connection).await.expect("HTTP/2");
    let get = |path: &str| {
        let request =
            http::Request::get(path).header("host", "server").header("authorization", "Bearer secret");
        request.body(Empty::<Bytes>::new()).expect("a request")
    };
    let mut watch = sender.send(get(&format!("{PODS}?watch=true"))).await.expect("a watch").into_body();
    let mut answered = 0;
    while sender.send(get("/livez")).await.is_ok() {
        answered += 1;
        assert!(answered < 2000, "no GOAWAY");
    }
    create_pod(&admin).await;
    let event = tokio::time::timeout(START_TIMEOUT, watch.frame()).await.expect("in time");
    assert!(event.expect("the watch goes on").expect("a frame").is_data());
}

fn claims_of(token: &str) -> Value {
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("a payload")).expect("base64");
    serde_json::from_slice(&payload).expect("JSON")
}

#[tokio::test]
async fn only_default_pod_tokens_are_extended_and_their_late_use_is_audited() {
    let mut server = Server::new();
    let policy = json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [{"level": "Metadata"}]});
    fs::write(server.path("policy"), policy.to_string()).expect("written");
    let flags = [
        "--service-account-extend-token-expiration",
        "--service-account-max-token-expiration=2h",
        "--audit-policy-file=policy",
        "--audit-log-path=audit.log",
    ];
    let admin = start_tuned(&mut server, &flags).await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.post(accounts, &json!({"metadata": {"name": "robot"}})).await.expect("answers");
    create_pod(&admin).await;
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "name": "p"});
    let mut claims = Value::Null;
    for (spec, reported, lifetime) in [
        (json!({"expirationSeconds": 86_400}), 7200, 7200),
        (json!({"expirationSeconds": 3607}), 3607, 3607),
        (json!({"expirationSeconds": 3600, "boundObjectRef": pod}), 3600, 3600),
        (json!({"expirationSeconds": 3607, "boundObjectRef": pod, "audiences": ["vault"]}), 3607, 3607),
        (json!({"expirationSeconds": 3607, "boundObjectRef": pod}), 3607, 365 * 86_400),
    ] {
        let answer =
            admin.post(&format!("{accounts}/robot/token"), &json!({"spec": spec})).await.expect("answers");
        assert_eq!(answer.headers.contains_key("warning"), reported == 7200, "{spec}");
        let status = answer.json()["status"].take();
        claims = claims_of(status["token"].as_str().expect("a token"));
        let issued = claims["iat"].as_i64().expect("iat");
        let expires =
            api::time::parse(status["expirationTimestamp"].as_str().expect("a time")).expect("a time");
        assert_eq!(expires.as_second(), issued + reported, "{spec}");
        assert_eq!(claims["exp"].as_i64(), Some(issued + lifetime), "{spec}");
        let warn_after = (lifetime > reported).then_some(issued + reported);
        assert_eq!(claims["kubernetes.io"]["warnafter"].as_i64(), warn_after, "{spec}");
    }

    // The last token, as it looks an hour later.
    claims["kubernetes.io"]["warnafter"] = claims["iat"].clone();
    let pem = fs::read_to_string(server.path("sa-signer.key")).expect("the key");
    let key = jsonwebtoken::EncodingKey::from_ec_der(
        &rcgen::KeyPair::from_pem(&pem).expect("a key").serialize_der(),
    );
    let header = jsonwebtoken::Header::new(jsonwebtoken::Algorithm::ES256);
    let stale = jsonwebtoken::encode(&header, &claims, &key).expect("signed");
    assert_eq!(
        server.client(Trust::Anybody, None, Some(&stale)).get("/api").await.expect("answers").code,
        200
    );
    let metrics = admin.get("/metrics").await.expect("answers").body;
    let is_counted =
        |line: &str| line.starts_with("serviceaccount_stale_tokens_total") && line.ends_with(" 1");
    assert!(String::from_utf8_lossy(&metrics).lines().any(is_counted));
    drop(admin);
    server.stop().await;
    let log = fs::read_to_string(server.path("audit.log")).expect("the audit log");
    assert!(log.contains(
        r#""authentication.k8s.io/stale-token":"subject: system:serviceaccount:default:robot, seconds"#
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_endpoint_reconciler_can_be_turned_off() -> anyhow::Result<()> {
    let flags = |_: &std::path::Path| vec!["--endpoint-reconciler-type=none".to_owned()];
    let plane = testkit::ControlPlane::start_with(flags).await?;
    let rest = plane.rest()?;
    assert_eq!(rest.get("/api/v1/namespaces/default/services/kubernetes").await?.code, 200);
    assert_eq!(rest.get("/api/v1/namespaces/default/endpoints/kubernetes").await?.code, 404);
    Ok(())
}
