//! Command lines and limits that contradict each other, or do not mean what they seem to.

use api::pod_resources::parse_list;
use component_rules::typed::{at, is_empty, items, text};

use super::case::{Case, Clue, NOT_FOUND};
use crate::object_ref::Kind as _;
use crate::reason::Reason;
use crate::rules::configuration;
use crate::rules::parse::between;

const MIB: i64 = 1 << 20;
/// Settings of a heap's size, with the bytes of their default unit.
const HEAPS: &[(&str, i64)] = &[
    ("-Xmx", 1),
    ("-Xms", 1),
    ("--max-old-space-size=", MIB),
    ("--max_old_space_size=", MIB),
    ("--maxmemory ", 1),
    ("shared_buffers=", 8192),
    ("--innodb-buffer-pool-size=", 1),
];

pub(super) fn clues(case: &Case<'_>) -> Vec<Clue> {
    let clues =
        [shell(case), arguments(case), ulimit(case), heap(case), memory_volume(case), directory(case)];
    clues.into_iter().flatten().collect()
}

/// `sh -c` runs one argument, and takes the others for its parameters.
fn shell(case: &Case<'_>) -> Option<Clue> {
    let words = case.words();
    let [shell, "-c", script, _, ..] = words[..] else { return None };
    let is_cut =
        shell.ends_with("sh") && !script.starts_with('-') && !script.trim().contains([' ', '\n', '$']);
    let says = format!("{shell} -c runs only {script:?}, and does not pass it the items after it");
    let is_cause = case.is(Reason::CrashLoopBackOff) || case.is(Reason::Error);
    is_cut.then(|| {
        Clue::note(says).cause_if(is_cause, Reason::CommandMalformed, "give the whole script as one item")
    })
}

fn arguments(case: &Case<'_>) -> Option<Clue> {
    let (spec, words) = (case.spec, case.words());
    let has_command = !is_empty(at!(spec.command));
    if has_command && words.first().is_some_and(|first| first.starts_with('-')) {
        let clue = Clue::note("command starts with a flag, but replaces the image's entrypoint");
        return Some(clue.cause(Reason::CommandMalformed, "move the flags from command to args"));
    }
    if words.iter().any(|word| word.ends_with("sh") || *word == "-c") {
        return None;
    }
    for word in &words {
        if let Some((flag, _)) = word.split_once(' ').filter(|(flag, _)| flag.starts_with('-'))
            && !flag.contains('=')
        {
            let says =
                format!("{flag} and its value are one argument, because they are one item of the list");
            let is_cause = case.quotes(flag) || case.errors.contains(word.trim_start_matches('-'));
            return Some(Clue::note(says).cause_if(
                is_cause,
                Reason::CommandMalformed,
                "make them two items",
            ));
        }
        let Some((_, rest)) = word.split_once('$') else { continue };
        let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
        let inner = rest.trim_start_matches(['(', '{']);
        let name = &inner[..inner.len() - inner.trim_start_matches(is_name).len()];
        let forms = [format!("${name}"), format!("${{{name}}}"), format!("$({name})")];
        if let Some(form) = forms.iter().find(|form| !name.is_empty() && case.errors.contains(form.as_str()))
        {
            let says = format!("the program gets {form} as it is: no shell runs the command");
            let remedy = format!("write $({name}) and define {name} in env, or run the command with sh -c");
            return Some(Clue::note(says).cause(Reason::VariableNotExpanded, remedy));
        }
    }
    None
}

fn ulimit(case: &Case<'_>) -> Option<Clue> {
    let command = case.words().join(" ");
    let limits = [("ulimit -n ", "too many open files"), ("ulimit -u ", "fork"), ("ulimit -v ", "memory")];
    limits.into_iter().find_map(|(setting, error)| {
        let value = between(&command, setting, " ")?.split([';', '\n', '&']).next()?.parse::<u64>().ok()?;
        let says = format!("the command of container {} sets {setting}{value}", case.spec.name);
        case.mentions(&[error])
            .then(|| Clue::note(says).cause(Reason::UlimitTooLow, "raise or remove that limit"))
    })
}

fn heap(case: &Case<'_>) -> Option<Clue> {
    let spec = case.spec;
    let limit = *parse_list(at!(spec.resources.limits)).get("memory")?;
    let is_killed = case.is(Reason::OOMKilled);
    if !is_killed && !case.mentions(&["outofmemory", "out of memory", "allocate memory", "heap"]) {
        return None;
    }
    let variables = configuration::variables(case.snapshot, case.pod.namespace(), spec, false);
    let values = variables.iter().filter_map(|variable| Some((variable.value.clone()?, variable.describe())));
    let mut settings = values.chain([(case.words().join(" "), "the command".to_owned())]);
    settings.find_map(|(value, origin)| {
        let (flag, size, bytes) = HEAPS.iter().find_map(|(flag, unit)| {
            let size = between(&value, flag, " ")?;
            Some((flag, size, bytes(size, *unit)?))
        })?;
        let says = format!("{origin} sets {flag}{size}, and the container's memory limit is {limit}");
        let remedy = "keep that size at about three quarters of the limit: lower it, or raise the limit";
        Some(Clue::note(says).cause_if(is_killed && bytes >= limit.units(), Reason::HeapAboveLimit, remedy))
    })
}

fn bytes(size: &str, unit: i64) -> Option<i64> {
    let digits = size.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let unit = match &*size[digits.len()..].to_lowercase() {
        "" => unit,
        "k" | "kb" => 1 << 10,
        "m" | "mb" => MIB,
        "g" | "gb" => 1 << 30,
        _ => return None,
    };
    digits.parse::<i64>().ok()?.checked_mul(unit)
}

fn memory_volume(case: &Case<'_>) -> Option<Clue> {
    let mut mounts = case.mounts(case.spec).into_iter().filter(|_| case.is(Reason::OOMKilled));
    let (mount, volume) = mounts.find(|&(_, volume)| text(at!(volume.empty_dir.medium)) == "Memory")?;
    Some(Clue::note(format!(
        "files in {} count towards the memory limit: emptyDir {} has medium Memory",
        mount.mount_path, volume.name
    )))
}

/// The settings that decide where a program and its files are looked for.
fn directory(case: &Case<'_>) -> Option<Clue> {
    let spec = case.spec;
    if !case.mentions(NOT_FOUND) && !case.mentions(&["chdir"]) {
        return None;
    }
    let path = items(at!(spec.env)).rfind(|variable| variable.name == "PATH");
    if let Some(path) = at!(path.value).filter(|path| !path.split(':').any(|part| part == "/bin")) {
        let says = format!("variable PATH replaces the image's with {path}; $PATH is not expanded in it");
        let is_cause = case.mentions(&["in $path", ": not found", "command not found"]);
        return Some(Clue::note(says).cause_if(
            is_cause,
            Reason::PathOverridden,
            "list all directories in PATH",
        ));
    }
    let directory = at!(spec.working_dir)?;
    let is_relative = |word: &&str| word.starts_with("./") && case.errors.contains(*word);
    let is_cause = case.mentions(&["chdir"]) || case.words().iter().any(is_relative);
    let says = format!("workingDir is {directory} in place of the image's, and relative paths start there");
    Some(Clue::note(says).cause_if(
        is_cause,
        Reason::WorkingDirectory,
        "correct workingDir, or use absolute paths",
    ))
}
