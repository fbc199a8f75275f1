//! `kuberc`: shows and changes the file with the user's preferences.

mod set;

use std::io::ErrorKind;
use std::path::Path;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::kuberc;
use crate::printers::{self};
use api::yaml;

#[derive(Args)]
pub(crate) struct Kuberc {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Print the preferences file
    View(View),
    /// Set flag defaults, an alias or the credential plugin policy
    Set(set::Set),
}

#[derive(Args)]
struct View {
    /// Output format: json, yaml, kyaml, name, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "yaml", value_name = "FORMAT")]
    output: String,
    #[command(flatten)]
    style: crate::printers::Style,
}

impl Verb for Kuberc {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let Some((path, _)) = kuberc::file(kube.config_flags.kuberc.as_deref())? else {
            return Err(Error::message("KUBERC is disabled via KUBERC=off environment variable"));
        };
        match self.action {
            Action::View(view) => view.run(&path),
            Action::Set(set) => {
                set.check()?;
                let mut preferences = read(&path)?.unwrap_or_else(empty);
                set.change(&mut preferences)?;
                save(&path, &preferences)
            }
        }
    }
}

impl View {
    fn run(&self, path: &Path) -> Result<(), Error> {
        let format = self.style.format(&self.output)?;
        let Some(mut preferences) = read(path)? else {
            return offer(path);
        };
        for section in ["aliases", "defaults"] {
            if preferences[section].is_null() {
                preferences[section] = json!([]);
            }
        }
        printers::write(&format.print(&preferences, true)?)
    }
}

/// Makes a file with what is recommended, if the user wants it.
fn offer(path: &Path) -> Result<(), Error> {
    printers::write(&format!(
        "kuberc file not found at {}\nWould you like to generate a default kuberc file with recommended options? (y/N): ",
        path.display()
    ))?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    if !answer.trim().eq_ignore_ascii_case("y") {
        return Ok(());
    }
    let mut preferences = empty();
    preferences["defaults"] = json!([
        {"command": "apply", "options": [{"name": "server-side", "default": "true"}]},
        {"command": "delete", "options": [{"name": "interactive", "default": "true"}]},
    ]);
    save(path, &preferences)
}

fn empty() -> Value {
    json!({"apiVersion": "kubectl.config.k8s.io/v1beta1", "kind": "Preference", "aliases": [], "defaults": []})
}

/// A file's preferences, as they are; `None` if there is no file.
fn read(path: &Path) -> Result<Option<Value>, Error> {
    let text = match api::yaml::read_text(path) {
        Ok(text) if text.trim().is_empty() => return Ok(Some(empty())),
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::message(format!("error reading kuberc file: {error}"))),
    };
    match api::yaml::parse(&text) {
        Ok(value) if value.is_object() => Ok(Some(value)),
        Ok(_) => Err(Error::message("error parsing kuberc file: expected a YAML mapping")),
        Err(error) => Err(Error::message(format!("error parsing kuberc file: {}", api::text::chain(&error)))),
    }
}

fn save(path: &Path, preferences: &Value) -> Result<(), Error> {
    write(path, preferences)?;
    printers::line(format!("Updated {}", path.display()))
}

fn write(path: &Path, preferences: &Value) -> Result<(), Error> {
    let failed = |error| Error::message(format!("failed to write kuberc file: {error}"));
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(failed)?;
    }
    std::fs::write(path, yaml::to_string(preferences)).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_written_and_read_back() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("deep/kuberc");
        assert_eq!(read(&path).expect("no file"), None);
        write(&path, &empty()).expect("written");
        assert_eq!(read(&path).expect("read"), Some(empty()));
        std::fs::write(&path, "- a").expect("written");
        assert!(read(&path).is_err());
        std::fs::write(&path, "").expect("written");
        assert_eq!(read(&path).expect("nothing is said"), Some(empty()));
    }
}
