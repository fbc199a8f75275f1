//! Compares the audit events that the matrix leaves over REST with those over gRPC, field by field.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

/// A watch completes whenever the server notices that its client is gone.
const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
omitManagedFields: true
rules:
- {level: None, userGroups: ['system:masters']}
- {level: RequestResponse, verbs: [watch], omitStages: [ResponseComplete]}
- {level: RequestResponse}
";

pub(super) fn flags(folder: &Path) -> Vec<String> {
    std::fs::write(folder.join("policy.yaml"), POLICY).expect("writes");
    vec![
        format!("--audit-policy-file={}/policy.yaml", folder.display()),
        format!("--audit-log-path={}/audit.log", folder.display()),
    ]
}

pub(super) fn assert_equal(folder: &Path) -> anyhow::Result<()> {
    let (mut rest, mut grpc) = (BTreeSet::new(), BTreeSet::new());
    for line in std::fs::read_to_string(folder.join("audit.log"))?.lines() {
        let event: Value = serde_json::from_str(line)?;
        // The REST client of the tests sends no User-Agent.
        let events = if event["userAgent"].is_null() { &mut rest } else { &mut grpc };
        if exists_in_both(&event) {
            events.insert(comparable(event).to_string());
        }
    }
    assert!(rest.len() > 2_000, "{} events", rest.len());
    let only_rest: Vec<_> = rest.difference(&grpc).take(5).collect();
    let only_grpc: Vec<_> = grpc.difference(&rest).take(5).collect();
    assert!(rest == grpc, "only over REST: {only_rest:#?}\nonly over gRPC: {only_grpc:#?}");
    Ok(())
}

/// gRPC has no proxy, opens every stream with `create`, and reads no message of an unauthenticated client.
fn exists_in_both(event: &Value) -> bool {
    match event["objectRef"]["subresource"].as_str() {
        _ if event["user"]["username"].is_null() => false,
        Some("proxy") => false,
        Some("exec" | "attach" | "portforward") => event["verb"] == "create",
        _ => true,
    }
}

/// Removes the values that differ between any two requests.
fn comparable(mut event: Value) -> Value {
    for field in ["auditID", "userAgent", "requestReceivedTimestamp", "stageTimestamp"] {
        event[field] = Value::Null;
    }
    // An object that a dry run returns has a new UID, times, addresses or a token.
    let object = &event["responseObject"];
    if object.is_object() && object["kind"] != "Status" {
        event["responseObject"] = json!([object["apiVersion"], object["kind"], object["metadata"]["name"]]);
    }
    event
}
