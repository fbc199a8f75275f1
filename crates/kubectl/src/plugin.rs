//! Plugins: executables named `kubectl-NAME` on `$PATH`. The longest matching name wins.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;

const PREFIX: &str = "kubectl-";

/// Runs the plugin that a command line means, in place of this process. Returns only if
/// it means none, or if that one cannot be run.
pub(crate) fn run(arguments: &[OsString], root: &clap::Command) -> Result<(), Error> {
    let words: Vec<&str> = arguments.iter().skip(1).map_while(|word| word.to_str()).collect();
    if is_builtin(root, &words) {
        return Ok(());
    }
    let names: Vec<String> =
        words.iter().take_while(|word| !word.starts_with('-')).map(|word| word.replace('-', "_")).collect();
    for length in (1 + usize::from(words[0] == "create")..=names.len()).rev() {
        let name = format!("{PREFIX}{}", names[..length].join("-"));
        if let Some(program) = folders().map(|folder| folder.join(&name)).find(|path| is_program(path)) {
            let error = Command::new(&program).args(&arguments[length + 1..]).exec();
            return Err(Error::message(format!("run {}: {error}", program.display())));
        }
    }
    Ok(())
}

/// All plugins, in the order in which they are found, with what keeps one from running.
pub(crate) fn all(root: &clap::Command) -> Vec<(PathBuf, Option<String>)> {
    let mut found: Vec<(PathBuf, Option<String>)> = Vec::new();
    for folder in folders() {
        let mut names: Vec<OsString> = std::fs::read_dir(&folder)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name())
            .collect();
        names.retain(|name| name.to_string_lossy().starts_with(PREFIX));
        names.sort();
        for name in names {
            let path = folder.join(&name);
            let warning = warning(root, &path, &name, &found);
            found.push((path, warning));
        }
    }
    found
}

/// Plugins may add top-level commands, and subcommands of `create`.
fn is_builtin(root: &clap::Command, words: &[&str]) -> bool {
    match words {
        [] | ["help", ..] => true,
        ["create", kind, ..] => {
            root.find_subcommand("create").and_then(|create| create.find_subcommand(kind)).is_some()
        }
        [name, ..] => root.find_subcommand(name).is_some(),
    }
}

fn warning(
    root: &clap::Command,
    path: &Path,
    name: &OsStr,
    before: &[(PathBuf, Option<String>)],
) -> Option<String> {
    let words = name.to_string_lossy();
    let command = words.trim_start_matches(PREFIX).replace('-', " ").replace('_', "-");
    if is_builtin(root, &command.split(' ').collect::<Vec<_>>()) {
        return Some(format!("{words} overwrites existing command: \"kubectl {command}\""));
    }
    if !is_program(path) {
        return Some(format!("{} identified as a kubectl plugin, but it is not executable", path.display()));
    }
    let hiding = before.iter().find(|(other, _)| other.file_name() == Some(name))?;
    Some(format!("{} is overshadowed by a similarly named plugin: {}", path.display(), hiding.0.display()))
}

/// The program that a name means, as a shell would find it.
pub(crate) fn find(name: &str) -> Option<PathBuf> {
    if name.contains('/') {
        return Some(PathBuf::from(name)).filter(|path| is_program(path));
    }
    folders().map(|folder| folder.join(name)).find(|path| is_program(path))
}

fn folders() -> impl Iterator<Item = PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut seen = std::collections::HashSet::new();
    let folders: Vec<PathBuf> = std::env::split_paths(&path)
        .filter(|entry| !entry.as_os_str().is_empty() && seen.insert(entry.clone()))
        .collect();
    folders.into_iter()
}

fn is_program(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::metadata(path).is_ok_and(|about| about.is_file() && about.permissions().mode() & 0o111 != 0)
}
