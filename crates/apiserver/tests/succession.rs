//! A restored or recovered store replaces its predecessor, and members report each other's health.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use api::types::core::v1::ConfigMap;
use client::membership::{self, Answer, MemberFile, MemberHealth, Report, StoreCluster};
use client::{Client, ListOptions};
use serde_json::json;
use testkit::{ControlPlane, holds, poll};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn named(name: &str, through: Option<&ControlPlane>) -> anyhow::Result<ControlPlane> {
    let name = format!("--store-member-name={name}");
    let Some(other) = through else { return ControlPlane::start_with(|_| vec![name]).await };
    let flags = vec![name, format!("--store-join={}", address(other))];
    ControlPlane::start_in(other.folder_beside()?, |_| flags).await
}

fn address(plane: &ControlPlane) -> &str {
    plane.server().trim_start_matches("https://")
}

async fn have_voters(plane: &ControlPlane, count: usize) -> anyhow::Result<()> {
    let client = plane.admin()?;
    poll("the members vote", TIMEOUT, async || {
        holds(client.store_report().await?.cluster.voters().count() == count)
    })
    .await
}

/// A restart changes a test server's port, so its peer learns of a recovery only if the server knew it.
async fn has_recorded_its_peer(plane: &ControlPlane) -> anyhow::Result<()> {
    let data = plane.folder().join("store");
    poll("the member records its peer", TIMEOUT, async || {
        holds(MemberFile::read(&data)?.is_some_and(|file| file.cluster.members.len() == 2))
    })
    .await
}

async fn create(client: &Client, name: &str) -> anyhow::Result<()> {
    let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": name, "namespace": "default"}}))?;
    client.create(&map).await?;
    Ok(())
}

async fn names(plane: &ControlPlane) -> anyhow::Result<Vec<String>> {
    let options = ListOptions { namespace: "default".to_owned(), ..ListOptions::default() };
    let maps = plane.admin()?.list::<ConfigMap>(&options).await?.items;
    Ok(maps.into_iter().filter_map(|map| map.metadata.name).collect())
}

fn kept_stores(plane: &ControlPlane) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths: Vec<PathBuf> =
        std::fs::read_dir(plane.folder())?.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.to_string_lossy().contains("store.before-") && path.join("state").exists());
    Ok(paths)
}

async fn is_superseded(plane: &ControlPlane) -> anyhow::Result<()> {
    let data = plane.folder().join("store");
    poll("the member records its successor", TIMEOUT, async || {
        holds(MemberFile::read(&data)?.is_some_and(|file| file.successor.is_some()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_on_another_host_rolls_the_members_back() -> anyhow::Result<()> {
    let mut first = named("first", None).await?;
    let mut second = named("second", Some(&first)).await?;
    have_voters(&first, 2).await?;
    let client = first.admin()?;
    create(&client, "before").await?;
    let mut bytes = Vec::new();
    client.backup(|part, _| std::io::Write::write_all(&mut bytes, &part)).await?;
    create(&client, "lost").await?;

    let folder = first.folder_beside()?;
    let (backup, data) = (folder.path().join("backup"), folder.path().join("store"));
    std::fs::write(&backup, bytes)?;
    store::restore(&backup, &data, store::Until::End, &mut |_, _| ())?;
    let cluster = client.store_report().await?.cluster;
    MemberFile { cluster, is_founding: true, ..MemberFile::default() }.write(&data)?;
    let restored = ControlPlane::start_in(folder, |_| vec!["--store-member-name=third".to_owned()]).await?;

    is_superseded(&first).await?;
    is_superseded(&second).await?;
    ensure!(create(&client, "diverged").await.is_err(), "the old cluster took a write");
    for plane in [&mut first, &mut second] {
        plane.restart().await?;
        assert_eq!(names(plane).await?, ["before"]);
        assert_eq!(kept_stores(plane)?.len(), 1);
    }
    have_voters(&restored, 3).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_was_left_behind_follows_the_recovered_one() -> anyhow::Result<()> {
    let mut first = named("first", None).await?;
    let mut second = named("second", Some(&first)).await?;
    have_voters(&second, 2).await?;
    create(&first.admin()?, "before").await?;
    has_recorded_its_peer(&first).await?;
    first.stop().await?;

    let client = second.admin()?;
    let report = poll("the lost member is reported", TIMEOUT, async || {
        let report = client.store_report().await?;
        holds(report.fault_tolerance().is_none() && report.leader == 0).map(|()| report)
    })
    .await?;
    assert_eq!(report.health_of(report.member), MemberHealth::NoLeader);
    let metrics = second.rest()?.get("/metrics").await?;
    assert!(String::from_utf8_lossy(&metrics.body).contains("store_fault_tolerance"));

    std::fs::write(first.folder().join("store/recover"), "")?;
    first.restart().await?;
    create(&first.admin()?, "recovered").await?;
    is_superseded(&second).await?;
    second.restart().await?;
    assert_eq!(names(&second).await?, ["before", "recovered"]);
    assert_eq!(kept_stores(&second)?.len(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_missed_a_rotation_does_not_join_the_successor() -> anyhow::Result<()> {
    joins_only_with_the_successors_keys(false).await?;
    joins_only_with_the_successors_keys(true).await
}

/// The member that was left behind either lacks a key, or still has one that was retired.
async fn joins_only_with_the_successors_keys(has_retired_key: bool) -> anyhow::Result<()> {
    let mut first = named("first", None).await?;
    let mut second = named("second", Some(&first)).await?;
    have_voters(&second, 2).await?;
    has_recorded_its_peer(&first).await?;
    first.stop().await?;
    let changed = if has_retired_key { &second } else { &first }.folder().join("pki/sa.pub");
    let both = std::fs::read_to_string(&changed)? + &rcgen::KeyPair::generate()?.public_key_pem();
    std::fs::write(&changed, both)?;
    let keys = std::fs::read_to_string(first.folder().join("pki/sa.pub"))?;
    std::fs::write(first.folder().join("store/recover"), "")?;
    first.restart().await?;
    is_superseded(&second).await?;

    let (client, folder) = (first.admin()?, second.folder().to_owned());
    let copy_keys_later = async {
        poll("the data is moved aside", TIMEOUT, async || holds(!folder.join("store/state").exists()))
            .await?;
        // Two attempts to join.
        tokio::time::sleep(Duration::from_secs(2)).await;
        ensure!(client.members().await?.len() == 1, "it joined with other keys");
        Ok(std::fs::write(folder.join("pki/sa.pub"), &keys)?)
    };
    tokio::try_join!(copy_keys_later, second.restart())?;
    have_voters(&first, 2).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_of_a_related_cluster_can_be_a_successor() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let id = plane.admin()?.store_report().await?.cluster.id;
    let claim = |id: u64| Report {
        is_serving: true,
        cluster: StoreCluster { id, epoch: 1, ..StoreCluster::default() },
        ..Report::default()
    };
    for group in ["system:masters", "system:nodes"] {
        let files = plane.session("jane", &[group])?.files();
        let answer = membership::exchange(address(&plane), &files, &claim(id ^ 1), TIMEOUT).await;
        ensure!(answer.is_err(), "{group} got {answer:?}");
    }
    let member = plane.session("member", &["corten:store-members"])?.files();
    for (id, keeps_serving) in [(id ^ (1 << 40), true), (id ^ 1, false)] {
        let answer = membership::exchange(address(&plane), &member, &claim(id), TIMEOUT).await?;
        assert!(
            matches!(&answer, Answer::Report(report) if report.is_serving == keeps_serving),
            "{answer:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superseded_member_expires_its_watches() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let client = plane.admin()?;
    let id = client.store_report().await?.cluster.id ^ 1;
    let request = wire::objects::WatchRequest {
        target: Some(client::verbs::target::<ConfigMap>("default", "")),
        ..Default::default()
    };
    let mut events = client.objects().watch(request).await?.into_inner();
    let cluster = StoreCluster { id, epoch: 1, ..StoreCluster::default() };
    let claim = Report { is_serving: true, cluster, ..Report::default() };
    let member = plane.session("member", &["corten:store-members"])?.files();
    membership::exchange(address(&plane), &member, &claim, TIMEOUT).await?;
    loop {
        let batch = events.message().await?.context("the watch ended without an error")?;
        let is_error =
            |event: &&wire::objects::WatchEvent| event.r#type() == wire::objects::watch_event::Type::Error;
        if let Some(error) = batch.events.iter().find(is_error) {
            assert_eq!(serde_json::from_slice::<serde_json::Value>(&error.json)?["code"], 410);
            return Ok(());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_reports_the_disks_and_releases_of_those_that_answer() -> anyhow::Result<()> {
    let first = ControlPlane::start().await?;
    let mut second = first.join().await?;
    let client = first.admin()?;
    let hosts = poll("both hosts are reported", TIMEOUT, async || {
        let hosts = client.store_report().await?.hosts;
        holds(hosts.len() == 2).map(|()| hosts)
    })
    .await?;
    assert!(hosts.values().all(|host| host.version == daemon::metrics::GIT_VERSION && !host.is_disk_full));
    let checks = first.rest()?.get("/readyz?verbose").await?;
    assert!(String::from_utf8_lossy(&checks.body).contains("[+]store-disk ok"));
    second.stop().await?;
    poll("the lost host is dropped", TIMEOUT, async || holds(client.store_report().await?.hosts.len() == 1))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_certificates_have_metrics() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    let past = "2001-01-01T00:00:00Z";
    let data = json!({
        "schedule": json!({"version": 1, "destination": "s3://b", "volumes": false, "firstRun": past}).to_string(),
        "run.shared": json!({"version": 1, "node": "a", "finished": past, "error": "denied"}).to_string(),
    });
    let metadata = json!({"name": "corten-backup", "namespace": "kube-system"});
    let map: ConfigMap = api::json::from_value(&json!({"metadata": metadata, "data": data}))?;
    plane.admin()?.create(&map).await?;
    let expected = [
        r#"backup_failed{run="run.shared"} 1"#,
        r#"backup_stale{run="run.shared"} 1"#,
        r#"apiserver_certificate_ttl_seconds{certificate="apiserver"}"#,
        r#"apiserver_certificate_ttl_seconds{certificate="ca"}"#,
        "store_disk_full",
    ];
    poll("the metrics appear", TIMEOUT, async || {
        let metrics = plane.rest()?.get("/metrics").await?;
        let text = String::from_utf8_lossy(&metrics.body);
        holds(expected.iter().all(|line| text.contains(*line)))
    })
    .await
}
