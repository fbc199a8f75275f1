//! Mounted files whose bytes, mode or place differ from what the program expects.

use api::types::core::v1::{ConfigMap, Volume, VolumeMount};
use component_rules::typed::{at, entries, items, text};
use serde_json::json;

use super::case::{Case, Clue, NOT_FOUND};
use crate::command::kubectl;
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::rules::MAX_LINKS;
use crate::rules::configuration::MAX_REFERENCES;
use crate::rules::parse::containers;

/// Directories in which images keep their programs.
const SYSTEM: &[&str] = &["/bin", "/etc", "/lib", "/sbin", "/usr", "/usr/bin", "/usr/lib", "/usr/local/bin"];

/// A key of a ConfigMap, as the container sees it.
struct File<'a> {
    path: String,
    key: &'a str,
    content: &'a str,
    mode: i32,
    map: &'a ConfigMap,
    volume: &'a Volume,
}

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let mut clues = Vec::new();
    for (mount, volume) in case.mounts(case.spec).into_iter().take(2 * MAX_LINKS) {
        let files = files(case, mount, volume);
        clues.extend(files.iter().filter_map(|file| content(case, file)));
        clues.extend(placement(case, mount, volume, &files));
        clues.extend(unshared(case, mount, volume));
    }
    clues
}

fn files<'a>(case: &Case<'a>, mount: &VolumeMount, volume: &'a Volume) -> Vec<File<'a>> {
    let (source, snapshot) = (at!(volume.config_map), case.snapshot);
    let Ok(Some(map)) = snapshot.get::<ConfigMap>(case.pod.namespace(), text(at!(source.name))) else {
        return Vec::new();
    };
    let listed = items(at!(source.items)).as_slice();
    let files = entries(at!(map.data)).take(MAX_REFERENCES).filter_map(|(key, content)| {
        let item = listed.iter().find(|item| item.key == *key);
        let name = if listed.is_empty() { key } else { &item?.path };
        let path = match text(at!(mount.sub_path)) {
            "" => format!("{}/{name}", mount.mount_path.trim_end_matches('/')),
            part if part == name.as_str() => mount.mount_path.clone(),
            _ => return None,
        };
        let mode = at!(item.mode).or(at!(source.default_mode)).copied().unwrap_or(0o644);
        Some(File { path, key, content, mode, map, volume })
    });
    files.collect()
}

fn content(case: &Case<'_>, file: &File<'_>) -> Option<Clue> {
    let (path, words) = (file.path.as_str(), case.words());
    let is_named = case.quotes(path) || (file.key.contains('.') && case.quotes(file.key));
    let is_script =
        file.key.ends_with(".sh") || file.content.trim_start_matches('\u{feff}').starts_with("#!");
    let is_run = is_script && words.iter().any(|word| word.contains(path));
    let is_program = words.first() == Some(&path);
    let subject = format!("{path} (key {} of {})", file.key, file.map.reference());
    let edit = || Some(kubectl!(file.map.namespace(), "edit", file.map.reference()));
    let clue = |flaw: &str, is_cause: bool, remedy: &str| {
        Clue::note(format!("{subject} {flaw}"))
            .cause_if(is_cause, Reason::FileMalformed, remedy)
            .choice(edit())
    };
    let has_exited =
        case.is(Reason::CrashLoopBackOff) || case.is(Reason::Error) || case.is(Reason::RunContainerError);
    let is_fatal = (is_script && is_named) || (is_run && has_exited && case.symptom.links.is_empty());
    if file.content.contains("\r\n") && (is_named || is_run || case.errors.contains("\\r")) {
        let flaw = match is_script {
            true => "has Windows (CRLF) line endings: its #! line and commands end in a carriage return",
            false => "has Windows (CRLF) line endings",
        };
        return Some(clue(flaw, is_fatal, "convert the file to LF line endings, as with dos2unix"));
    }
    if file.content.starts_with('\u{feff}') && (is_named || is_run || !case.errors.is_empty()) {
        let remedy = "save the file as UTF-8 without a byte order mark";
        return Some(clue("starts with a byte order mark (BOM)", is_named || is_fatal, remedy));
    }
    if (is_program || is_run) && file.mode & 0o111 == 0 && case.says_of(path, &["permission denied"]) {
        let patch = json!({"volumes": [{"name": file.volume.name, "configMap": {"defaultMode": 0o755}}]});
        let clue = Clue::note(format!("{subject} has mode {:04o}, so it is not executable", file.mode));
        let remedy = "set the volume's defaultMode to 0755, or run the file with its interpreter";
        return Some(clue.cause(Reason::FileNotExecutable, remedy).choice(case.template.patch(&patch)));
    }
    let first = file.content.lines().next().unwrap_or_default();
    let Some(interpreter) = first.strip_prefix("#!") else {
        if (is_program || is_named) && case.mentions(&["exec format error"]) {
            return Some(clue("does not start with a #! line", true, "make #!/bin/sh its first line"));
        }
        let is_yaml = file.key.ends_with(".yaml") || file.key.ends_with(".yml");
        let tab = file.content.lines().position(|line| line.trim_start_matches(' ').starts_with('\t'))?;
        let flaw = format!("is indented with a tab in line {}", tab + 1);
        return (is_yaml && (is_named || case.mentions(&["yaml"]))).then(|| clue(&flaw, false, ""));
    };
    // The kernel reports a missing interpreter as if the script were missing.
    let is_missing = case.says_of(path, &["bad interpreter", "required file not found"])
        || case.errors.contains(&format!("exec {path}: no such file"))
        || case.errors.contains(&format!("{path}: not found"));
    let interpreter: String = interpreter.trim().chars().take(100).collect();
    let flaw = format!("exists, but the image lacks its interpreter {interpreter}");
    is_missing
        .then(|| clue(&flaw, true, "name an interpreter that the image has in the #! line, such as /bin/sh"))
}

/// A mount that hides the image's files, or is a directory where a file is expected.
fn placement(case: &Case<'_>, mount: &VolumeMount, volume: &Volume, files: &[File<'_>]) -> Option<Clue> {
    let directory = mount.mount_path.trim_end_matches('/');
    let is_projected = volume.config_map.is_some() || volume.secret.is_some();
    if !text(at!(mount.sub_path)).is_empty() {
        return None;
    }
    let last = directory.rsplit('/').next().unwrap_or_default();
    let is_file_name = files.iter().any(|file| file.key == last);
    if is_projected && (case.says_of(directory, &["is a directory", "eisdir"]) || is_file_name) {
        let says = format!(
            "volume {} is mounted at {directory} without subPath, so that is a directory",
            volume.name
        );
        let is_cause = case.says_of(directory, &["is a directory", "eisdir"]);
        return Some(Clue::note(says).cause_if(
            is_cause,
            Reason::MountIsDirectory,
            "set subPath to the file's key",
        ));
    }
    let program = case.words().first().copied().filter(|program| {
        program.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
            && case.says_of(program, NOT_FOUND)
            && files.iter().all(|file| file.path != *program)
    });
    if program.is_none() && !(SYSTEM.contains(&directory) && case.mentions(NOT_FOUND)) {
        return None;
    }
    let lacks = program.map(|program| format!(", and lacks {program}")).unwrap_or_default();
    let says = format!("volume {} hides the image's files in {directory}{lacks}", volume.name);
    let remedy = "mount the volume elsewhere or single files with subPath, or correct the path";
    Some(Clue::note(says).cause_if(program.is_some(), Reason::MountHidesFiles, remedy))
}

/// An emptyDir that lacks a file, because the container that should write it writes elsewhere.
fn unshared(case: &Case<'_>, mount: &VolumeMount, volume: &Volume) -> Option<Clue> {
    let directory = mount.mount_path.trim_end_matches('/');
    if volume.empty_dir.is_none() || !case.says_of(directory, NOT_FOUND) {
        return None;
    }
    let others = containers(case.pod).filter(|other| other.name != case.spec.name).take(MAX_LINKS);
    let mut clues = others.filter_map(|other| {
        let mounts = case.mounts(other);
        let mut words = items(at!(other.command)).chain(items(at!(other.args)));
        let says = match mounts.iter().find(|(_, own)| own.name == volume.name) {
            Some((own, _)) if own.sub_path != mount.sub_path => "mounts another subPath of it".to_owned(),
            Some((own, _)) if !words.clone().any(|word| word.contains(&own.mount_path)) => {
                words.next()?;
                format!("mounts it at {}, which its command does not mention", own.mount_path)
            }
            Some(_) => return None,
            None => match mounts.iter().find(|(_, own)| own.empty_dir.is_some()) {
                Some((_, own)) => format!("mounts volume {} instead", own.name),
                None => words.any(|word| word.contains(directory)).then(|| "does not mount it".to_owned())?,
            },
        };
        let says = format!(
            "container {} reads {directory} from emptyDir {}, but container {} {says}",
            case.spec.name, volume.name, other.name
        );
        let remedy = "mount the same volume in both containers, and write the file below its mountPath";
        Some(Clue::note(says).cause_if(containers(case.pod).count() == 2, Reason::VolumeNotShared, remedy))
    });
    clues.next()
}
