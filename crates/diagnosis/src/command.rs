//! Remedies as POSIX shell command lines. Every value from the cluster is one quoted word.
//! Only literals are flags: a script in which a value would be read as one is never suggested.

use std::fmt;

use serde::Serialize;
use serde_json::{Value, json};

use crate::escape::is_printable;
use crate::object_ref::ObjectRef;

/// Builds a [`Script`] from a namespace, fixed words, and arguments: literals, `"--flag" = value`, and values.
macro_rules! kubectl {
    (@add $script:expr $(,)?) => { $script };
    (@add $script:expr, $flag:literal = $value:expr $(, $($rest:tt)*)?) => {
        $crate::command::kubectl!(@add $script.flag($flag, &$value) $(, $($rest)*)?)
    };
    (@add $script:expr, $word:literal $(, $($rest:tt)*)?) => {
        $crate::command::kubectl!(@add $script.literal($word) $(, $($rest)*)?)
    };
    (@add $script:expr, $value:expr $(, $($rest:tt)*)?) => {
        $crate::command::kubectl!(@add $script.arg(&$value) $(, $($rest)*)?)
    };
    ($namespace:expr, $words:literal $($rest:tt)*) => {
        $crate::command::kubectl!(@add $crate::command::Script::new($namespace, $words) $($rest)*)
    };
}
pub(crate) use kubectl;

/// The purpose of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Effect {
    /// Clears the fault as printed, and does no harm.
    Fix,
    /// Needs a decision: it has a `<placeholder>`, or may delete, discard, expose or weaken something.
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

/// A consequence of an advice that can take claims, volumes or Secrets with it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Impact {
    Delete(ObjectRef),
    /// The Pods of a workload or Node are deleted, and created again.
    ReplacePods(ObjectRef),
    ScaleDown(ObjectRef),
}

/// kubectl invocations, each with the shell text that precedes it.
#[derive(Clone, Debug)]
pub(crate) struct Script {
    steps: Vec<(String, String)>,
    pub(crate) impacts: Vec<Impact>,
    /// It gives a workload more than it has, such as access or quota.
    pub(crate) is_grant: bool,
    /// It returns a workload to an earlier revision.
    pub(crate) is_rollback: bool,
    /// No value looks like a flag, and the line can be printed as it is.
    pub(crate) is_safe: bool,
}

impl Script {
    pub(crate) fn new(namespace: &str, words: &'static str) -> Self {
        let scope = if namespace.is_empty() { String::new() } else { format!("-n {} ", quote(namespace)) };
        let is_safe = is_printable(namespace) && !namespace.starts_with('-');
        Self {
            steps: vec![(String::new(), format!("{scope}{words}"))],
            impacts: Vec::new(),
            is_grant: false,
            is_rollback: false,
            is_safe,
        }
    }

    pub(crate) fn create(object: &ObjectRef, spec: &Value) -> Self {
        let ObjectRef { api_version, kind, namespace, name } = object;
        let manifest =
            json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec});
        let mut script = kubectl!(namespace, "create -f -");
        script.steps[0].0 = format!("printf %s {} | ", quote(&manifest.to_string()));
        script.is_safe &= is_printable(&script.steps[0].0);
        script
    }

    pub(crate) fn delete(object: &ObjectRef) -> Self {
        kubectl!(&object.namespace, "delete", object).deleting(object)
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
        kubectl!(&object.namespace, "get -o json", object)
            .join(" | ", kubectl!("", "patch --local -f - -o json -p", patch))
            .join(" | ", kubectl!(&object.namespace, "replace --force -f -"))
            .deleting(object)
    }

    pub(crate) fn arg(mut self, value: &dyn fmt::Display) -> Self {
        let word = value.to_string();
        self.is_safe &= !word.starts_with('-');
        self.push(&word)
    }

    /// Appends `FLAG=VALUE`.
    pub(crate) fn flag(self, flag: &'static str, value: &dyn fmt::Display) -> Self {
        self.push(&format!("{flag}={value}"))
    }

    pub(crate) fn literal(self, word: &'static str) -> Self {
        self.push(word)
    }

    pub(crate) fn granting(self) -> Self {
        Self { is_grant: true, ..self }
    }

    pub(crate) fn rolling_back(self) -> Self {
        Self { is_rollback: true, ..self }
    }

    pub(crate) fn deleting(self, object: &ObjectRef) -> Self {
        self.with_impact(Impact::Delete(object.clone()))
    }

    pub(crate) fn with_impact(mut self, impact: Impact) -> Self {
        self.impacts.push(impact);
        self
    }

    /// Whether it deletes an object, and is therefore never an [`Effect::Fix`].
    pub(crate) fn is_destructive(&self) -> bool {
        self.impacts.iter().any(|impact| matches!(impact, Impact::Delete(_)))
    }

    pub(crate) fn then(self, next: Self) -> Self {
        self.join(" && ", next)
    }

    /// The command line, with `flags` in each invocation.
    pub(crate) fn line(&self, flags: &[String]) -> String {
        let flags: String = flags.iter().map(|flag| format!("{} ", quote(flag))).collect();
        self.steps.iter().map(|(operator, words)| format!("{operator}kubectl {flags}{words}")).collect()
    }

    /// The words as an invocation of Helm; `None` if Helm has no flags to reach the same cluster.
    pub(crate) fn helm_line(&self, flags: &[String]) -> Option<String> {
        let flags = flags.iter().map(|flag| match flag.split_once('=')? {
            ("--kubeconfig", _) => Some(format!("{} ", quote(flag))),
            ("--context", name) => Some(format!("--kube-context={} ", quote(name))),
            _ => None,
        });
        let flags: String = flags.collect::<Option<_>>()?;
        self.steps.first().filter(|_| self.is_safe).map(|(_, words)| format!("helm {flags}{words}"))
    }

    fn push(mut self, word: &str) -> Self {
        self.is_safe &= is_printable(word);
        if let Some((_, words)) = self.steps.last_mut() {
            words.extend([" ", &quote(word)]);
        }
        self
    }

    fn join(mut self, operator: &'static str, mut next: Self) -> Self {
        next.steps[0].0.insert_str(0, operator);
        self.steps.append(&mut next.steps);
        self.impacts.append(&mut next.impacts);
        self.is_grant |= next.is_grant;
        self.is_rollback |= next.is_rollback;
        self.is_safe &= next.is_safe;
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
