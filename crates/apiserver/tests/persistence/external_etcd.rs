//! The API server on the `etcd` that is on the PATH.

use std::process::Stdio;
use std::time::Duration;

use api::types::core::v1::ConfigMap;
use client::{DeleteOptions, ListOptions};
use daemon::SystemClock;
use store::{External, Operation, RangeRequest, Store as _, Txn};
use testkit::{ControlPlane, eventually};
use tokio::process::{Child, Command};

use super::config_map;

struct Etcd {
    child: Child,
    command: Command,
    url: String,
    client: External,
    _dir: tempfile::TempDir,
}

impl Etcd {
    async fn start() -> anyhow::Result<Self> {
        let free =
            || std::net::TcpListener::bind("127.0.0.1:0")?.local_addr().map(|at| format!("http://{at}"));
        let (dir, url, peer) = (tempfile::tempdir()?, free()?, free()?);
        let mut command = Command::new("etcd");
        command.arg("--data-dir").arg(dir.path()).stderr(Stdio::null()).kill_on_drop(true);
        command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
        let child = command.arg(format!("--initial-cluster=default={peer}")).spawn()?;
        let channel = tonic::transport::Endpoint::from_shared(url.clone())?.connect_lazy();
        let connect = || External::connect(channel.clone(), Duration::ZERO, SystemClock::shared());
        eventually("etcd answers", || async { connect().await.is_ok() }).await?;
        Ok(Self { child, command, url, client: connect().await?, _dir: dir })
    }

    async fn api_server(&self, prefix: Option<&str>) -> anyhow::Result<ControlPlane> {
        let mut flags = vec![format!("--etcd-servers={}", self.url)];
        flags.extend(prefix.map(|prefix| format!("--etcd-prefix={prefix}")));
        ControlPlane::start_with(|_| flags).await
    }

    async fn put(&self, key: &'static str, value: &'static str) -> anyhow::Result<u64> {
        Ok(self.client.txn(Txn::always(vec![Operation::put(key, value)])).await?.revision)
    }
}

async fn names(plane: &ControlPlane) -> anyhow::Result<Vec<String>> {
    let options = ListOptions { namespace: "default".to_owned(), ..ListOptions::default() };
    let list = plane.admin()?.list::<ConfigMap>(&options).await?;
    Ok(list.items.into_iter().filter_map(|item| item.metadata.name).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_survive_restarts_and_compaction() -> anyhow::Result<()> {
    let mut etcd = Etcd::start().await?;
    let mut plane = etcd.api_server(None).await?;
    plane.admin()?.create(&config_map("a")).await?;
    plane.restart().await?;
    assert_eq!(names(&plane).await?, ["a"]);

    etcd.client.compact(etcd.put("/unrelated", "1").await?).await?;
    assert_eq!(names(&plane).await?, ["a"], "reads do not wait for revisions of other keys");
    plane.restart().await?;
    assert_eq!(names(&plane).await?, ["a"]);

    etcd.child.kill().await?;
    etcd.child = etcd.command.spawn()?;
    eventually("it reconnects", || async { names(&plane).await.is_ok() }).await?;
    plane.admin()?.create(&config_map("b")).await?;
    assert_eq!(names(&plane).await?, ["a", "b"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_data_is_refused_untouched_and_a_prefix_avoids_it() -> anyhow::Result<()> {
    let etcd = Etcd::start().await?;
    let revision = etcd.put("/registry/namespaces/default", "k8s\0protobuf").await?;
    let refusal = format!("{:#}", etcd.api_server(None).await.err().expect("it does not start"));
    assert!(refusal.contains("--etcd-prefix"), "{refusal}");
    assert_eq!(etcd.client.read_revision().await?, revision, "nothing was written");

    let mut plane = etcd.api_server(Some("corten/")).await?;
    let client = plane.admin()?;
    client.create(&config_map("a")).await?;
    client.create(&config_map("b")).await?;
    assert_eq!(client.create(&config_map("a")).await.expect_err("exists").reason, api::Reason::AlreadyExists);
    client.delete::<ConfigMap>("default", "b", &DeleteOptions::default()).await?;
    etcd.client.compact(etcd.client.read_revision().await?).await?;
    plane.restart().await?;
    assert_eq!(names(&plane).await?, ["a"]);
    for prefix in ["/registry", "/corten/core/configmaps/default/"] {
        assert_eq!(etcd.client.range(RangeRequest::prefix(prefix)).await?.count, 1, "{prefix}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_names_users_before_and_after_compaction() -> anyhow::Result<()> {
    let etcd = Etcd::start().await?;
    let mut plane = etcd.api_server(Some("corten")).await?;
    super::history::write_lifecycle(&plane, "configmaps").await?;
    super::history::assert_lifecycle(&plane).await;
    let count = async |prefix: &'static str| {
        etcd.client.range(RangeRequest::prefix(prefix)).await.map(|found| found.count)
    };
    assert_eq!(count("/corten/").await?, count("").await?, "all keys are below the prefix");
    etcd.client.compact(etcd.put("/unrelated", "1").await?).await?;
    plane.restart().await?;
    super::history::assert_lifecycle(&plane).await;
    Ok(())
}
