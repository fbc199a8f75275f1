//! The processes of a control plane, Corten's or stock Kubernetes', on loopback.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::{ClientFiles, Material, Trust};
use daemon::{Clock as _, SystemClock};
use kubeadm::pki::kubeconfigs::{Server, kubeconfig};
use kubeadm::pki::{Authority, Folder, Subject};
use tempfile::TempDir;
use tokio::time::Instant;

use super::lease_histogram::LeaseHistogram;
use crate::api::http::Http;
use crate::api::server::free_port;
use crate::process::Usage;

const START_TIMEOUT: Duration = Duration::from_secs(300);
const API_SERVER: &str = "kube-apiserver";
/// The daemons that figures are reported for. etcd counts as part of the API server.
pub(super) const COMPONENTS: [&str; 3] = [API_SERVER, "kube-scheduler", "kube-controller-manager"];

/// Where a control plane's programs are.
pub(super) struct Programs {
    pub(super) directory: PathBuf,
    /// Set for stock Kubernetes.
    pub(super) etcd: Option<PathBuf>,
}

/// Killed when dropped.
struct Process {
    component: &'static str,
    command: Command,
    child: Child,
    log: PathBuf,
}

impl Process {
    fn kill(&mut self) {
        // It may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

pub(super) struct ControlPlane {
    processes: Vec<Process>,
    /// The URL of each API server.
    pub(super) urls: Vec<String>,
    authority: Authority,
    folder: TempDir,
}

impl ControlPlane {
    /// Starts API servers and their store.
    pub(super) async fn start(programs: &Programs, members: usize, parent: &Path) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir_in(parent).context("create a data directory")?;
        let (pki, now) = (Folder::new(folder.path()), SystemClock.now());
        let authority = pki.authority(now)?;
        pki.ensure("server", &authority, &Subject::server(API_SERVER, vec!["127.0.0.1".to_owned()]), now)?;
        pki.ensure("member", &authority, &Subject::client("member", &["corten:store-members"]), now)?;
        pki.ensure_service_account_keys()?;
        let mut plane = Self { processes: Vec::new(), urls: Vec::new(), authority, folder };
        let etcd = programs.etcd.as_ref().map(|etcd| plane.start_etcd(etcd, members)).transpose()?;
        for member in 0..members {
            let port = free_port()?;
            let storage = match &etcd {
                Some(urls) => format!("--etcd-servers={}", urls[member]),
                None => plane.store_flags(member),
            };
            let flags = format!(
                "{storage} --bind-address=127.0.0.1 --secure-port={port} --advertise-address=192.0.2.1{member}
                --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt
                --service-account-signing-key-file=sa.key --service-account-key-file=sa.pub
                --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/16
                --kubelet-certificate-authority=ca.crt --kubelet-client-certificate=member.crt
                --kubelet-client-key=member.key --authorization-mode=Node,RBAC
                --enable-admission-plugins=NodeRestriction"
            );
            plane.spawn(API_SERVER, &programs.directory.join(API_SERVER), &flags)?;
            plane.urls.push(format!("https://127.0.0.1:{port}"));
            plane.wait_until_ready().await?;
        }
        Ok(plane)
    }

    /// Starts the scheduler and the controller manager with kubeadm's identities.
    pub(super) fn start_controllers(&mut self, programs: &Programs) -> anyhow::Result<()> {
        // Stock's default rate limits would stretch the run, and so add heartbeats to its cost per Pod.
        let limits = if programs.etcd.is_some() { "--kube-api-qps=1000 --kube-api-burst=1000" } else { "" };
        let controllers = "--use-service-account-credentials=true --root-ca-file=ca.crt";
        for (name, own) in [(COMPONENTS[1], ""), (COMPONENTS[2], controllers)] {
            let server = Server { cluster: "bench", url: &self.urls[0], others: None };
            let user = Subject::client(format!("system:{name}"), &[]);
            let config = kubeconfig(server, &self.authority, &user, SystemClock.now())?;
            std::fs::write(self.folder.path().join(format!("{name}.conf")), config)?;
            let flags = format!("--kubeconfig={name}.conf --secure-port=0 {limits} {own}");
            self.spawn(name, &programs.directory.join(name), &flags)?;
        }
        Ok(())
    }

    /// Kills every API server and store member, and starts them again.
    pub(super) async fn crash_and_restart(&mut self) -> anyhow::Result<Duration> {
        let is_server = |process: &&mut Process| process.component == API_SERVER;
        self.processes.iter_mut().filter(is_server).for_each(Process::kill);
        let started = Instant::now();
        for process in self.processes.iter_mut().filter(is_server) {
            process.child = process.command.spawn()?;
        }
        self.wait_until_ready().await?;
        Ok(started.elapsed())
    }

    pub(super) fn credentials(&self, user: &str, group: &str) -> anyhow::Result<ClientFiles> {
        let pair = self.authority.issue(&Subject::client(user, &[group]), SystemClock.now())?;
        let bytes = |text: &str| Material::Bytes(text.as_bytes().to_vec());
        Ok(ClientFiles {
            trust: Trust::Authority(bytes(self.authority.pem())),
            identity: Some((bytes(&pair.certificate), bytes(&pair.key))),
            server_name: None,
        })
    }

    /// A new connection as an operator's ServiceAccount with full access.
    pub(super) fn admin(&self) -> anyhow::Result<Http> {
        Http::new(
            &self.urls[0],
            &self.credentials("system:serviceaccount:kube-system:bench", "system:masters")?,
        )
    }

    /// The usage of each of [`COMPONENTS`].
    pub(super) fn usage(&self) -> anyhow::Result<[Usage; 3]> {
        let mut totals: [Usage; 3] = Default::default();
        for (total, component) in totals.iter_mut().zip(COMPONENTS) {
            for process in self.processes.iter().filter(|process| process.component == component) {
                let usage = Usage::of(process.child.id()).with_context(|| format!("{component} exited"))?;
                total.cpu += usage.cpu;
                total.resident_mib += usage.resident_mib;
                total.anonymous_mib += usage.anonymous_mib;
            }
        }
        Ok(totals)
    }

    pub(super) async fn lease_histogram(&self) -> anyhow::Result<LeaseHistogram> {
        let (files, mut histogram) =
            (self.credentials("bench", "system:masters")?, LeaseHistogram::default());
        for url in &self.urls {
            let (_, metrics) = Http::new(url, &files)?.get("/metrics").await?;
            histogram.add(&String::from_utf8_lossy(&metrics));
        }
        Ok(histogram)
    }

    /// Fails with the end of the log if a process has exited.
    pub(super) fn check_alive(&mut self) -> anyhow::Result<()> {
        for process in &mut self.processes {
            if let Some(status) = process.child.try_wait()? {
                let log = std::fs::read_to_string(&process.log)?;
                let lines: Vec<&str> = log.lines().collect();
                bail!(
                    "{} exited ({status}):\n{}",
                    process.component,
                    lines[lines.len().saturating_sub(8)..].join("\n")
                );
            }
        }
        Ok(())
    }

    fn store_flags(&self, member: usize) -> String {
        let join = self.urls.first().map(|url| url.replace("https://", "--store-join=")).unwrap_or_default();
        format!(
            "--data-dir=store-{member} --store-member-name=m{member} --store-advertise-address=127.0.0.1
            --store-client-certificate=member.crt --store-client-key=member.key {join}"
        )
    }

    /// Returns the client URLs.
    fn start_etcd(&mut self, program: &Path, members: usize) -> anyhow::Result<Vec<String>> {
        let urls = || -> anyhow::Result<Vec<String>> {
            (0..members).map(|_| Ok(format!("http://127.0.0.1:{}", free_port()?))).collect()
        };
        let (clients, peers) = (urls()?, urls()?);
        let cluster: Vec<String> =
            peers.iter().enumerate().map(|(number, url)| format!("m{number}={url}")).collect();
        for (number, (client, peer)) in clients.iter().zip(&peers).enumerate() {
            let flags = format!(
                "--name=m{number} --listen-client-urls={client} --advertise-client-urls={client}
                --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster={}
                --quota-backend-bytes=8589934592 --log-level=error",
                cluster.join(",")
            );
            self.spawn(API_SERVER, program, &flags)?;
        }
        Ok(clients)
    }

    fn spawn(&mut self, component: &'static str, program: &Path, flags: &str) -> anyhow::Result<()> {
        let log = self.folder.path().join(format!("{component}-{}.log", self.processes.len()));
        let mut command = Command::new(std::path::absolute(program)?);
        command.args(flags.split_whitespace()).current_dir(self.folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
        let child = command.spawn().with_context(|| format!("start {}", program.display()))?;
        self.processes.push(Process { component, command, child, log });
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let (files, started) = (self.credentials("bench", "system:masters")?, Instant::now());
        for url in self.urls.clone() {
            let http = Http::new(&url, &files)?;
            while !http.get("/readyz").await.is_ok_and(|(code, _)| code == 200) {
                self.check_alive()?;
                ensure!(started.elapsed() < START_TIMEOUT, "{url} is not ready after {START_TIMEOUT:?}");
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
        }
        Ok(())
    }
}
