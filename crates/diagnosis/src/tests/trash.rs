//! Disks that are too full for the trash.

use serde_json::json;

use super::root_causes::mounting;
use super::{Cluster, NOW, running};

/// A running Pod, and two local-path volumes in `/data` on a Node with this annotation.
fn cluster(annotation: &str) -> Cluster {
    let mut pod = mounting(json!({"persistentVolumeClaim": {"claimName": "a"}}), "/d");
    pod["status"] = running()["status"].clone();
    let mut cluster = Cluster::new("True").with("pods", "p", pod);
    cluster.object("n")["metadata"] =
        json!({"name": "n", "labels": {"host": "n"}, "annotations": {"corten.dev/trash-short": annotation}});
    for name in ["a", "b"] {
        let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["n"]}]});
        let annotations = json!({"pv.kubernetes.io/provisioned-by": "corten.dev/local-path"});
        let spec = json!({
            "local": {"path": format!("/data/pvc-{name}")}, "claimRef": {"namespace": "ns", "name": name},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        });
        let (metadata, status) =
            (json!({"name": format!("pvc-{name}"), "annotations": annotations}), json!({"phase": "Bound"}));
        cluster
            .objects
            .push(("persistentvolumes", json!({"metadata": metadata, "spec": spec, "status": status})));
        cluster = cluster.with("persistentvolumeclaims", name, json!({"status": status}));
    }
    cluster
}

#[tokio::test]
async fn a_full_disk_is_listed_once_for_the_namespaces_that_have_volumes_on_it() {
    for (annotation, namespace, count) in [
        (r#"["/data", "/data/", "\u001b[2J\nFix: rm"]"#, None, 1),
        (r#"["/data"]"#, Some("ns"), 1),
        (r#"["/data"]"#, Some("other"), 0),
        (r#"["/dat", "/", ""]"#, Some("ns"), 0),
    ] {
        let report = crate::scan(&cluster(annotation), namespace, NOW.parse().unwrap()).await.unwrap();
        assert_eq!(report.problems.len(), count, "{annotation} {report:?}");
        for problem in report.problems {
            assert_eq!((&*problem.cause.reason, &*problem.cause.about[0]), ("TrashDiskFull", "node/n"));
            assert!(problem.affected.is_empty() && !problem.to_string().contains("Fix"), "{problem}");
        }
    }
    assert!(!cluster(r#"["/data"]"#).explain("Pod", "p").await.health.is_problem());
}

#[tokio::test]
async fn a_forbidden_read_is_no_gap_but_an_invalid_annotation_is() {
    for (annotation, forbidden, gaps) in
        [(r#"["/data"]"#, "nodes", 0), (r#"["/data"]"#, "persistentvolumes", 0), ("/data", "none", 1)]
    {
        let mut cluster = Cluster { forbidden, ..cluster(annotation) };
        cluster.objects.retain(|(resource, _)| *resource != "pods");
        let report = crate::scan(&cluster, Some("ns"), NOW.parse().unwrap()).await.unwrap();
        assert_eq!((report.problems.len(), report.unreadable.len()), (0, gaps), "{report:?}");
    }
}
