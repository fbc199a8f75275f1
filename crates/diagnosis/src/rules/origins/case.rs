//! A container with a symptom, and what is found out about it.

use api::types::core::v1::{Container, Pod, Volume, VolumeMount};
use component_rules::typed::{at, items};
use serde_json::Value;

use crate::command::Script;
use crate::finding::Finding;
use crate::reason::Reason;
use crate::rules::configuration;
use crate::rules::parse::mentions;
use crate::rules::template::Template;
use crate::snapshot::Snapshot;

pub(super) const NOT_FOUND: &[&str] =
    &["no such file", "not found", "enoent", "not exist", "cannot find", "can't open", "filenotfound"];

pub(super) struct Case<'a> {
    pub(super) snapshot: &'a Snapshot,
    pub(super) pod: &'a Pod,
    pub(super) spec: &'a Container,
    pub(super) template: &'a Template,
    pub(super) symptom: &'a Finding,
    /// The container's errors, one on each line.
    pub(super) errors: String,
}

impl<'a> Case<'a> {
    pub(super) fn mentions(&self, phrases: &[&str]) -> bool {
        mentions(&self.errors, phrases)
    }

    /// Whether an error has this text as a whole word.
    pub(super) fn quotes(&self, word: &str) -> bool {
        word.len() > 1 && has_word(&self.errors, word)
    }

    /// Whether one error has both the word and one of the phrases.
    pub(super) fn says_of(&self, word: &str, phrases: &[&str]) -> bool {
        !word.is_empty() && self.errors.lines().any(|line| has_word(line, word) && mentions(line, phrases))
    }

    /// Whether the symptom has this reason, and is this container's.
    pub(super) fn is(&self, reason: Reason) -> bool {
        self.symptom.reason == reason && self.has_symptom()
    }

    /// Whether the symptom is this container's.
    pub(super) fn has_symptom(&self) -> bool {
        self.symptom.evidence.containers.contains(&self.spec.name)
    }

    /// The command and its arguments.
    pub(super) fn words(&self) -> Vec<&'a str> {
        let spec = self.spec;
        let words = items(at!(spec.command)).chain(items(at!(spec.args)));
        words.take(configuration::MAX_REFERENCES).map(String::as_str).collect()
    }

    pub(super) fn mounts(&self, container: &'a Container) -> Vec<(&'a VolumeMount, &'a Volume)> {
        let pod = self.pod;
        pod.spec.as_ref().map(|spec| configuration::mounts(spec, container)).unwrap_or_default()
    }

    pub(super) fn patch(&self, fields: Value) -> Option<Script> {
        self.template.patch_container(self.pod, &self.spec.name, fields)
    }
}

fn has_word(text: &str, word: &str) -> bool {
    let is_part = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-');
    text.match_indices(word).any(|(start, _)| {
        !text[..start].ends_with(is_part) && !text[start + word.len()..].starts_with(is_part)
    })
}

/// Something in the specs that may explain a symptom. It never has the value of a Secret.
#[derive(Default)]
pub(super) struct Clue {
    pub(super) reason: Reason,
    /// A whole clause, so that it can stand as a detail.
    pub(super) says: String,
    pub(super) remedy: String,
    pub(super) script: Option<Script>,
    /// The symptom confirms it.
    pub(super) is_cause: bool,
}

impl Clue {
    pub(super) fn note(says: impl Into<String>) -> Self {
        Self { says: says.into(), ..Self::default() }
    }

    pub(super) fn cause(self, reason: Reason, remedy: impl Into<String>) -> Self {
        self.cause_if(true, reason, remedy)
    }

    pub(super) fn cause_if(self, is_cause: bool, reason: Reason, remedy: impl Into<String>) -> Self {
        Self { is_cause, reason, remedy: remedy.into(), ..self }
    }

    pub(super) fn choice(self, script: Option<Script>) -> Self {
        Self { script, ..self }
    }
}
