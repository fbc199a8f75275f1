//! kubectl changes only what it was asked to, and loses nothing when it fails.

use serde_json::{Value, json};

use crate::cluster::Kubectl;

fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": {"tier": name}}, "data": {"key": value}})
}

fn list(items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

pub(crate) fn exports_can_be_restored(kubectl: &Kubectl) {
    kubectl.with_file(&["create"], &config_map("exported", "kept")).expect("created");
    kubectl.run(&["create", "service", "nodeport", "exported", "--tcp=80"]);
    let export = kubectl.get(&["configmap/exported", "service/exported"]);
    kubectl.with_file(&["replace", "--force"], &export).expect("replaced");
    for verb in ["create", "apply"] {
        kubectl.with_file(&["delete"], &export).expect("deleted");
        kubectl.with_file(&[verb], &export).expect("restored");
        assert_eq!(kubectl.get(&["configmap", "exported"])["data"]["key"], "kept");
    }
}

pub(crate) fn a_failed_forced_replacement_keeps_the_object(kubectl: &Kubectl) {
    let before = kubectl.get(&["configmap", "exported"]);
    let mut invalid = config_map("exported", "new");
    invalid["data"]["not a key"] = "".into();
    for verb in ["replace", "apply"] {
        kubectl.with_file(&[verb, "--force"], &invalid).expect_err("invalid");
        assert_eq!(kubectl.get(&["configmap", "exported"]), before, "{verb}");
    }
    // A cluster IP in use shows only after the deletion.
    let before = kubectl.get(&["service", "exported"]);
    let mut taken = before.clone();
    taken["spec"] = json!({"clusterIP": "10.96.0.1", "ports": [{"port": 80}]});
    kubectl
        .with_file(&["replace", "--force"], &list(&[taken, config_map("exported", "new")]))
        .expect_err("in use");
    assert_eq!(kubectl.get(&["service", "exported"])["spec"], before["spec"]);
    assert_eq!(kubectl.get(&["configmap", "exported"])["data"]["key"], "new");
}

pub(crate) fn selectors_narrow_files(kubectl: &Kubectl) {
    let both = list(&[config_map("cache", ""), config_map("db", "")]);
    kubectl.with_file(&["apply"], &both).expect("applied");
    let words = |line: &'static str| line.split(' ').collect::<Vec<_>>();
    for line in [
        "delete configmap cache",
        "delete --field-selector=metadata.name=cache",
        "apply --prune -l tier=none",
    ] {
        kubectl.with_file(&words(line), &both).expect_err(line);
    }
    for line in [
        "delete cm db -l tier=cache",
        "delete cm db --all",
        "delete cm --all -l tier=db",
        "get cm db -l a",
        "label cm db tier=db --resource-version=1",
        "taint nodes node1 -l kubernetes.io/os a=b:PreferNoSchedule",
    ] {
        kubectl.try_run(&words(line)).expect_err(line);
    }
    for line in ["get", "label a=b", "label --local a=b", "annotate a=b", "delete"] {
        let arguments = [words(line), words("-l tier=cache -o name")].concat();
        assert_eq!(kubectl.with_file(&arguments, &both).expect(line), "configmap/cache\n", "{line}");
    }
    assert_eq!(kubectl.get(&["configmap", "db"])["metadata"]["labels"], json!({"tier": "db"}));
}

pub(crate) fn dry_runs_and_descriptions_are_truthful(kubectl: &Kubectl) {
    let escape = "\x1b[2J";
    kubectl.with_file(&["apply"], &config_map("text", escape)).expect("applied");
    for (value, expected) in [(escape, "unchanged"), ("other", "configured")] {
        let output = kubectl.with_file(&["apply", "--dry-run=server"], &config_map("text", value));
        assert_eq!(output, Ok(format!("configmap/text {expected} (server dry run)\n")));
    }
    let event = json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "text"}, "message": escape,
        "involvedObject": {"kind": "ConfigMap", "name": "text", "namespace": "default"}});
    kubectl.with_file(&["create"], &event).expect("created");
    for command in [
        &["describe", "cm", "text"][..],
        &["get", "events"],
        &["events"],
        &["get", "cm", "-ocustom-columns=K:.data.key"],
    ] {
        let output = kubectl.run(command);
        assert!(output.contains("^[[2J") && !output.contains(escape), "{command:?}: {output:?}");
    }
    assert_eq!(kubectl.run(&["get", "cm", "text", "-ojsonpath={.data.key}"]), escape);
}
