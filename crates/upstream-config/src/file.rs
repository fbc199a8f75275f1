//! Upstream's configuration files, flattened into settings.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use crate::table::Table;

/// Each kind, its API version, and the program that it configures.
const KINDS: [(&str, &str, &str); 7] = [
    ("KubeletConfiguration", "kubelet.config.k8s.io/v1beta1", "kubelet"),
    ("KubeProxyConfiguration", "kubeproxy.config.k8s.io/v1alpha1", "kube-proxy"),
    ("InitConfiguration", "kubeadm.k8s.io/v1beta4", "kubeadm init"),
    ("ClusterConfiguration", "kubeadm.k8s.io/v1beta4", "kubeadm init"),
    ("JoinConfiguration", "kubeadm.k8s.io/v1beta4", "kubeadm join"),
    ("ResetConfiguration", "kubeadm.k8s.io/v1beta4", "kubeadm reset"),
    ("UpgradeConfiguration", "kubeadm.k8s.io/v1beta4", "kubeadm upgrade"),
];
/// Lists whose items each become a flag.
const REPEATED: [&str; 4] = ["extraArgs", "ExtraArgs", "caCertHashes", "reservedMemory"];
/// Paths that the kubelet resolves against the file's directory.
const PATHS: [&str; 4] =
    ["staticPodPath", "tlsCertFile", "tlsPrivateKeyFile", "authentication.x509.clientCAFile"];

pub(crate) struct Document {
    pub(crate) program: &'static str,
    body: Value,
}

/// The documents of a file; none if it is in Corten's own format, which has no `kind`.
pub(crate) fn read(path: &Path) -> anyhow::Result<Vec<Document>> {
    let bodies = yaml::parse_all(&yaml::read_text(path)?)?;
    if bodies.iter().all(|body| body.get("kind").is_none()) {
        return Ok(Vec::new());
    }
    let document = |mut body: Value| {
        let (kind, version, program) = KINDS
            .into_iter()
            .find(|(kind, ..)| body["kind"] == *kind)
            .with_context(|| format!("unknown kind {}", body["kind"]))?;
        ensure!(
            body["apiVersion"] == version,
            "{kind} must have apiVersion {version}, not {}",
            body["apiVersion"]
        );
        for field in PATHS {
            if let Some(Value::String(file)) =
                body.pointer_mut(&format!("/{}", field.replace('.', "/"))).filter(|file| *file != "")
            {
                *file = std::path::absolute(path)?.with_file_name(&file).display().to_string();
            }
        }
        Ok(Document { program, body })
    };
    bodies.into_iter().map(document).collect()
}

impl Document {
    /// The fields that are set, by dotted path, with their values in the syntax of flags.
    pub(crate) fn settings(&self, table: &Table) -> anyhow::Result<Vec<(String, String)>> {
        let mut settings = Vec::<(String, String)>::new();
        for (name, value) in self
            .body
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(name, _)| *name != "kind" && *name != "apiVersion")
        {
            flatten(table, name, value, &mut settings)?;
        }
        let value_of =
            |field: &str| settings.iter().find(|(name, _)| name == field).map(|(_, value)| value.clone());
        // Upstream applies this default to the file only, and not to the flag. Release 0.2.0
        // accepted 10s and reported every five minutes, which an upgrade must not change.
        if let (Some(update), None) =
            (value_of("nodeStatusUpdateFrequency"), value_of("nodeStatusReportFrequency"))
            && update != "10s"
        {
            settings.push(("nodeStatusReportFrequency".to_owned(), update));
        }
        // Only the file's own address is dropped: kubeadm passes one as a flag, and waits for it.
        if self.body["healthzPort"] == 0 {
            settings.retain(|(name, _)| name != "healthzBindAddress");
        }
        // Its presence is the setting.
        if self.body["controlPlane"].is_object() {
            settings.push(("--control-plane".to_owned(), "true".to_owned()));
        }
        Ok(settings)
    }
}

fn flatten(
    table: &Table,
    path: &str,
    value: &Value,
    settings: &mut Vec<(String, String)>,
) -> anyhow::Result<()> {
    if table.has_prefix(&format!("{path}.")) {
        return match value {
            Value::Null => Ok(()),
            Value::Object(fields) => fields
                .iter()
                .try_for_each(|(name, value)| flatten(table, &format!("{path}.{name}"), value, settings)),
            Value::Array(items) if items.len() < 2 => {
                items.iter().try_for_each(|item| flatten(table, path, item, settings))
            }
            _ => bail!("{path}: expected one object"),
        };
    }
    ensure!(table.find(path).is_some(), "unknown field {path:?}");
    let items = match value {
        Value::Array(items) if REPEATED.iter().any(|suffix| path.ends_with(suffix)) => items.as_slice(),
        Value::Object(_) if path.ends_with("xtraArgs") => bail!("{path}: expected a list of name and value"),
        other => std::slice::from_ref(other),
    };
    // Go reads a zero as unset, unless the field is a pointer.
    let keeps_zero = path.ends_with(".ttl") || path.ends_with("Percent") || path.starts_with("conntrack.");
    let keeps_empty = path == "resolvConf" && value.is_string();
    let is_set =
        |text: &String| keeps_empty || !text.is_empty() && (keeps_zero || text != "0" && text != "0s");
    settings.extend(
        items.iter().map(|item| render(path, item)).filter(is_set).map(|text| (path.to_owned(), text)),
    );
    Ok(())
}

fn render(path: &str, value: &Value) -> String {
    let field = |name: &str| render("", &value[name]);
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(|item| render(path, item)).collect::<Vec<_>>().join(","),
        Value::Object(_) if path.ends_with("xtraArgs") => format!("{}={}", field("name"), field("value")),
        Value::Object(_) if path.ends_with("aints") => {
            format!("{}={}:{}", field("key"), field("value"), field("effect"))
        }
        Value::Object(_) if path == "reservedMemory" => format!("{}:{}", field("numaNode"), field("limits")),
        Value::Object(entries) => {
            let operator = if matches!(path, "evictionHard" | "evictionSoft") { '<' } else { '=' };
            entries
                .keys()
                .map(|name| format!("{name}{operator}{}", field(name)))
                .collect::<Vec<_>>()
                .join(",")
        }
        other => other.to_string(),
    }
}
