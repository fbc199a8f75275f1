//! Runtime handlers: what a `RuntimeClass` names, as containerd's own configuration
//! has them for CRI, so that an operator writes them once.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use api::types::core::v1::Pod;
use prost::Message as _;
use prost_types::Any;
use serde::Deserialize;
use serde_json::Value;

use crate::config::{CriConfig, RuntimeConfig};
use crate::containerd::RuntimeError;
use crate::pod;

/// containerd's shim for runc and whatever has its command line.
const RUNC: &str = "io.containerd.runc.v2";

/// How containerd is told to run a container.
#[derive(Clone, Debug, PartialEq)]
pub struct Handler {
    /// The shim's type.
    pub runtime: String,
    /// What the shim is told.
    pub options: Option<Any>,
}

impl From<Handler> for containerd_client::services::v1::container::Runtime {
    fn from(handler: Handler) -> Self {
        Self { name: handler.runtime, options: handler.options }
    }
}

impl Handler {
    /// Whether its containers can have users of their own.
    #[must_use]
    pub fn has_users(&self) -> bool {
        !self.is_sandboxed()
    }

    /// Whether the runtime puts a Pod into a kernel or VM of its own, which a sandbox container creates.
    pub(super) fn is_sandboxed(&self) -> bool {
        let binary = self.runc_options().binary_name;
        self.runtime != RUNC || binary.rsplit('/').next().is_some_and(|name| name.contains("runsc"))
    }

    fn runc_options(&self) -> RuncOptions {
        self.options
            .as_ref()
            .and_then(|options| RuncOptions::decode(options.value.as_slice()).ok())
            .unwrap_or_default()
    }

    /// The same, for a container whose root is another user of the node: its output is for
    /// that one to open.
    pub(super) fn with_root(self, user: u32) -> Self {
        self.with_runc_options(|known| RuncOptions { io_uid: user, io_gid: user, ..known })
    }

    /// Makes runc create the container's cgroup through systemd. Other shims have their own setting.
    pub(super) fn with_systemd_cgroup(self) -> Self {
        if self.runtime != RUNC {
            return self;
        }
        self.with_runc_options(|known| RuncOptions { systemd_cgroup: true, ..known })
    }

    /// Names the OCI runtime, unless the configuration does.
    fn with_default_binary(self, binary: &str) -> Self {
        if self.runtime != RUNC || !self.runc_options().binary_name.is_empty() {
            return self;
        }
        self.with_runc_options(|known| RuncOptions { binary_name: binary.to_owned(), ..known })
    }

    fn with_runc_options(self, change: impl FnOnce(RuncOptions) -> RuncOptions) -> Self {
        let known = self.runc_options();
        Self { options: Some(runc_options(&change(known))), ..self }
    }
}

/// All handlers by name; the default one has an empty name.
#[derive(Clone, Debug, PartialEq)]
pub struct Handlers {
    by_name: BTreeMap<String, Handler>,
    config: Arc<CriConfig>,
    /// The arguments of [`Handlers::read`].
    source: Option<(PathBuf, String)>,
}

/// A handler with the settings that apply to its containers.
pub(super) struct ConfiguredHandler {
    pub(super) handler: Handler,
    pub(super) runtime: RuntimeConfig,
    pub(super) cri: Arc<CriConfig>,
}

impl ConfiguredHandler {
    pub(super) fn needs_sandbox_container(&self, pod: &Pod) -> bool {
        self.handler.is_sandboxed() || pod::spec(pod).share_process_namespace == Some(true)
    }

    /// The sandbox ID in OCI annotations. Sandboxed runtimes look up the sandbox container by it.
    pub(super) fn sandbox_annotation(&self, sandbox: &str) -> String {
        if self.handler.is_sandboxed() { super::ids::pause(sandbox) } else { sandbox.to_owned() }
    }

    /// The defaults of containerd 2, followed by the Pod's own sysctls.
    pub(super) fn sysctls(&self, pod: &Pod) -> Vec<(String, String)> {
        let spec = pod::spec(pod);
        // The group range is invalid where not all GIDs are mapped.
        let maps_all_groups = spec.host_users != Some(false)
            && std::fs::read_to_string("/proc/self/gid_map").map_or(true, |map| map.contains("4294967295"));
        let defaults = [
            (self.cri.enable_unprivileged_ports != Some(false))
                .then_some(("net.ipv4.ip_unprivileged_port_start", "0")),
            (self.cri.enable_unprivileged_icmp != Some(false) && maps_all_groups)
                .then_some(("net.ipv4.ping_group_range", "0 2147483647")),
        ];
        let defaults = defaults.into_iter().flatten().filter(|_| !pod::uses_host_network(pod));
        let own = spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten());
        let all = defaults.chain(own.map(|sysctl| (sysctl.name.as_str(), sysctl.value.as_str())));
        all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

/// Options of the runc shim (`containerd.runc.v1.Options`), as far as they matter.
#[derive(Clone, PartialEq, prost::Message, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RuncOptions {
    #[prost(bool, tag = "1")]
    no_pivot_root: bool,
    #[prost(bool, tag = "2")]
    no_new_keyring: bool,
    #[prost(string, tag = "3")]
    shim_cgroup: String,
    #[prost(uint32, tag = "4")]
    io_uid: u32,
    #[prost(uint32, tag = "5")]
    io_gid: u32,
    #[prost(string, tag = "6")]
    binary_name: String,
    #[prost(string, tag = "7")]
    root: String,
    #[prost(bool, tag = "9")]
    #[serde(skip)]
    systemd_cgroup: bool,
}

/// Options of other shims (`runtimeoptions.v1.Options`).
#[derive(Clone, PartialEq, prost::Message)]
struct OtherOptions {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(string, tag = "2")]
    config_path: String,
    #[prost(string, tag = "3")]
    config_body: String,
}

impl Default for Handlers {
    fn default() -> Self {
        let runc = Handler { runtime: RUNC.to_owned(), options: None };
        Self {
            by_name: [(String::new(), runc.clone()), ("runc".to_owned(), runc)].into(),
            config: Arc::default(),
            source: None,
        }
    }
}

impl Handlers {
    /// The handlers of containerd's configuration file; without one, runc alone.
    /// `binary` is the OCI runtime for pods without a class, if it is not runc.
    ///
    /// # Errors
    /// When the file is there and cannot be read.
    pub fn read(file: &Path, binary: &str) -> anyhow::Result<Self> {
        let config = Arc::new(CriConfig::read(file)?);
        let mut by_name = Self::default().by_name;
        for (name, runtime) in &config.containerd.runtimes {
            let handler = handler(runtime)
                .with_context(|| format!("invalid options of runtime {name:?} in {}", file.display()))?;
            by_name.insert(name.clone(), handler);
        }
        if !binary.is_empty() {
            let options = RuncOptions { binary_name: binary.to_owned(), ..RuncOptions::default() };
            by_name.insert(
                String::new(),
                Handler { runtime: RUNC.to_owned(), options: Some(runc_options(&options)) },
            );
        } else if let Some(default) = by_name.get(default_name(&config)).cloned() {
            by_name.insert(String::new(), default);
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        if has_only_crun(std::env::split_paths(&path)) {
            by_name = by_name
                .into_iter()
                .map(|(name, handler)| (name, handler.with_default_binary("crun")))
                .collect();
        }
        Ok(Self { by_name, config, source: Some((file.to_owned(), binary.to_owned())) })
    }

    /// The settings that the handlers were read from.
    #[must_use]
    pub fn config(&self) -> &CriConfig {
        &self.config
    }

    /// A handler as the files define it now. Installers such as NVIDIA's add a runtime and restart
    /// only containerd.
    pub(super) fn current(&self, name: &str) -> Result<ConfiguredHandler, RuntimeError> {
        let reread = self.source.as_ref().and_then(|(file, binary)| {
            let warn = |error: &anyhow::Error| {
                tracing::warn!(
                    error = format!("{error:#}"),
                    "using containerd's configuration as it was at start"
                )
            };
            Self::read(file, binary).inspect_err(warn).ok()
        });
        let handlers = reread.as_ref().unwrap_or(self);
        let cri = Arc::clone(&handlers.config);
        let runtime = cri.containerd.runtimes.get(if name.is_empty() { default_name(&cri) } else { name });
        Ok(ConfiguredHandler {
            handler: handlers.get(name)?.clone(),
            runtime: runtime.cloned().unwrap_or_default(),
            cri,
        })
    }

    /// The handler of that name.
    ///
    /// # Errors
    /// When this node has none.
    pub fn get(&self, name: &str) -> Result<&Handler, RuntimeError> {
        self.by_name
            .get(name)
            .ok_or_else(|| RuntimeError::Unfit(format!("no runtime for {name:?} is configured")))
    }

    /// All of them by name, for the node's status.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Handler)> {
        self.by_name.iter().map(|(name, handler)| (name.as_str(), handler))
    }
}

/// containerd's shim runs `runc` unless it is told otherwise, and RHEL 10 has only crun.
fn has_only_crun(directories: impl Iterator<Item = PathBuf>) -> bool {
    let directories = Vec::from_iter(directories);
    let has = |program: &str| directories.iter().any(|directory| directory.join(program).exists());
    !has("runc") && has("crun")
}

fn default_name(config: &CriConfig) -> &str {
    match config.containerd.default_runtime_name.as_str() {
        "" => "runc",
        name => name,
    }
}

fn handler(config: &RuntimeConfig) -> serde_json::Result<Handler> {
    if matches!(config.runtime_type.as_str(), "" | RUNC) {
        let options: RuncOptions = serde_json::from_value(config.options.clone().into())?;
        let options = (options != RuncOptions::default()).then(|| runc_options(&options));
        return Ok(Handler { runtime: RUNC.to_owned(), options });
    }
    let [type_url, config_path] = ["TypeUrl", "ConfigPath"]
        .map(|key| config.options.get(key).and_then(Value::as_str).unwrap_or_default().to_owned());
    let config_body =
        if config_path.is_empty() { toml_entries(&config.options).join("\n") } else { String::new() };
    let value = OtherOptions { type_url, config_path, config_body }.encode_to_vec();
    let options =
        (!value.is_empty()).then(|| Any { type_url: "runtimeoptions.v1.Options".to_owned(), value });
    Ok(Handler { runtime: config.runtime_type.clone(), options })
}

/// A table as TOML, in which scalars and lists are written as in JSON.
fn toml_entries(table: &serde_json::Map<String, Value>) -> Vec<String> {
    let entries = table.iter().map(|(key, value)| match value {
        Value::Object(table) => format!("{key:?} = {{ {} }}", toml_entries(table).join(", ")),
        value => format!("{key:?} = {value}"),
    });
    entries.collect()
}

fn runc_options(options: &RuncOptions) -> Any {
    Any { type_url: "containerd.runc.v1.Options".to_owned(), value: options.encode_to_vec() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_are_those_of_containerd() {
        let text = r#"
            version = 2
            [plugins."io.containerd.grpc.v1.cri".containerd]
              default_runtime_name = "quick"
            [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.quick]
              runtime_type = "io.containerd.runc.v2"
              [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.quick.options]
                BinaryName = "/usr/bin/crun"
            [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.gvisor]
              runtime_type = "io.containerd.runsc.v1"
        "#;
        let file = tempfile::NamedTempFile::new().expect("temp file");
        let parse = |text: &str| {
            std::fs::write(&file, text).expect("write");
            Handlers::read(file.path(), "")
        };
        let handlers = parse(text).expect("parses");
        let names: Vec<&str> = handlers.all().map(|(name, _)| name).collect();
        assert_eq!(names, ["", "gvisor", "quick", "runc"]);
        assert_eq!(handlers.get("").ok(), handlers.get("quick").ok());
        let options = handlers.get("quick").expect("quick").options.clone().expect("options");
        let options = RuncOptions::decode(options.value.as_slice()).expect("decodes");
        assert_eq!(options.binary_name, "/usr/bin/crun");
        let other = handlers.get("quick").expect("quick").clone().with_root(65_536).options.expect("options");
        let other = RuncOptions::decode(other.value.as_slice()).expect("decodes");
        assert_eq!(other, RuncOptions { io_uid: 65_536, io_gid: 65_536, ..options });
        assert_eq!(handlers.get("gvisor").expect("gvisor").runtime, "io.containerd.runsc.v1");
        let error = handlers.get("kata").expect_err("there is none").to_string();
        assert!(error.contains("kata"), "{error}");
        assert!(parse("not toml").is_err());
        assert!(handlers.current("gvisor").expect("as at start").handler.is_sandboxed());
        parse("[plugins.cri.containerd.runtimes.runc.options]\nNoPivotRoot = true").expect("parses");
        assert!(handlers.current("").expect("reloaded").handler.runc_options().no_pivot_root);
    }

    #[test]
    fn crun_stands_in_for_a_missing_runc() {
        let dir = tempfile::tempdir().expect("temp dir");
        for (program, expected) in [("other", false), ("crun", true), ("runc", false)] {
            std::fs::write(dir.path().join(program), "").expect("write");
            assert_eq!(has_only_crun([dir.path().to_owned()].into_iter()), expected, "{program}");
        }
        let handler = Handler { runtime: RUNC.to_owned(), options: None }.with_default_binary("crun");
        assert_eq!(handler.with_default_binary("other").runc_options().binary_name, "crun");
    }
}
