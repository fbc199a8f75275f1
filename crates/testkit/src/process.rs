//! Real programs on loopback, in place of the in-process API server.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, bail};

use crate::ControlPlane;

/// A child process, killed when dropped.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a command with its output in the file `log`.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start(command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let file = std::fs::File::create(log)?;
        let child = command.stdout(file.try_clone()?).stderr(file).spawn();
        Ok(Self { child: child.with_context(|| format!("start {command:?}"))?, log: log.to_owned() })
    }

    /// Checks that it runs and has not panicked.
    ///
    /// # Errors
    /// With the relevant lines of its output.
    pub fn check(&mut self) -> anyhow::Result<()> {
        let output = String::from_utf8_lossy(&std::fs::read(&self.log)?).into_owned();
        if let Some(line) = output.lines().find(|line| line.contains("panicked at")) {
            bail!("{}: {line}", self.log.display());
        }
        if let Some(status) = self.child.try_wait()? {
            bail!(
                "{}: {status}: {:#?}",
                self.log.display(),
                output.lines().rev().take(5).collect::<Vec<_>>()
            );
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// A loopback port that was free a moment ago.
///
/// # Errors
/// There is none.
pub fn free_port() -> anyhow::Result<u16> {
    Ok(std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

impl ControlPlane {
    /// Replaces the in-process server by a `kube-apiserver` program, ours or upstream's, with the
    /// same certificates. `command` has the storage flags.
    ///
    /// # Errors
    /// It does not become ready.
    pub async fn replace_by(&mut self, command: &mut Command) -> anyhow::Result<Process> {
        self.stop().await?;
        let port = free_port()?;
        self.server = format!("https://127.0.0.1:{port}");
        command.args([
            "--bind-address=127.0.0.1",
            "--advertise-address=192.0.2.1",
            &format!("--secure-port={port}"),
        ]);
        for (flag, file) in [
            ("--tls-cert-file", "apiserver.crt"),
            ("--tls-private-key-file", "apiserver.key"),
            ("--client-ca-file", "ca.crt"),
            ("--service-account-signing-key-file", "sa.key"),
            ("--service-account-key-file", "sa.pub"),
            ("--kubelet-certificate-authority", "ca.crt"),
            ("--kubelet-client-certificate", "apiserver-kubelet-client.crt"),
            ("--kubelet-client-key", "apiserver-kubelet-client.key"),
        ] {
            command.arg(flag).arg(self.folder().join("pki").join(file));
        }
        let mut process = Process::start(command, &self.folder().join("kube-apiserver.log"))?;
        let rest = self.rest()?;
        for _ in 0..1200 {
            process.check()?;
            if rest.get("/readyz").await.is_ok_and(|answer| answer.code == 200) {
                return Ok(process);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bail!("kube-apiserver is not ready after two minutes")
    }
}
