//! Turns a log into messages: JSON and logfmt are decoded, and the frames of stack traces are dropped.

use std::collections::BTreeSet;

use api::json::Fields as _;
use jiff::Timestamp;
use serde_json::Value;

pub(super) const DNS_ERRORS: &[&str] = &[
    "bad address",
    "no such host",
    "not resolve",
    "can't resolve",
    "to resolve",
    "name resolution",
    "service not known",
    "enotfound",
    "eai_again",
    "unknownhost",
    "unknown host",
    "server host",
    "getaddrinfo",
    "nxdomain",
    "no servers could be reached",
    "host not found",
    "translate host name",
    "lookup address",
    ": lookup ",
];
pub(super) const CONNECTION_ERRORS: &[&str] = &[
    "connection refused",
    "econnrefused",
    "timed out",
    "etimedout",
    "i/o timeout",
    "connect timeout",
    "connection timeout",
    "deadline exceeded",
    "timeout exceeded",
    "ms exceeded",
    "timeouterror",
    "timeoutexception",
    "ehostunreach",
    "no route to host",
    "unreachable",
    "not reach",
    "can't connect",
    "not connect",
    "unable to connect",
    "failed to connect",
    "error connecting",
    "connection failed",
];
/// They make a line without a level an error.
const FAILURES: &[&str] = &[
    "exception",
    "error:",
    "error)",
    "panicked",
    "failed",
    "failure",
    "cannot ",
    "can't ",
    "could not",
    "unable to",
    "denied",
    "not permitted",
    "forbidden",
    "unauthorized",
    "not authorized",
    "not found",
    "no such",
    "nonexistent",
    "not set",
    "is required",
    "is undefined",
    "not defined",
    "not provided",
    "please set",
    "not allowed",
    "has expired",
    "exhausted",
    "malformed",
    "syntax error",
    "unrecognized",
    "unknown flag",
    "unknown option",
    "no module named",
    "segmentation fault",
    "must be",
    "missing",
    "invalid",
    "read-only file",
    "no space left",
    "out of memory",
    "too many",
    "in use",
    "a directory",
];
/// The program says that nothing is wrong.
const HARMLESS: &[&str] = &[
    "optional",
    "ignoring",
    "ignored",
    "harmless",
    "non-fatal",
    "nonfatal",
    "best effort",
    "best-effort",
    "(expected",
    "as expected",
    "no error",
    " 0 errors",
    " 0 failed",
    "errors=0",
    "errors: 0",
    "failed=0",
    "failed: 0",
    "failures=0",
    "favicon.ico",
    " handled",
    "(handled",
    "from client",
    "client sent",
    "client closed",
    "client disconnected",
    "handshake error from",
    "canceling autovacuum task",
    // PostgreSQL quotes a statement, whose words say nothing about its outcome.
    "log:  duration:",
    "log:  statement:",
    "log:  execute ",
    " statement:  ",
];
const LEVEL_KEYS: [&str; 7] = ["level", "severity", "lvl", "levelname", "log.level", "LogLevel", "@l"];
const MESSAGE_KEYS: [&str; 4] = ["msg", "message", "Message", "@m"];
const TIME_KEYS: [&str; 6] = ["time", "ts", "timestamp", "@timestamp", "@t", "asctime"];
/// Characters of a line that are read.
const MAX_LENGTH: usize = 2000;
const SHOWN_LENGTH: usize = 300;
const SHOWN_LINES: usize = 5;
const SHOWN_ERRORS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Info,
    Unmarked,
    Warning,
    Error,
}

pub(super) struct Line {
    pub(super) text: String,
    pub(super) level: Level,
    /// The container runtime's timestamp.
    pub(super) time: Option<Timestamp>,
    lowercase: String,
}

impl Line {
    fn new(raw: &str, time: Option<Timestamp>) -> Self {
        let raw = without_colours(raw);
        let (text, marked) = decode_json(&raw).unwrap_or_else(|| (raw.replace("\\\"", "\""), level_in(&raw)));
        let text: String = text.trim().chars().take(MAX_LENGTH).collect();
        let mut line = Self { lowercase: text.to_lowercase(), text, level: Level::Unmarked, time };
        // A web server logs each request for a missing page as an error.
        let is_harmless =
            line.mentions(HARMLESS) || (line.mentions(&[", client: "]) && line.mentions(&["no such file"]));
        line.level = match marked {
            _ if is_harmless => Level::Info,
            Some(level) => level,
            None if line.mentions(FAILURES) || line.is_network_error() => Level::Error,
            None => Level::Unmarked,
        };
        line
    }

    /// Whether it has one of these lowercase phrases, in any case.
    pub(super) fn mentions(&self, phrases: &[&str]) -> bool {
        phrases.iter().any(|phrase| self.lowercase.contains(phrase))
    }

    pub(super) fn is_error(&self) -> bool {
        self.level == Level::Error
    }

    pub(super) fn is_network_error(&self) -> bool {
        self.mentions(DNS_ERRORS) || self.mentions(CONNECTION_ERRORS)
    }

    /// Whether the program reports that it got over its earlier errors.
    pub(super) fn is_recovery(&self) -> bool {
        let mut words = self.lowercase.split(|character: char| !character.is_ascii_alphabetic());
        self.level < Level::Warning
            && (words.any(|word| matches!(word, "connected" | "reconnected" | "recovered" | "established"))
                || (self.mentions(&["retry", "attempt"]) && self.mentions(&["succe", " ok"])))
    }

    /// Equal for repetitions of a message with other times, counts and IDs.
    pub(super) fn shape(&self) -> String {
        let words = self.lowercase.split(|character: char| !character.is_alphanumeric());
        words.filter(|word| !word.contains(|character: char| character.is_ascii_digit())).collect()
    }

    /// The port on which the program says that it listens.
    pub(super) fn listening_port(&self) -> Option<i32> {
        let phrases = ["listening", "started on", "running on", "serving on", "serving http on"];
        let (_, rest) = phrases.iter().find_map(|phrase| self.lowercase.split_once(phrase))?;
        let mut starts = rest.split(':').skip(1).chain(rest.split("port").skip(1));
        let port = starts.find_map(|start| {
            let start = start.trim_start_matches([' ', '=']);
            let end = start.trim_start_matches(|digit: char| digit.is_ascii_digit());
            start[..start.len() - end.len()]
                .parse::<u16>()
                .ok()
                .filter(|port| *port >= 80 && !end.starts_with(".0"))
        });
        let is_auxiliary = self.mentions(&["metrics", "admin", "debug", "management", "dt_socket"]);
        port.filter(|_| !self.is_error() && !is_auxiliary).map(i32::from)
    }

    /// As much of the text as a report quotes.
    pub(super) fn shown(&self) -> String {
        self.text.chars().take(SHOWN_LENGTH).collect()
    }

    pub(super) fn excerpt(&self) -> String {
        format!("log: {}", self.shown())
    }
}

/// The messages of a log, whose lines may start with the container runtime's timestamps.
pub(super) fn parse(log: &str) -> Vec<Line> {
    let (mut lines, mut previous) = (Vec::new(), "");
    for raw in log.lines() {
        let stamped = raw.split_once(' ').and_then(|(time, rest)| Some((api::time::parse(time)?, rest)));
        let (time, raw) = stamped.map_or((None, raw), |(time, rest)| (Some(time), rest));
        // Python prints a frame's source below it, and Rust the message below the place of a panic.
        let is_source = previous.trim_start().starts_with("File \"") && raw.starts_with(' ');
        let is_panic = previous.contains("panicked at") && previous.ends_with(':');
        previous = raw;
        if !raw.trim().is_empty() && !is_source && !is_frame(raw) {
            let line = Line::new(raw, time);
            lines.push(if is_panic { Line { level: Level::Error, ..line } } else { line });
        }
    }
    lines
}

/// The last messages, the last errors and the first one, each once and in their order.
pub(super) fn summary(lines: &[Line]) -> Vec<String> {
    let mut shapes = BTreeSet::new();
    let distinct: Vec<usize> =
        (0..lines.len()).rev().filter(|index| shapes.insert(lines[*index].shape())).collect();
    let errors: Vec<usize> = distinct.iter().copied().filter(|index| lines[*index].is_error()).collect();
    let shown: BTreeSet<&usize> = distinct
        .iter()
        .take(SHOWN_LINES)
        .chain(errors.iter().take(SHOWN_ERRORS))
        .chain(errors.last())
        .collect();
    shown.into_iter().map(|index| lines[*index].shown()).collect()
}

/// Whether a line belongs to a stack trace of Go, Java, Python, Node.js, .NET, Ruby or Rust.
fn is_frame(raw: &str) -> bool {
    const INDENTED: [&str; 4] = ["at ", "File \"", "from ", "... "];
    const ANYWHERE: [&str; 7] = [
        "goroutine ",
        "created by ",
        "Traceback (most recent",
        "stack backtrace:",
        "note: run with `RUST_BACKTRACE",
        "note: Some details are omitted",
        "--- End of ",
    ];
    let line = raw.trim();
    let is_numbered = line.split_once(": ").is_some_and(|(number, _)| number.parse::<u16>().is_ok());
    let is_location = line.contains(".go:") && (line.starts_with('/') || line.contains(" +0x"));
    let is_go_call = line.ends_with(')')
        && line.split_once('(').is_some_and(|(name, _)| name.contains('.') && !name.contains([' ', ':']));
    let is_indented = raw.starts_with([' ', '\t']);
    (is_indented && (INDENTED.iter().any(|start| line.starts_with(start)) || is_numbered || is_location))
        || ANYWHERE.iter().any(|start| line.starts_with(start))
        || is_go_call
        || line.chars().all(|character| "^~{}".contains(character))
}

fn without_colours(raw: &str) -> String {
    let mut parts = raw.split("\x1b[");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let rest = part.trim_start_matches(|character: char| character.is_ascii_digit() || character == ';');
        text + rest.strip_prefix('m').unwrap_or(rest)
    })
}

/// The level in logfmt, in klog's prefix, or among the first words.
fn level_in(text: &str) -> Option<Level> {
    match text.as_bytes() {
        [b'E' | b'F', b'0' | b'1', b'0'..=b'9', ..] => return Some(Level::Error),
        [b'W', b'0' | b'1', b'0'..=b'9', ..] => return Some(Level::Warning),
        [b'I', b'0' | b'1', b'0'..=b'9', ..] => return Some(Level::Info),
        _ => {}
    }
    let text = text.split_once("level=").map_or(text, |(_, rest)| rest);
    let words = text.split(|character: char| !character.is_ascii_alphabetic() && !"_/".contains(character));
    words.filter(|word| word.len() > 2).take(5).find_map(level_named)
}

fn level_named(word: &str) -> Option<Level> {
    Some(match &*word.to_ascii_lowercase() {
        "info" | "information" | "inf" | "debug" | "dbg" | "trace" | "notice" => Level::Info,
        "warn" | "warning" | "wrn" => Level::Warning,
        "error" | "err" | "fail" | "fatal" | "ftl" | "panic" | "crit" | "critical" | "severe" | "emerg" => {
            Level::Error
        }
        _ => return None,
    })
}

/// The level, the message, and then the other fields as `key=value`.
fn decode_json(raw: &str) -> Option<(String, Option<Level>)> {
    let record = serde_json::from_str::<Value>(raw).ok().filter(Value::is_object)?;
    let marked = LEVEL_KEYS.iter().find_map(|key| match record.int(key) {
        // The numbers of pino and Bunyan.
        Some(50..) => Some(Level::Error),
        Some(40..) => Some(Level::Warning),
        Some(_) => Some(Level::Info),
        None => level_named(record.text(key)),
    });
    let mut parts = Vec::new();
    for key in LEVEL_KEYS.iter().chain(&MESSAGE_KEYS) {
        flatten("", record.field(key), &mut parts);
    }
    for (key, value) in record.as_object()? {
        let name = key.as_str();
        if !LEVEL_KEYS.contains(&name) && !MESSAGE_KEYS.contains(&name) && !TIME_KEYS.contains(&name) {
            flatten(key, value, &mut parts);
        }
    }
    let has_error = !record.text("error").is_empty() || !record.text("err").is_empty();
    Some((parts.join(" "), marked.or(has_error.then_some(Level::Error))))
}

fn flatten(key: &str, value: &Value, parts: &mut Vec<String>) {
    let text = match value {
        Value::Null => return,
        Value::Object(fields) => return fields.iter().for_each(|(key, value)| flatten(key, value, parts)),
        Value::Array(values) => return values.iter().for_each(|value| flatten("", value, parts)),
        Value::String(text) => text.lines().filter(|line| !is_frame(line)).collect::<Vec<_>>().join(" "),
        other => other.to_string(),
    };
    parts.push(if key.is_empty() { text } else { format!("{key}={text}") });
}

#[cfg(test)]
mod tests {
    use super::{Level, parse, summary};

    #[test]
    fn the_message_of_a_stack_trace_is_kept() {
        for (message, frame) in [
            ("panic: no config", "main.(*App).load(0xc000, {0x1, 0x2})\n\t/src/main.go:12 +0x1d"),
            ("Caused by: java.net.UnknownHostException: db", "\tat a.Pool.open(Pool.java:1)\n\t... 3 more"),
            ("KeyError: 'MODE'", "  File \"a.py\", line 1, in <module>\n    run()\n    ^^^^^"),
            ("Error: connect ECONNREFUSED", "    at TCP.done (node:net:1:2)"),
            (
                "Unhandled exception. System.IO.IOException: x",
                "   at A.Main()\n   --- End of inner trace ---",
            ),
            ("a.rb:1:in 'run': no (RuntimeError)", "\tfrom a.rb:2:in '<main>'"),
            ("thread 'main' panicked at a.rs:1:1", "stack backtrace:\n   0: a::main\n      at ./a.rs:1:1"),
        ] {
            let lines = parse(&format!("{message}\n{}", format!("{frame}\n").repeat(50)));
            assert_eq!(summary(&lines), [message]);
            assert!(lines[0].is_error(), "{message}");
        }
    }

    #[test]
    fn structured_lines_are_decoded() {
        for (raw, text, level) in [
            (
                r#"{"level":"fatal","ts":1,"error":"no host \"pg\""}"#,
                r#"fatal error=no host "pg""#,
                Level::Error,
            ),
            (r#"{"level":30,"msg":"request failed"}"#, "30 request failed", Level::Info),
            (r#"a=b level=warn msg="no \"pg\"""#, r#"a=b level=warn msg="no "pg"""#, Level::Warning),
            ("2026-01-01T00:00:00.1Z \x1b[31mERROR\x1b[0m down", "ERROR down", Level::Error),
            ("done, errors=0 failed=0", "done, errors=0 failed=0", Level::Info),
            ("GET /error 200", "GET /error 200", Level::Unmarked),
        ] {
            let lines = parse(raw);
            assert_eq!((&*lines[0].text, lines[0].level), (text, level));
        }
    }
}
