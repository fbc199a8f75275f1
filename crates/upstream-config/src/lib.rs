//! Translates upstream's flags, feature gates and configuration files (KubeletConfiguration,
//! KubeProxyConfiguration, kubeadm v1beta4) into Corten's flags, before those are parsed.
//!
//! `docs/reference/upstream-settings.md` classes each setting. None is dropped without a notice.
//!
//! ```
//! let arguments = ["kubelet", "--v=4", "--anonymous-auth=false"].map(Into::into).to_vec();
//! let translated = upstream_config::translate("kubelet", clap::Command::new("kubelet"), arguments).unwrap();
//! assert_eq!(translated, ["kubelet", "--log-level=debug"]);
//! ```

mod file;
mod table;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, ensure};
use clap::{Arg, Command, CommandFactory};

use self::table::{Class, Table};

/// Flags that take an address without a port upstream.
const DEFAULT_PORTS: [(&str, &str, u16); 3] = [
    ("kubelet", "--healthz-bind-address", 10_248),
    ("kube-proxy", "--healthz-bind-address", 10_256),
    ("kube-proxy", "--metrics-bind-address", 10_249),
];

/// The arguments of this process, translated for the daemon whose flags are `F`.
///
/// # Errors
/// As [`translate`].
pub fn arguments<F: CommandFactory>() -> anyhow::Result<Vec<OsString>> {
    let command = F::command();
    let program = command.get_name().to_owned();
    translate(&program, command, std::env::args_os().collect())
}

/// Translates a command line that starts with the words of `program`, such as `kubeadm init`. Unknown
/// flags are left for `command` to report.
///
/// # Errors
/// An invalid file, or every refused setting with its reason.
#[expect(clippy::print_stderr, reason = "logging starts after the flags are parsed")]
pub fn translate(
    program: &str,
    mut command: Command,
    mut arguments: Vec<OsString>,
) -> anyhow::Result<Vec<OsString>> {
    let Some(words) =
        arguments.iter().map(|word| word.to_str().map(str::to_owned)).collect::<Option<Vec<_>>>()
    else {
        return Ok(arguments);
    };
    arguments.truncate(program.split(' ').count());
    command.build();
    let mut translator = Translator::new(program, &command);
    if let Some(path) = translator.command_line(&words[arguments.len()..]) {
        translator.config_file(&path).with_context(|| format!("configuration {path}"))?;
    }
    if translator.is_healthz_off {
        translator.remove("--healthz-bind-address");
    }
    ensure!(translator.refused.is_empty(), "unsupported settings:\n  {}", translator.refused.join("\n  "));
    translator.accepted.iter().for_each(|notice| eprintln!("notice: {notice}"));
    translator.ignored.iter().for_each(|warning| eprintln!("warning: {warning}"));
    arguments.extend(translator.output.into_iter().map(OsString::from));
    Ok(arguments)
}

struct Translator<'a> {
    program: &'a str,
    command: &'a Command,
    table: Table,
    output: Vec<String>,
    accepted: Vec<String>,
    ignored: Vec<String>,
    refused: Vec<String>,
    /// The kubelet got `--healthz-port=0`.
    is_healthz_off: bool,
}

impl<'a> Translator<'a> {
    fn new(program: &'a str, command: &'a Command) -> Self {
        Self {
            program,
            command,
            table: Table::of(program),
            output: Vec::new(),
            accepted: Vec::new(),
            ignored: Vec::new(),
            refused: Vec::new(),
            is_healthz_off: false,
        }
    }

    fn own_flag(&self, name: &str) -> Option<&'a Arg> {
        let name = name.strip_prefix("--")?;
        self.command.get_arguments().find(|flag| flag.get_long() == Some(name))
    }

    /// Returns the value of `--config`.
    fn command_line(&mut self, words: &[String]) -> Option<String> {
        let (mut words, mut config) = (words.iter().map(String::as_str).peekable(), None);
        while let Some(word) = words.next() {
            let (name, value) = match word.strip_prefix("-v") {
                Some(level) => ("--v", Some(level.trim_start_matches('=')).filter(|level| !level.is_empty())),
                None => word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value))),
            };
            let is_upstreams = self.own_flag(name).is_none()
                && (self.table.find(name).is_some() || matches!(name, "--v" | "--feature-gates"));
            if !name.starts_with("--") || value.is_none() && !is_upstreams && name != "--config" {
                self.output.push(word.to_owned());
                continue;
            }
            match (name, value.or_else(|| words.next_if(|next| !next.starts_with("--")))) {
                ("--config", Some(path)) => config = Some(path.to_owned()),
                ("--config", None) => self.output.push(word.to_owned()),
                (_, value) => self.setting(name, value.unwrap_or("true")),
            }
        }
        config
    }

    fn config_file(&mut self, path: &str) -> anyhow::Result<()> {
        let is_kubeadm = self.program.starts_with("kubeadm");
        // The scheduler reads its own KubeSchedulerConfiguration.
        let documents =
            if self.program == "kube-scheduler" { Vec::new() } else { file::read(Path::new(path))? };
        if documents.is_empty() && !is_kubeadm {
            self.output.insert(0, format!("--config={path}"));
            return Ok(());
        }
        let command_line = std::mem::take(&mut self.output);
        let mut applies = false;
        for document in &documents {
            let is_component = self.program == "kubeadm init" && !document.program.starts_with("kubeadm");
            if is_component {
                self.component(document)?;
            } else if document.program == self.program {
                document.settings(&self.table)?.iter().for_each(|(name, value)| self.setting(name, value));
            } else {
                self.accepted.push(format!(
                    "the configuration of {} is not read by {}",
                    document.program, self.program
                ));
                continue;
            }
            applies = true;
        }
        ensure!(applies, "it has no document for {}", self.program);
        // The command line replaces the file's value, but adds to its lists of daemon flags and features.
        let name = |word: &str| word.split('=').next().unwrap_or_default().to_owned();
        let given: Vec<String> = command_line
            .iter()
            .map(|word| name(word))
            .filter(|flag| !flag.ends_with("-arg") && flag != "--disable")
            .collect();
        self.output.retain(|word| !given.contains(&name(word)));
        self.output.extend(command_line);
        Ok(())
    }

    /// A KubeletConfiguration or KubeProxyConfiguration in kubeadm's file.
    fn component(&mut self, document: &file::Document) -> anyhow::Result<()> {
        let no_flags = Command::default();
        let mut daemon = Translator::new(document.program, &no_flags);
        document.settings(&daemon.table)?.iter().for_each(|(name, value)| daemon.setting(name, value));
        // kubeadm writes kube-proxy's kubeconfig itself.
        let flags = daemon.output.iter().filter(|flag| !flag.starts_with("--kubeconfig="));
        self.output
            .extend(flags.map(|flag| format!("--{}-arg={}", document.program, flag.trim_start_matches('-'))));
        self.accepted.append(&mut daemon.accepted);
        self.ignored.append(&mut daemon.ignored);
        self.refused.append(&mut daemon.refused);
        Ok(())
    }

    fn setting(&mut self, name: &str, value: &str) {
        if self.own_flag(name).is_some() {
            return self.emit(name, value);
        }
        if (self.program, name, value) == ("kubelet", "--healthz-port", "0") {
            self.is_healthz_off = true;
            return;
        }
        let is_map = matches!(name, "--feature-gates" | "--runtime-config");
        if value.contains(',') && (is_map || self.table.has_prefix(&format!("{name}="))) {
            return value.split(',').for_each(|item| self.setting(name, item.trim()));
        }
        if name == "--runtime-config" && !value.is_empty() && !value.contains('=') {
            return self.setting(name, &format!("{value}=true"));
        }
        let pair = format!("{name}={value}");
        let Some(row) = self.table.find(&pair).or_else(|| self.table.find(name)) else {
            return if name == "--feature-gates" { self.feature_gate(value) } else { self.emit(name, value) };
        };
        let explained = format!("{}: {}", pair.escape_debug(), row.reason);
        match &row.class {
            Class::Implemented(target) => match target.split_once('=') {
                Some((flag, prefix)) if target.ends_with('=') => {
                    self.setting(flag, &format!("{prefix}{value}"))
                }
                Some((flag, fixed)) if value != "false" => self.setting(flag, fixed),
                _ => {}
            },
            Class::Accepted(values)
                if value.is_empty()
                    || values.is_empty()
                    || values.iter().any(|pattern| table::matches(pattern, value)) =>
            {
                self.accepted.push(format!("{name} has no effect: {}", row.reason));
            }
            Class::Accepted(values)
                if name == "--runtime-config" && is_unserved_prerelease(value, values) =>
            {
                // Turning it off already holds.
                if value.ends_with("=true") {
                    self.ignore(&pair, "This API version is not served");
                }
            }
            Class::Accepted(values) => {
                self.refused.push(format!("{explained} (accepted: {})", values.join(" or ")))
            }
            Class::Ignored => self.ignore(&pair, row.reason),
            Class::Refused if matches!(value, "" | "0" | "0s" | "false") => {}
            Class::Refused => self.refused.push(explained),
        }
    }

    fn feature_gate(&mut self, gate: &str) {
        let (name, state) = gate.split_once('=').unwrap_or((gate, ""));
        let problem = match Table::feature_gates().find(name) {
            None if gate.is_empty() => return,
            None => "Unknown in Kubernetes v1.36",
            Some(_) if state.is_empty() => "Expected NAME=true or NAME=false",
            Some(row) if matches!(&row.class, Class::Accepted(states) if states.contains(&state.to_lowercase().as_str())) =>
            {
                return;
            }
            // Test suites pass gates to the API server. On a node, a gate changes how Pods run.
            Some(row) if self.program == "kube-apiserver" && is_harmless_gate(name, state) => {
                return self.ignore(&format!("feature gate {gate}"), row.reason);
            }
            Some(row) => row.reason,
        };
        self.refused.push(format!("feature gate {}: {problem}", gate.escape_debug()));
    }

    fn ignore(&mut self, setting: &str, reason: &str) {
        self.ignored.push(format!("{} is ignored: {reason}", setting.escape_debug()));
    }

    /// Removes a flag from the output, with its value, which may be the next word.
    fn remove(&mut self, name: &str) {
        let mut is_value = false;
        self.output.retain(|word| {
            let was_value = std::mem::replace(&mut is_value, word == name);
            !was_value && word.split('=').next() != Some(name)
        });
    }

    fn emit(&mut self, name: &str, value: &str) {
        let is_switch =
            self.own_flag(name).and_then(Arg::get_num_args).is_some_and(|count| !count.takes_values());
        let port = DEFAULT_PORTS.iter().find(|(program, flag, _)| (*program, *flag) == (self.program, name));
        let word = match (value, port.zip(value.parse::<IpAddr>().ok())) {
            ("false", _) if is_switch => return self.output.retain(|word| word != name),
            ("true", _) if is_switch => name.to_owned(),
            (_, Some(((.., port), address))) => format!("{name}={}", SocketAddr::new(address, *port)),
            // The positional argument of `kubeadm join`.
            _ if name == "--endpoint" => value.to_owned(),
            _ => format!("{name}={value}"),
        };
        self.output.retain(|earlier| name != "--token" || *earlier != word);
        self.output.push(word);
    }
}

/// Whether an item of `--runtime-config` switches an alpha or beta version that is not among `served`.
fn is_unserved_prerelease(item: &str, served: &[&str]) -> bool {
    let Some((api, "true" | "false")) = item.split_once('=') else { return false };
    let mut parts = api.split('/');
    let (Some(group), Some(version)) = (parts.next(), parts.next()) else { return false };
    let enabled = format!("{group}/{version}=true");
    version.starts_with('v')
        && (version.contains("alpha") || version.contains("beta"))
        && !served.contains(&enabled.as_str())
}

fn is_harmless_gate(name: &str, state: &str) -> bool {
    matches!(state.to_lowercase().as_str(), "true" | "false") && Table::security_gates().find(name).is_none()
}
