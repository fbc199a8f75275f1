//! A data directory and a backup that release 0.1.0 (commit 1704537) wrote.
//!
//! `tests/control-plane/make_fixture.py` made them. The server was killed, so the objects are spread
//! over sled (with blob files), the history files and the raft log.

use std::process::Command;

use api::types::core::v1::{ConfigMap, Event};
use testkit::{ControlPlane, eventually};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/persistence/release-0.1.0.tar.gz");

fn unpack(member: &str) -> anyhow::Result<tempfile::TempDir> {
    let dir = tempfile::tempdir()?;
    anyhow::ensure!(
        Command::new("tar").args(["-xzf", FIXTURE, member]).current_dir(&dir).status()?.success()
    );
    Ok(dir)
}

async fn start_and_check(dir: tempfile::TempDir, stages: &[&str]) -> anyhow::Result<()> {
    daemon::tls::install_crypto();
    let mut plane = ControlPlane::start_in(dir, |_| vec!["--event-ttl=1s".to_owned()]).await?;
    plane.restart().await?;
    let client = plane.admin()?;
    for stage in stages {
        for lines in [5, 1_000, 12_000] {
            let name = format!("{stage}-{lines}");
            let data = client.get::<ConfigMap>("default", &name).await?.data.unwrap_or_default();
            assert!(data["text"] == format!("{name} ").repeat(lines), "{name} has changed");
        }
        assert_eq!(client.find::<ConfigMap>("default", &format!("{stage}-deleted")).await?, None);
    }
    assert_eq!(std::fs::read_dir(plane.folder().join("store/state/blobs"))?.count(), 0);
    client.create(&super::config_map("new")).await?;
    eventually("the old Event expires", || async { client.find::<Event>("default", "old").await == Ok(None) })
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_store_opens_and_is_repacked() -> anyhow::Result<()> {
    let dir = unpack("store")?;
    assert_ne!(std::fs::read_dir(dir.path().join("store/state/blobs"))?.count(), 0);
    // What a crash in the middle of an earlier repack leaves.
    std::fs::create_dir(dir.path().join("store/state.new"))?;
    std::fs::write(dir.path().join("store/state.new/conf"), "half of a copy")?;
    start_and_check(dir, &["settled", "history", "logged"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repack_that_crashed_between_its_renames_is_completed() -> anyhow::Result<()> {
    let dir = unpack("store")?;
    std::fs::rename(dir.path().join("store/state"), dir.path().join("store/state.new"))?;
    std::fs::create_dir(dir.path().join("store/state.replaced"))?;
    start_and_check(dir, &["settled", "history", "logged"]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_backup_is_restored() -> anyhow::Result<()> {
    let dir = unpack("backup")?;
    store::restore(&dir.path().join("backup"), &dir.path().join("store"), store::Until::End, &mut |_, _| ())?;
    start_and_check(dir, &["settled", "history"]).await
}
