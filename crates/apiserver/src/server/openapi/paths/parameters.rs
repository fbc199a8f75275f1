//! Parameters of operations: names and types are upstream's, since generated clients
//! carry them.

use serde_json::{Value, json};

/// A parameter of a query: its name, its type, and what it is for.
pub(super) type Parameter = (&'static str, &'static str, &'static str);

const ALL: [Parameter; 33] = [
    ("allowWatchBookmarks", "boolean", "Send BOOKMARK events, from which a watch can be resumed."),
    ("command", "string", "The command and its arguments, one per parameter; not run in a shell."),
    ("container", "string", "The container; by default the only one, or the one that an annotation names."),
    ("continue", "string", "Continue token from the previous page."),
    ("dryRun", "string", "All: do everything but store the result."),
    ("fieldManager", "string", "Field manager of this write; defaults to the user agent's name."),
    ("fieldSelector", "string", "Field selector that restricts the result."),
    ("fieldValidation", "string", "Handling of unknown and duplicate fields: Ignore, Warn or Strict."),
    ("follow", "boolean", "Stream new log lines."),
    ("force", "boolean", "Take over conflicting fields from other field managers; server-side apply only."),
    ("gracePeriodSeconds", "integer", "Grace period in seconds; 0 deletes immediately."),
    (
        "ignoreStoreReadErrorWithClusterBreakingPotential",
        "boolean",
        "Delete an object that cannot be read from storage, skipping finalizers and preconditions.",
    ),
    ("insecureSkipTLSVerifyBackend", "boolean", "Do not verify the kubelet's serving certificate."),
    ("labelSelector", "string", "Label selector that restricts the result."),
    ("limit", "integer", "Page size; the response has a continue token if more objects exist."),
    ("limitBytes", "integer", "Maximum number of bytes to return."),
    ("orphanDependents", "boolean", "Deprecated: use propagationPolicy."),
    ("path", "string", "URL path of the proxied request."),
    ("ports", "integer", "The ports to forward; for WebSocket clients."),
    ("pretty", "string", "Indent the response."),
    ("previous", "boolean", "Return the log of the previous container instance."),
    ("propagationPolicy", "string", "Garbage collection of dependents: Orphan, Background or Foreground."),
    ("resourceVersion", "string", "Resource version to serve the request from."),
    ("resourceVersionMatch", "string", "Interpretation of resourceVersion: Exact or NotOlderThan."),
    ("sendInitialEvents", "boolean", "Start the watch with an event for each existing object."),
    ("shardSelector", "string", "Restrict the result to a shard, by hash range."),
    ("sinceSeconds", "integer", "Return only lines newer than this many seconds."),
    ("stderr", "boolean", "Stream standard error."),
    ("stdin", "boolean", "Stream standard input."),
    ("stdout", "boolean", "Stream standard output."),
    ("tailLines", "integer", "Number of lines to return from the end of the log."),
    ("timeoutSeconds", "integer", "Timeout of the call in seconds, regardless of activity."),
    ("timestamps", "boolean", "Prefix each line with its timestamp."),
];
const RARE: [Parameter; 3] = [
    ("stream", "string", "All, Stdout, or Stderr."),
    ("tty", "boolean", "Allocate a TTY."),
    ("watch", "boolean", "Watch for changes instead of listing."),
];

pub(super) const WRITING: [&str; 3] = ["dryRun", "fieldManager", "fieldValidation"];
pub(super) const PATCHING: [&str; 4] = ["dryRun", "fieldManager", "fieldValidation", "force"];
pub(super) const DELETING: [&str; 5] = [
    "dryRun",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "orphanDependents",
    "propagationPolicy",
];
pub(super) const LISTING: [&str; 11] = [
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "shardSelector",
    "timeoutSeconds",
    "watch",
];
pub(super) const DELETING_ALL: [&str; 14] = [
    "continue",
    "dryRun",
    "fieldSelector",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "labelSelector",
    "limit",
    "orphanDependents",
    "propagationPolicy",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "shardSelector",
    "timeoutSeconds",
];

/// The parameters of a connection to a part of an object.
pub(super) fn of_part(name: &str) -> &'static [&'static str] {
    match name {
        "attach" => &["container", "stderr", "stdin", "stdout", "tty"],
        "exec" => &["command", "container", "stderr", "stdin", "stdout", "tty"],
        "portforward" => &["ports"],
        "proxy" => &["path"],
        "log" => &[
            "container",
            "follow",
            "insecureSkipTLSVerifyBackend",
            "limitBytes",
            "pretty",
            "previous",
            "sinceSeconds",
            "stream",
            "tailLines",
            "timestamps",
        ],
        _ => &[],
    }
}

/// A parameter of a query.
pub(super) fn of_query(name: &str) -> Value {
    let known = ALL.iter().chain(&RARE).find(|(known, ..)| *known == name);
    let (_, kind, text) = known.copied().unwrap_or(("", "string", ""));
    json!({
        "name": name, "in": "query", "description": text, "schema": {"type": kind, "uniqueItems": true},
    })
}

/// A part of a path that is to be filled in.
pub(super) fn of_path(name: &str, text: &str) -> Value {
    json!({
        "name": name, "in": "path", "description": text, "required": true,
        "schema": {"type": "string", "uniqueItems": true},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_known() {
        let parts = ["attach", "exec", "portforward", "proxy", "log"].map(of_part).concat();
        let all = [&WRITING[..], &PATCHING, &DELETING, &LISTING, &DELETING_ALL, &parts].concat();
        for name in all {
            assert_ne!(of_query(name)["description"], "", "{name}");
        }
    }
}
