//! Every route is authorized and audited. The routes come from `proto/`, the catalogue and the
//! server's own list of paths, so a new one is tested without a change here.

use std::collections::BTreeSet;
use std::path::Path;

use http::Method;
use prost::Message as _;
use resources::Catalogue;
use serde_json::Value;
use testkit::{ControlPlane, Rest, minimal};
use tonic::Code;
use wire::node::{ExecInput, ExecStart, PodRef, exec_input};
use wire::objects::{PatchRequest, Target, patch_request};

#[tokio::test(flavor = "multi_thread")]
async fn every_route_is_authorized_and_audited() -> anyhow::Result<()> {
    let mut plane = ControlPlane::start_with(|folder| {
        let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}";
        std::fs::write(folder.join("policy.yaml"), policy).expect("writes");
        vec![
            "--authorization-mode=AlwaysDeny".to_owned(),
            format!("--audit-policy-file={}/policy.yaml", folder.display()),
            format!("--audit-log-path={}/audit.log", folder.display()),
        ]
    })
    .await?;
    let user = Rest::new(&plane.session("jane", &[])?)?;
    // The position of a route in this list is its audit ID.
    let mut refused = Vec::new();
    for path in rest_paths(&plane.rest()?).await? {
        for method in [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
            let answer =
                user.send(method.clone(), &path, &[("audit-id", &refused.len().to_string())], "").await?;
            assert_eq!(answer.code, 403, "{method} {path}");
            refused.push(format!("{method} {path}"));
        }
    }
    for method in grpc_methods(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../proto"))? {
        match call(&user, &method, &refused.len().to_string()).await? {
            Code::PermissionDenied => refused.push(method),
            Code::Unimplemented => {}
            // Raft starts before RBAC can be read: the member certificate is all that it asks for.
            Code::Unauthenticated if method.starts_with("/corten.raft.") => {}
            code => panic!("{method} answers {code:?} to a user without permissions"),
        }
    }
    assert!(refused.iter().any(|route| route == "/etcdserverpb.Maintenance/Snapshot"));
    plane.stop().await?;
    let log = std::fs::read_to_string(plane.folder().join("audit.log"))?;
    let events = log.lines().map(|line| serde_json::from_str::<Value>(line).expect("an event"));
    let audited: BTreeSet<usize> = events
        .filter(|event| {
            event["annotations"]["authorization.k8s.io/decision"] == "forbid"
                && event["responseStatus"]["code"] == 403
        })
        .filter_map(|event| event["auditID"].as_str()?.parse().ok())
        .collect();
    for (id, route) in refused.iter().enumerate() {
        assert!(audited.contains(&id), "{route} leaves no audit event");
    }
    Ok(())
}

async fn rest_paths(admin: &Rest) -> anyhow::Result<Vec<String>> {
    let mut paths: Vec<String> = serde_json::from_value(admin.get("/").await?.json()["paths"].take())?;
    for kind in Catalogue::built_in().iter() {
        let collection = minimal::collection(kind);
        paths.extend(
            kind.subresources.iter().map(|subresource| format!("{collection}/x/{}", subresource.name)),
        );
        paths.extend([format!("{collection}/x"), collection]);
    }
    Ok(paths)
}

fn grpc_methods(path: &Path) -> anyhow::Result<Vec<String>> {
    let mut methods = Vec::new();
    if path.is_dir() {
        for entry in std::fs::read_dir(path)? {
            methods.extend(grpc_methods(&entry?.path())?);
        }
        return Ok(methods);
    }
    let text = std::fs::read_to_string(path)?;
    let (mut package, mut service) = ("", "");
    for line in text.lines() {
        match line.trim().split([' ', ';', '(']).collect::<Vec<_>>()[..] {
            ["package", name, ..] => package = name,
            ["service", name, ..] => service = name,
            ["rpc", name, ..] => methods.push(format!("/{package}.{service}/{name}")),
            _ => {}
        }
    }
    Ok(methods)
}

/// Calls a method with each shape of request, until one gets past decoding.
async fn call(user: &Rest, method: &str, audit_id: &str) -> anyhow::Result<Code> {
    let target = Some(Target { version: "v1".into(), resource: "secrets".into(), ..Target::default() });
    let start = ExecStart { pod: Some(PodRef::default()), ..ExecStart::default() };
    let mut code = Code::Unknown;
    for message in [
        PatchRequest {
            target: target.clone(),
            r#type: patch_request::Type::Merge.into(),
            ..PatchRequest::default()
        }
        .encode_to_vec(),
        PatchRequest { target, ..PatchRequest::default() }.encode_to_vec(),
        ExecInput { input: Some(exec_input::Input::Start(start)) }.encode_to_vec(),
        Vec::new(),
    ] {
        let frame = [&[0][..], &u32::try_from(message.len())?.to_be_bytes(), &message].concat();
        let answer = user
            .send(
                Method::POST,
                method,
                &[("content-type", "application/grpc"), ("audit-id", audit_id)],
                frame,
            )
            .await?;
        code = tonic::Status::from_header_map(&answer.headers).map_or(Code::Ok, |status| status.code());
        if !matches!(code, Code::Internal | Code::InvalidArgument) {
            break;
        }
    }
    Ok(code)
}
