//! Relates a logged error to the Pod spec: the variable, mount or limit that it is about.

use api::types::batch::v1::Job;
use api::types::core::v1::{Container, PodSpec, Volume, VolumeMount};
use component_rules::typed::{at, is_true, items, text};
use serde_json::{Value, json};

use super::configuration::{self, MAX_REFERENCES, Variable};
use super::known_errors::{self, BAD_CONFIGURATION, PORT_IN_USE, REJECTED_LOGIN};
use super::log_lines::Line;
use super::parse::{closest, containers, mentions};
use super::template::PodContainer;
use super::{MAX_LINKS, lookups};
use crate::finding::Finding;
use crate::object_ref::Kind as _;
use crate::report::abridged;
use crate::snapshot::Snapshot;

/// They end a path in a message.
const SEPARATORS: [char; 9] = [' ', '"', '\'', '`', '=', '(', ')', ',', ':'];
const MISSING_FILE: &[&str] = &[
    "no such file",
    "enoent",
    "filenotfound",
    "not found",
    "nonexistent",
    "not exist",
    "a directory",
    "missing",
];
const NOT_PERMITTED: &[&str] = &["permission denied", "not permitted", "eacces", "accessdenied"];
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

/// Mounts an emptyDir at the directory of a path, if that is one in which images keep no programs.
fn scratch_volume(container: &PodContainer<'_>, path: &str) -> Option<Value> {
    let (directory, _) = path.rsplit_once('/')?;
    let roots = ["/tmp", "/run", "/var/cache", "/var/log", "/var/run", "/var/tmp"];
    let name = format!("scratch-{}", container.spec.name.chars().take(50).collect::<String>());
    let pod = container.pod;
    let is_init = items(at!(pod.spec.init_containers)).any(|init| init.name == container.spec.name);
    let list = if is_init { "initContainers" } else { "containers" };
    let own = json!({"name": container.spec.name, "volumeMounts": [{"name": name, "mountPath": directory}]});
    roots
        .iter()
        .any(|root| is_below(directory, root))
        .then(|| json!({"volumes": [{"name": name, "emptyDir": {}}], list: [own]}))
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

fn file_error(snapshot: &Snapshot, container: &PodContainer<'_>, line: &Line) -> Option<Hint> {
    let (own, spec) = (container.spec, container.pod.spec.as_ref()?);
    let mut words = line.text.rsplit(SEPARATORS);
    let path = words.find(|word| word.starts_with('/') && !word.starts_with("//"));
    let mounts = configuration::mounts(spec, own);
    let covering =
        mounts.iter().filter(|(mount, _)| path.is_some_and(|path| is_below(path, &mount.mount_path)));
    let covering = covering.max_by_key(|(mount, _)| mount.mount_path.len()).copied();
    let mut details = Vec::from_iter(covering.map(|(mount, volume)| describe_mount(mount, volume)));
    if line.mentions(&["read-only file system", "erofs"]) {
        if let Some(hint) = covering.and_then(|(mount, volume)| read_only_mount(mount, volume)) {
            return Some(Hint { details, ..hint });
        }
        if covering.is_some() || !is_true(at!(own.security_context.read_only_root_filesystem)) {
            let remedy = "write elsewhere: ConfigMap, Secret and readOnly mounts cannot be written";
            return Some(Hint::new(remedy, details));
        }
        let remedy = "readOnlyRootFilesystem is set: mount an emptyDir at that path, or turn it off";
        let patch = Some(json!({"securityContext": {"readOnlyRootFilesystem": false}}));
        let pod_patch = path.and_then(|path| scratch_volume(container, path));
        Some(Hint { patch, pod_patch, ..Hint::new(remedy, details) })
    } else if line.mentions(&["no space left", "enospc", "disk full", "quota exceeded"]) {
        if covering.is_none() && line.mentions(&["/dev/shm", "shared memory"]) {
            return Some(Hint::new(
                "/dev/shm has 64 MiB: mount an emptyDir with medium Memory there",
                details,
            ));
        }
        let others = mounts.iter().filter(|_| covering.is_none()).take(MAX_LINKS);
        details.extend(others.map(|(mount, volume)| describe_mount(mount, volume)));
        let limited = covering.filter(|&(_, volume)| at!(volume.empty_dir.size_limit).is_some());
        let pod_patch = limited.map(
            |(_, volume)| json!({"volumes": [{"name": volume.name, "emptyDir": {"sizeLimit": "<size>"}}]}),
        );
        Some(Hint { pod_patch, ..Hint::new("the volume is full: free space on it, or enlarge it", details) })
    } else if line.mentions(NOT_PERMITTED) && (path.is_some() || !line.mentions(&["denied for", "user"])) {
        details.push(identity(container, spec));
        let hint = match covering {
            _ if line.mentions(&["bind", "listen"]) => {
                Hint::new("listen on a port above 1023, or add NET_BIND_SERVICE", Vec::new())
            }
            Some((_, volume)) => denied_volume(container, spec, volume),
            None => Hint::new(
                "check runAsUser, fsGroup and capabilities against what the program accesses",
                Vec::new(),
            ),
        };
        Some(Hint { details, ..hint })
    } else {
        // "Not found" may be about a URL.
        let is_file = covering.is_some() || line.mentions(&["file", "enoent", "director", "open", "config"]);
        let path = path.filter(|_| is_file && line.mentions(MISSING_FILE))?;
        Some(missing_file(snapshot, container, spec, path, covering))
    }
}

/// Whether the kubelet writes the volume's files. Such a volume is always read-only.
fn is_projected(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
}

/// The kubelet applies fsGroup when it mounts a volume: not to a hostPath, nor to later files.
fn denied_volume(container: &PodContainer<'_>, spec: &PodSpec, volume: &Volume) -> Hint {
    let user_of = |own: &Container| {
        at!(own.security_context.run_as_user).or(at!(spec.security_context.run_as_user)).copied()
    };
    let user = user_of(container.spec);
    let mut earlier = items(at!(spec.init_containers)).take_while(|init| init.name != container.spec.name);
    let writer = earlier.find(|&init| {
        user_of(init) != user
            && items(at!(init.volume_mounts))
                .any(|mount| mount.name == volume.name && mount.read_only != Some(true))
    });
    let can_help = volume.host_path.is_none()
        && volume.empty_dir.is_none()
        && at!(spec.security_context.fs_group).is_none();
    let remedy = match writer {
        _ if is_projected(volume) => {
            "set fsGroup or the volume's defaultMode so that this user has access".to_owned()
        }
        Some(init) => format!(
            "init container {} has another runAsUser, and owns what it creates in the volume: run it as this \
             user, or make it chown those files{}",
            init.name,
            if can_help { "; fsGroup helps only with files that exist before it runs" } else { "" }
        ),
        None if can_help => "set fsGroup so that this user has access".to_owned(),
        None => "give this user access to the path: change its owner or mode, or runAsUser".to_owned(),
    };
    let pod_patch = user.filter(|_| can_help).map(|group| json!({"securityContext": {"fsGroup": group}}));
    Hint { pod_patch, ..Hint::new(remedy, Vec::new()) }
}

/// A volume for the Pod's own data that only `readOnly` keeps from being written.
fn read_only_mount(mount: &VolumeMount, volume: &Volume) -> Option<Hint> {
    let holds_data =
        volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some() || volume.empty_dir.is_some();
    let patch = is_true(at!(mount.read_only)).then(
        || json!({"volumeMounts": [{"mountPath": mount.mount_path, "name": mount.name, "readOnly": false}]}),
    );
    let place = match (patch.is_some(), is_true(at!(volume.persistent_volume_claim.read_only))) {
        (true, true) => "volumeMount and the persistentVolumeClaim",
        (true, false) => "volumeMount",
        (false, true) => "persistentVolumeClaim",
        (false, false) => return None,
    };
    let remedy = format!(
        "remove readOnly from the {place} of volume {}, if the program is meant to write there",
        volume.name
    );
    let patch = patch.filter(|_| !is_true(at!(volume.persistent_volume_claim.read_only)));
    holds_data.then(|| Hint { patch, ..Hint::new(remedy, Vec::new()) })
}

fn missing_file(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    spec: &PodSpec,
    path: &str,
    covering: Option<(&VolumeMount, &Volume)>,
) -> Hint {
    let name = path.rsplit('/').next().unwrap_or_default();
    let remedy = match covering {
        Some((mount, _)) if mount.mount_path == path => {
            format!("the mount at {path} is not what the program expects: for a file, set subPath to its key")
        }
        Some((mount, _)) => format!(
            "the volume at {} lacks {path}, and hides the image's files there: correct the path, the key or \
             the mount; subPath mounts a single file",
            mount.mount_path
        ),
        None => format!(
            "no volume is mounted at {path}, and the image lacks it: correct the path or the mountPath"
        ),
    };
    let mut hint = Hint::new(remedy, Vec::new());
    for (mount, volume) in configuration::mounts(spec, container.spec).into_iter().take(MAX_LINKS) {
        let is_covering = covering.is_some_and(|(own, _)| own.mount_path == mount.mount_path);
        let sources = configuration::projections(container.pod.namespace(), volume);
        let read =
            sources.iter().filter(|source| is_covering || source.object.kind != "Secret").take(MAX_LINKS);
        let files: Vec<String> = read.filter_map(|source| source.files(snapshot)).flatten().collect();
        let names: Vec<&str> = files.iter().map(String::as_str).collect();
        let is_listed = covering.is_some_and(|(own, _)| {
            let inner = path.strip_prefix(own.mount_path.trim_end_matches('/')).unwrap_or_default();
            let key = own.sub_path.as_deref().filter(|_| inner.is_empty());
            names.contains(&key.unwrap_or(inner.trim_start_matches('/')))
        });
        if is_covering && is_listed {
            hint.remedy = format!(
                "{path} exists, so what it needs is missing: for a script, the interpreter in its #! line, \
                 which must be in the image and must not end in a carriage return (CRLF)"
            );
        }
        hint.is_confirmed |=
            if is_covering { closest(name, &names).is_some() } else { names.contains(&name) };
        let content =
            if names.is_empty() { String::new() } else { format!(", with the files {}", abridged(&names)) };
        hint.details.push(format!("{}{content}", describe_mount(mount, volume)));
    }
    // The file may be one that another container writes.
    for other in containers(container.pod).filter(|other| other.name != container.spec.name).take(MAX_LINKS) {
        let mounts = configuration::mounts(spec, other).into_iter().take(2);
        hint.details.extend(
            mounts.map(|(mount, volume)| format!("in {}, {}", other.name, describe_mount(mount, volume))),
        );
    }
    let is_mounted = |volume: &Volume| {
        containers(container.pod)
            .any(|any| items(at!(any.volume_mounts)).any(|mount| mount.name == volume.name))
    };
    let unused = items(at!(spec.volumes)).take(MAX_REFERENCES).filter(|volume| !is_mounted(volume));
    hint.details
        .extend(unused.take(MAX_LINKS).map(|volume| format!("no container mounts volume {}", volume.name)));
    hint
}

fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory.trim_end_matches('/'))
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn describe_mount(mount: &VolumeMount, volume: &Volume) -> String {
    let mode = at!(volume.config_map.default_mode).or(at!(volume.secret.default_mode));
    let traits = [
        at!(volume.config_map.name).map(|name| format!("ConfigMap {name}")),
        at!(volume.secret.secret_name).map(|name| format!("Secret {name}")),
        at!(volume.persistent_volume_claim.claim_name).map(|name| format!("PersistentVolumeClaim {name}")),
        at!(volume.host_path.path).map(|path| format!("hostPath {path}")),
        at!(volume.projected).map(|_| "projected".to_owned()),
        at!(volume.empty_dir).map(|_| "emptyDir".to_owned()),
        at!(volume.empty_dir.size_limit).map(|limit| format!("sizeLimit {}", limit.0)),
        mode.filter(|mode| **mode != 0o644).map(|mode| format!("defaultMode {mode:04o}")),
        at!(mount.sub_path).map(|path| format!("subPath {path}")),
        (is_true(at!(mount.read_only)) || is_true(at!(volume.persistent_volume_claim.read_only)))
            .then(|| "readOnly".to_owned()),
    ];
    let traits: Vec<String> = traits.into_iter().flatten().collect();
    format!("volume {} ({}) is mounted at {}", volume.name, traits.join(", "), mount.mount_path)
}

fn identity(container: &PodContainer<'_>, spec: &PodSpec) -> String {
    let own = container.spec;
    let shown = |id: Option<&i64>| id.map_or("unset".to_owned(), i64::to_string);
    format!(
        "runAsUser is {}, fsGroup is {}; dropped capabilities: {}",
        shown(at!(own.security_context.run_as_user).or(at!(spec.security_context.run_as_user))),
        shown(at!(spec.security_context.fs_group)),
        abridged(items(at!(own.security_context.capabilities.drop))),
    )
}
