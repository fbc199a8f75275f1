//! `patch`: sends a patch as it is, or applies it to an object in a file.

use clap::Args;
use client::Patch;

use super::Verb;
use crate::changes::{DryRun, WriteFlags};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::local_patch::{PatchType, patched};
use crate::resource_builder::{self, Selection};
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct PatchVerb {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// The patch, JSON or YAML
    #[arg(short = 'p', long, default_value = "")]
    patch: String,
    /// File that contains the patch
    #[arg(long, value_name = "FILE")]
    patch_file: Option<String>,
    /// Patch type: strategic, merge or json
    #[arg(long = "type", value_enum, default_value = "strategic", value_name = "TYPE")]
    kind: PatchType,
    /// Work on the manifests from -f, without contacting the server
    #[arg(long)]
    local: bool,
    /// Subresource to use, such as status or scale
    #[arg(long, default_value = "", value_name = "NAME")]
    subresource: String,
    #[command(flatten)]
    how: WriteFlags,
}

impl Verb for PatchVerb {
    async fn run(mut self, kube: &Kube) -> Result<(), Error> {
        self.how.is_local = self.local;
        let text = match &self.patch_file {
            Some(_) if !self.patch.is_empty() => {
                return Err(Error::message("cannot specify --patch and --patch-file together"));
            }
            Some(path) => api::yaml::read_text(path)
                .map_err(|error| Error::message(format!("unable to read patch file: {error}")))?,
            None if self.patch.is_empty() => {
                return Err(Error::message(
                    "must specify --patch or --patch-file containing the contents of the patch",
                ));
            }
            None => self.patch.clone(),
        };
        let patch = self.kind.parse(&text)?;
        if self.local {
            return self.change_files(&patch).await;
        }
        let dry_run = self.how.dry_run()?;
        for info in resource_builder::resolve(kube, &Selection::new(&self.words, &self.files)).await? {
            kube.defer(self.patch_object(kube, &info, &patch, dry_run).await);
        }
        Ok(())
    }
}

impl PatchVerb {
    async fn patch_object(
        &self,
        kube: &Kube,
        info: &Info,
        patch: &Patch,
        dry_run: DryRun,
    ) -> Result<(), Error> {
        let target = client::Target { subresource: self.subresource.clone(), ..info.target() };
        let before = kube.get(target.clone()).await?;
        let after = if dry_run == DryRun::Client {
            patched(&before, patch)?
        } else {
            match kube.patch(target, patch, &dry_run.options()).await {
                Err(error) if error.is(api::Reason::UnsupportedMediaType) => {
                    return Err(Error::message(format!(
                        "application/strategic-merge-patch+json is not supported by {}, Kind={}: {}",
                        info.resource.api_version(),
                        info.resource.kind,
                        error.text()
                    )));
                }
                result => result?,
            }
        };
        self.how.record(kube, info).await?;
        let outcome =
            if crate::changes::is_unchanged(&before, &after) { "patched (no change)" } else { "patched" };
        self.how.report(&crate::printers::name_of(&after.clone().into_value()), after, outcome)
    }

    async fn change_files(&self, patch: &Patch) -> Result<(), Error> {
        self.how.is_client_side()?;
        for info in resource_builder::from_local_files(&self.words, &self.files).await? {
            let before = info.object.clone().unwrap_or_default();
            let after = patched(&before, patch)?;
            let done = if before == after { "patched (no change)" } else { "patched" };
            self.how.report(&info.label(), after, done)?;
        }
        Ok(())
    }
}
