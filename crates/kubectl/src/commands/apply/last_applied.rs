//! Commands for the last-applied-configuration annotation.

use api::Object;
use clap::Args;
use client::Patch;
use serde_json::{Value, json};

use crate::changes::{DryRun, WriteFlags, annotated};
use crate::editor::{Results, Session, is_json};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;
use crate::three_way::LAST_APPLIED;
use api::yaml;

#[derive(Args)]
pub(super) struct View {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
    /// Select every object of the given types
    #[arg(long)]
    all: bool,
    /// Output format: json or yaml
    #[arg(short = 'o', long, default_value = "yaml", value_name = "FORMAT")]
    output: String,
}

impl View {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let selection =
            Selection { labels: &self.selector, all: self.all, ..Selection::new(&self.words, &self.files) };
        for info in resource_builder::resolve(kube, &selection).await? {
            let object = kube.get(info.target()).await?;
            let Some(text) = object.annotation(LAST_APPLIED) else {
                return Err(Error::message(format!(
                    "no last-applied-configuration annotation found on resource: {}",
                    info.name
                )));
            };
            let applied: Value = serde_json::from_str(text)?;
            printers::write(&match self.output.as_str() {
                "yaml" => yaml::to_string(&applied),
                "json" => printers::json_text(&applied)?,
                other => {
                    return Err(Error::message(format!(
                        "Unexpected -o output mode: {other}, the flag 'output' must be one of yaml|json"
                    )));
                }
            })?;
        }
        Ok(())
    }
}

/// What the user reads above what they edit.
const HEADER: &str = "\
# Please edit the 'last-applied-configuration' annotations below.
# Lines beginning with a '#' will be ignored, and an empty file will abort the edit.
#
";

#[derive(Args)]
pub(super) struct Edit {
    #[command(flatten)]
    validate: crate::changes::ValidateFlag,
    #[command(flatten)]
    editor: crate::editor::EditorFlags,
    #[command(flatten)]
    style: crate::printers::Style,
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Output format: json or yaml
    #[arg(short = 'o', long, default_value = "yaml", value_name = "FORMAT")]
    output: String,
}

impl Edit {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let is_json = is_json(&self.output)?;
        let selection = Selection { all: true, ..Selection::new(&self.words, &self.files) };
        let mut infos = Vec::new();
        for info in resource_builder::resolve(kube, &selection).await? {
            if let Some(text) = kube.get(info.target()).await?.annotation(LAST_APPLIED) {
                let applied = Object::from_slice(text.as_bytes())?;
                infos.push(Info { object: Some(applied), ..info });
            }
        }
        if infos.is_empty() {
            return Err(Error::message(
                "no last-applied-configuration annotation found on resources, to create the annotation, use command \
                 `kubectl apply set-last-applied --create-annotation`",
            ));
        }
        let session = Session { infos: &infos, is_json, header: HEADER, flags: self.editor };
        session.run(async |objects| note(kube, &infos, objects).await).await
    }
}

/// Notes what was edited; of each object only the annotation changes.
async fn note(kube: &Kube, infos: &[Info], objects: Vec<Object>) -> Result<Results, Error> {
    for after in objects {
        let is_same = |before: &Object| {
            (before.kind(), before.name(), before.namespace())
                == (after.kind(), after.name(), after.namespace())
        };
        let Some(info) = infos.iter().find(|info| info.object.as_ref().is_some_and(is_same)) else {
            return Err(Error::message("At least one of kind, name and namespace was changed"));
        };
        if info.object.as_ref() == Some(&after) {
            printers::line(format!("{} skipped", info.label()))?;
            continue;
        }
        kube.patch(
            info.target(),
            &patch(&annotated(&after)),
            &crate::connection::transport::WriteOptions::default(),
        )
        .await?;
        printers::line(format!("{} edited", info.label()))?;
    }
    Ok(Results::default())
}

/// The patch that gives an object another's annotation.
fn patch(noted: &Object) -> Patch {
    let text = noted.annotation(LAST_APPLIED).unwrap_or_default();
    Patch::Merge(json!({"metadata": {"annotations": {LAST_APPLIED: text}}}))
}

#[derive(Args)]
pub(super) struct Set {
    #[command(flatten)]
    files: Files,
    /// Add the annotation if it is missing
    #[arg(long)]
    create_annotation: bool,
    #[command(flatten)]
    how: WriteFlags,
}

impl Set {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let mut changed = Vec::new();
        // All are looked at before the first is changed.
        for info in resource_builder::from_files(kube, &self.files).await? {
            let noted = annotated(info.object.as_ref().unwrap_or(&Object::default()));
            let text = noted.annotation(LAST_APPLIED).unwrap_or_default();
            let before = kube.get(info.target()).await?;
            match before.annotation(LAST_APPLIED) {
                None if !self.create_annotation => {
                    return Err(Error::message(format!(
                        "no last-applied-configuration annotation found on resource: {}, to create the annotation, run \
                         the command with --create-annotation",
                        info.name
                    )));
                }
                Some(old) if old.trim_end() == text.trim_end() => {
                    printers::line(format!("set-last-applied {}: no changes required.", info.name))?;
                }
                _ => changed.push((info, patch(&noted), before)),
            }
        }
        let dry_run = self.how.dry_run()?;
        for (info, patch, before) in changed {
            let after = if dry_run == DryRun::Client {
                before
            } else {
                kube.patch(info.target(), &patch, &dry_run.options()).await?
            };
            self.how.report(&info.label(), after, "configured")?;
        }
        Ok(())
    }
}
