//! What is found of an object, and the chain that findings make.

use std::fmt::Write as _;

use serde_json::{Value, json};

/// What is needed beside an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ask {
    /// Its events.
    Events,
    /// Other objects.
    List { api_version: &'static str, kind: &'static str, namespace: String, labels: String, fields: String },
    /// What the scheduler last said of a pod.
    Verdict,
    /// The last lines of a container's previous run.
    LastWords { container: String },
}

impl Ask {
    /// Objects of a kind.
    pub(super) fn list(api_version: &'static str, kind: &'static str, namespace: &str) -> Self {
        let namespace = namespace.to_owned();
        Self::List { api_version, kind, namespace, labels: String::new(), fields: String::new() }
    }

    /// Those with these labels.
    pub(super) fn labelled(self, with: String) -> Self {
        match self {
            Self::List { api_version, kind, namespace, fields, .. } => {
                Self::List { api_version, kind, namespace, labels: with, fields }
            }
            other => other,
        }
    }

    /// The one with this name.
    pub(super) fn named(self, name: &str) -> Self {
        match self {
            Self::List { api_version, kind, namespace, labels, .. } => {
                Self::List { api_version, kind, namespace, labels, fields: format!("metadata.name={name}") }
            }
            other => other,
        }
    }
}

/// The answers, in the order in which they were asked for.
#[derive(Debug, Default)]
pub(super) struct Evidence(Vec<Vec<Value>>);

impl Evidence {
    pub(super) const fn new(answers: Vec<Vec<Value>>) -> Self {
        Self(answers)
    }

    /// An answer; nothing where the server did not tell.
    pub(super) fn answer(&self, place: usize) -> &[Value] {
        self.0.get(place).map(Vec::as_slice).unwrap_or_default()
    }

    /// The message of the newest warning with one of these reasons; with none, of any.
    pub(super) fn warning(&self, place: usize, reasons: &[&str]) -> Option<&str> {
        let is_meant = |event: &&Value| {
            let reason = text(&event["reason"]);
            event["type"] == "Warning" && (reasons.is_empty() || reasons.contains(&reason))
        };
        let time = |event: &&Value| match text(&event["lastTimestamp"]) {
            "" => text(&event["eventTime"]).to_owned(),
            time => time.to_owned(),
        };
        let newest = self.answer(place).iter().filter(is_meant).max_by_key(time)?;
        Some(text(&newest["message"]).trim())
    }
}

/// An object to go on with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// One.
    Object { api_version: String, kind: String, namespace: String, name: String },
    /// Those of a resource, `widgets.example.com`.
    AllOf { resource: String, namespace: String },
}

impl Next {
    /// An object that was read.
    pub(super) fn of(api_version: &str, kind: &str, object: &Value) -> Self {
        let metadata = &object["metadata"];
        Self::named(api_version, kind, text(&metadata["namespace"]), text(&metadata["name"]))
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

/// A text, or nothing.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a list.
pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A condition by its type.
pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(&object["status"]["conditions"]).find(|one| one["type"] == kind)
}

/// Why an object that is being deleted is still there; `None`: it is not being deleted.
pub(super) fn leaving(object: &Value) -> Option<Finding> {
    let metadata = &object["metadata"];
    text(&metadata["deletionTimestamp"]).chars().next()?;
    let finalizers: Vec<&str> = items(&metadata["finalizers"]).map(text).collect();
    if finalizers.is_empty() {
        return Some(Finding::new("is being deleted"));
    }
    let names = finalizers.join(", ");
    let found = Finding::new(format!("is being deleted and waits for its finalizers: {names}"));
    Some(found.remedy("see why whoever set the finalizers does not remove them; is it still running?"))
}
