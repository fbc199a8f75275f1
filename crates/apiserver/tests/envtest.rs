//! The real program, with the flags of controller-runtime's envtest and with upstream's defaults.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::time::Duration;

use client::kubeconfig::Impersonation;
use client::{Material, Route, Session, Trust};
use daemon::{Clock as _, SystemClock};
use kubeadm::pki::{Authority, Folder, Pair, Subject};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;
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
