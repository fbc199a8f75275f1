//! Remedies as POSIX shell command lines. Every value from the cluster is one quoted word.

use std::fmt;

use serde::Serialize;
use serde_json::{Value, json};

use crate::object_ref::ObjectRef;

/// Builds a [`Script`] from a namespace, fixed words, and arguments that are quoted.
macro_rules! kubectl {
    ($namespace:expr, $words:literal $(, $argument:expr)* $(,)?) => {
        $crate::command::Script::new($namespace, $words)$(.arg(&$argument))*
    };
}
pub(crate) use kubectl;

/// The purpose of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Effect {
    /// Clears the fault as printed.
    Fix,
    /// Needs a decision: it has a `<placeholder>`, deletes something or weakens a safeguard.
    Choice,
    /// Only reads.
    Inspect,
}

/// A suggested command. The commands of a cause are alternatives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Command {
    /// The command line, for a POSIX shell.
    pub line: String,
    /// Its purpose.
    pub effect: Effect,
}

/// kubectl invocations, each with the shell text that precedes it.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    steps: Vec<(String, String)>,
    /// It deletes an object, and is therefore never an [`Effect::Fix`].
    pub(crate) is_destructive: bool,
}

impl Script {
    pub(crate) fn new(namespace: &str, words: &'static str) -> Self {
        let scope = if namespace.is_empty() { String::new() } else { format!("-n {} ", quote(namespace)) };
        Self { steps: vec![(String::new(), format!("{scope}{words}"))], is_destructive: false }
    }

    pub(crate) fn create(object: &ObjectRef, spec: &Value) -> Self {
        let ObjectRef { api_version, kind, namespace, name } = object;
        let manifest =
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        let mut script = kubectl!(namespace, "create -f -");
        script.steps[0].0 = format!("printf %s {} | ", quote(&manifest.to_string()));
        script
    }

    /// A strategic merge patch.
    pub(crate) fn patch(object: &ObjectRef, patch: &Value) -> Self {
        kubectl!(&object.namespace, "patch", object, "-p", patch)
    }

    /// A JSON patch that sets one field.
    pub(crate) fn set(object: &ObjectRef, pointer: &str, value: &Value) -> Self {
        let patch = json!([{"op": "add", "path": pointer, "value": value}]);
        kubectl!(&object.namespace, "patch", object, "--type=json", "-p", patch)
    }

    /// Deletes an object and creates it again, patched: the way to change an immutable field.
    pub(crate) fn recreate(object: &ObjectRef, patch: &Value) -> Self {
        let script = kubectl!(&object.namespace, "get -o json", object)
            .join(" | ", kubectl!("", "patch --local -f - -o json -p", patch))
            .join(" | ", kubectl!(&object.namespace, "replace --force -f -"));
        Self { is_destructive: true, ..script }
    }

    pub(crate) fn arg(mut self, argument: &dyn fmt::Display) -> Self {
        if let Some((_, words)) = self.steps.last_mut() {
            words.extend([" ", &quote(&argument.to_string())]);
        }
        self
    }

    pub(crate) fn then(self, next: Self) -> Self {
        self.join(" && ", next)
    }

    /// The command line, with `flags` in each invocation.
    pub(crate) fn line(&self, flags: &[String]) -> String {
        let flags: String = flags.iter().map(|flag| format!("{} ", quote(flag))).collect();
        self.steps.iter().map(|(operator, words)| format!("{operator}kubectl {flags}{words}")).collect()
    }

    fn join(mut self, operator: &'static str, mut next: Self) -> Self {
        next.steps[0].0.insert_str(0, operator);
        self.steps.append(&mut next.steps);
        self.is_destructive |= next.is_destructive;
        self
    }
}

fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_./:=,@".contains(character);
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
