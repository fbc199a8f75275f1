//! `history`: an object's changes, as far back as the server retains revisions.
//!
//! Each version of an object names the revision at which it was written; just before that revision
//! was the version before. So the past is walked backwards, one exact read for each change.

use clap::Args;
use serde_json::Value;

use super::Verb;
use super::past::{self, Moment};
use crate::connection::transport::Query;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::printers::table::Lines;
use crate::resource_builder::{self, ResourceArg};

/// How many changed fields a line names.
const MOST_FIELDS: usize = 3;
/// How long a value may be in a line.
const MOST_LETTERS: usize = 40;

#[derive(Args)]
pub(crate) struct History {
    /// TYPE/NAME, or TYPE NAME
    words: Vec<String>,
    /// Start from an earlier state: a duration ago (5m), an RFC 3339 time or a resource version
    #[arg(long, value_name = "WHEN")]
    at: Option<Moment>,
    /// Maximum number of changes to show
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    limit: usize,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
}

impl Verb for History {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let wanted = resource_builder::parse_args(kube.discovery().await?, &self.words)?;
        let [ResourceArg { resource, name: Some(name) }] = &wanted[..] else {
            return Err(Error::message("specify one object: kubectl history TYPE/NAME"));
        };
        let namespace = if resource.namespaced { kube.namespace()? } else { String::new() };
        let target = resource.target(&namespace, name);
        let at = |revision| past::fetch(kube, Query::new(target.clone()), revision);
        let newest = match self.at {
            Some(moment) => at(moment.revision(kube).await?).await?.pop(),
            None => Some(kube.get(target.clone()).await?.into_value()),
        };
        let mut versions: Vec<Value> = newest.into_iter().collect();
        let mut end = "";
        while let Some(oldest) = versions.last().filter(|_| versions.len() <= self.limit) {
            let Some(written) = revision(oldest) else { break };
            match at(written.saturating_sub(1)).await {
                Ok(found) => versions.extend(found),
                Err(error) if error.is_not_found() => {
                    end = "created";
                    break;
                }
                Err(error) if error.is_expired() => {
                    end = "(older changes are not kept)";
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let mut lines = Lines::default();
        if !self.no_headers {
            lines.push(["REVISION", "TIME", "BY", "CHANGE"]);
        }
        let shown = versions.len().min(self.limit);
        for (at, version) in versions.iter().enumerate().take(shown).collect::<Vec<_>>().into_iter().rev() {
            let change = match versions.get(at + 1) {
                Some(before) => summary(before, version),
                None => end.to_owned(),
            };
            let (by, time) = author(versions.get(at + 1), version);
            lines.push([revision(version).unwrap_or_default().to_string(), time, by, change]);
        }
        printers::write(&lines.take())
    }
}

fn revision(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

/// What made `object` of `before`, and when, as managed fields tell. Their times are whole
/// seconds: among equal ones, who has other fields than before, or writes what changed, it is.
fn author(before: Option<&Value>, object: &Value) -> (String, String) {
    let entries = |of: &Value| of["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    let known = before.map(entries).unwrap_or_default();
    let is_status = before.is_some_and(|before| before["status"] != object["status"]);
    let newest = entries(object).into_iter().max_by_key(|entry| {
        let time = entry["time"].as_str().unwrap_or_default().to_owned();
        (time, !known.contains(entry), (entry["subresource"] == "status") == is_status)
    });
    let text = |value: &Value| value.as_str().unwrap_or("<unknown>").to_owned();
    newest.map_or_else(
        || ("<unknown>".to_owned(), text(&object["metadata"]["creationTimestamp"])),
        |entry| (text(&entry["manager"]), text(&entry["time"])),
    )
}

/// The fields that differ, shortly.
fn summary(before: &Value, after: &Value) -> String {
    let mut changes = Vec::new();
    compare("", before, after, &mut changes);
    if after["kind"] == "Secret" {
        // Values are in `data` and in the last-applied annotation.
        changes.iter_mut().for_each(|change| change.truncate(change.find(": ").unwrap_or(change.len())));
    }
    let more = changes.len().saturating_sub(MOST_FIELDS);
    changes.truncate(MOST_FIELDS);
    if more > 0 {
        changes.push(format!("and {more} more"));
    }
    changes.join(", ")
}

fn compare(path: &str, before: &Value, after: &Value, changes: &mut Vec<String>) {
    const BOOKKEEPING: [&str; 2] = ["metadata.managedFields", "metadata.resourceVersion"];
    if before == after || BOOKKEEPING.contains(&path) {
        return;
    }
    match (before, after) {
        (Value::Object(old), Value::Object(new)) => {
            let names = old.keys().chain(new.keys().filter(|name| !old.contains_key(*name)));
            for name in names {
                let inner = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                let get = |map: &serde_json::Map<String, Value>| map.get(name).cloned().unwrap_or_default();
                compare(&inner, &get(old), &get(new), changes);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (at, (old, new)) in old.iter().zip(new).enumerate() {
                compare(&format!("{path}[{at}]"), old, new, changes);
            }
        }
        _ => changes.push(format!("{path}: {} -> {}", short(before), short(after))),
    }
}

fn short(value: &Value) -> String {
    let text = match value {
        Value::Null => "none".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    match text.char_indices().nth(MOST_LETTERS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secret_values_are_not_shown() {
        let secret = |value| serde_json::json!({"kind": "Secret", "data": {"key": value}});
        assert_eq!(summary(&secret("b2xk"), &secret("bmV3")), "data.key");
    }

    #[test]
    fn a_summary_names_what_differs() {
        let before =
            json!({"metadata": {"resourceVersion": "1"}, "spec": {"replicas": 1, "a": [{"image": "x:1"}]}});
        let after = json!({"metadata": {"resourceVersion": "2", "labels": {"l": "v"}},
            "spec": {"replicas": 3, "a": [{"image": "x:2"}]}});
        let expected =
            "metadata.labels: none -> {\"l\":\"v\"}, spec.replicas: 1 -> 3, spec.a[0].image: x:1 -> x:2";
        let mut parts: Vec<&str> = expected.split(", ").collect();
        let found = summary(&before, &after);
        let mut found: Vec<&str> = found.split(", ").collect();
        parts.sort_unstable();
        found.sort_unstable();
        assert_eq!(found, parts);
        assert_eq!(summary(&before, &before), "");
    }

    #[test]
    fn the_newest_manager_is_the_author() {
        let object = json!({"metadata": {"managedFields": [
            {"manager": "kubectl", "time": "2026-01-01T00:00:00Z"},
            {"manager": "controller", "time": "2026-01-02T00:00:00Z"},
        ]}});
        assert_eq!(author(None, &object), ("controller".to_owned(), "2026-01-02T00:00:00Z".to_owned()));
        let time = "2026-01-02T00:00:00Z";
        let before = json!({"metadata": {"managedFields": [
            {"manager": "controller", "subresource": "status", "time": time}, {"manager": "kubectl", "time": time},
        ]}});
        let mut after = before.clone();
        after["status"] = json!({"replicas": 1});
        assert_eq!(author(Some(&before), &after).0, "controller", "both wrote in that second");
    }
}
