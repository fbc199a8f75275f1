//! systemd units: the files of `deploy/systemd`, with this host's programs and flags in
//! `ExecStart=`. They are rendered here and written by [`crate::host::systemd`].

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::cluster::daemons::Daemon;

/// The service that renews certificates, and its timer.
pub const RENEWAL: &str = "kubeadm-certs-renew";
/// The service that takes backups regularly, and its timer.
pub const BACKUP: &str = "corten-backup";
/// The service that runs [`crate::commands::monitor`].
pub const MONITOR: &str = "kubeadm-monitor.service";

/// A unit's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unit {
    /// With its suffix.
    pub name: String,
    /// The content.
    pub text: String,
}

/// Releases before `host.json` wrote another first line.
pub(crate) const HEAD: &str =
    "# Written by kubeadm from /etc/kubernetes/host.json. For changes of your own: systemctl edit";
const DYNAMIC_USER: &str = "DynamicUser=yes";
/// Flags that name root-only files. A daemon with a user of its own gets them as systemd credentials.
const CREDENTIAL_FLAGS: [&str; 4] =
    ["kubeconfig", "root-ca-file", "cluster-signing-cert-file", "cluster-signing-key-file"];

macro_rules! templates {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../../../../../deploy/systemd/", $name)))),*]
    };
}

/// Name and text of every unit, in the order in which they stop.
const TEMPLATES: &[(&str, &str)] = templates![
    "kubeadm-monitor.service",
    "kubeadm-certs-renew.timer",
    "kubeadm-certs-renew.service",
    "corten-backup.timer",
    "corten-backup.service",
    "kubelet.service",
    "kube-proxy.service",
    "kube-dns.service",
    "kube-controller-manager.service",
    "kube-scheduler.service",
    "kube-apiserver.service",
];

impl Unit {
    fn from_template(name: &str) -> Self {
        let find = |name: &str| TEMPLATES.iter().find(|(known, _)| *known == name).map(|(_, text)| *text);
        // A daemon that has no unit file gets the most restricted one.
        let fallback = || {
            let text = find("kube-scheduler.service").unwrap_or_default();
            text.replace("kube-scheduler", name.trim_end_matches(".service")).replace(" scheduler", " daemon")
        };
        let text = find(name).map_or_else(fallback, str::to_owned);
        Self { name: name.to_owned(), text: format!("{HEAD} {}\n{text}", name.trim_end_matches(".service")) }
    }

    /// Puts `lines` in the place of the line that starts with `setting`.
    fn with(self, setting: &str, lines: &str) -> Self {
        let replace = |line| if str::starts_with(line, setting) { lines } else { line };
        Self { text: self.text.split_inclusive('\n').map(replace).collect(), name: self.name }
    }

    fn with_command(self, program: &Path, arguments: impl IntoIterator<Item = String>) -> Self {
        self.with("ExecStart=", &format!("{}\n", command(program, arguments)))
    }

    /// Whether the service runs as a user of its own.
    #[must_use]
    pub fn has_own_user(&self) -> bool {
        self.text.lines().any(|line| line == DYNAMIC_USER)
    }
}

/// The variable with an operator's own flags for a daemon: `KUBELET_EXTRA_ARGS`, as upstream's is called.
fn extra_arguments(daemon: &str) -> String {
    format!("{}_EXTRA_ARGS", daemon.to_uppercase().replace('-', "_"))
}

/// A daemon's unit; `program` is the path of its binary.
#[must_use]
pub fn daemon(daemon: &Daemon, program: &Path) -> Unit {
    render(Unit::from_template(&daemon.unit()), daemon, program)
}

/// Like [`daemon`], but as root without capabilities, for a daemon that must read root-only files.
#[must_use]
pub fn daemon_as_root(daemon: &Daemon, program: &Path) -> Unit {
    render(Unit::from_template(&daemon.unit()).with(DYNAMIC_USER, "").with("User=", ""), daemon, program)
}

fn render(template: Unit, daemon: &Daemon, program: &Path) -> Unit {
    let mut daemon = daemon.clone();
    let mut credentials = Vec::new();
    for (flag, value) in &mut daemon.flags {
        if template.has_own_user() && CREDENTIAL_FLAGS.contains(&flag.as_str()) {
            credentials.push(format!("LoadCredential={flag}:{}\n", value.replace('%', "%%")));
            *value = format!("/run/credentials/{}/{flag}", template.name);
        }
    }
    // Without the disk of its store, an API server would found an empty cluster.
    let store = daemon.flags.iter().find(|(flag, _)| flag == "data-dir");
    let template = match store {
        Some((_, path)) => template
            .with("[Unit]", &format!("[Unit]\nRequiresMountsFor={}\n", quote(path).replace("$$", "$"))),
        None => template,
    };
    // The operator's flags come last, so that they win.
    let start = format!("{} \\\n  ${}\n", command(program, daemon.arguments()), extra_arguments(daemon.name));
    template.with("ExecStart=", &(credentials.concat() + &start))
}

/// The program and the flags in the text of a daemon's unit, if kubeadm wrote it.
#[must_use]
pub fn read(text: &str) -> Option<(PathBuf, Vec<(String, String)>)> {
    let (_, rest) = text.split_once("\nExecStart=")?;
    let mut words = Vec::new();
    for line in rest.lines() {
        let (word, goes_on) = line.strip_suffix(" \\").map_or((line, false), |word| (word, true));
        let word = word.trim_start();
        // What the operator added is no part of the unit.
        if !word.starts_with('$') {
            words.push(unquote(word));
        }
        if !goes_on {
            break;
        }
    }
    let flags = words.iter().skip(1).map(|word| {
        let (name, value) = word.strip_prefix("--")?.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    });
    Some((PathBuf::from(words.first()?), flags.collect::<Option<_>>()?))
}

/// The units that renew this host's certificates before they expire.
#[must_use]
pub fn renewal(kubeadm: &Path, pki: &Path) -> Vec<Unit> {
    let arguments = [
        "certs".to_owned(),
        "renew".to_owned(),
        "all".to_owned(),
        "--if-expires-within=720h".to_owned(),
        format!("--cert-dir={}", pki.display()),
    ];
    vec![
        Unit::from_template(&format!("{RENEWAL}.service")).with_command(kubeadm, arguments),
        Unit::from_template(&format!("{RENEWAL}.timer")),
    ]
}

/// The unit that follows this host's address and the validity of its certificates.
#[must_use]
pub fn monitor(kubeadm: &Path) -> Unit {
    Unit::from_template(MONITOR).with_command(kubeadm, ["monitor".to_owned()])
}

/// The service that runs `kubeadm` with `arguments`, and the timer that starts it by `calendar`.
#[must_use]
pub fn backup(kubeadm: &Path, arguments: Vec<String>, calendar: &str) -> [Unit; 2] {
    let calendar = format!("OnCalendar={}\n", calendar.replace(char::is_control, " "));
    [
        Unit::from_template(&format!("{BACKUP}.service")).with_command(kubeadm, arguments),
        Unit::from_template(&format!("{BACKUP}.timer")).with("OnCalendar=", &calendar),
    ]
}

/// All units that `init` and `join` may have written, in the order in which they stop.
#[must_use]
pub fn all_names() -> Vec<String> {
    TEMPLATES.iter().map(|(name, _)| (*name).to_owned()).collect()
}

fn command(program: &Path, arguments: impl IntoIterator<Item = String>) -> String {
    let mut text = format!("ExecStart={}", quote(&program.display().to_string()));
    for argument in arguments {
        // Writing into a string cannot fail.
        let _ = write!(text, " \\\n  {}", quote(&argument));
    }
    text
}

/// What [`quote`] was given.
fn unquote(word: &str) -> String {
    let inner = word.strip_prefix('"').and_then(|word| word.strip_suffix('"')).unwrap_or(word);
    let mut text = String::with_capacity(inner.len());
    let mut letters = inner.chars().peekable();
    while let Some(letter) = letters.next() {
        text.push(match letter {
            '\\' => match letters.next() {
                Some('n') => '\n',
                Some('r') => '\r',
                other => other.unwrap_or('\\'),
            },
            '%' | '$' => {
                letters.next_if_eq(&letter);
                letter
            }
            letter => letter,
        });
    }
    text
}

/// An argument as systemd reads it: no specifiers, no variables, one word.
#[must_use]
pub fn quote(argument: &str) -> String {
    let escaped = argument.replace('\\', "\\\\").replace('%', "%%").replace('$', "$$").replace('"', "\\\"");
    let escaped = escaped.replace('\n', "\\n").replace('\r', "\\r");
    let is_plain = (escaped.starts_with("--")
        || escaped.starts_with(|first: char| first == '/' || first.is_alphanumeric()))
        && escaped
            .chars()
            .all(|letter| !letter.is_whitespace() && !matches!(letter, '"' | '\'' | '\\' | ';'));
    if is_plain { escaped } else { format!("\"{escaped}\"") }
}
