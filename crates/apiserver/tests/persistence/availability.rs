//! Responses of an API server that is unavailable.

use std::time::Duration;

use api::Reason;
use api::types::core::v1::ConfigMap;
use client::{Client, Informer, Scope, Session};
use hyper_util::rt::{TokioExecutor, TokioIo};
use testkit::{ControlPlane, eventually};

use super::config_map;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_without_quorum_is_not_ready_and_its_clients_leave() -> anyhow::Result<()> {
    let first = ControlPlane::start().await?;
    let mut second = first.join().await?;
    let admin = first.admin()?;
    let all_vote = || async { admin.members().await.is_ok_and(|all| all.iter().all(|one| !one.is_learner)) };
    eventually("both vote", all_vote).await?;
    // Stands for the majority side of a partition. Its store is its own, which tells the servers apart.
    let healthy = ControlPlane::start_in(first.folder_beside()?, |_| Vec::new()).await?;
    let file = first.folder().join("api-servers");
    let session =
        Session { servers_file: Some(file.clone()), ..first.session("admin", &["system:masters"])? };
    let informer = Informer::<ConfigMap>::start(&Client::new(&session, "test")?, Scope::default());
    informer.synced().await;
    std::fs::write(file, format!("{}\n{}\n", first.server(), healthy.server()))?;

    second.stop().await?;
    let writer = healthy.admin()?;
    for attempt in 0.. {
        assert!(attempt < 600, "the informer stays with the server that has no quorum");
        writer.create(&config_map(&format!("healthy-{attempt}"))).await?;
        if !informer.list_namespace("default").is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let rest = first.rest()?;
    assert_eq!((rest.get("/readyz").await?.code, rest.get("/livez").await?.code), (500, 200));
    assert_eq!(admin.members().await?.len(), 2, "an operator can still inspect the store");
    let refusal = admin.create(&config_map("refused")).await.expect_err("no quorum");
    assert!(refusal.reason == Reason::ServiceUnavailable && refusal.message.contains("quorum"), "{refusal}");

    second.restart().await?;
    eventually("ready again", || async { rest.get("/readyz").await.is_ok_and(|ready| ready.code == 200) })
        .await
}

#[tokio::test]
async fn answers_that_are_not_grpc_are_read_by_their_http_status() -> anyhow::Result<()> {
    let plane = ControlPlane::start().await?;
    for (code, body, reason) in [
        (503, r#"{"kind":"Status"}"#, Reason::ServiceUnavailable),
        (502, "<html>Bad Gateway</html>", Reason::ServiceUnavailable),
        (429, "", Reason::TooManyRequests),
        (401, "Unauthorized", Reason::Unauthorized),
        (404, "404 page not found", Reason::MethodNotAllowed),
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let session = Session {
            server: format!("http://{}", listener.local_addr()?),
            ..plane.session_with(None, None)
        };
        let proxy = daemon::tasks::spawn("proxy", async move {
            let answer = hyper::service::service_fn(move |_| async move {
                http::Response::builder().status(code).body(body.to_owned())
            });
            let stream = TokioIo::new(listener.accept().await.expect("a client").0);
            hyper::server::conn::http2::Builder::new(TokioExecutor::new())
                .serve_connection(stream, answer)
                .await
        });
        let status = Client::new(&session, "test")?.server_version().await.expect_err("not gRPC");
        assert!(status.reason == reason && status.message.contains(&format!("HTTP {code}")), "{status:?}");
        proxy.abort();
    }
    Ok(())
}
