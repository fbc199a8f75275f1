//! The pods that debugging makes, or makes of others: pure.

use std::collections::BTreeMap;

use api::Object;
use serde_json::{Value, json};

use super::profile::{DebugStyle, find};
use super::{Debug, custom};
use crate::error::Error;

/// A pod, and the container in it that is for debugging; empty where there is none.
#[derive(Debug)]
pub(super) struct DebugPod {
    pub(super) pod: Object,
    pub(super) container: String,
}

impl Debug {
    /// The fields of the container that flags say.
    fn fill(&self, container: &mut Value) -> Result<(), Error> {
        if !self.words.is_empty() {
            let field = if self.arguments_only { "args" } else { "command" };
            if !self.arguments_only
                && let Some(container) = container.as_object_mut()
            {
                container.remove("args");
            }
            container[field] = json!(self.words);
        }
        let mut env = Vec::new();
        for (name, value) in pairs(&self.env, "env")? {
            env.push(json!({"name": name, "value": value}));
        }
        let policy = &self.image_pull_policy;
        for (field, value, is_said) in [
            ("env", env.clone().into(), !env.is_empty()),
            ("image", json!(self.image), !self.image.is_empty()),
            ("imagePullPolicy", json!(policy), !policy.is_empty()),
            ("stdin", true.into(), self.stdin),
            ("tty", true.into(), self.tty),
        ] {
            if is_said {
                container[field] = value;
            }
        }
        Ok(())
    }

    /// Gives the container its rights, and what the user's own file says.
    fn allow(&self, pod: &mut Object, name: &str, place: DebugStyle) {
        self.profile.apply(pod, name, place);
        if let (Some(custom), Some(container)) = (&self.custom, find(pod, name)) {
            custom::apply(container, custom);
        }
    }

    /// A running pod with one more ephemeral container.
    pub(super) fn joined(&self, pod: &Object, name: &str) -> Result<DebugPod, Error> {
        let mut container = json!({"name": name, "terminationMessagePolicy": "File"});
        self.fill(&mut container)?;
        if !self.target.is_empty() {
            container["targetContainerName"] = self.target.as_str().into();
        }
        let mut pod = pod.clone();
        let mut all =
            pod.at(&["spec", "ephemeralContainers"]).and_then(Value::as_array).cloned().unwrap_or_default();
        all.push(container);
        pod.set_at(&["spec", "ephemeralContainers"], all);
        self.allow(&mut pod, name, DebugStyle::Running);
        Ok(DebugPod { pod, container: name.to_owned() })
    }

    /// A copy of a pod with one container more, or with one that is changed.
    pub(super) fn copied(&self, pod: &Object, name: &str) -> Result<DebugPod, Error> {
        let mut metadata = json!({"name": self.copy_to, "namespace": pod.namespace()});
        for (field, is_kept) in [("labels", self.keep_labels), ("annotations", self.keep_annotations)] {
            if let Some(value) = pod.at(&["metadata", field]).filter(|_| is_kept) {
                metadata[field] = value.clone();
            }
        }
        let mut spec = pod.get("spec").cloned().unwrap_or_default();
        let fields = spec.as_object_mut().ok_or_else(|| Error::message("the pod has no spec"))?;
        fields.remove("ephemeralContainers");
        for (field, goes) in [("nodeName", !self.same_node), ("initContainers", !self.keep_init_containers)] {
            if goes {
                fields.remove(field);
            }
        }
        if let Some(shares) = self.share_processes {
            fields.insert("shareProcessNamespace".to_owned(), shares.into());
        }
        let images: BTreeMap<String, String> = pairs(&self.set_image, "set-image")?.into_iter().collect();
        for container in spec["containers"].as_array_mut().into_iter().flatten() {
            let probes = [
                ("livenessProbe", self.keep_liveness),
                ("readinessProbe", self.keep_readiness),
                ("startupProbe", self.keep_startup),
            ];
            if let Some(fields) = container.as_object_mut() {
                probes
                    .iter()
                    .filter(|(_, is_kept)| !is_kept)
                    .for_each(|(probe, _)| drop(fields.remove(*probe)));
            }
            let own = container["name"].as_str().unwrap_or_default();
            if let Some(image) = images.get(own).or_else(|| images.get("*")) {
                container["image"] = image.as_str().into();
            }
        }
        let copy = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        let mut copy = crate::kube::object(copy)?;
        if name.is_empty() {
            return Ok(DebugPod { pod: copy, container: String::new() });
        }
        if find(&mut copy, name).is_none() {
            if self.image.is_empty() {
                return Err(Error::message("you must specify image when creating new container"));
            }
            let mut all =
                copy.at(&["spec", "containers"]).and_then(Value::as_array).cloned().unwrap_or_default();
            all.push(json!({"name": name, "terminationMessagePolicy": "File"}));
            copy.set_at(&["spec", "containers"], all);
        }
        if let Some(container) = find(&mut copy, name) {
            self.fill(container)?;
        }
        self.allow(&mut copy, name, DebugStyle::Copy);
        Ok(DebugPod { pod: copy, container: name.to_owned() })
    }

    /// A pod on a node, which it sees as far as the profile allows.
    pub(super) fn on_node(&self, node: &str, namespace: &str, suffix: &str) -> Result<DebugPod, Error> {
        let name = if self.container.is_empty() { "debugger" } else { &self.container };
        let mut container = json!({"name": name, "terminationMessagePolicy": "File"});
        self.fill(&mut container)?;
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {
                "name": format!("node-debugger-{node}-{suffix}"), "namespace": namespace,
                "labels": {"app.kubernetes.io/managed-by": "kubectl-debug"},
            },
            "spec": {
                "containers": [container], "nodeName": node, "restartPolicy": "Never",
                "tolerations": [{"operator": "Exists"}],
            },
        });
        let mut pod = crate::kube::object(pod)?;
        self.allow(&mut pod, name, DebugStyle::Node);
        Ok(DebugPod { pod, container: name.to_owned() })
    }
}

fn pairs(texts: &[String], flag: &str) -> Result<Vec<(String, String)>, Error> {
    let read = |text: &String| {
        let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
        pair.map(|(name, value)| (name.to_owned(), value.to_owned()))
            .ok_or_else(|| Error::message(format!("{text} must be formatted as key=value (--{flag})")))
    };
    texts.iter().map(read).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::*;

    fn flags(words: &[&str]) -> Debug {
        let command = Debug::augment_args(Command::new("debug"));
        let matches = command.try_get_matches_from(std::iter::once(&"debug").chain(words)).expect("flags");
        Debug::from_arg_matches(&matches).expect("flags")
    }

    fn pod() -> Object {
        Object::from_value(json!({
            "metadata": {"name": "web", "namespace": "a", "uid": "u", "labels": {"app": "web"}},
            "spec": {"nodeName": "n1", "containers": [{"name": "app", "image": "app:1", "args": ["serve"], "livenessProbe": {}}]},
            "status": {"phase": "Running"},
        }))
        .expect("a pod")
    }

    #[test]
    fn a_running_pod_gets_one_container_more() {
        let made = flags(&["web", "--image=busybox", "-it", "--target=app", "--", "sh"])
            .joined(&pod(), "d")
            .expect("made");
        let spec = made.pod.get("spec").expect("a spec");
        assert_eq!(
            spec["ephemeralContainers"],
            json!([{
                "name": "d", "terminationMessagePolicy": "File", "command": ["sh"], "image": "busybox",
                "stdin": true, "tty": true, "targetContainerName": "app",
                "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}},
            }])
        );
        assert_eq!(spec["containers"], pod().get("spec").expect("a spec")["containers"]);
    }

    #[test]
    fn a_copy_leaves_the_services_of_its_original() {
        let made = flags(&["web", "--copy-to=c", "--container=app", "--", "sh"])
            .copied(&pod(), "app")
            .expect("made");
        assert_eq!(
            made.pod.into_value(),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "c", "namespace": "a"},
                "spec": {"shareProcessNamespace": true, "containers": [{
                    "name": "app", "image": "app:1", "command": ["sh"],
                    "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}},
                }]},
            })
        );
        let made = flags(&["web", "--copy-to=c", "--set-image=*=b:2", "--keep-labels"])
            .copied(&pod(), "")
            .expect("made");
        assert_eq!(made.pod.at(&["spec", "containers"]).expect("containers")[0]["image"], "b:2");
        assert!(made.pod.at(&["metadata", "labels"]).is_some());
        assert!(
            flags(&["web", "--copy-to=c"]).copied(&pod(), "other").is_err(),
            "a new container needs an image"
        );
    }

    #[test]
    fn a_node_is_seen_as_the_profile_allows() {
        let made = flags(&["node/n1", "--image=busybox"]).on_node("n1", "a", "xyz").expect("made");
        assert_eq!(made.pod.name(), "node-debugger-n1-xyz");
        let spec = made.pod.get("spec").expect("a spec");
        assert_eq!((&spec["hostPID"], &spec["volumes"][0]["hostPath"]["path"]), (&json!(true), &json!("/")));
        let made = flags(&["node/n1", "--image=busybox", "--profile=restricted"])
            .on_node("n1", "a", "x")
            .expect("made");
        let spec = made.pod.get("spec").expect("a spec");
        assert!(spec["hostPID"].is_null() && spec["volumes"].is_null());
        assert_eq!(spec["containers"][0]["securityContext"]["runAsNonRoot"], true);
    }
}
