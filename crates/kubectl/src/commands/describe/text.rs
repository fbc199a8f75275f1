//! The writer for descriptions, and formatting that many kinds share.

use crate::typed::{Dict, List, Root, at, entries, items, joined, labels_text, selector_text, text, text_or};

use std::fmt::Display;
use std::fmt::Write as _;

use api::metav1::{LabelSelector, ObjectMeta, Time};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// A description that grows. Its tabs become columns at the end.
#[derive(Default)]
pub(super) struct Text(String);

/// Longer annotations get lines of their own, and are cut.
const ANNOTATION: usize = 140;

impl Text {
    /// A line, two blanks deeper for each level.
    pub(super) fn line(&mut self, level: usize, text: impl Display) {
        let _ = writeln!(self.0, "{}{text}", "  ".repeat(level));
    }

    /// `Name:` and a value.
    pub(super) fn field(&mut self, name: &str, value: impl Display) {
        let _ = writeln!(self.0, "{name}:\t{value}");
    }

    /// `Name:` and a value, deeper.
    pub(super) fn field_at(&mut self, level: usize, name: &str, value: impl Display) {
        let _ = writeln!(self.0, "{}{name}:\t{value}", "  ".repeat(level));
    }

    /// A title and `KEY=VALUE` lines in a column.
    pub(super) fn labels(&mut self, title: &str, labels: Dict<'_>) {
        self.column(title, entries(labels).map(|(key, value)| format!("{key}={}", text(value))));
    }

    /// A title and lines in a column, or `<none>`.
    pub(super) fn column(&mut self, title: &str, lines: impl IntoIterator<Item = String>) {
        let mut title = format!("{title}:");
        for line in lines {
            let _ = writeln!(self.0, "{title}\t{line}");
            title.clear();
        }
        if !title.is_empty() {
            let _ = writeln!(self.0, "{title}\t<none>");
        }
    }

    /// Annotations, but for the one that `apply` keeps.
    pub(super) fn annotations(&mut self, title: &str, annotations: Dict<'_>) {
        let mut lines = Vec::new();
        for (key, value) in entries(annotations) {
            if key == crate::three_way::LAST_APPLIED {
                continue;
            }
            let value = text(value).strip_suffix('\n').unwrap_or(text(value));
            if value.len() + key.len() + 2 > ANNOTATION || value.contains('\n') {
                lines.push(format!("{key}:"));
                lines.extend(value.split('\n').map(|line| format!("  {}", shortened(line, ANNOTATION - 2))));
            } else {
                lines.push(format!("{key}: {value}"));
            }
        }
        self.column(title, lines);
    }

    pub(super) fn name(&mut self, metadata: &ObjectMeta) {
        self.field("Name", text(at!(metadata.name)));
        self.field("Namespace", text(at!(metadata.namespace)));
    }

    /// Labels and annotations.
    pub(super) fn metadata(&mut self, metadata: &ObjectMeta) {
        self.labels("Labels", at!(metadata.labels));
        self.annotations("Annotations", at!(metadata.annotations));
    }

    /// A field that is omitted when unset.
    pub(super) fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.field(name, value);
        }
    }

    /// A table of conditions: type, status and reason.
    pub(super) fn conditions<'a>(&mut self, rows: impl Iterator<Item = [&'a str; 3]>) {
        for (index, [kind, status, reason]) in rows.enumerate() {
            if index == 0 {
                self.line(0, "Conditions:\n  Type\tStatus\tReason\n  ----\t------\t------");
            }
            self.line(1, format_args!("{kind} \t{status}\t{reason}"));
        }
    }

    /// A table of conditions: type, status, reason and message, with the last transition.
    pub(super) fn dated_conditions<'a>(&mut self, rows: impl Iterator<Item = ([&'a str; 4], String)>) {
        self.line(0, "Conditions:\n  Type\tStatus\tLastTransitionTime\tReason\tMessage");
        self.line(1, "----\t------\t------------------\t------\t-------");
        for ([kind, status, reason, message], time) in rows {
            self.line(1, format_args!("{kind}\t{status}\t{time}\t{reason}\t{message}"));
        }
    }

    /// The text with its tabs as they are.
    pub(super) fn raw(self) -> String {
        self.0
    }

    /// The text in columns.
    pub(super) fn laid_out(&self) -> String {
        crate::printers::aligned::format(&self.0)
    }
}

fn shortened(text: &str, limit: usize) -> String {
    if text.len() <= limit {
        return text.to_owned();
    }
    let end = (0..=limit).rev().find(|end| text.is_char_boundary(*end)).unwrap_or_default();
    format!("{}...", &text[..end])
}

/// A list as Go prints it.
pub(super) fn bracketed(list: List<'_, String>) -> String {
    format!("[{}]", joined(list, " "))
}

pub(super) fn flag(value: Option<&bool>, default: &'static str) -> &'static str {
    value.map_or(default, |value| if *value { "True" } else { "False" })
}

/// A value with its unit, or `<unset>`.
pub(super) fn unset(value: Option<impl Display>, unit: &str) -> String {
    value.map_or_else(|| "<unset>".to_owned(), |value| format!("{value}{unit}"))
}

/// `a=1,b=2`, or `<none>`.
pub(super) fn inline_labels(labels: Dict<'_>) -> String {
    text_or(&labels_text(labels), "<none>").to_owned()
}

/// Query syntax, or `<none>` for an empty selector.
pub(super) fn selector<'a>(selector: impl Root<'a, LabelSelector>) -> String {
    text_or(&selector_text(selector), "<none>").to_owned()
}

/// A time in the local zone.
pub(super) fn time<'a>(value: impl Root<'a, Time>) -> String {
    match value.root() {
        Some(time) => time.0.to_zoned(TimeZone::system()).strftime("%a, %d %b %Y %H:%M:%S %z").to_string(),
        None => "Mon, 01 Jan 0001 00:00:00 +0000".into(),
    }
}

pub(super) fn age(value: Option<&Time>, now: Timestamp) -> String {
    value.map_or_else(
        || "<unknown>".into(),
        |time| api::time::human_duration(now.as_second() - time.0.as_second()),
    )
}

/// The controlling owner, such as `Deployment/web`.
pub(super) fn controller(metadata: &ObjectMeta) -> Option<String> {
    let owner = items(at!(metadata.owner_references)).find(|owner| owner.controller == Some(true))?;
    Some(format!("{}/{}", owner.kind, owner.name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    #[test]
    fn annotations_are_cut_and_broken() {
        let mut out = Text::default();
        out.annotations(
            "Annotations",
            Some(&fixture(&json!({"a": "1", "b": "x\ny\n", "c": "z".repeat(150),
            "kubectl.kubernetes.io/last-applied-configuration": "{}"}))),
        );
        let expected = format!(
            "Annotations:  a: 1\n              b:\n                x\n                y\n              c:\n                {}...\n",
            "z".repeat(138)
        );
        assert_eq!(out.laid_out(), expected);
        let mut out = Text::default();
        out.annotations("Annotations", None);
        out.labels("Labels", Some(&fixture(&json!({"a": "b", "c": ""}))));
        assert_eq!(out.laid_out(), "Annotations:  <none>\nLabels:       a=b\n              c=\n");
    }

    #[test]
    fn pieces_are_shown() {
        assert_eq!(flag(None, "<unset>"), "<unset>");
        assert_eq!(inline_labels(Some(&fixture(&json!({"a": "1", "b": "2"})))), "a=1,b=2");
        assert_eq!(selector(Some(&fixture(&json!({})))), "<none>");
        assert_eq!(time(None), "Mon, 01 Jan 0001 00:00:00 +0000");
        assert_eq!(bracketed(Some(&fixture(&json!(["a", "b"])))), "[a b]");
    }
}
