//! Shared by commands that write: dry runs, field validation, reporting and patch calculation.

use crate::connection::transport::WriteOptions;
use api::Object;
use clap::Args;
use client::Patch;
use serde_json::{Value, json};
use wire::objects::FieldValidation;

use crate::connection::discovery::Resource;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::{self, Style};
use crate::resource_info::Info;
use crate::three_way::{self, LAST_APPLIED};

pub(crate) const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// The value of `--dry-run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DryRun {
    None,
    Client,
    Server,
}

impl DryRun {
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        match text {
            "" | "none" | "false" => Ok(Self::None),
            "client" => Ok(Self::Client),
            "server" => Ok(Self::Server),
            "unchanged" | "true" => {
                static WARNING: std::sync::Once = std::sync::Once::new();
                WARNING.call_once(|| {
                    eprintln!("Warning: --dry-run is deprecated and can be replaced with --dry-run=client.")
                });
                Ok(Self::Client)
            }
            other => Err(Error::message(format!(
                "Invalid dry-run value ({other}). Must be \"none\", \"server\", or \"client\"."
            ))),
        }
    }

    /// What is said after the verb.
    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Client => " (dry run)",
            Self::Server => " (server dry run)",
        }
    }

    pub(crate) fn options(self) -> WriteOptions {
        WriteOptions { dry_run: self == Self::Server, ..WriteOptions::default() }
    }
}

#[derive(Args, Clone, Default)]
pub(crate) struct ValidateFlag {
    /// Handling of unknown fields: strict rejects them, warn and ignore drop them
    #[arg(long, value_name = "MODE", default_value = "strict", num_args = 0..=1, require_equals = true, default_missing_value = "strict")]
    validate: String,
}

impl ValidateFlag {
    pub(crate) fn options(&self, dry_run: DryRun) -> Result<WriteOptions, Error> {
        let validation = match self.validate.as_str() {
            "strict" | "true" => FieldValidation::Strict,
            "warn" => FieldValidation::Warn,
            "ignore" | "false" => FieldValidation::Ignore,
            other => {
                return Err(Error::message(format!(
                    "invalid - validate option {other:?}; must be one of: strict (or true), warn, ignore (or false)"
                )));
            }
        };
        Ok(WriteOptions { validation, ..dry_run.options() })
    }
}

#[derive(Args, Clone, Default)]
pub(crate) struct WriteFlags {
    /// Persist nothing: client only prints, server also runs admission and validation
    #[arg(long, default_value = "none", num_args = 0..=1, require_equals = true, default_missing_value = "unchanged", value_name = "MODE")]
    pub(crate) dry_run: String,
    /// Output format: json, yaml, kyaml, name, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    pub(crate) output: String,
    #[command(flatten)]
    pub(crate) style: Style,
    #[command(flatten)]
    pub(crate) validate: ValidateFlag,
    /// Record the command line in the kubernetes.io/change-cause annotation (deprecated)
    #[arg(long, hide = true)]
    pub(crate) record: bool,
    /// Store the object in its last-applied-configuration annotation
    #[arg(long)]
    pub(crate) save_config: bool,
    /// No server is asked: the object in the file is changed, and printed.
    #[arg(skip)]
    pub(crate) is_local: bool,
    /// The resourceVersion that a changed object must have; empty for any.
    #[arg(skip)]
    pub(crate) required_version: String,
}

impl WriteFlags {
    /// Also checks `-o`, because every write asks for this first.
    pub(crate) fn dry_run(&self) -> Result<DryRun, Error> {
        self.style.check(&self.output)?;
        DryRun::parse(&self.dry_run)
    }

    /// An object as it is now: the server's, or the file's.
    pub(crate) async fn current(&self, kube: &Kube, info: &Info) -> Result<Object, Error> {
        match &info.object {
            Some(object) if self.is_local => Ok(object.clone()),
            _ => kube.get(info.target()).await,
        }
    }

    /// Whether nothing is written anywhere.
    pub(crate) fn is_client_side(&self) -> Result<bool, Error> {
        let dry_run = self.dry_run()?;
        if self.is_local && dry_run == DryRun::Server {
            return Err(Error::message(
                "cannot specify --local and --dry-run=server - did you mean --dry-run=client?",
            ));
        }
        Ok(self.is_local || dry_run == DryRun::Client)
    }

    /// Says what was done to an object, or prints it in the format.
    pub(crate) fn report(&self, label: &str, object: Object, done: &str) -> Result<(), Error> {
        let format = self.style.format(&self.output)?;
        if format.is_table() {
            printers::line(format!("{label} {done}{}", self.dry_run()?.suffix()))
        } else {
            self.style.print(&format, object.into_value(), true)
        }
    }

    /// Changes an object to what it is to become, and gives what it became.
    pub(crate) async fn change(
        &self,
        kube: &Kube,
        info: &Info,
        before: &Object,
        mut after: Object,
    ) -> Result<Object, Error> {
        record(kube, &mut after);
        if self.is_client_side()? {
            return Ok(after);
        }
        let patch = between(kube, &info.resource, before, &after).await?;
        let patch = with_precondition(patch, &self.required_version);
        kube.patch(info.target(), &patch, &self.dry_run()?.options()).await
    }

    /// Creates an object, and gives what was made.
    pub(crate) async fn create(&self, kube: &Kube, info: &Info) -> Result<Object, Error> {
        let mut object = info.object.clone().unwrap_or_default();
        record(kube, &mut object);
        if self.save_config {
            object = annotated(&object);
        }
        if self.dry_run()? == DryRun::Client {
            return Ok(object);
        }
        let target = info.resource.target(&info.namespace, "");
        kube.create(target, &object, &self.options()?).await
    }

    pub(crate) fn options(&self) -> Result<WriteOptions, Error> {
        self.validate.options(self.dry_run()?)
    }

    /// Implements `--record` with a patch of its own.
    pub(crate) async fn record(&self, kube: &Kube, info: &Info) -> Result<(), Error> {
        if self.record && !self.is_client_side()? {
            let patch = json!({"metadata": {"annotations": {CHANGE_CAUSE: kube.request_flags.change_cause}}});
            kube.patch(info.target(), &Patch::Merge(patch), &self.dry_run()?.options()).await?;
        }
        Ok(())
    }
}

/// Implements `--record` on an object that is about to be written.
pub(crate) fn record(kube: &Kube, object: &mut Object) {
    if let Some(cause) = &kube.request_flags.change_cause {
        object.set_at(&["metadata", "annotations", CHANGE_CAUSE], cause.as_str());
    }
}

/// Changes each of some objects, and says so in the word that the change
/// gives; `None` leaves an object alone.
pub(crate) async fn change_each(
    kube: &Kube,
    infos: &[Info],
    how: &WriteFlags,
    mut change: impl FnMut(&mut Value, &Info) -> Result<Option<String>, Error>,
) -> Result<(), Error> {
    let mut errors = Vec::new();
    for info in infos {
        match how.current(kube, info).await {
            Err(error) => errors.push(error),
            Ok(before) => {
                let mut value = before.clone().into_value();
                let outcome = match change(&mut value, info) {
                    // In a pipeline, unchanged objects must not disappear from the output.
                    Ok(None) if how.is_local && !how.output.is_empty() => {
                        how.report(&info.label(), before, "")
                    }
                    Ok(None) => continue,
                    Ok(Some(done)) => write(kube, info, how, (&before, value), &done).await,
                    Err(error) => Err(error),
                };
                errors.extend(outcome.err());
            }
        }
    }
    Error::aggregate(errors)
}

async fn write(
    kube: &Kube,
    info: &Info,
    how: &WriteFlags,
    (before, after): (&Object, Value),
    done: &str,
) -> Result<(), Error> {
    let after = crate::kube::object(after)?;
    let after = how.change(kube, info, before, after).await?;
    how.report(&info.label(), after, done)
}

/// The patch that turns one state of an object into another.
pub(crate) async fn between(
    kube: &Kube,
    resource: &Resource,
    before: &Object,
    after: &Object,
) -> Result<Patch, Error> {
    let (before, after) = (before.clone().into_value(), after.clone().into_value());
    three_way_patch(kube, resource, (&before, &after, &before)).await
}

/// Whether a write left an object as it was. Compares content, because a dry run never
/// advances the resourceVersion.
pub(crate) fn is_unchanged(before: &Object, after: &Object) -> bool {
    let content = |object: &Object| {
        let mut object = object.clone();
        object.remove_at(&["metadata", "managedFields"]);
        object
    };
    content(before) == content(after)
}

/// Whether a patch changes nothing.
pub(crate) fn is_empty(patch: &Patch) -> bool {
    let (Patch::Json(body) | Patch::Merge(body) | Patch::Strategic(body) | Patch::Apply(body)) = patch;
    body.as_object().is_some_and(serde_json::Map::is_empty)
}

/// The patch of what was written last, what is written now, and what there is.
pub(crate) async fn three_way_patch(
    kube: &Kube,
    resource: &Resource,
    (original, modified, current): (&Value, &Value, &Value),
) -> Result<Patch, Error> {
    let schema = kube.schema(&resource.group, &resource.version).await?;
    let found = schema.as_ref().and_then(|schema| {
        let kind = schema.kind(&resource.group, &resource.version, &resource.kind)?;
        schema.supports_strategic_merge(&resource.kind).then_some((schema, kind))
    });
    Ok(match found {
        Some((schema, kind)) => {
            Patch::Strategic(three_way::strategic_patch(schema, kind, original, modified, current))
        }
        None => Patch::Merge(three_way::json_patch(original, modified, current)),
    })
}

/// The manifest without its last-applied-configuration annotation.
pub(crate) fn unannotated(wanted: &Object) -> Object {
    let mut plain = wanted.clone();
    if let Some(annotations) = plain.as_map_mut().get_mut("metadata").and_then(|m| m.get_mut("annotations"))
        && let Some(map) = annotations.as_object_mut()
    {
        map.remove(LAST_APPLIED);
    }
    // Never none at all: the others' annotations would count as taken away.
    if plain.at(&["metadata", "annotations"]).is_none_or(Value::is_null) {
        plain.set_at(&["metadata", "annotations"], json!({}));
    }
    plain
}

/// The manifest with its last-applied-configuration annotation.
pub(crate) fn annotated(wanted: &Object) -> Object {
    let mut noted = unannotated(wanted);
    let text = format!("{}\n", api::json::escape_html(noted.clone().into_value().to_string()));
    noted.set_at(&["metadata", "annotations", LAST_APPLIED], text);
    noted
}

/// Adds a resourceVersion to a merge patch. A difference lacks it if the object had it when it was read,
/// and would then overwrite a concurrent change.
fn with_precondition(mut patch: Patch, version: &str) -> Patch {
    if let Patch::Merge(body) | Patch::Strategic(body) = &mut patch
        && !version.is_empty()
    {
        body["metadata"]["resourceVersion"] = version.into();
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_holds_the_file_without_itself() {
        let file = Object::from_value(
            json!({"kind": "A", "metadata": {"annotations": {LAST_APPLIED: "old", "x": "y"}}}),
        )
        .expect("object");
        let noted = annotated(&file);
        assert_eq!(
            noted.annotation(LAST_APPLIED),
            Some("{\"kind\":\"A\",\"metadata\":{\"annotations\":{\"x\":\"y\"}}}\n")
        );
        assert_eq!(annotated(&noted), noted);
        let plain = unannotated(&Object::from_value(json!({"kind": "A"})).expect("object"));
        assert_eq!(plain.into_value(), json!({"kind": "A", "metadata": {"annotations": {}}}));
    }

    #[test]
    fn dry_runs_are_read() {
        assert_eq!(DryRun::parse("server").expect("read").suffix(), " (server dry run)");
        assert_eq!(DryRun::parse("client").expect("read").suffix(), " (dry run)");
        assert!(DryRun::parse("yes").is_err());
    }

    #[test]
    fn a_required_version_is_always_sent() {
        for (version, expected) in [("7", json!({"metadata": {"resourceVersion": "7"}})), ("", json!({}))] {
            let patch = with_precondition(Patch::Strategic(json!({})), version);
            assert!(matches!(patch, Patch::Strategic(body) if body == expected), "{version}");
        }
    }
}
