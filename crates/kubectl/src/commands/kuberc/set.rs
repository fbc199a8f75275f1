//! `kuberc set`: one entry of the preferences, new or changed.

use clap::Args;
use serde_json::{Value, json};

use crate::error::Error;

const DEFAULTS: &str = "defaults";
const ALIASES: &str = "aliases";
const PLUGINS: &str = "credentialplugin";

#[derive(Args, Default)]
pub(super) struct Set {
    /// Section to change: defaults, aliases or credentialplugin
    #[arg(long)]
    section: String,
    /// The command, such as get or "set env"
    #[arg(long, default_value = "")]
    command: String,
    /// Name of the alias
    #[arg(long, default_value = "")]
    name: String,
    /// Credential plugin policy: AllowAll, DenyAll or Allowlist
    #[arg(long, default_value = "")]
    policy: String,
    /// Default value of a flag
    #[arg(long = "option", value_name = "FLAG=VALUE", allow_hyphen_values = true)]
    options: Vec<String>,
    /// Argument that the alias inserts before the user's
    #[arg(long = "prependarg", value_name = "ARGUMENT", allow_hyphen_values = true)]
    prepended: Vec<String>,
    /// Argument that the alias adds after the user's
    #[arg(long = "appendarg", value_name = "ARGUMENT", allow_hyphen_values = true)]
    appended: Vec<String>,
    /// Credential plugin to allow
    #[arg(long = "allowlist-entry", value_name = "command=PLUGIN")]
    allowed: Vec<String>,
    /// Replace existing values
    #[arg(long)]
    overwrite: bool,
}

impl Set {
    /// Whether the flags fit each other.
    pub(super) fn check(&self) -> Result<(), Error> {
        let has_arguments = !self.prepended.is_empty() || !self.appended.is_empty();
        let wrong = match self.section.as_str() {
            ALIASES if self.name.is_empty() => format!("--name is required when --section={ALIASES}"),
            DEFAULTS if !self.name.is_empty() => {
                format!("--name should not be specified when --section={DEFAULTS}")
            }
            DEFAULTS if has_arguments => {
                format!("--prependarg and --appendarg are only valid for --section={ALIASES}")
            }
            DEFAULTS | ALIASES if self.command.is_empty() => {
                format!("--command is required when --section={ALIASES} or --section={DEFAULTS}")
            }
            DEFAULTS | ALIASES => return Ok(()),
            PLUGINS => return self.check_policy(),
            other => {
                format!("--section must be {DEFAULTS:?}, {ALIASES:?}, or {PLUGINS:?}, got: {other}")
            }
        };
        Err(Error::message(wrong))
    }

    fn check_policy(&self) -> Result<(), Error> {
        let with_list = format!("when --section={PLUGINS} and --policy=Allowlist");
        let wrong = match (self.policy.as_str(), self.allowed.is_empty()) {
            ("", _) => format!("--policy is required when --section={PLUGINS}"),
            ("AllowAll" | "DenyAll", false) => format!("--allowlist-entry may only be used {with_list}"),
            ("Allowlist", true) => format!("--allowlist-entry is required {with_list}"),
            ("AllowAll" | "DenyAll" | "Allowlist", _) => return Ok(()),
            (other, _) => {
                format!("--policy must be  \"AllowAll\", \"DenyAll\", or \"Allowlist\", got: {other}")
            }
        };
        Err(Error::message(wrong))
    }

    /// Puts into the preferences what the flags say, which fit each other.
    pub(super) fn change(&self, preferences: &mut Value) -> Result<(), Error> {
        if self.section == PLUGINS {
            let allowed = self.allowlist()?;
            preferences["credentialPluginPolicy"] = self.policy.as_str().into();
            match preferences.as_object_mut() {
                // A list beside another policy is refused when it is read.
                Some(map) if allowed.is_empty() => drop(map.remove("credentialPluginAllowlist")),
                _ => preferences["credentialPluginAllowlist"] = allowed.into(),
            }
            return Ok(());
        }
        let options = self.options.iter().map(|option| setting(option)).collect::<Result<Vec<_>, _>>()?;
        let (key, name) = match self.section.as_str() {
            ALIASES => ("name", &self.name),
            _ => ("command", &self.command),
        };
        if !preferences[&self.section].is_array() {
            preferences[&self.section] = json!([]);
        }
        let Some(entries) = preferences[&self.section].as_array_mut() else { return Ok(()) };
        let place = entries.iter().position(|one| one[key] == **name);
        if place.is_some() && !self.overwrite {
            return Err(Error::message(match self.section.as_str() {
                ALIASES => format!("alias {name:?} already exists, use --overwrite to replace"),
                _ => format!("defaults for command {name:?} already exist, use --overwrite to replace"),
            }));
        }
        let place = place.unwrap_or_else(|| {
            entries.push(json!({key: name, "options": []}));
            entries.len() - 1
        });
        let entry = &mut entries[place];
        entry["command"] = self.command.as_str().into();
        // What the flags do not say stays.
        for (field, value) in [
            ("options", options),
            ("prependArgs", self.prepended.iter().cloned().map(Value::from).collect()),
            ("appendArgs", self.appended.iter().cloned().map(Value::from).collect()),
        ] {
            if !value.is_empty() {
                entry[field] = value.into();
            }
        }
        Ok(())
    }

    fn allowlist(&self) -> Result<Vec<Value>, Error> {
        let (mut entries, mut wrong) = (Vec::new(), Vec::new());
        for pair in self.allowed.iter().flat_map(|list| list.split(',')) {
            match pair.split_once('=') {
                None => wrong.push(format!("improperly formatted allowlist entry: {pair:?}")),
                Some(("command", value)) if value.trim().is_empty() => {
                    wrong.push("empty value in allowlist entry for field \"command\"".to_owned());
                }
                Some(("command", value)) => entries.push(json!({"command": value})),
                Some(("name", _)) => wrong
                    .push("allowlist entry field \"name\" is deprecated, use \"command\" instead".to_owned()),
                Some((field, _)) => wrong.push(format!("unrecognized allowlist entry field: {field:?}")),
            }
        }
        match wrong.as_slice() {
            [] => Ok(entries),
            [only] => Err(Error::message(only)),
            several => Err(Error::message(format!("[{}]", several.join(", ")))),
        }
    }
}

/// `FLAG=VALUE`, as the file has it.
fn setting(option: &str) -> Result<Value, Error> {
    match option.split_once('=') {
        Some((flag, value)) => Ok(json!({"name": flag.trim_start_matches('-'), "default": value})),
        None => Err(Error::message(format!("invalid option format {option:?}, expected flag=value"))),
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    /// Reads the flags as the command line does, and does what they say.
    fn set(preferences: &mut Value, flags: &str) -> Result<(), String> {
        let command = Set::augment_args(clap::Command::new("set"));
        let matches = command.try_get_matches_from(["set"].into_iter().chain(flags.split(' ')));
        let set = Set::from_arg_matches(&matches.expect("flags")).expect("a verb");
        set.check().and_then(|()| set.change(preferences)).map_err(|error| error.to_string())
    }

    #[test]
    fn entries_are_made_and_changed() {
        let mut all = json!({"kind": "Preference", "aliases": null});
        for flags in [
            "--section defaults --command get --option --output=yaml",
            "--section aliases --name runx --command run --option image=a=b --appendarg -- --appendarg sleep",
            "--section aliases --name runx --command run --prependarg x --overwrite",
            "--section credentialplugin --policy Allowlist --allowlist-entry command=a,command=b",
        ] {
            set(&mut all, flags).expect(flags);
        }
        let expected = json!({
            "kind": "Preference",
            "defaults": [{"command": "get", "options": [{"name": "output", "default": "yaml"}]}],
            "aliases": [{"name": "runx", "command": "run", "options": [{"name": "image", "default": "a=b"}],
                "prependArgs": ["x"], "appendArgs": ["--", "sleep"]}],
            "credentialPluginPolicy": "Allowlist",
            "credentialPluginAllowlist": [{"command": "a"}, {"command": "b"}],
        });
        assert_eq!(all, expected);
        set(&mut all, "--section credentialplugin --policy DenyAll").expect("set");
        assert_eq!(all.get("credentialPluginAllowlist"), None);
    }

    #[test]
    fn flags_that_do_not_fit_are_refused() {
        let mut all = json!({"defaults": [{"command": "get"}]});
        for (flags, expected) in [
            ("--section x --command get", "--section must be"),
            ("--section aliases --command get", "--name is required when --section=aliases"),
            ("--section defaults --name a --command get", "--name should not be specified"),
            ("--section defaults --command get --appendarg a", "only valid for --section=aliases"),
            ("--section defaults", "--command is required"),
            ("--section defaults --command get", "already exist, use --overwrite to replace"),
            ("--section defaults --command run --option a", "expected flag=value"),
            ("--section credentialplugin", "--policy is required"),
            ("--section credentialplugin --policy No", "got: No"),
            ("--section credentialplugin --policy Allowlist", "--allowlist-entry is required"),
            ("--section credentialplugin --policy DenyAll --allowlist-entry command=a", "may only be used"),
            (
                "--section credentialplugin --policy Allowlist --allowlist-entry name=a,b",
                "use \"command\" instead, improperly",
            ),
        ] {
            let error = set(&mut all, flags).expect_err(flags);
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
