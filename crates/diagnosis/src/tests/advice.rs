//! Advice that depends on more than the words of an error.

use serde_json::json;

use super::root_causes::{assert_reports, logging, mounting};

#[tokio::test]
async fn a_read_only_mount_of_data_is_made_writable() {
    for (volume, expected) in [
        (json!({"emptyDir": {}}), "remove readOnly from the volumeMount of volume v"),
        (json!({"emptyDir": {}}), r#""readOnly":false"#),
        (json!({"configMap": {"name": "files"}}), "write elsewhere"),
    ] {
        let mut pod = mounting(volume, "/data");
        pod["spec"]["containers"][0]["volumeMounts"][0]["readOnly"] = true.into();
        let cluster =
            logging("ERROR open /data/a: read-only file system").with("configmaps", "files", json!({}));
        assert_reports(cluster.with("pods", "p", pod), expected).await;
    }
}
