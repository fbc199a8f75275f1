//! Relates a logged error to the Pod spec: the variable, mount or limit that it is about.

mod files;

use api::types::batch::v1::Job;
use component_rules::typed::{at, is_true, items, text};
use serde_json::{Value, json};

use self::files::{file_error, is_below};
use super::configuration::{self, Variable};
use super::known_errors::{self, BAD_CONFIGURATION, PORT_IN_USE, REJECTED_LOGIN};
use super::log_lines::Line;
use super::parse::{closest, mentions};
use super::template::PodContainer;
use super::{MAX_LINKS, lookups};
use crate::finding::Finding;
use crate::object_ref::Kind as _;
use crate::report::abridged;
use crate::snapshot::Snapshot;

/// They end a path in a message.
const SEPARATORS: [char; 9] = [' ', '"', '\'', '`', '=', '(', ')', ',', ':'];
const UNSET: &[&str] = &[
    "not set",
    "unset",
    "required",
    "missing",
    "undefined",
    "not defined",
    "keyerror",
    "empty",
    "must be set",
    "not provided",
    "please set",
];

#[derive(Default)]
pub(super) struct Hint {
    details: Vec<String>,
    remedy: String,
    /// For the container.
    patch: Option<Value>,
    /// For the Pod spec; it is offered first.
    pod_patch: Option<Value>,
    /// The spec has a mistake that produces this error.
    pub(super) is_confirmed: bool,
    /// A server rejects credentials in which the spec shows no mistake.
    is_rejected_login: bool,
}

impl Hint {
    fn new(remedy: impl Into<String>, details: Vec<String>) -> Self {
        Self { details, remedy: remedy.into(), ..Self::default() }
    }

    pub(super) fn apply(self, container: &PodContainer<'_>, finding: Finding) -> Finding {
        // The server's log may tell more than its answer to the client.
        let evidence = &finding.evidence;
        let mut quoted = evidence.log.iter().chain(&evidence.server_log).chain(Some(&evidence.message));
        let lacks_user =
            self.is_rejected_login && quoted.any(|line| mentions(line, known_errors::MISSING_USER));
        finding
            .details(self.details)
            .remedy(if lacks_user { known_errors::CREATE_USER.to_owned() } else { self.remedy })
            .choice(self.pod_patch.and_then(|patch| container.template.patch(&patch)))
            .choice(self.patch.and_then(|patch| container.patch(patch)))
    }
}

/// `None` if the error is of no known kind, and names no setting.
pub(super) fn explain(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    let variables = configuration::variables(snapshot, container.pod.namespace(), container.spec, false);
    let named: Vec<String> =
        variables.iter().filter_map(|variable| named_in(line, variable)).take(MAX_LINKS).collect();
    let is_rejected =
        !named.is_empty() && line.mentions(&["invalid", "pars", "must be", "bad ", "unknown", "unsupported"]);
    let mut hint = unset_variable(snapshot, container, line)
        .or_else(|| file_error(snapshot, container, line))
        .or_else(|| rejected_login(snapshot, container, line))
        .or_else(|| port_conflict(container, line))
        .or_else(|| known_error(snapshot, container, line, &variables))
        .or_else(|| {
            is_rejected.then(|| Hint::new("correct the value that the program rejects", Vec::new()))
        })?;
    hint.details.extend(named);
    Some(hint)
}

fn port_conflict(container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    let pod = container.pod;
    let others: Vec<&str> = items(at!(pod.spec.containers))
        .map(|other| other.name.as_str())
        .filter(|name| *name != container.spec.name)
        .collect();
    let holder = if is_true(at!(pod.spec.host_network)) {
        format!("with hostNetwork, a process or Pod on Node {}", text(at!(pod.spec.node_name)))
    } else if others.is_empty() {
        "another process of the same container".to_owned()
    } else {
        format!("another container of the Pod ({})", abridged(&others))
    };
    line.mentions(PORT_IN_USE).then(|| {
        Hint::new(format!("{holder} already listens on that port: give one of them another port"), Vec::new())
    })
}

/// An error of a known kind, or one about the content of a mounted file.
fn known_error(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    line: &Line,
    variables: &[Variable],
) -> Option<Hint> {
    let (file, advice) = (mounted_file(snapshot, container, line), known_errors::remedy(line));
    if let Some((remedy, details)) = lookups::of_existing_service(snapshot, container.pod, line) {
        return Some(Hint::new(remedy, details));
    }
    let remedy = match (advice, &file) {
        (Some(advice), Some(file)) => format!("{advice}; the error is about {file}"),
        (Some(advice), None) => advice.to_owned(),
        (None, Some(file)) => format!("the program rejects {file}: correct its content"),
        (None, None) => return None,
    };
    let is_related = |variable: &&Variable| {
        let name = variable.name.to_lowercase();
        variable.value.as_deref().is_some_and(|value| value.starts_with(|first: char| first.is_ascii_digit()))
            && name.split('_').any(|word| word.len() > 3 && word != "port" && line.mentions(&[word]))
    };
    let related = variables.iter().filter(is_related).take(MAX_LINKS);
    let mut details = Vec::from_iter(related.map(|variable| format!("related: {}", variable.describe())));
    if file.is_none() && line.mentions(BAD_CONFIGURATION) {
        let maps = configuration::files(snapshot, container);
        details.extend(maps.iter().map(|(map, _)| format!("it mounts its configuration from {map}")));
    }
    if known_errors::is_missing_schema(line) {
        let jobs = snapshot.list::<Job>(container.pod.namespace()).unwrap_or_default().into_iter();
        let suspended = jobs.filter(|&job| is_true(at!(job.spec.suspend))).take(MAX_LINKS);
        details.extend(
            suspended
                .map(|job| format!("{} is suspended: resume it if it runs the migrations", job.reference())),
        );
    }
    Some(Hint::new(remedy, details))
}

/// Describes the file of a ConfigMap or Secret that a line names. No Secret is read.
fn mounted_file(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<String> {
    let words: Vec<&str> = line.text.split(SEPARATORS).map(|word| word.trim_end_matches('.')).collect();
    let mounts = configuration::mounts(container.pod.spec.as_ref()?, container.spec);
    mounts.into_iter().take(2 * MAX_LINKS).find_map(|(mount, volume)| {
        let sources = configuration::projections(container.pod.namespace(), volume);
        let source = sources.first()?;
        if let Some(path) =
            words.iter().find(|word| word.starts_with('/') && is_below(word, &mount.mount_path))
        {
            let objects = abridged(sources.iter().map(|source| &source.object));
            return Some(format!("{path}, which comes from {objects}"));
        }
        let files = Some(source).filter(|source| source.object.kind != "Secret")?.files(snapshot)?;
        let file = files.iter().find(|file| file.contains('.') && words.contains(&file.as_str()))?;
        Some(format!("{file}, which comes from {}", source.object))
    })
}

/// Describes a variable whose name or value the line has.
fn named_in(line: &Line, variable: &Variable) -> Option<String> {
    let value = variable.value.as_deref().unwrap_or_default();
    let has_word = |word: &str| {
        line.text.match_indices(word).any(|(start, _)| {
            let is_part = |character: char| character.is_alphanumeric() || character == '_';
            !line.text[..start].ends_with(is_part) && !line.text[start + word.len()..].starts_with(is_part)
        })
    };
    let flaw = flaw(value).map(|flaw| format!(", which {flaw}")).unwrap_or_default();
    if value.trim().len() > 2 && has_word(value.trim()) {
        Some(format!("the error quotes the value of {}{flaw}", variable.describe()))
    } else {
        (variable.name.len() > 2 && has_word(&variable.name))
            .then(|| format!("the error names {}{flaw}", variable.describe()))
    }
}

/// A sign that a value was mangled on its way into the spec.
fn flaw(value: &str) -> Option<&'static str> {
    if value.ends_with(['\n', '\r']) && !value.trim().contains('\n') {
        Some("ends with a newline")
    } else if value.starts_with(' ') || value.ends_with(' ') {
        Some("starts or ends with a space")
    } else if value.len() > 1 && value.starts_with(['"', '\'']) && value.ends_with(['"', '\'']) {
        Some("includes its quotes")
    } else {
        (value.contains("${") || value.contains("{{")).then_some("has a placeholder that nothing expands")
    }
}

fn unset_variable(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    let is_name = |word: &&str| {
        word.starts_with(|first: char| first.is_ascii_uppercase())
            && !word.contains(|character: char| character.is_ascii_lowercase())
            && !matches!(*word, "ERROR" | "FATAL" | "WARN" | "WARNING" | "CRITICAL")
            && (word.contains('_')
                || (word.len() > 2 && line.mentions(&["variable", "keyerror", "parameter"])))
    };
    if !line.mentions(UNSET) {
        return None;
    }
    let name = line
        .text
        .split(|character: char| !character.is_ascii_alphanumeric() && character != '_')
        .find(is_name)?;
    let variables = configuration::variables(snapshot, container.pod.namespace(), container.spec, true);
    if let Some(variable) = variables.iter().find(|variable| variable.name == name) {
        let is_empty = variable.value.as_ref().map_or(variable.source.is_some(), String::is_empty);
        let doubt =
            if variable.value.is_some() { "" } else { ", or refers to an object or key that is missing" };
        let detail = format!("{} is empty{doubt}", variable.describe());
        let remedy = match &variable.source {
            Some(source) => format!("give key {} of {source} a value, and restart the Pods", variable.key),
            None => format!("give {name} a value"),
        };
        return is_empty.then(|| Hint::new(remedy, vec![detail]));
    }
    let names: Vec<&str> = variables.iter().map(|variable| &*variable.name).collect();
    let similar = closest(name, &names).or_else(|| {
        names.iter().copied().find(|own| own.to_uppercase().replace(['-', '.'], "_").ends_with(name))
    });
    let mut details = vec![format!("{container} has no variable {name}; it has: {}", abridged(&names))];
    let used = container
        .pod
        .spec
        .iter()
        .flat_map(|spec| configuration::references(container.pod.namespace(), spec, container.spec));
    let optional = used.filter(|used| used.is_optional).take(MAX_LINKS);
    details
        .extend(optional.map(|used| format!("{} is optional, so it may be missing unnoticed", used.object)));
    let remedy = similar.map_or(format!("set {name}"), |similar| format!("rename {similar} to {name}"));
    let patch = Some(json!({"env": [{"name": name, "value": "<value>"}]}));
    Some(Hint { patch, is_confirmed: similar.is_some(), ..Hint::new(remedy, details) })
}

fn rejected_login(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    if !line.mentions(REJECTED_LOGIN) {
        return None;
    }
    let mut variables = configuration::variables(snapshot, container.pod.namespace(), container.spec, true);
    variables.retain(|variable| {
        mentions(&variable.name, &["pass", "pwd", "token", "secret", "key", "auth", "user", "cred"])
            || variable.source.as_ref().is_some_and(|source| source.kind == "Secret")
    });
    let flaw_of = |variable: &Variable| variable.value.as_deref().and_then(flaw);
    variables.sort_by_key(|variable| flaw_of(variable).is_none());
    let mut details =
        Vec::from_iter(variables.iter().take(MAX_LINKS).map(|variable| match flaw_of(variable) {
            Some(flaw) => format!("the value of {} {flaw}", variable.describe()),
            None => format!("credentials: {}", variable.describe()),
        }));
    let mounted = container.pod.spec.iter().flat_map(|spec| configuration::mounts(spec, container.spec));
    let secrets = mounted.filter_map(|(_, volume)| at!(volume.secret.secret_name)).take(MAX_LINKS);
    details.extend(secrets.map(|name| format!("credentials: the mounted secret/{name}")));
    let is_confirmed = variables.first().and_then(flaw_of).is_some();
    let remedy = match is_confirmed {
        true => "store the value without the extra characters, as with echo -n, and restart the Pods",
        false => "the server rejects these credentials: give both sides the same, and restart the Pods",
    };
    // A server logs the failed logins of its clients too.
    (!details.is_empty()).then(|| Hint {
        is_confirmed,
        is_rejected_login: !is_confirmed,
        ..Hint::new(remedy, details)
    })
}
