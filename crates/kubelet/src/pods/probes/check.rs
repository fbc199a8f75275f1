//! Runs one exec, HTTP, TCP or gRPC probe. Lifecycle hooks use the same handlers.
//!
//! What is said about a failure is what upstream says, because people look for it.

use std::time::Duration;

use api::IntOrString;
use api::types::core::v1::{Container, Probe};
use container_runtime::pod::expansion::Budget;
use container_runtime::runtime::Runtime;
use container_runtime::time::go_duration;
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use prost::Message as _;
use tokio::net::TcpStream;
use tokio_util::task::AbortOnDropHandle;

use super::http_get::{self, dial};
use super::target::{Target, Verdict};

/// The most that is told of what a command wrote, in bytes.
const LONGEST_OUTPUT: usize = 10 << 10;
/// gRPC's default limit on a received message, in bytes.
const MAX_GRPC_RESPONSE: usize = 4 << 20;
/// gRPC's first delay before it dials again.
const GRPC_REDIAL: Duration = Duration::from_secs(1);

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

/// Checks once.
pub async fn check(runtime: &Runtime, probe: &Probe, target: &Target<'_>, limit: Duration) -> Verdict {
    let found = if let Some(exec) = &probe.exec {
        match expanded(exec.command.as_deref().unwrap_or_default(), target.specification) {
            Ok(command) => run_command(runtime, target.container, &command, limit).await,
            Err(why) => Err(why),
        }
    } else if let Some(http) = &probe.http_get {
        http_get::check(http, target, limit).await
    } else if let Some(tcp) = &probe.tcp_socket {
        connect(target, tcp.host.as_deref(), &tcp.port, limit).await
    } else if let Some(grpc) = &probe.grpc {
        grpc_health(target, grpc.port, grpc.service.as_deref().unwrap_or_default(), limit).await
    } else {
        Err("missing probe handler".to_owned())
    };
    found.unwrap_or_else(Verdict::Unknown)
}

/// A command with the values of the container's variables that are written in its
/// specification; no others are known here.
fn expanded(command: &[String], container: &Container) -> Result<Vec<String>, String> {
    let value = |name: &str| {
        let mut all = container.env.iter().flatten().rev();
        all.find(|one| one.name == name).map(|one| one.value.clone().unwrap_or_default())
    };
    let mut budget = Budget::default();
    command.iter().map(|word| budget.expand(word, value)).collect()
}

async fn run_command(
    runtime: &Runtime,
    container: &str,
    command: &[String],
    limit: Duration,
) -> Result<Verdict, String> {
    let mut outcome =
        runtime.exec_to_end(container, command, limit).await.map_err(|error| api::text::chain(&error))?;
    outcome.output.truncate(LONGEST_OUTPUT);
    Ok(match outcome.code {
        Some(0) => Verdict::Success,
        Some(_) => Verdict::Failure(String::from_utf8_lossy(&outcome.output).into_owned()),
        None => Verdict::Failure(out_of_time(command, limit)),
    })
}

/// What is said of a command that did not end in time.
pub(crate) fn out_of_time(command: &[String], limit: Duration) -> String {
    format!("command timed out: {:?} timed out after {}", command.join(" "), go_duration(limit))
}

async fn connect(
    target: &Target<'_>,
    host: Option<&str>,
    port: &IntOrString,
    limit: Duration,
) -> Result<Verdict, String> {
    let (host, port) = (target.host(host)?, target.port(port)?);
    let connected = match tokio::time::timeout(limit, dial(&host, port)).await {
        Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("dial tcp {}: i/o timeout", http_get::authority(&host, port))),
    };
    Ok(connected.map_or_else(Verdict::Failure, |()| Verdict::Success))
}

async fn grpc_health(
    target: &Target<'_>,
    port: i32,
    service: &str,
    limit: Duration,
) -> Result<Verdict, String> {
    let (host, port) = (target.host(None)?, target.port(&IntOrString::Int(port))?);
    let address = http_get::authority(&host, port);
    let mut is_connected = false;
    let work = async {
        // Upstream waits for the port until the timeout, too.
        let stream = loop {
            if let Ok(stream) = dial(&host, port).await {
                break stream;
            }
            tokio::time::sleep(GRPC_REDIAL).await;
        };
        is_connected = true;
        ask_health(stream, &address, service).await
    };
    let answer = tokio::time::timeout(limit, work).await;
    let limit = go_duration(limit);
    let answer = answer.unwrap_or_else(|_| {
        Err(if is_connected {
            format!("timeout: health rpc did not complete within {limit}")
        } else {
            format!(
                "timeout: failed to connect service {address:?} within {limit}: context deadline exceeded"
            )
        })
    });
    Ok(answer.map_or_else(Verdict::Failure, |()| Verdict::Success))
}

/// gRPC's health service: one call, written by hand because two fields do not
/// need generated code.
async fn ask_health(stream: TcpStream, address: &str, service: &str) -> Result<(), String> {
    let broken = |error: &dyn std::error::Error| format!("error: health rpc probe failed: {error}");
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(hyper_util::rt::TokioExecutor::new(), TokioIo::new(stream))
            .await
            .map_err(|error| broken(&error))?;
    let _driver = AbortOnDropHandle::new(daemon::tasks::spawn_contained("grpc-probe", async move {
        // The call reports what went wrong.
        let _ignored = connection.await;
    }));
    let message = HealthCheckRequest { service: service.to_owned() }.encode_to_vec();
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.len()).unwrap_or_default().to_be_bytes());
    frame.extend(message);
    let request = http::Request::post(format!("http://{address}/grpc.health.v1.Health/Check"))
        .header("user-agent", "kube-probe/1.36")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(http_body_util::Full::new(bytes::Bytes::from(frame)))
        .map_err(|error| broken(&error))?;
    let response = sender.send_request(request).await.map_err(|error| broken(&error))?;
    // An answer without a message says in its headers what went wrong.
    let headers = response.headers().clone();
    let body = Limited::new(response.into_body(), MAX_GRPC_RESPONSE).collect().await;
    let body = body.map_err(|error| broken(&*error))?;
    let status = body.trailers().and_then(tonic::Status::from_header_map);
    let status = status.or_else(|| tonic::Status::from_header_map(&headers));
    health(status.as_ref(), &body.to_bytes())
}

/// What the health service's answer means: the call's status, and a message with one field.
fn health(status: Option<&tonic::Status>, message: &[u8]) -> Result<(), String> {
    let Some(status) = status else { return Err("error: health rpc probe failed: no status".to_owned()) };
    match status.code() {
        tonic::Code::Ok => {}
        tonic::Code::Unimplemented => {
            return Err(format!(
                "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {}",
                status.message()
            ));
        }
        code => {
            let message = status.message();
            return Err(format!(
                "error: health rpc probe failed: rpc error: code = {code:?} desc = {message}"
            ));
        }
    }
    let response = message.get(5..).and_then(|message| HealthCheckResponse::decode(message).ok());
    let word = match response.map(|response| response.status) {
        Some(1) => return Ok(()),
        Some(2) => "NOT_SERVING",
        Some(3) => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    };
    Err(format!("service unhealthy (responded with {word:?})"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_known_of_a_container() {
        let container: Container = serde_json::from_value(json!({"name": "c",
            "ports": [{"name": "web", "containerPort": 8080}],
            "env": [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}, {"name": "B", "valueFrom": {}}]}))
        .expect("a container");
        let command = ["cat", "$(A)", "x$(B)", "$(C)", "$$(A)"].map(str::to_owned);
        assert_eq!(expanded(&command, &container).expect("small"), ["cat", "2", "x", "$(C)", "$(A)"]);
        let target = Target { container: "id", specification: &container, host: None };
        for (port, expected) in [
            (json!("web"), Ok(8080)),
            (json!("81"), Ok(81)),
            (json!(82), Ok(82)),
            (json!("db"), Err("port db not found")),
            (json!(0), Err("invalid port number: 0")),
            (json!(70_000), Err("invalid port number: 70000")),
        ] {
            let given = serde_json::from_value(port.clone()).expect("a port");
            assert_eq!(target.port(&given), expected.map_err(str::to_owned), "{port}");
        }
    }

    #[tokio::test]
    async fn a_grpc_probe_waits_for_its_port() {
        // Bound, so that no other test gets the port, but not listening.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
        let address = socket.local_addr().expect("an address");
        let container = Container::default();
        let target = Target { container: "id", specification: &container, host: Some(address.ip()) };
        let verdict = grpc_health(&target, i32::from(address.port()), "", Duration::from_secs(1)).await;
        let expected =
            format!("timeout: failed to connect service \"{address}\" within 1s: context deadline exceeded");
        assert_eq!(verdict, Ok(Verdict::Failure(expected)));
    }

    #[test]
    fn what_the_health_service_says() {
        let answer = |number: u8| [0, 0, 0, 0, 2, 0x08, number];
        let ok = tonic::Status::ok("");
        let unknown = tonic::Status::not_found("unknown service");
        let cases: [(Option<&tonic::Status>, &[u8], Result<(), &str>); 6] = [
            (Some(&ok), &[0, 0, 0, 0, 4, 0x10, 7, 0x08, 1], Ok(())),
            (Some(&ok), &answer(1), Ok(())),
            (Some(&ok), &answer(2), Err("service unhealthy (responded with \"NOT_SERVING\")")),
            (Some(&ok), &[0, 0, 0, 0, 0], Err("service unhealthy (responded with \"UNKNOWN\")")),
            (
                Some(&unknown),
                &[],
                Err("error: health rpc probe failed: rpc error: code = NotFound desc = unknown service"),
            ),
            (None, &answer(1), Err("error: health rpc probe failed: no status")),
        ];
        for (status, message, expected) in cases {
            assert_eq!(health(status, message), expected.map_err(str::to_owned), "{status:?} {message:?}");
        }
    }
}
