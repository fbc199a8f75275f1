//! The request to start a container.

use api::types::core::v1::{Container as Specification, Pod};

use super::record::ContainerStart;
use crate::images::store::Image;
use crate::oci::ContainerEdits;
use crate::oci::host_mount::HostMount;
use crate::pod::expansion::expand;

/// Reasons why a program cannot be executed, as OCI runtimes word them.
const EXEC_ERRORS: [&str; 7] = [
    "not found in $PATH",
    "no such file or directory",
    "permission denied",
    "is a directory",
    "not a directory",
    "file name too long",
    "exec format error",
];

/// A container to be started.
#[derive(Clone, Debug)]
pub struct NewContainer<'a> {
    /// The pod.
    pub pod: &'a Pod,
    /// The container's specification.
    pub container: &'a Specification,
    /// Attempt and back-off.
    pub start: &'a ContainerStart,
    /// The image.
    pub image: &'a Image,
    /// The sandbox to run in.
    pub sandbox: &'a str,
    /// The runtime handler of the pod's class.
    pub handler: &'a str,
    /// The shim of a container that runs in it, to be shared.
    pub shim: Option<&'a str>,
    /// Environment, expanded, in order.
    pub environment: &'a [(String, String)],
    /// Volumes.
    pub mounts: Vec<HostMount>,
    /// What it gets beside its own wishes.
    pub extras: &'a ContainerEdits,
    /// The process whose process namespace is shared instead of the pod's.
    pub process_of: Option<u32>,
}

impl NewContainer<'_> {
    /// An OCI runtime's error message without the values of variables, which may come from Secrets.
    pub(super) fn redact(&self, message: &str) -> String {
        let mut words = self.container.command.iter().chain(&self.container.args).flatten();
        words
            .next()
            .and_then(|program| redact(message, program, self.environment))
            .unwrap_or_else(|| message.to_owned())
    }
}

/// Replaces a message that quotes the expansion of `program` with one that quotes it as written.
fn redact(message: &str, program: &str, environment: &[(String, String)]) -> Option<String> {
    let lookup =
        |name: &str| environment.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.clone());
    let expanded = expand(program, lookup);
    // Letters and digits survive every kind of quoting.
    let runs = expanded.split(|character: char| !character.is_ascii_alphanumeric());
    let longest = runs.max_by_key(|run| run.len()).unwrap_or_default();
    if expanded == program || !message.contains(longest) {
        return None;
    }
    let reason = EXEC_ERRORS.into_iter().find(|reason| message.contains(*reason));
    let reason = reason.unwrap_or("the message is withheld because it may quote a variable's value");
    Some(format!("OCI runtime failed to run {program:?}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expanded_programs_are_not_quoted() {
        let environment = [("KEY".to_owned(), "hunter2\n".to_owned())];
        let quoting = r#"exec: "/hunter2\n": stat /hunter2: no such file or directory"#;
        for (message, program, expected) in [
            (quoting, "/$(KEY)", Some(r#"OCI runtime failed to run "/$(KEY)": no such file or directory"#)),
            (r#"exec: "sh": permission denied"#, "sh", None),
            ("error mounting /data", "$(KEY)", None),
        ] {
            assert_eq!(redact(message, program, &environment).as_deref(), expected, "{program}");
        }
    }
}
