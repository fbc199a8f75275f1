//! Kustomizations with n and 10 n objects, and with one object that has n and 10 n items.

use serde_json::{Value, json};

use crate::counter::{count, exclusive};

/// A kustomization, and its resources.
type Input = (Value, Vec<Value>);

fn names(length: usize) -> impl Iterator<Item = String> {
    (0..length).map(|number| format!("v{number:05}"))
}

fn deployment(name: &str, container: &Value) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"template": {"spec": {"containers": [container]}}},
    })
}

/// Deployments, each with a generator, two patches, an image and a replica count of its own.
fn many_objects(length: usize) -> Input {
    let each =
        |entry: &dyn Fn(&str) -> Value| -> Vec<Value> { names(length).map(|name| entry(&name)).collect() };
    let patch = |name: &str| deployment(name, &json!({"name": "c", "args": ["a"]})).to_string();
    let kustomization = json!({
        "namespace": "n", "namePrefix": "p-",
        "configMapGenerator": each(&|name| json!({"name": name, "literals": ["a=b"]})),
        "patchesStrategicMerge": each(&|name| patch(name).into()),
        "patches": each(&|name| json!({"target": {"name": name, "kind": "Deployment"}, "patch": patch(name)})),
        "images": each(&|name| json!({"name": format!("example.com/{name}"), "newTag": "2"})),
        "replicas": each(&|name| json!({"name": name, "count": 2})),
    });
    let resources = each(&|name| {
        let image = format!("example.com/{name}:1");
        deployment(name, &json!({"name": "c", "image": image, "envFrom": [{"configMapRef": {"name": name}}]}))
    });
    (kustomization, resources)
}

/// A patch of a long list and a long map, and a generator with many keys.
fn one_long_object(length: usize) -> Input {
    let object = |value: &str| {
        let env: Vec<Value> = names(length).map(|name| json!({"name": name, "value": value})).collect();
        let mut object = deployment("d", &json!({"name": "c", "env": env}));
        object["metadata"]["labels"] = names(length).map(|name| (name, value)).collect();
        object
    };
    let literals: Vec<String> = names(length).map(|name| format!("{name}=a")).collect();
    let kustomization = json!({
        "patches": [{"patch": object("new").to_string()}],
        "configMapGenerator": [{"name": "m", "literals": literals}],
    });
    (kustomization, vec![object("old")])
}

#[test]
fn a_build_is_at_most_n_log_n() {
    let _turn = exclusive();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let work = |(mut kustomization, resources): Input| {
        let directory = tempfile::tempdir().expect("a directory");
        kustomization["resources"] = json!(["all.yaml"]);
        let write =
            |name: &str, text: String| std::fs::write(directory.path().join(name), text).expect("written");
        write("kustomization.yaml", kustomization.to_string());
        write("all.yaml", kustomize::text(&resources));
        let target = directory.path().display().to_string();
        let (built, work) =
            count(|| runtime.block_on(kustomize::build(&target, kustomize::Options::default())));
        assert_eq!(built.expect("builds").objects.len(), 2 * resources.len());
        work
    };
    // The first build loads the tables of built-in kinds.
    work(many_objects(1));
    let (small, large) = (work(many_objects(30)), work(many_objects(300)));
    assert!(!large.outgrows(small), "many objects: from {small:?} to {large:?}");
    let (small, large) = (work(one_long_object(200)), work(one_long_object(2000)));
    assert!(!large.outgrows(small), "one long object: from {small:?} to {large:?}");
}
