//! Runtime handlers: what a `RuntimeClass` names, as containerd's own configuration
//! has them for CRI, so that an operator writes them once.

use std::collections::BTreeMap;
use std::path::Path;

use prost::Message as _;
use prost_types::Any;
use toml_edit::{DocumentMut, Item};

use crate::containerd::RuntimeError;

/// containerd's shim for runc and whatever has its command line.
const RUNC: &str = "io.containerd.runc.v2";
/// Where the CRI plugin's configuration is, in version 3 of the file and in version 2.
const PLUGINS: [&str; 2] = ["io.containerd.cri.v1.runtime", "io.containerd.grpc.v1.cri"];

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
        self.runtime == RUNC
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

    fn with_runc_options(self, change: impl FnOnce(RuncOptions) -> RuncOptions) -> Self {
        let known = self.options.as_ref().map(|options| RuncOptions::decode(options.value.as_slice()));
        let known = known.and_then(Result::ok).unwrap_or_default();
        Self { options: Some(runc_options(&change(known))), ..self }
    }
}

/// All handlers by name; the default one has an empty name.
#[derive(Clone, Debug, PartialEq)]
pub struct Handlers(BTreeMap<String, Handler>);

/// Options of the runc shim (`containerd.runc.v1.Options`), as far as they matter.
#[derive(Clone, PartialEq, prost::Message)]
struct RuncOptions {
    #[prost(uint32, tag = "4")]
    io_uid: u32,
    #[prost(uint32, tag = "5")]
    io_gid: u32,
    #[prost(string, tag = "6")]
    binary_name: String,
    #[prost(string, tag = "7")]
    root: String,
    #[prost(bool, tag = "9")]
    systemd_cgroup: bool,
}

/// Options of other shims (`runtimeoptions.v1.Options`).
#[derive(Clone, PartialEq, prost::Message)]
struct OtherOptions {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(string, tag = "2")]
    config_path: String,
}

impl Default for Handlers {
    fn default() -> Self {
        let runc = Handler { runtime: RUNC.to_owned(), options: None };
        Self([(String::new(), runc.clone()), ("runc".to_owned(), runc)].into())
    }
}

impl Handlers {
    /// The handlers of containerd's configuration file; without one, runc alone.
    /// `binary` is the OCI runtime for pods without a class, if it is not runc.
    ///
    /// # Errors
    /// When the file is there and cannot be read.
    pub fn read(file: &Path, binary: &str) -> anyhow::Result<Self> {
        use anyhow::Context as _;
        let mut handlers = match std::fs::read_to_string(file) {
            Ok(text) => {
                Self::parse(&text).with_context(|| format!("runtime handlers of {}", file.display()))?
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Self::default(),
            Err(error) => return Err(error).with_context(|| format!("read {}", file.display())),
        };
        if !binary.is_empty() {
            let options = RuncOptions { binary_name: binary.to_owned(), ..RuncOptions::default() };
            let default = Handler { runtime: RUNC.to_owned(), options: Some(runc_options(&options)) };
            handlers.0.insert(String::new(), default);
        }
        Ok(handlers)
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let document: DocumentMut = text.parse()?;
        let mut handlers = Self::default();
        for plugin in PLUGINS {
            let containerd = document.get("plugins").and_then(|all| all.get(plugin)?.get("containerd"));
            let Some(containerd) = containerd else { continue };
            let runtimes = containerd.get("runtimes").and_then(Item::as_table_like);
            for (name, runtime) in runtimes.into_iter().flat_map(|runtimes| runtimes.iter()) {
                handlers.0.insert(name.to_owned(), handler(runtime));
            }
            let default = containerd.get("default_runtime_name").and_then(Item::as_str);
            if let Some(default) = default.and_then(|name| handlers.0.get(name)).cloned() {
                handlers.0.insert(String::new(), default);
            }
        }
        Ok(handlers)
    }

    /// The handler of that name.
    ///
    /// # Errors
    /// When this node has none.
    pub fn get(&self, name: &str) -> Result<&Handler, RuntimeError> {
        self.0.get(name).ok_or_else(|| RuntimeError::Unfit(format!("no runtime for {name:?} is configured")))
    }

    /// All of them by name, for the node's status.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Handler)> {
        self.0.iter().map(|(name, handler)| (name.as_str(), handler))
    }
}

fn handler(runtime: &Item) -> Handler {
    let text = |item: Option<&Item>| item.and_then(Item::as_str).unwrap_or_default().to_owned();
    let kind = text(runtime.get("runtime_type"));
    let kind = if kind.is_empty() { RUNC.to_owned() } else { kind };
    let option = |name: &str| text(runtime.get("options").and_then(|options| options.get(name)));
    let options = if kind == RUNC {
        let options =
            RuncOptions { binary_name: option("BinaryName"), root: option("Root"), ..RuncOptions::default() };
        (options != RuncOptions::default()).then(|| runc_options(&options))
    } else {
        let options = OtherOptions { type_url: option("TypeUrl"), config_path: option("ConfigPath") };
        (options != OtherOptions::default())
            .then(|| Any { type_url: "runtimeoptions.v1.Options".to_owned(), value: options.encode_to_vec() })
    };
    Handler { runtime: kind, options }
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
        let handlers = Handlers::parse(text).expect("parses");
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
        assert!(Handlers::parse("not toml").is_err());
    }
}
