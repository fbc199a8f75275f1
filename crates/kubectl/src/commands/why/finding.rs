//! The result of a diagnosis, and the tree of causes that is printed.

use crate::typed::{condition, joined, text};

use std::fmt::Write as _;

use api::metav1::ObjectMeta;
use api::types::core::v1::Pod;
use serde_json::{Value, json};

/// Objects to examine next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// One.
    Object { api_version: String, kind: String, namespace: String, name: String },
    /// Those of a resource, `widgets.example.com`.
    AllOf { resource: String, namespace: String },
}

impl Next {
    /// An object that was read.
    pub(super) fn of<K: api::Resource + api::Metadata<Ty = ObjectMeta>>(object: &K) -> Self {
        let metadata = object.metadata();
        Self::named(K::API_VERSION, K::KIND, text(metadata.namespace.as_ref()), text(metadata.name.as_ref()))
    }

    /// An object by name.
    pub(super) fn named(api_version: &str, kind: &str, namespace: &str, name: &str) -> Self {
        Self::Object {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        }
    }
}

/// What is found of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Finding {
    /// What is wrong, or that nothing is, after the object's name.
    pub(super) says: String,
    /// More of it, a line each.
    pub(super) details: Vec<String>,
    /// What would change it.
    pub(super) remedy: Option<String>,
    /// Where it comes from.
    pub(super) next: Vec<Next>,
}

impl Finding {
    pub(super) fn new(says: impl Into<String>) -> Self {
        Self { says: says.into(), ..Self::default() }
    }

    pub(super) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = Some(remedy.into());
        self
    }

    pub(super) fn details(mut self, details: impl IntoIterator<Item = String>) -> Self {
        self.details.extend(details);
        self
    }

    pub(super) fn because(mut self, next: impl IntoIterator<Item = Next>) -> Self {
        self.next.extend(next);
        self
    }
}

/// A finding with what it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cause {
    about: Vec<String>,
    says: String,
    details: Vec<String>,
    remedy: Option<String>,
    because: Vec<Cause>,
}

impl Cause {
    pub(super) fn new(about: String, found: Finding, because: Vec<Self>) -> Self {
        let Finding { says, details, remedy, .. } = found;
        Self { about: vec![about], says, details, remedy, because }
    }

    /// The chain for people.
    pub(super) fn text(&self) -> String {
        let mut text = String::new();
        self.write(&mut text, "", "");
        text
    }

    /// Writes the chain; `first` is before its first line, `rest` before the others.
    fn write(&self, out: &mut String, first: &str, rest: &str) {
        let who = match self.about.as_slice() {
            [first, rest @ ..] if !rest.is_empty() => format!("{first} and {} more", rest.len()),
            about => about.join(""),
        };
        // Writing into a string does not fail.
        let _ = writeln!(out, "{first}{who} {}", self.says);
        for line in &self.details {
            let _ = writeln!(out, "{rest}     {line}");
        }
        if let Some(remedy) = &self.remedy {
            let _ = writeln!(out, "{rest}   → {remedy}");
        }
        if let Some((last, others)) = self.because.split_last() {
            for cause in others {
                cause.write(out, &format!("{rest}├─ "), &format!("{rest}│  "));
            }
            last.write(out, &format!("{rest}└─ "), &format!("{rest}   "));
        }
    }

    /// The chain for machines.
    pub(super) fn value(&self) -> Value {
        let mut value = json!({"kind": "Cause", "about": self.about, "says": self.says});
        if !self.details.is_empty() {
            value["details"] = json!(self.details);
        }
        if let Some(remedy) = &self.remedy {
            value["remedy"] = json!(remedy);
        }
        if !self.because.is_empty() {
            value["because"] = self.because.iter().map(Self::value).collect();
        }
        value
    }
}

/// Causes, each once: several objects may have the same.
pub(super) fn merged(causes: Vec<Cause>) -> Vec<Cause> {
    let mut merged: Vec<Cause> = Vec::new();
    for mut cause in causes {
        match merged.iter_mut().find(|one| one.says == cause.says && one.because == cause.because) {
            Some(known) => known.about.append(&mut cause.about),
            None => merged.push(cause),
        }
    }
    merged
}

/// A kubectl command line in the object's namespace.
pub(super) fn command(metadata: &ObjectMeta, arguments: &str) -> String {
    format!(
        "kubectl{} {arguments}",
        metadata.namespace.as_ref().map(|namespace| format!(" -n {namespace}")).unwrap_or_default()
    )
}

/// The finding for an object that is being deleted.
pub(super) fn terminating(metadata: &ObjectMeta) -> Option<Finding> {
    metadata.deletion_timestamp.as_ref()?;
    Some(match joined(metadata.finalizers.as_ref(), ", ").as_str() {
        "" => Finding::new("is Terminating"),
        names => Finding::new(format!("is Terminating, blocked by finalizers: {names}"))
            .remedy("check the logs of the controllers that own these finalizers"),
    })
}

pub(super) fn is_ready(pod: &Pod) -> bool {
    condition!(pod, "Ready").is_some_and(|ready| ready.status == "True")
}
