//! The add-on directory: apply, update, prune and failure Events.

use std::fs;

use testkit::{ControlPlane, Rest, eventually};

const MAPS: &str = "/api/v1/namespaces/shop/configmaps";
const NAMESPACE: &str = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n";
const WIDGETS: &str = "{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Widget, plural: widgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

fn config_map(name: &str, value: &str) -> String {
    format!(
        "---\napiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, namespace: shop}}\ndata: {{k: {value}}}\n"
    )
}

async fn start() -> ControlPlane {
    let flags = |folder: &std::path::Path| vec![format!("--addons-dir={}/addons", folder.display())];
    let plane = ControlPlane::start_with(flags).await.expect("starts");
    fs::create_dir_all(plane.folder().join("addons/nested")).expect("a directory");
    plane
}

fn write(plane: &ControlPlane, file: &str, content: impl AsRef<[u8]>) {
    fs::write(plane.folder().join("addons").join(file), content).expect("written");
}

async fn wait_for(rest: &Rest, path: &str, text: &str) {
    let shows = || async { rest.get(path).await.is_ok_and(|found| found.json().to_string().contains(text)) };
    eventually(&format!("{text} in {path}"), shows).await.expect("in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_applied_updated_and_pruned() {
    let mut plane = start().await;
    let rest = plane.rest().unwrap();
    write(&plane, "nested/My Widgets.yml", WIDGETS);
    write(
        &plane,
        "a.yaml",
        ["kept", "moved", "removed"].map(|name| config_map(name, "first")).concat() + NAMESPACE,
    );
    wait_for(&rest, &format!("{MAPS}/removed"), "first").await;
    wait_for(&rest, "/apis/example.com/v1/namespaces/default/widgets/w", "addon-manager").await;

    let from_windows = format!("\u{feff}{}", config_map("moved", "second").replace('\n', "\r\n"));
    write(&plane, "b.yaml", from_windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    write(&plane, "a.yaml", config_map("kept", "second"));
    wait_for(&rest, &format!("{MAPS}/removed"), "NotFound").await;
    wait_for(&rest, &format!("{MAPS}/moved"), "second").await;
    assert_eq!(rest.get("/api/v1/namespaces/shop").await.unwrap().json()["status"]["phase"], "Active");

    assert_eq!(rest.delete(&format!("{MAPS}/kept")).await.unwrap().code, 200);
    plane.restart().await.unwrap();
    wait_for(&plane.rest().unwrap(), &format!("{MAPS}/kept"), "second").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_manifest_is_an_event_and_prunes_nothing() {
    let plane = start().await;
    let rest = plane.rest().unwrap();
    let cases = [
        ("empty", String::new(), "empty.yaml: it has no objects"),
        ("syntax", "a: [".to_owned(), "syntax.yaml: "),
        ("kind", "{apiVersion: a/v1, kind: B, metadata: {name: c}}".to_owned(), "is its CRD installed?"),
        ("field", config_map("other", "x").replace("\ndata", "\ndada"), "dada"),
    ];
    for (name, ..) in &cases {
        write(&plane, &format!("{name}.yaml"), config_map(name, "first") + NAMESPACE);
    }
    for (name, broken, _) in &cases {
        wait_for(&rest, &format!("{MAPS}/{name}"), "first").await;
        write(&plane, &format!("{name}.yaml"), broken);
    }
    for (name, _, message) in &cases {
        wait_for(&rest, "/api/v1/namespaces/kube-system/events?fieldSelector=reason=AddonFailed", message)
            .await;
        assert_eq!(rest.get(&format!("{MAPS}/{name}")).await.unwrap().code, 200, "{name}");
    }
}
