//! User preferences (`~/.kube/kuberc`): aliases and flag defaults, expanded into the command line
//! before it is parsed, and the credential plugin policy.

use std::path::PathBuf;

use clap::Command;
use serde::Deserialize;
use serde_json::Value;

use crate::error::Error;
use crate::plugin;

const VERSIONS: [&str; 2] = ["kubectl.config.k8s.io/v1beta1", "kubectl.config.k8s.io/v1alpha1"];

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Preferences {
    #[serde(alias = "overrides")]
    defaults: Vec<Defaults>,
    aliases: Vec<Alias>,
    credential_plugin_policy: String,
    credential_plugin_allowlist: Vec<Allowed>,
    #[serde(flatten)]
    other_fields: serde_json::Map<String, Value>,
}

/// A program that may be asked for credentials.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Allowed {
    #[serde(alias = "name")]
    command: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Defaults {
    /// Such as `set env`.
    command: String,
    #[serde(alias = "flags")]
    options: Vec<Setting>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Alias {
    name: String,
    command: String,
    prepend_args: Vec<String>,
    append_args: Vec<String>,
    #[serde(alias = "flags")]
    options: Vec<Setting>,
}

/// A flag without its dashes, and its value.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Setting {
    name: String,
    default: String,
}

/// Puts the preferences into a command line.
///
/// # Errors
/// A file that is asked for and cannot be read, or that names what there is not.
pub(crate) fn apply(args: Vec<String>, root: &Command) -> Result<Vec<String>, Error> {
    let named = named_file(&args)?;
    if args.len() < 2 || std::env::var("KUBECTL_KUBERC").as_deref() == Ok("false") {
        return Ok(args);
    }
    let Some(preferences) = load(named.as_deref())? else {
        if let Some(path) = named.filter(|_| verbosity(&args) >= Some(5)) {
            eprintln!("kuberc: no preferences found in {path}");
        }
        return Ok(args);
    };
    for field in preferences.other_fields.keys().filter(|field| *field != "apiVersion" && *field != "kind") {
        eprintln!("kuberc: strict decoding error: unknown field {field:?}");
    }
    preferences.expand(args, root).map_err(Error::message)
}

/// The value of `-v`, which is needed before the command line is parsed.
fn verbosity(args: &[String]) -> Option<u8> {
    let words = args.iter().flat_map(|arg| arg.splitn(2, '='));
    words.skip_while(|word| !matches!(*word, "-v" | "--v")).nth(1)?.parse().ok()
}

/// Refuses a program that may not be asked for credentials.
///
/// # Errors
/// The refusal, or preferences that contradict themselves.
pub(crate) fn check_plugin(named: Option<&str>, command: &str) -> Result<(), Error> {
    load(named)?.unwrap_or_default().check_plugin(command).map_err(Error::message)
}

/// The file with the preferences, and whether the user named it; `None` if there shall be none.
///
/// # Errors
/// A file that is named though preferences are turned off.
pub(crate) fn file(named: Option<&str>) -> Result<Option<(PathBuf, bool)>, Error> {
    let own = std::env::var("KUBERC").unwrap_or_default();
    match (named, own.as_str()) {
        (Some(_), "off") => Err(Error::message(
            "disabling kuberc via KUBERC=off and passing kuberc flag are mutually exclusive",
        )),
        (None, "off") => Ok(None),
        (Some(path), _) => Ok(Some((PathBuf::from(path), true))),
        (None, "") => {
            let home = PathBuf::from(std::env::var_os("HOME").unwrap_or_default());
            Ok(Some((home.join(".kube/kuberc"), false)))
        }
        (None, path) => Ok(Some((PathBuf::from(path), true))),
    }
}

fn load(named: Option<&str>) -> Result<Option<Preferences>, Error> {
    let Some((path, is_asked_for)) = file(named)? else { return Ok(None) };
    if !is_asked_for && !path.exists() {
        return Ok(None);
    }
    let read = api::yaml::read_text(&path).map_err(|error| error.to_string()).and_then(|text| {
        let mut documents = api::yaml::parse_all(&text).map_err(|error| api::text::chain(&error))?;
        // A file may hold one document per API version.
        documents.sort_by_key(|document| !VERSIONS.iter().any(|version| document["apiVersion"] == *version));
        documents.into_iter().next().map(Preferences::parse).transpose().map_err(|error| error.to_string())
    });
    match read {
        Ok(preferences) => Ok(preferences),
        Err(why) if is_asked_for => {
            Err(Error::message(format!("kuberc error kuberc: open {}: {why}", path.display())))
        }
        Err(why) => {
            eprintln!("kuberc: no preferences loaded from {}: {why}", path.display());
            Ok(None)
        }
    }
}

/// Leaves out what is null, as upstream writes what is not said.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Value::Array(list) => list.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// The file that `--kuberc` names.
fn named_file(args: &[String]) -> Result<Option<String>, Error> {
    let mut args = args.iter().take_while(|arg| *arg != "--");
    while let Some(arg) = args.next() {
        let value = if arg == "--kuberc" {
            args.next().cloned()
        } else {
            arg.strip_prefix("--kuberc=").map(str::to_owned)
        };
        match value {
            Some(path) if !path.is_empty() => return Ok(Some(path)),
            None if !arg.starts_with("--kuberc") => {}
            _ => return Err(Error::message("kuberc file is not found")),
        }
    }
    Ok(None)
}

/// The positions of the arguments that name a command, and that command. As in cobra, an unknown
/// flag is assumed to take a value.
pub(crate) fn locate<'c>(args: &[String], root: &'c Command) -> (Vec<usize>, &'c Command) {
    let (mut found, mut command) = (Vec::new(), root);
    let mut at = 1;
    while let Some(arg) = args.get(at).filter(|arg| *arg != "--") {
        if let Some(flag) = arg.strip_prefix('-') {
            let takes_next =
                |flag: &clap::Arg| flag.get_action().takes_values() && !flag.is_require_equals_set();
            let long = flag.strip_prefix('-');
            let known = root.get_arguments().chain(command.get_arguments()).find(|one| match long {
                Some(long) => one.get_long() == Some(long),
                None => one.get_short().is_some_and(|short| flag == short.to_string()),
            });
            let may_take_value =
                !matches!(flag, "h" | "-help") && !flag.contains('=') && (long.is_some() || flag.len() == 1);
            at += if known.map_or(may_take_value, takes_next) { 2 } else { 1 };
            continue;
        }
        let Some(below) = command.find_subcommand(arg) else { break };
        found.push(at);
        command = below;
        at += 1;
    }
    (found, command)
}

impl Preferences {
    fn parse(mut value: Value) -> Result<Self, serde_json::Error> {
        drop_nulls(&mut value);
        Ok(serde_json::from_value::<Option<Self>>(value)?.unwrap_or_default())
    }

    fn expand(&self, mut args: Vec<String>, root: &Command) -> Result<Vec<String>, String> {
        if let Some(alias) = self.aliases.iter().find(|one| !one.name.chars().all(char::is_alphabetic)) {
            return Err(format!(
                "invalid alias name {}, can only include alphabetical characters",
                alias.name
            ));
        }
        let (words, command) = locate(&args, root);
        if let Some(last) = words.last() {
            let path: Vec<&str> = words.iter().map(|at| args[*at].as_str()).collect();
            let fits = |one: &&Defaults| one.command.split_whitespace().eq(path.iter().copied());
            let settings: Vec<Setting> =
                self.defaults.iter().filter(fits).flat_map(|one| one.options.clone()).collect();
            let flags = flags(&settings, &args, command, root)?;
            args.splice(last + 1..last + 1, flags);
            return Ok(args);
        }
        let Some(at) = (1..args.len()).find(|at| !args[*at].starts_with('-')) else { return Ok(args) };
        let Some(alias) = self.aliases.iter().find(|alias| alias.name == args[at]) else { return Ok(args) };
        let mut words: Vec<String> = alias.command.split_whitespace().map(str::to_owned).collect();
        let line = [vec![String::new()], words.clone()].concat();
        let (found, command) = locate(&line, root);
        if found.len() != words.len() || words.is_empty() {
            return Err(format!("command {:?} not found to set alias {:?}", alias.command, alias.name));
        }
        words.extend(flags(&alias.options, &args, command, root)?);
        words.extend(alias.prepend_args.iter().cloned());
        args.splice(at..=at, words);
        args.extend(alias.append_args.iter().cloned());
        Ok(args)
    }

    fn check_plugin(&self, command: &str) -> Result<(), String> {
        let (policy, allowed) = (self.credential_plugin_policy.as_str(), &self.credential_plugin_allowlist);
        match policy {
            "" | "AllowAll" | "DenyAll" if !allowed.is_empty() => Err(format!(
                "invalid plugin policy: misconfigured credential plugin allowlist: plugin policy is {policy:?} but \
                 allowlist is non-nil"
            )),
            "" | "AllowAll" => Ok(()),
            "DenyAll" => Err(format!("plugin {command:?} not allowed: policy set to \"DenyAll\"")),
            "Allowlist" => {
                let program = plugin::find(command);
                let fits = |one: &Allowed| {
                    one.command == command || (program.is_some() && plugin::find(&one.command) == program)
                };
                if allowed.iter().any(fits) {
                    return Ok(());
                }
                Err(format!("plugin path {command:?} is not permitted by the credential plugin allowlist"))
            }
            other => Err(format!("invalid plugin policy: unknown plugin policy: {other:?}")),
        }
    }
}

/// The settings that the command line does not have itself, as flags.
fn flags(
    settings: &[Setting],
    args: &[String],
    command: &Command,
    root: &Command,
) -> Result<Vec<String>, String> {
    let mut flags = Vec::new();
    for Setting { name, default } in settings {
        let known = command
            .get_arguments()
            .chain(root.get_arguments())
            .find(|one| one.get_long() == Some(name.as_str()));
        let Some(known) = known else {
            return Err(format!("invalid flag {name} for command {}", command.get_name()));
        };
        let is_said = |arg: &String| {
            let long = arg.strip_prefix("--").map(|flag| flag.split_once('=').map_or(flag, |(flag, _)| flag));
            let short = known.get_short().is_some_and(|short| {
                long.is_none() && arg.strip_prefix('-').is_some_and(|flags| flags.starts_with(short))
            });
            long == Some(name.as_str()) || short
        };
        if !args.iter().take_while(|arg| *arg != "--").any(is_said) {
            flags.push(format!("--{name}={default}"));
        }
    }
    Ok(flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preferences_are_put_into_the_command_line() {
        let text = "
defaults:
- command: apply
  options: [{name: server-side, default: 'true'}]
- command: delete
  options: [{name: interactive, default: 'true'}, {name: output, default: name}]
aliases:
- name: getn
  command: get
  prependArgs: [node]
  options: [{name: output, default: wide}]
- name: runx
  command: run
  options: [{name: image, default: nginx}]
  appendArgs: [--, arg]
";
        let preferences = Preferences::parse(api::yaml::parse(text).expect("yaml")).expect("preferences");
        let root = crate::cli::command();
        for (line, expected) in [
            ("kubectl get pods", "kubectl get pods"),
            ("kubectl -n a apply -f x", "kubectl -n a apply --server-side=true -f x"),
            ("kubectl apply --server-side=false", "kubectl apply --server-side=false"),
            ("kubectl delete pod a -oname", "kubectl delete --interactive=true pod a -oname"),
            ("kubectl getn one", "kubectl get --output=wide node one"),
            ("kubectl getn one -o json", "kubectl get node one -o json"),
            ("kubectl runx p", "kubectl run --image=nginx p -- arg"),
            ("kubectl unknown", "kubectl unknown"),
        ] {
            let args = line.split(' ').map(str::to_owned).collect();
            assert_eq!(preferences.expand(args, &root).expect("expanded").join(" "), expected);
        }
    }
    #[test]
    fn only_allowed_programs_are_asked_for_credentials() {
        for (text, command, refusal) in [
            ("", "sh", None),
            (
                "defaults: [{command: get, options: null}, {options: [{name: namespace, default: }]}]",
                "sh",
                None,
            ),
            ("credentialPluginPolicy: AllowAll", "sh", None),
            ("credentialPluginPolicy: DenyAll", "sh", Some("not allowed")),
            ("{credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{command: sh}]}", "sh", None),
            (
                "{credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{name: /bin/no}]}",
                "no",
                Some("not permitted"),
            ),
            (
                "{credentialPluginPolicy: Allowlist, credentialPluginAllowlist: [{command: ''}]}",
                "no",
                Some("not permitted"),
            ),
            ("credentialPluginAllowlist: [{command: sh}]", "sh", Some("misconfigured")),
            ("credentialPluginPolicy: Perhaps", "sh", Some("unknown")),
        ] {
            let preferences = Preferences::parse(api::yaml::parse(text).expect("yaml")).expect("preferences");
            let outcome = preferences.check_plugin(command);
            match refusal {
                None => outcome.expect(text),
                Some(why) => assert!(outcome.expect_err(text).contains(why), "{text}"),
            }
        }
    }
}
