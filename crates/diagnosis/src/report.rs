//! The output of a diagnosis, as JSON and as text.

use std::fmt;

use component_rules::typed::text;
use serde::Serialize;

use crate::command::Command;
use crate::escape;
use crate::evidence::Evidence;
use crate::finding::{Health, Suspect};
use crate::object_ref::ObjectRef;
use crate::reason::Reason;

/// Names printed in one line.
const MAX_NAMES: usize = 6;
/// The label of a row that continues the one above.
const CONTINUATION: &str = "       |";

/// The state of an object, with the tree of its causes.
#[derive(Clone, Debug, Serialize)]
#[serde(tag = "kind")]
pub struct Cause {
    /// `objects` in the form `TYPE/NAME`.
    pub about: Vec<String>,
    /// One object, or replicas with the same fault. Details and commands are for the first.
    pub objects: Vec<ObjectRef>,
    /// The worst health in this tree.
    pub health: Health,
    /// A CamelCase reason: the standard one, where Kubernetes has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The sentence that follows the object's name.
    pub says: String,
    /// Lines of evidence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// Advice in words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
    /// Alternative commands, the recommended one first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub commands: Vec<Command>,
    /// The last relevant change before the fault.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<Change>,
    /// The underlying causes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub because: Vec<Cause>,
    #[serde(skip)]
    pub(crate) suspects: Vec<Suspect>,
    #[serde(skip)]
    pub(crate) typed_reason: Reason,
    #[serde(skip)]
    pub(crate) evidence: Evidence,
    /// The rollback commands among `commands`; each reverts one object.
    #[serde(skip)]
    pub(crate) rollbacks: Vec<Command>,
    /// The workload of a Pod, or else the object itself.
    #[serde(skip)]
    pub(crate) origin: ObjectRef,
}

/// A recorded write to an object.
#[derive(Clone, Debug, Serialize)]
pub struct Change {
    /// The changed object.
    pub object: ObjectRef,
    /// RFC 3339, or `unknown`.
    pub time: String,
    /// The authenticated user, or `unknown`.
    pub user: String,
    /// `Create`, `Update` or `Delete`.
    pub operation: String,
    /// The store revision of the write.
    pub revision: u64,
    /// The relevant fields, with their old and new values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
}

/// All problems in a cluster or namespace.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(tag = "kind", rename = "ProblemList")]
pub struct Report {
    /// One entry for each root cause: cluster-scoped ones first, then by number of affected objects.
    pub problems: Vec<Problem>,
    /// The gaps in the report, such as kinds that the user may not list.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unreadable: Vec<String>,
}

/// A root cause and its consequences.
#[derive(Clone, Debug, Serialize)]
pub struct Problem {
    /// The root cause.
    pub cause: Cause,
    /// The objects that are unhealthy because of it.
    pub affected: Vec<ObjectRef>,
    /// The failure that it causes in one of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub symptom: Option<String>,
}

impl Cause {
    /// Equal for causes that are reported as one.
    pub(crate) fn key(&self) -> (ObjectRef, String) {
        let mut key = self.says.clone();
        key.extend(self.because.iter().map(|cause| format!("{:?}", cause.key())));
        (self.origin.clone(), key)
    }

    pub(crate) fn add_object(&mut self, object: &ObjectRef) {
        self.about.push(object.to_string());
        self.objects.push(object.clone());
    }

    pub(crate) fn headline(&self) -> String {
        let more = match self.about.len() {
            0 | 1 => String::new(),
            count => format!(" (and {} more)", count - 1),
        };
        format!("{}{more} {}", escape::word(text(self.about.first())), escape::line(&self.says))
    }

    fn write_tree(&self, f: &mut fmt::Formatter<'_>, first: &str, rest: &str) -> fmt::Result {
        let reason = if self.says.contains(&self.reason) {
            String::new()
        } else {
            format!(" ({})", escape::word(&self.reason))
        };
        writeln!(f, "{first}{}{reason}", self.headline())?;
        self.write_body(f, &format!("{rest}{} ", if self.because.is_empty() { ' ' } else { '│' }))?;
        let Some((last, others)) = self.because.split_last() else { return Ok(()) };
        for cause in others {
            cause.write_tree(f, &format!("{rest}├─ "), &format!("{rest}│  "))?;
        }
        last.write_tree(f, &format!("{rest}└─ "), &format!("{rest}   "))
    }

    fn write_body(&self, f: &mut fmt::Formatter<'_>, indent: &str) -> fmt::Result {
        // Every row starts with a label or a bar, so no value can pass for a suggested command.
        let mut row = |label: &str, value: &str| writeln!(f, "{indent}{label:9}{}", escape::line(value));
        for (index, line) in self.details.iter().enumerate() {
            row(if index == 0 { "Details:" } else { CONTINUATION }, line)?;
        }
        if let Some(Change { object, time, user, operation, fields, .. }) = &self.change {
            row("Change:", &format!("{object} {}d by {user} at {time}", operation.to_lowercase()))?;
            fields.iter().try_for_each(|field| row(CONTINUATION, field))?;
        }
        self.remedy.iter().try_for_each(|advice| row("Remedy:", advice))?;
        self.commands.iter().try_for_each(|command| row(&format!("{:?}:", command.effect), &command.line))
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_tree(f, "", "")
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let namespace = &self.cause.origin.namespace;
        let scope = if namespace.is_empty() { "" } else { " in namespace " };
        let (reason, name) = (escape::word(&self.cause.reason), escape::word(namespace));
        writeln!(f, "{reason}{scope}{name}\n  {}", self.cause.headline())?;
        if !self.affected.is_empty() {
            let names = self.affected.iter().map(|object| match &object.namespace {
                other if other == namespace || other.is_empty() => escape::word(&object.to_string()),
                other => format!("{} ({})", escape::word(&object.to_string()), escape::word(other)),
            });
            writeln!(f, "  Affects: {}", abridged(names))?;
        }
        if let Some(symptom) = &self.symptom {
            writeln!(f, "  Symptom: {symptom}")?;
        }
        self.cause.write_body(f, "  ")
    }
}

/// `a, b, c and 4 more`, or `none`.
pub(crate) fn abridged(names: impl IntoIterator<Item = impl ToString>) -> String {
    let mut names = names.into_iter().fuse();
    let first: Vec<String> = names.by_ref().take(MAX_NAMES).map(|name| name.to_string()).collect();
    match names.count() {
        0 if first.is_empty() => "none".to_owned(),
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
