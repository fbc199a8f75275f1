//! An API server starts on a full disk, serves reads, and completes its start when there is room again.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use testkit::{ControlPlane, holds, poll};

const CLASS: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";
const ROLE: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles/view";

/// A small file system, for as long as this lives.
struct Disk(tempfile::TempDir);

impl Disk {
    fn mount() -> anyhow::Result<Self> {
        let dir = tempfile::tempdir()?;
        ensure!(
            Command::new("mount")
                .args(["-t", "tmpfs", "-o", "size=256m", "disk"])
                .arg(dir.path())
                .status()?
                .success()
        );
        Ok(Self(dir))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0.path()).status();
    }
}

fn fill(path: &Path, free: u64) -> anyhow::Result<()> {
    let mut file = File::options().create(true).append(true).open(path)?;
    while file.write_all(&[1; 1 << 16]).is_ok() {}
    Ok(file.set_len(file.metadata()?.len() - free)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_api_server_starts_on_a_full_disk() -> anyhow::Result<()> {
    daemon::tls::install_crypto();
    let disk = Disk::mount()?;
    let mut plane = ControlPlane::start_in(tempfile::tempdir_in(disk.0.path())?, |_| Vec::new()).await?;
    // So the next start has something to write, as after an upgrade.
    assert_eq!(plane.rest()?.delete(ROLE).await?.code, 200);
    let ballast = disk.0.path().join("ballast");
    for free in [40 << 20, 2 << 20, 0, 0] {
        plane.stop().await?;
        fill(&ballast, free)?;
        plane.restart().await?;
        let rest = plane.rest()?;
        assert_eq!(
            (rest.get(CLASS).await?.code, rest.get(ROLE).await?.code),
            (200, 404),
            "{free} bytes free"
        );
    }
    std::fs::remove_file(ballast)?;
    let rest = plane.rest()?;
    poll("the role is created", Duration::from_secs(60), async || holds(rest.get(ROLE).await?.code == 200))
        .await
}
