//! `edit`: an object in an editor, again and again until the server takes it.

use api::Object;
use clap::Args;
use client::Target;

use super::Verb;
use crate::changes;
use crate::editor::{HEADER, Results, Session, is_json};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Edit {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// Output format: json or yaml
    #[arg(short = 'o', long, default_value = "yaml", value_name = "FORMAT")]
    output: String,
    /// Print the patch that was sent
    #[arg(long)]
    output_patch: bool,
    /// Subresource to use, such as status or scale
    #[arg(long, default_value = "", value_name = "NAME")]
    subresource: String,
    /// Store the object in its last-applied-configuration annotation
    #[arg(long)]
    save_config: bool,
    /// Record the command line in the kubernetes.io/change-cause annotation (deprecated)
    #[arg(long, hide = true)]
    record: bool,
    #[command(flatten)]
    validate: changes::ValidateFlag,
    #[command(flatten)]
    editor: crate::editor::EditorFlags,
    #[command(flatten)]
    style: crate::printers::Style,
}

impl Verb for Edit {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let is_json = is_json(&self.output)?;
        let infos = self.infos(kube).await?;
        kube.check_deferred()?;
        if infos.is_empty() {
            return Err(Error::message("edit cancelled, no objects found"));
        }
        let session = Session { infos: &infos, is_json, header: HEADER, flags: self.editor };
        session.run(async |objects| self.send(kube, &infos, &objects).await).await
    }
}

impl Edit {
    async fn infos(&self, kube: &Kube) -> Result<Vec<Info>, Error> {
        let selection = Selection { all: true, ..Selection::new(&self.words, &self.files) };
        let mut infos = resource_builder::resolve(kube, &selection).await?;
        for info in &mut infos {
            let target = Target { subresource: self.subresource.clone(), ..info.target() };
            let mut object = kube.get(target).await?;
            object.remove_at(&["metadata", "managedFields"]);
            info.object = Some(object);
        }
        Ok(infos)
    }

    /// Sends what is new in each object.
    async fn send(&self, kube: &Kube, infos: &[Info], objects: &[Object]) -> Result<Results, Error> {
        let mut results = Results::default();
        for after in objects {
            let same = |info: &&Info| {
                info.object.as_ref().is_some_and(|before| {
                    before.uid() == after.uid()
                        && before.name() == after.name()
                        && before.kind() == after.kind()
                })
            };
            let Some(info) = infos.iter().find(same) else {
                return Err(Error::message("At least one of apiVersion, kind and name was changed"));
            };
            let before = info.object.clone().unwrap_or_default();
            if before.namespace() != after.namespace() {
                return Err(Error::message(format!(
                    "the namespace from the provided object {:?} does not match the namespace {:?}",
                    after.namespace(),
                    before.namespace()
                )));
            }
            let mut after = if self.save_config { changes::annotated(after) } else { after.clone() };
            if after != before {
                changes::record(kube, &mut after);
            }
            let patch = changes::between(kube, &info.resource, &before, &after).await?;
            if changes::is_empty(&patch) {
                printers::line(format!("{} skipped", info.label()))?;
                continue;
            }
            if self.output_patch {
                let (client::Patch::Merge(body) | client::Patch::Strategic(body)) = &patch else { continue };
                printers::line(format!("Patch: {body}"))?;
            }
            let target = Target { subresource: self.subresource.clone(), ..info.target() };
            match kube.patch(target, &patch, &self.validate.options(changes::DryRun::None)?).await {
                Ok(_) => printers::line(format!("{} edited", info.label()))?,
                Err(Error::Server { status, .. }) => results.add(info, &status),
                Err(error) => return Err(error),
            }
        }
        Ok(results)
    }
}
