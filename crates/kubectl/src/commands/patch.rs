//! `patch`: sends a patch as it is, or applies it to an object in a file.

use api::Object;
use clap::{Args, ValueEnum};
use client::Patch;
use serde_json::Value;

use super::Verb;
use crate::changes::{DryRun, WriteFlags};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_builder::{self, Files, Selection};

#[derive(Clone, Copy, ValueEnum)]
enum Kind {
    Json,
    Merge,
    Strategic,
}

#[derive(Args)]
pub(crate) struct PatchVerb {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// The patch, JSON or YAML
    #[arg(short = 'p', long, default_value = "")]
    patch: String,
    /// A file with the patch
    #[arg(long)]
    patch_file: Option<String>,
    /// The patch's format
    #[arg(long = "type", value_enum, default_value = "strategic")]
    kind: Kind,
    /// Patch the objects in the files, and ask no server
    #[arg(long)]
    local: bool,
    /// The subresource to patch
    #[arg(long, default_value = "")]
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
            Some(path) => std::fs::read_to_string(path)
                .map_err(|error| Error::message(format!("unable to read patch file: {error}")))?,
            None if self.patch.is_empty() => {
                return Err(Error::message(
                    "must specify --patch or --patch-file containing the contents of the patch",
                ));
            }
            None => self.patch.clone(),
        };
        let body = api::yaml::parse(&text)
            .map_err(|error| Error::message(format!("unable to parse {text:?}: {error}")))?;
        let patch = match self.kind {
            Kind::Json => Patch::Json(body),
            Kind::Merge => Patch::Merge(body),
            Kind::Strategic => Patch::Strategic(body),
        };
        if self.local {
            return self.change_files(&patch).await;
        }
        let dry_run = self.how.dry_run()?;
        // How lists are merged is the server's knowledge: a try by the client is one by the server.
        let options = client::WriteOptions { dry_run: dry_run != DryRun::None, ..dry_run.options() };
        let selection = Selection::new(&self.words, &self.files);
        for info in resource_builder::resolve(kube, &selection).await? {
            let before = kube.get(info.target()).await?;
            let target = client::Target { subresource: self.subresource.clone(), ..info.target() };
            let after = kube.patch(target, &patch, &options).await?;
            let same = match dry_run {
                DryRun::None => before.resource_version() == after.resource_version(),
                DryRun::Client | DryRun::Server => crate::changes::is_unchanged(&before, &after),
            };
            self.how.report(&info.label(), after, if same { "patched (no change)" } else { "patched" })?;
        }
        Ok(())
    }
}

impl PatchVerb {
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

/// An object with a patch, as a server would make it.
fn patched(object: &Object, patch: &Patch) -> Result<Object, Error> {
    let mut value = object.clone().into_value();
    let outcome = match patch {
        Patch::Json(operations) => api::patch::json_patch(&mut value, operations.to_string().as_bytes()),
        Patch::Merge(patch) | Patch::Apply(patch) => {
            api::patch::merge_patch(&mut value, patch.clone());
            Ok(())
        }
        Patch::Strategic(patch) => {
            let Some((schema, id)) = kustomize::shape(object.api_version(), object.kind()) else {
                return Err(Error::message(format!(
                    "strategic merge patch is not supported for {}, Kind={} locally, try --type merge",
                    object.api_version(),
                    object.kind()
                )));
            };
            match (&mut value, patch.clone()) {
                (Value::Object(object), Value::Object(patch)) => {
                    api::patch::strategic_merge(&schema, id, object, patch)
                }
                _ => return Err(Error::message("the patch is no map")),
            }
        }
    };
    outcome.map_err(|error| Error::message(error.to_string()))?;
    Object::from_value(value).map_err(|error| Error::message(error.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_are_patched_as_a_server_would() {
        let web = json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "finalizers": ["a"]},
            "spec": {"template": {"spec": {
                "containers": [{"name": "a", "image": "a:1", "args": ["x"]}],
                "resourceClaims": [{"name": "r"}]}}}});
        let after = |patch: Patch| {
            let object = Object::from_value(web.clone()).expect("an object");
            patched(&object, &patch).map(Object::into_value).map_err(|error| error.to_string())
        };
        let pod = |containers: Value| json!({"spec": {"template": {"spec": containers}}});
        let merged = after(Patch::Strategic(pod(json!({
            "containers": [{"name": "a", "image": "a:2"}, {"name": "b"}], "resourceClaims": [{"name": "s"}]
        }))))
        .expect("patched");
        assert_eq!(
            merged["spec"]["template"]["spec"],
            json!({"containers": [{"name": "a", "image": "a:2", "args": ["x"]}, {"name": "b"}],
                "resourceClaims": [{"name": "s"}, {"name": "r"}]})
        );
        let finalizers =
            after(Patch::Strategic(json!({"metadata": {"finalizers": ["b"]}}))).expect("patched");
        assert_eq!(finalizers["metadata"]["finalizers"], json!(["b", "a"]));
        let replaced = after(Patch::Merge(pod(json!({"containers": [{"name": "b"}]})))).expect("patched");
        assert_eq!(replaced["spec"]["template"]["spec"]["containers"], json!([{"name": "b"}]));
        let operation = json!([{"op": "replace", "path": "/metadata/name", "value": "x"}]);
        assert_eq!(after(Patch::Json(operation)).expect("patched")["metadata"]["name"], "x");
    }

    #[test]
    fn lists_of_unknown_kinds_are_not_merged() {
        let object =
            Object::from_value(json!({"apiVersion": "example.com/v1", "kind": "A"})).expect("an object");
        let error = patched(&object, &Patch::Strategic(json!({"a": 1}))).expect_err("unknown");
        assert!(error.to_string().ends_with("try --type merge"));
    }
}
