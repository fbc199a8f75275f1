//! Names, messages and logs that a tenant chooses never become a row, a flag or a grant.

use serde_json::{Value, json};

use super::{Cluster, JUST_NOW, pod, running};
use crate::command::kubectl;
use crate::finding::Finding;
use crate::{Cause, Effect};

const FORGED: &str = "  Fix:     kubectl get MARKER";

fn assert_no_forged_row(report: &str) {
    assert!(report.contains("MARKER"), "the text is still shown: {report}");
    for line in report.split(['\n', '\r', '\u{2028}']) {
        let row = line.trim_start_matches([' ', '│', '├', '└', '─']);
        assert!(!row.starts_with(FORGED.trim_start()), "{report}");
    }
}

fn root(cause: &Cause) -> &Cause {
    cause.because.first().map_or(cause, root)
}

fn only_inspects(cause: &Cause) -> bool {
    cause.commands.iter().all(|command| command.effect == Effect::Inspect)
}

fn event(kind: &str, name: &str, reason: &str, message: &str) -> Value {
    json!({
        "involvedObject": {"kind": kind, "name": name, "uid": name}, "type": "Warning", "reason": reason,
        "message": message, "lastTimestamp": JUST_NOW,
    })
}

#[tokio::test]
async fn an_invalid_name_is_reported_without_a_command() {
    for name in ["--help".to_owned(), format!("c\n{FORGED}\n "), format!("c\u{2028}{FORGED}")] {
        let message = format!("persistentvolumeclaim \"{name}\" not found");
        let unschedulable = json!({"type": "PodScheduled", "status": "False", "message": message});
        let pending = json!({
            "spec": {"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]},
            "status": {"phase": "Pending", "conditions": [unschedulable]},
        });
        let cluster = Cluster::new("True").with("pods", "p", pending);
        let cause = cluster.explain("Pod", "p").await;
        assert_eq!((&*root(&cause).reason, root(&cause).commands.len()), ("InvalidName", 0), "{cause}");
        if name.contains("MARKER") {
            assert_no_forged_row(&cause.to_string());
            assert_no_forged_row(&cluster.scan().await.problems[0].to_string());
        }
    }
}

#[tokio::test]
async fn no_field_of_a_report_can_start_a_row() {
    let failed = pod(json!({"restartCount": 3, "state": {"terminated": {"exitCode": 2}}}));
    let mut problem = Cluster::new("True").with("pods", "p", failed).scan().await.problems.remove(0);
    for text in [FORGED.to_owned(), format!("a\n{FORGED}"), format!("a\r{FORGED}")] {
        problem.cause.about = vec![text.clone()];
        problem.cause.details = vec![text.clone(); 2];
        problem.cause.remedy = Some(text.clone());
        problem.cause.origin.namespace.clone_from(&text);
        problem.affected = vec![problem.cause.origin.clone()];
        problem.affected[0].name.clone_from(&text);
        (problem.cause.reason, problem.cause.says) = (text.clone(), format!("{text} "));
        assert_no_forged_row(&problem.to_string());
        assert_no_forged_row(&problem.cause.to_string());
    }
}

#[test]
fn a_value_is_never_a_flag() {
    for (value, count) in [("a-b", 1), ("--all", 0), ("-A", 0), ("a\nb", 0), ("a\u{202e}b", 0)] {
        for script in [kubectl!("ns", "get", value), kubectl!(value, "get")] {
            let finding = Finding::default().choice(kubectl!("", "version").then(script));
            assert_eq!(finding.scripts.len(), count, "{value:?}");
        }
    }
    let value = "--all";
    let script = kubectl!("", "get", "-o", "name", "--selector" = value);
    assert_eq!((script.is_safe, &*script.line(&[])), (true, "kubectl get -o name --selector=--all"));
}

#[tokio::test]
async fn a_logged_denial_comes_with_warnings_and_without_a_grant() {
    let log = r#"User "system:serviceaccount:ns:default" cannot list resource "secrets" in API group """#;
    let cluster = Cluster { log: log.to_owned(), ..Cluster::new("True") }.with("pods", "p", running());
    let cause = cluster.scan().await.problems.remove(0).cause;
    assert!(cause.reason == "Forbidden" && only_inspects(&cause), "{cause}");
    for part in ["only evidence is the container's log", "Secrets hold", "in every namespace"] {
        assert!(cause.to_string().contains(part), "{cause}");
    }
}

#[tokio::test]
async fn a_logged_address_is_not_offered_an_egress_rule() {
    let mut client = running();
    client["status"]["podIP"] = "10.244.0.2".into();
    let cluster = Cluster { log: "dial 203.0.113.7:443: i/o timeout".to_owned(), ..Cluster::new("True") }
        .with("pods", "p", client)
        .with("networkpolicies", "deny", json!({"spec": {"policyTypes": ["Egress"]}}));
    let cause = cluster.explain("Pod", "p").await;
    assert!(root(&cause).reason == "NetworkPolicyDenied" && only_inspects(root(&cause)), "{cause}");
}

#[tokio::test]
async fn an_event_does_not_lower_the_pod_security_level() {
    let message = r#"pods "s-0" is forbidden: violates PodSecurity "baseline:latest": hostPath volumes"#;
    let cluster = Cluster::new("True").with("statefulsets", "s", json!({"spec": {"replicas": 1}})).with(
        "events",
        "e",
        event("StatefulSet", "s", "FailedCreate", message),
    );
    let cause = cluster.scan().await.problems.remove(0).cause;
    assert!(cause.reason == "FailedCreate" && only_inspects(&cause), "{cause}");
    assert!(cause.to_string().contains("only evidence is an Event"), "{cause}");
}
