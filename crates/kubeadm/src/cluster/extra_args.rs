//! The operator's own daemon flags (upstream: `extraArgs`). They are stored in a file on each host, and in
//! the `kubeadm-config` ConfigMap for joining hosts.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::types::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};

use super::daemons::Daemon;

/// The flags of a host, in `/etc/kubernetes`.
pub(crate) const FILE: &str = "extra-args.json";
pub(crate) const CONFIG_MAP_KEY: &str = "CortenExtraArgs";
/// Stands for the daemon's name in kubelet flags that other nodes do not get.
pub const THIS_KUBELET: &str = "node-kubelet";
/// On by default upstream, and off in kube-apiserver for the sake of older clusters.
pub(crate) const EXTEND_TOKENS: &str = "service-account-extend-token-expiration";
/// The API server's flag that keeps encrypted copies of deleted Secrets, and its value in a new cluster.
pub(crate) const KEEP_SECRETS: (&str, &str) = ("history-secrets", "true");
/// The controller manager's flag for the volume trash, and its value in a new cluster.
pub(crate) const KEEP_VOLUMES: (&str, &str) = ("local-path-trash-retention", "168h");
/// The kubelet's periods of graceful node shutdown, with their values in a new cluster. Regular Pods get
/// the difference, which exceeds their default grace period.
const SHUTDOWN_PERIODS: [(&str, &str); 2] =
    [("shutdown-grace-period", "60s"), ("shutdown-grace-period-critical-pods", "20s")];
/// The scope of defaults that kubeadm chose for this node. It sorts first, so the other scopes override it.
const KUBELET_DEFAULTS: &str = "default-kubelet";
/// Flags that certificates and other daemons depend on, with the kubeadm flag that sets each.
const MANAGED: [(&str, &str, &str); 10] = [
    ("kube-apiserver", "advertise-address", "--apiserver-advertise-address"),
    ("kube-apiserver", "secure-port", "--apiserver-bind-port"),
    ("kube-apiserver", "service-cluster-ip-range", "--service-cidr"),
    ("kube-apiserver", "client-ca-file", "--cert-dir"),
    ("kubelet", "client-ca-file", "--cert-dir"),
    ("kubelet", "node-ip", "--apiserver-advertise-address or --node-ip"),
    ("kubelet", "hostname-override", "--node-name"),
    ("kubelet", "cluster-domain", "--service-dns-domain"),
    ("kubelet", "container-runtime-endpoint", "--cri-socket"),
    ("kube-proxy", "cluster-cidr", "--pod-network-cidr"),
];

/// `NAME=VALUE`, `NAME` for `NAME=true`, or `NAME-` to remove the flag.
#[derive(Clone, Debug)]
pub struct ExtraArg {
    name: String,
    value: Option<String>,
}

impl FromStr for ExtraArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_start_matches('-');
        let (name, value) = match (text.split_once('='), text.strip_suffix('-')) {
            (Some((name, value)), _) => (name, Some(value)),
            (None, Some(name)) => (name, None),
            (None, None) => (text, Some("true")),
        };
        let is_name =
            !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
        if !is_name || text.contains(char::is_control) || matches!(name, "help" | "version") {
            return Err("expected a flag of the daemon as NAME=VALUE, on one line");
        }
        Ok(Self { name: name.to_owned(), value: value.map(str::to_owned) })
    }
}

/// Values by daemon and flag. In a change, a flag without values is removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtraArgs(BTreeMap<String, BTreeMap<String, Vec<String>>>);

impl ExtraArgs {
    /// `self`, over the defaults that only new clusters get. They are stored like the operator's
    /// flags, so joining hosts and restores get them, and an upgrade does not.
    #[must_use]
    pub fn over_new_cluster_defaults(&self) -> Self {
        let flag =
            |(name, value): (&str, &str)| ExtraArg { name: name.to_owned(), value: Some(value.to_owned()) };
        let mut defaults = Self::default()
            .with("kube-apiserver", &[(EXTEND_TOKENS, "true"), KEEP_SECRETS].map(flag))
            .with("kube-controller-manager", &[flag(KEEP_VOLUMES)]);
        // One period of the operator's may not fit the other's default, and flags would override their file.
        if !self.of("kubelet").any(|(name, _)| name.starts_with(SHUTDOWN_PERIODS[0].0) || name == "config") {
            defaults = defaults.with("kubelet", &SHUTDOWN_PERIODS.map(flag));
        }
        defaults.merged(self)
    }

    /// Adds flags of a daemon.
    #[must_use]
    pub fn with(mut self, daemon: &str, flags: &[ExtraArg]) -> Self {
        for ExtraArg { name, value } in flags.iter().cloned() {
            self.0.entry(daemon.to_owned()).or_default().entry(name).or_default().extend(value);
        }
        self
    }

    pub(crate) fn with_kubelet_default(self, name: &str, value: String) -> Self {
        self.with(KUBELET_DEFAULTS, &[ExtraArg { name: name.to_owned(), value: Some(value) }])
    }

    /// The addresses of `node-ip`, with which upstream's configuration files choose a node's address.
    #[must_use]
    pub fn node_ips(&self) -> Vec<std::net::IpAddr> {
        let values = self.of("kubelet").filter(|(name, _)| *name == "node-ip").flat_map(|(_, values)| values);
        values.flat_map(|list| list.split(',')).filter_map(|address| address.parse().ok()).collect()
    }

    /// The flags of one daemon, or of [`THIS_KUBELET`].
    pub(crate) fn scope(&self, scope: &str) -> BTreeMap<String, Vec<String>> {
        self.0.get(scope).cloned().unwrap_or_default()
    }

    /// The flags of each scope as arguments, with the daemon's name.
    pub(crate) fn arguments_by_daemon(&self) -> impl Iterator<Item = (&str, Vec<String>)> {
        self.0.iter().map(|(scope, flags)| {
            let arguments = flags
                .iter()
                .flat_map(|(name, values)| values.iter().map(move |value| format!("--{name}={value}")));
            (if scope == THIS_KUBELET { "kubelet" } else { scope.as_str() }, arguments.collect())
        })
    }

    pub(crate) fn from_config_map(map: &ConfigMap) -> anyhow::Result<Self> {
        let text = map.data.as_ref().and_then(|data| data.get(CONFIG_MAP_KEY));
        serde_json::from_str(text.map_or("{}", String::as_str))
            .with_context(|| format!("cannot read {CONFIG_MAP_KEY} of kubeadm-config"))
    }

    pub(crate) fn to_config_map_value(&self) -> serde_json::Result<String> {
        serde_json::to_string(&BTreeMap::from_iter(
            self.0.iter().filter(|(daemon, _)| *daemon != THIS_KUBELET && *daemon != KUBELET_DEFAULTS),
        ))
    }

    pub(crate) fn read(directory: &Path) -> anyhow::Result<Self> {
        let path = directory.join(FILE);
        let parse = || anyhow::Ok(serde_json::from_str(&api::yaml::read_text(&path)?)?);
        if path.exists() {
            parse().with_context(|| format!("cannot read {}", path.display()))
        } else {
            Ok(Self::default())
        }
    }

    pub(crate) fn merged(mut self, changes: &Self) -> Self {
        for (daemon, changed) in changes.0.clone() {
            let flags = self.0.entry(daemon).or_default();
            flags.extend(changed);
            flags.retain(|_, values| !values.is_empty());
        }
        self
    }

    /// Like [`Self::merged`], but refuses a change of the shutdown periods that leaves regular Pods no time.
    pub(crate) fn changed_by(self, changes: &Self) -> anyhow::Result<Self> {
        let before = self.shutdown_periods();
        let changed = self.merged(changes);
        if let after @ [Some(all), Some(critical)] = changed.shutdown_periods()
            && after != before
        {
            ensure!(
                all.is_zero() || critical < all,
                "kubelet --shutdown-grace-period ({all:?}) must exceed --shutdown-grace-period-critical-pods \
                 ({critical:?}); set both"
            );
        }
        Ok(changed)
    }

    fn shutdown_periods(&self) -> [Option<Duration>; 2] {
        let mut kubelet = Daemon { name: "kubelet", flags: Vec::new() };
        self.configure(&mut kubelet);
        SHUTDOWN_PERIODS.map(|(name, _)| kubelet.flag(name).and_then(api::duration::parse))
    }

    fn of<'a>(&'a self, daemon: &'a str) -> impl Iterator<Item = (&'a String, &'a Vec<String>)> {
        let scopes = self.0.iter().filter(move |(scope, _)| {
            scope.trim_start_matches("node-").trim_start_matches("default-") == daemon
        });
        scopes.flat_map(|(_, flags)| flags).filter(|(_, values)| !values.is_empty())
    }

    /// Replaces kubeadm's flags of the same names.
    pub(crate) fn configure(&self, daemon: &mut Daemon) {
        for (name, values) in self.of(daemon.name).filter(|(name, _)| managed_by(daemon.name, name).is_none())
        {
            daemon.flags.retain(|(flag, _)| {
                flag != name && (name != "authorization-config" || flag != "authorization-mode")
            });
            daemon.flags.extend(values.iter().map(|value| (name.clone(), value.clone())));
        }
        yield_default_periods(daemon);
    }

    /// Checks the flags of a configured daemon, before its unit is written.
    pub(crate) fn check(&self, daemon: &Daemon, program: &Path) -> anyhow::Result<()> {
        if self.of(daemon.name).next().is_none() {
            return Ok(());
        }
        for (name, value) in
            self.of(daemon.name).flat_map(|(name, values)| values.iter().map(move |value| (name, value)))
        {
            let differs = daemon.flag(name) != Some(value.trim_start_matches("unix://"));
            if let Some(flag) = managed_by(daemon.name, name).filter(|_| differs) {
                bail!("{} --{name}={value}: use kubeadm's {flag} instead", daemon.name);
            }
            // kubeadm has yet to write its own files.
            let is_input = (name.ends_with("-file") || name.ends_with("config"))
                && !value.starts_with("/etc/kubernetes/pki/");
            ensure!(
                !is_input || Path::new("/").join(value).exists(),
                "{} --{name}: {value} does not exist on this host",
                daemon.name
            );
        }
        let output = Command::new(program)
            .args(daemon.arguments())
            .arg("--help")
            .output()
            .with_context(|| format!("cannot run {}", program.display()))?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "{} rejects its flags:\n{}",
            daemon.name,
            message.split("Usage:").next().unwrap_or_default().trim()
        );
        Ok(())
    }
}

fn managed_by(daemon: &str, flag: &str) -> Option<&'static str> {
    MANAGED.iter().find(|managed| (managed.0, managed.1) == (daemon, flag)).map(|managed| managed.2)
}

/// Drops the default shutdown periods if the kubelet's configuration file sets one, for flags would win.
fn yield_default_periods(daemon: &mut Daemon) {
    let has_defaults = SHUTDOWN_PERIODS.iter().all(|(name, value)| daemon.flag(name) == Some(*value));
    let Some(path) = daemon.flag("config").filter(|_| has_defaults) else { return };
    let file = api::yaml::read_text(Path::new(path)).ok().and_then(|text| api::yaml::parse(&text).ok());
    let mut keys = file.iter().filter_map(serde_json::Value::as_object).flat_map(|fields| fields.keys());
    if keys.any(|key| key.starts_with("shutdownGracePeriod") || key.starts_with(SHUTDOWN_PERIODS[0].0)) {
        daemon.flags.retain(|(flag, _)| SHUTDOWN_PERIODS.iter().all(|(name, _)| flag != name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(scope: &str, text: &str) -> ExtraArgs {
        ExtraArgs::default().with(scope, &Vec::from_iter(text.split(' ').map(|flag| flag.parse().unwrap())))
    }

    #[test]
    fn a_nodes_flags_override_the_clusters_and_are_not_published() {
        let all = flags("kubelet", "a=1 b=x-")
            .merged(&flags(THIS_KUBELET, "--a=2 a=3 c"))
            .merged(&flags("kubelet", "b-"));
        let mut kubelet = Daemon { name: "kubelet", flags: vec![("a".into(), "0".into())] };
        all.configure(&mut kubelet);
        assert_eq!(Vec::from_iter(kubelet.arguments()), ["--a=2", "--a=3", "--c=true"]);
        assert_eq!(all.to_config_map_value().unwrap(), r#"{"kubelet":{"a":["1"]}}"#);
    }

    #[test]
    fn a_new_cluster_extends_tokens_unless_told_otherwise() {
        let value = |given: &str| {
            let mut server = Daemon { name: "kube-apiserver", flags: Vec::new() };
            flags("kube-apiserver", given).over_new_cluster_defaults().configure(&mut server);
            server.flag(EXTEND_TOKENS).map(str::to_owned)
        };
        assert_eq!(value("a=1").as_deref(), Some("true"));
        assert_eq!(value(&format!("{EXTEND_TOKENS}=false")).as_deref(), Some("false"));
    }

    #[test]
    fn only_a_new_cluster_keeps_deleted_data_unless_told_otherwise() {
        for (name, (flag, value)) in
            [("kube-apiserver", KEEP_SECRETS), ("kube-controller-manager", KEEP_VOLUMES)]
        {
            let value_in = |flags: ExtraArgs| {
                let mut daemon = Daemon { name, flags: Vec::new() };
                flags.configure(&mut daemon);
                daemon.flag(flag).map(str::to_owned)
            };
            assert_eq!(value_in(ExtraArgs::default()), None);
            assert_eq!(value_in(ExtraArgs::default().over_new_cluster_defaults()).as_deref(), Some(value));
            assert_eq!(value_in(flags(name, &format!("{flag}-")).over_new_cluster_defaults()), None);
        }
    }

    #[test]
    fn a_new_cluster_shuts_pods_down_gracefully_unless_told_otherwise() {
        let kubelet = |flags: &ExtraArgs| {
            let mut kubelet = Daemon { name: "kubelet", flags: Vec::new() };
            flags.configure(&mut kubelet);
            [kubelet]
        };
        let arguments = |flags: &ExtraArgs| Vec::from_iter(kubelet(flags)[0].arguments());
        let new = ExtraArgs::default().over_new_cluster_defaults();
        assert_eq!(
            arguments(&new),
            ["--shutdown-grace-period=60s", "--shutdown-grace-period-critical-pods=20s"]
        );
        let file = tempfile::NamedTempFile::new().unwrap();
        let config = flags(THIS_KUBELET, &format!("config={}", file.path().display()));
        for (text, count) in [("shutdownGracePeriod: 5m", 1), ("# shutdownGracePeriod: 5m\nmaxPods: 9", 3)] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(arguments(&new.clone().merged(&config)).len(), count, "{text}");
        }
        let short = flags("kubelet", "shutdown-grace-period=10s");
        assert_eq!(arguments(&short.over_new_cluster_defaults()), ["--shutdown-grace-period=10s"]);
        for (period, is_valid) in [("10s", false), ("0s", true), ("2m", true)] {
            for scope in ["kubelet", THIS_KUBELET] {
                let change = flags(scope, &format!("shutdown-grace-period={period}"));
                assert_eq!(new.clone().changed_by(&change).is_ok(), is_valid, "{scope} {period}");
            }
        }
    }

    #[test]
    fn flags_that_would_break_the_daemon_are_refused() {
        let kubelet = Daemon { name: "kubelet", flags: Vec::new() };
        for (flag, message) in
            [("hostname-override=x", "--node-name"), ("config=/missing", "does not exist"), ("x", "rejects")]
        {
            let error = flags("kubelet", flag).check(&kubelet, Path::new("false")).unwrap_err();
            assert!(error.to_string().contains(message), "{error}");
        }
        assert!("a=b\nExecStartPre=/bin/x".parse::<ExtraArg>().is_err());
    }
}
