//! `set env`: variables of containers, given, taken from a config map or a
//! secret, removed, or listed.

use api::json::Fields as _;
use base64::Engine as _;
use clap::Args;
use serde_json::{Value, json};

use super::{Targets, containers, spec_of, split};
use crate::changes;
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_info::Info;
use crate::{printers, resource_builder};

#[derive(Args)]
pub(super) struct Env {
    /// TYPE NAME, or TYPE/NAME, and KEY=VALUE, KEY-, or - for standard input
    words: Vec<String>,
    #[command(flatten)]
    targets: Targets,
    /// Containers to change; * is a wildcard
    #[arg(short = 'c', long, default_value = "*", value_name = "PATTERN")]
    containers: String,
    /// Environment variable to set
    #[arg(short = 'e', long, value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// ConfigMap or Secret whose keys become variables
    #[arg(long, default_value = "", value_name = "TYPE/NAME")]
    from: String,
    /// With --from: import only these keys
    #[arg(long, value_delimiter = ',', value_name = "KEY")]
    keys: Vec<String>,
    /// Prefix for variable names
    #[arg(long, default_value = "")]
    prefix: String,
    /// List the variables
    #[arg(long)]
    list: bool,
    /// With --list: show the values of ConfigMap, Secret and field references
    #[arg(long)]
    resolve: bool,
    /// Replace existing values
    #[arg(long, default_value_t = true, default_missing_value = "true")]
    overwrite: bool,
}

/// One change of an environment.
#[derive(Clone, Debug, PartialEq)]
enum Change {
    Set(String, Value),
    Remove(String),
}

impl Env {
    pub(super) async fn run(self, kube: &Kube) -> Result<(), Error> {
        let is_change = |word: &str| word.contains('=') || word == "-" || word.ends_with('-');
        let (words, mut rest) = split(&self.words, is_change);
        rest.extend(self.env.iter().cloned());
        if rest.iter().any(|word| word == "-") && self.targets.files.filenames.iter().any(|name| name == "-")
        {
            return Err(Error::message("standard input cannot be used for multiple arguments"));
        }
        let mut wanted = read(&rest)?;
        for change in &mut wanted {
            if let Change::Set(name, _) = change {
                name.insert_str(0, &self.prefix);
            }
        }
        if !self.from.is_empty() {
            wanted.extend(self.referred(kube).await?);
        }
        let infos = self.targets.infos(kube, &words).await?;
        if self.list {
            return self.print(kube, &infos).await;
        }
        changes::change_each(kube, &infos, &self.targets.how(), |object, info| {
            let spec = spec_of(object, info)?;
            let before = spec.clone();
            let meant = containers(spec, &["containers", "initContainers"], &self.containers);
            if meant.is_empty() {
                eprintln!(
                    "warning: {}/{} does not have any containers matching {:?}",
                    info.resource.plural, info.name, self.containers
                );
            }
            for container in meant {
                apply(container, &wanted, self.overwrite).map_err(Error::message)?;
            }
            Ok((before != *spec).then(|| "env updated".to_owned()))
        })
        .await
    }

    /// The variables that refer to the keys of a config map or secret.
    async fn referred(&self, kube: &Kube) -> Result<Vec<Change>, Error> {
        let discovery = kube.discovery().await?;
        let wanted = resource_builder::parse_args(discovery, std::slice::from_ref(&self.from))?.remove(0);
        let field = match wanted.resource.kind.as_str() {
            "ConfigMap" => "configMapKeyRef",
            "Secret" => "secretKeyRef",
            other => {
                return Err(Error::message(format!("unsupported resource specified in --from: {other}")));
            }
        };
        let name = wanted.name.unwrap_or_default();
        let object = kube.get(wanted.resource.target(&kube.namespace()?, &name)).await?.into_value();
        let keys = object["data"].as_object().into_iter().flatten().map(|(key, _)| key);
        let chosen = keys.filter(|key| self.keys.is_empty() || self.keys.contains(key));
        Ok(chosen
            .map(|key| {
                let value = json!({"valueFrom": {field: {"name": name, "key": key}}});
                Change::Set(format!("{}{}", self.prefix, variable(key)), value)
            })
            .collect())
    }

    async fn print(&self, kube: &Kube, infos: &[Info]) -> Result<(), Error> {
        for info in infos {
            let mut object = self.targets.how().current(kube, info).await?.into_value();
            let owner = object.clone();
            let spec = spec_of(&mut object, info)?;
            for container in containers(spec, &["containers", "initContainers"], &self.containers) {
                let name = container["name"].as_str().unwrap_or_default();
                printers::line(format!("# {} {}, container {name}", info.resource.kind, info.name))?;
                for one in container["env"].as_array().into_iter().flatten() {
                    let value = if self.resolve {
                        kube.defer(resolve(kube, &owner, container, &one["valueFrom"]).await).flatten()
                    } else {
                        None
                    };
                    printers::line(
                        value.map_or_else(|| shown(one), |value| format!("{}={value}", one.text("name"))),
                    )?;
                }
            }
        }
        Ok(())
    }
}

/// A key as a variable's name.
fn variable(key: &str) -> String {
    key.chars()
        .map(|c| if c.is_ascii_alphanumeric() || c == '_' { c.to_ascii_uppercase() } else { '_' })
        .collect()
}

fn read(words: &[String]) -> Result<Vec<Change>, Error> {
    let mut changes = Vec::new();
    let mut set = |text: &str| match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => {
            changes.push(Change::Set(key.to_owned(), json!({"value": value})));
            Ok(())
        }
        _ => Err(Error::message(format!("invalid parameter syntax {text}"))),
    };
    let mut removed = Vec::new();
    for word in words {
        if word == "-" {
            let text = crate::input::read_text("-")?;
            for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
            {
                set(line)?;
            }
        } else if word.contains('=') {
            set(word)?;
        } else if let Some(key) = word.strip_suffix('-') {
            removed.push(Change::Remove(key.to_owned()));
        } else {
            return Err(Error::message(format!("unknown environment change {word:?}")));
        }
    }
    changes.extend(removed);
    Ok(changes)
}

fn apply(container: &mut Value, changes: &[Change], overwrite: bool) -> Result<(), String> {
    let mut env = container["env"].as_array().cloned().unwrap_or_default();
    for change in changes {
        match change {
            Change::Remove(name) => env.retain(|one| one["name"] != **name),
            Change::Set(name, value) => {
                let mut entry = value.clone();
                entry["name"] = name.clone().into();
                match env.iter_mut().find(|one| one["name"] == **name) {
                    Some(_) if !overwrite => {
                        return Err(format!("'{name}' already has a value, and --overwrite is false"));
                    }
                    Some(known) => *known = entry,
                    None => env.push(entry),
                }
            }
        }
    }
    if let Some(container) = container.as_object_mut() {
        if env.is_empty() {
            container.remove("env");
        } else {
            container.insert("env".into(), env.into());
        }
    }
    Ok(())
}

/// A variable as a line of `--list`.
fn shown(one: &Value) -> String {
    let name = one["name"].as_str().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let from = &one["valueFrom"];
    let reference = if let Some(field) = from.get("fieldRef") {
        format!("field path {}", text(&field["fieldPath"]))
    } else if let Some(resource) = from.get("resourceFieldRef") {
        format!("resource field {}", text(&resource["resource"]))
    } else if let Some(key) = from.get("configMapKeyRef") {
        format!("configmap {}, key {}", text(&key["name"]), text(&key["key"]))
    } else if let Some(key) = from.get("secretKeyRef") {
        format!("secret {}, key {}", text(&key["name"]), text(&key["key"]))
    } else {
        return format!("{name}={}", text(&one["value"]));
    };
    format!("# {name} from {reference}")
}

/// The value behind a `valueFrom`, unless it is known only once a Pod runs.
async fn resolve(
    kube: &Kube,
    owner: &Value,
    container: &Value,
    source: &Value,
) -> Result<Option<String>, Error> {
    for (field, kind) in [("configMapKeyRef", "ConfigMap"), ("secretKeyRef", "Secret")] {
        let Some(reference) = source.get(field) else { continue };
        let (name, key) = (reference.text("name"), reference.text("key"));
        let object = kube
            .get(
                kube.discovery()
                    .await?
                    .of_kind("v1", kind)?
                    .target(owner["metadata"].text("namespace"), name),
            )
            .await?;
        let value = object
            .at(&["data", key])
            .and_then(Value::as_str)
            .ok_or_else(|| Error::message(format!("key {key} not found in {kind} {name}")))?;
        let decoded = base64::prelude::BASE64_STANDARD.decode(value).ok().filter(|_| kind == "Secret");
        return Ok(Some(
            String::from_utf8_lossy(decoded.as_deref().unwrap_or(value.as_bytes())).into_owned(),
        ));
    }
    if let Some(reference) = source.get("resourceFieldRef") {
        let (list, name) = reference.text("resource").split_once('.').unwrap_or_default();
        return Ok(Some(
            crate::pods::resource_field_value(
                container["resources"][list].text(name),
                reference.text("divisor"),
            )
            .to_string(),
        ));
    }
    let Some(reference) = source.get("fieldRef") else { return Ok(None) };
    Ok(api::jsonpath::Template::parse(reference.text("fieldPath"))?
        .values(owner)
        .pop()
        .map(api::jsonpath::plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_changed() {
        let words: Vec<String> = ["A=1", "B-", "C=x=y"].map(str::to_owned).into();
        let changes = read(&words).expect("reads");
        let mut container = json!({"env": [{"name": "A", "value": "0"}, {"name": "B", "value": "0"}]});
        apply(&mut container, &changes, true).expect("applies");
        assert_eq!(container["env"], json!([{"name": "A", "value": "1"}, {"name": "C", "value": "x=y"}]));
        assert!(apply(&mut container, &changes, false).is_err());
        apply(&mut container, &[Change::Remove("A".into()), Change::Remove("C".into())], true)
            .expect("applies");
        assert_eq!(container, json!({}));
        assert!(read(&["=x".to_owned()]).is_err());
        assert_eq!(variable("tls.crt"), "TLS_CRT");
    }

    #[test]
    fn variables_are_listed() {
        assert_eq!(shown(&json!({"name": "A", "value": "1"})), "A=1");
        assert_eq!(
            shown(&json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}})),
            "# A from secret s, key k"
        );
    }
}
