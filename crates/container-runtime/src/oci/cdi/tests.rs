//! Tests of CDI, from files to the edited OCI spec.

use oci_spec::runtime::Spec;
use serde_json::{Value, json};

use super::*;

/// Resolves devices in files, whose paths start with `static/` or `dynamic/`.
fn resolved(files: &[(&str, &str)], names: &[&str]) -> Result<Edits, String> {
    let root = tempfile::tempdir().unwrap();
    let directories = ["static", "dynamic"].map(|name| root.path().join(name));
    directories.iter().for_each(|directory| std::fs::create_dir(directory).unwrap());
    files.iter().for_each(|(path, text)| std::fs::write(root.path().join(path), text).unwrap());
    resolve(&directories, names).map_err(|error| error.to_string())
}

fn with_edits(version: &str, edits: &str) -> String {
    format!("cdiVersion: {version}\nkind: a.com/card\ndevices: [{{name: x, containerEdits: {edits}}}]")
}

/// The OCI spec of a container that runs as user 7, after a device's edits.
fn applied(edits: &str) -> Result<Value, String> {
    let edits = resolved(&[("static/a.yaml", with_edits("1.1.0", edits).as_str())], &["a.com/card=x"])?;
    let mut spec: Spec = api::json::from_value(&json!({
        "ociVersion": "1.0.2", "linux": {},
        "process": {"cwd": "/", "env": ["A=pod", "B=pod"], "user": {"uid": 7, "gid": 0, "additionalGids": [5]}},
        "mounts": [{"destination": "/lib/x/y", "source": "/volume"}, {"destination": "/b", "source": "/old"}],
    }))
    .unwrap();
    apply(&mut spec, &edits).map_err(|error| error.to_string())?;
    Ok(api::json::to_value(&spec).unwrap())
}

#[test]
fn variables_are_replaced_and_groups_added() {
    let spec = applied("{env: [A=cdi, C=d=e], additionalGIDs: [0, 5, 4242], hooks: null}").unwrap();
    assert_eq!(spec["process"]["env"], json!(["A=cdi", "B=pod", "C=d=e"]));
    assert_eq!(spec["process"]["user"]["additionalGids"], json!([5, 4242]));
}

#[test]
fn device_nodes_are_completed_from_the_host() {
    let spec = applied(
        "{deviceNodes: [{path: /dev/card, hostPath: /dev/zero, permissions: rw}, \
         {path: /dev/absent, type: b, major: 8, minor: 1, fileMode: 384, uid: 1, gid: 2, permissions: none}, \
         {path: /dev/absent-pipe, type: p}]}",
    );
    let linux = &spec.unwrap()["linux"];
    assert_eq!(
        linux["devices"],
        json!([
            {"path": "/dev/card", "type": "c", "major": 1, "minor": 5, "fileMode": 0o666, "uid": 7},
            {"path": "/dev/absent", "type": "b", "major": 8, "minor": 1, "fileMode": 0o600, "uid": 1, "gid": 2},
            {"path": "/dev/absent-pipe", "type": "p", "major": 0, "minor": 0, "uid": 7},
        ])
    );
    let rule = json!({"allow": true, "type": "c", "major": 1, "minor": 5, "access": "rw"});
    assert_eq!(linux["resources"]["devices"], json!([rule]));
    for node in ["{path: /dev/absent}", "{path: /dev/zero, type: b}", "{path: /dev}"] {
        assert!(applied(&format!("{{deviceNodes: [{node}]}}")).is_err(), "{node}");
    }
}

#[test]
fn mounts_keep_their_options_and_parents_come_first() {
    let spec = applied(
        "{mounts: [{hostPath: /new, containerPath: /b, options: [ro, nosuid, bind]}, \
         {hostPath: tmpfs, containerPath: /lib/x, type: tmpfs, options: [size=1m]}, \
         {hostPath: /plain, containerPath: /c}]}",
    );
    assert_eq!(
        spec.unwrap()["mounts"],
        json!([
            {"destination": "/b", "source": "/new", "options": ["ro", "nosuid", "bind"]},
            {"destination": "/c", "source": "/plain", "options": ["rbind"]},
            {"destination": "/lib/x", "source": "tmpfs", "type": "tmpfs", "options": ["size=1m"]},
            {"destination": "/lib/x/y", "source": "/volume"},
        ])
    );
}

#[test]
fn network_devices_and_rdt_are_passed_on() {
    let spec = applied(
        "{netDevices: [{hostInterfaceName: eth7, name: net1}], intelRdt: {closID: gold, schemata: [a]}}",
    );
    let linux = &spec.unwrap()["linux"];
    assert_eq!(linux["netDevices"], json!({"eth7": {"name": "net1"}}));
    assert_eq!(linux["intelRdt"], json!({"closID": "gold", "schemata": ["a"]}));
}

#[test]
fn invalid_specs_are_named_in_the_error() {
    for (version, edits, reason) in [
        ("9.0.0", "{env: [A=1]}", "unknown cdiVersion"),
        ("0.6.0", "{additionalGids: [1]}", "needs cdiVersion 0.7.0"),
        ("1.0.0", "{netDevices: [{hostInterfaceName: a, name: b}]}", "needs cdiVersion 1.1.0"),
        ("1.1.0", "{}", "has no containerEdits"),
        ("1.1.0", "{typo: 1}", "unknown field"),
        ("1.1.0", "{env: [A]}", "is not NAME=VALUE"),
        ("1.1.0", "{hooks: [{hookName: later, path: /a}]}", "invalid hookName"),
        ("1.1.0", "{deviceNodes: [{path: /a, permissions: x}]}", "invalid permissions"),
        ("1.1.0", "{deviceNodes: [{path: /a, type: z}]}", "invalid type"),
        ("1.1.0", "{mounts: [{hostPath: /a}]}", "no containerPath"),
        ("1.1.0", "{intelRdt: {closID: a/b}}", "invalid closID"),
    ] {
        let text = with_edits(version, edits);
        let error = resolved(&[("static/a.yaml", text.as_str())], &["a.com/card=x"]).unwrap_err();
        assert!(error.contains("a.yaml is invalid") && error.contains(reason), "{edits}: {error}");
    }
}

#[test]
fn the_later_directory_wins_and_one_directory_must_not_conflict() {
    let [old, new] = ["{env: [A=old]}", "{env: [A=new]}"].map(|edits| with_edits("0.3.0", edits));
    let (old, new) = (old.as_str(), new.as_str());
    let env = |files: &[(&str, &str)]| resolved(files, &["a.com/card=x"]).map(|edits| edits.env);
    assert_eq!(
        env(&[("static/z.yaml", old), ("dynamic/a.yaml", new), ("dynamic/b.json", "{")]).unwrap(),
        ["A=new"]
    );
    assert_eq!(env(&[("static/a.yaml", old), ("dynamic/a.tmp", new)]).unwrap(), ["A=old"]);
    assert!(env(&[("static/a.yaml", old), ("static/b.yaml", new)]).unwrap_err().contains("both"));
    assert!(resolved(&[], &["card"]).unwrap_err().contains("VENDOR/CLASS=NAME"));
}

#[test]
fn each_file_contributes_its_common_edits_once() {
    let first = "cdiVersion: 0.5.0\nkind: a.com/card\ncontainerEdits: {env: [FIRST=1]}\ndevices:\n\
                 - {name: 0, containerEdits: {env: [A=1]}}\n- {name: 1, containerEdits: {env: [B=1]}}";
    let second = json!({"cdiVersion": "0.5.0", "kind": "a.com/card", "containerEdits": {"env": ["SECOND=1"]},
        "devices": [{"name": "2", "containerEdits": {"hooks": [{"hookName": "poststop", "path": "/hook"}]}}]});
    let mut container = ContainerEdits::default();
    container.annotations.insert("cdi.k8s.io/a_plugin".to_owned(), "a.com/card=2,a.com/card=0".to_owned());
    request(&mut container, "a.com/card=0");
    request(&mut container, "a.com/card=1");
    let second = second.to_string();
    let files = [("dynamic/a.yaml", first), ("dynamic/b.json", second.as_str())];
    let edits = resolved(&files, &requested(&container)).unwrap();
    assert_eq!(edits.env, ["FIRST=1", "A=1", "B=1", "SECOND=1"]);
    assert_eq!(edits.oci_hooks()["poststop"], [json!({"path": "/hook"})]);
}
