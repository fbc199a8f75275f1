//! Diagnostics on standard error: `-v` request logging in klog's format, and API warnings.
//! Credentials and bodies are never logged.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::{Mutex, PoisonError};

use http::{HeaderMap, Method, StatusCode, header};
use jiff::tz::TimeZone;
use tokio::time::Instant;

/// Verbosity from which responses are logged.
pub(crate) const RESPONSES: u8 = 6;
/// Verbosity from which requests are logged before they are sent.
const REQUESTS: u8 = 7;
/// Verbosity from which HTTP headers are logged.
pub(super) const HEADERS: u8 = 8;

#[derive(Default)]
pub(crate) struct RequestLog {
    pub(super) verbosity: u8,
    warnings: Mutex<HashSet<String>>,
}

impl RequestLog {
    pub(crate) fn new(verbosity: u8) -> Self {
        Self { verbosity, ..Self::default() }
    }

    pub(crate) fn info(&self, level: u8, text: impl Display) {
        if self.verbosity >= level {
            let now = crate::clock::now().to_zoned(TimeZone::system()).strftime("%m%d %H:%M:%S%.6f");
            eprintln!("I{now} {:>7} kubectl] {text}", std::process::id());
        }
    }

    /// Logs a request, and returns the function that logs its response.
    pub(super) fn request(
        &self,
        transport: &'static str,
        method: &Method,
        url: &str,
    ) -> impl FnOnce(Option<StatusCode>) + use<'_> {
        let (request, start) = (format!("verb=\"{method}\" url={url:?} "), Instant::now());
        self.info(REQUESTS, format_args!("\"Request\" {}", request.trim_end()));
        move |status| {
            let request = if self.verbosity >= REQUESTS { "" } else { &request };
            let (status, elapsed) =
                (status.map(|status| status.to_string()).unwrap_or_default(), start.elapsed().as_millis());
            self.info(
                RESPONSES,
                format_args!(
                    "\"Response\" {request}status={status:?} milliseconds={elapsed} transport={transport:?}"
                ),
            );
        }
    }

    /// Prints the `Warning` headers, and logs all headers but cookies.
    pub(super) fn headers(&self, headers: &HeaderMap) {
        for value in headers.get_all(header::WARNING) {
            parse_warnings(&String::from_utf8_lossy(value.as_bytes()))
                .iter()
                .for_each(|text| self.warn(text));
        }
        for (name, value) in
            headers.iter().filter(|(name, _)| self.verbosity >= HEADERS && *name != header::SET_COOKIE)
        {
            let name: String = name
                .as_str()
                .split_inclusive('-')
                .map(|word| word[..1].to_uppercase() + &word[1..])
                .collect();
            eprintln!("\t{name}: {}", value.to_str().unwrap_or_default());
        }
    }

    /// Prints a warning, once.
    pub(crate) fn warn(&self, text: &str) {
        if self.warnings.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_owned()) {
            eprintln!("Warning: {}", crate::printers::escape(text));
        }
    }

    pub(crate) fn warning_count(&self) -> usize {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

/// The texts of `299 - "text"` entries, which a proxy may have joined with commas.
fn parse_warnings(mut header: &str) -> Vec<String> {
    let mut texts = Vec::new();
    while let Some((before, quoted)) = header.split_once('"') {
        let (mut text, mut characters) = (String::new(), quoted.chars());
        while let Some(character) = characters.next().filter(|character| *character != '"') {
            text.extend(if character == '\\' { characters.next() } else { Some(character) });
        }
        texts.extend(before.contains("299 ").then_some(text));
        header = characters.as_str();
    }
    texts
}

#[cfg(test)]
mod tests {
    #[test]
    fn joined_warning_headers_are_split() {
        assert_eq!(
            super::parse_warnings(r#"299 - "a \"b\", c", 110 - "stale", 299 - "d" "date""#),
            ["a \"b\", c", "d"]
        );
    }
}
