//! What `-v` tells on standard error: each request as the REST API has it, and how it was
//! answered, in the form of upstream's log. Bodies and headers are not told: they have secrets.

use std::fmt::Display;
use std::time::Duration;

use api::Status;
use client::Target;
use form_urlencoded::Serializer;
use http::StatusCode;
use jiff::tz::TimeZone;

use crate::clock;
use crate::error::no_answer;

/// From this `-v` on requests are told.
const REQUESTS: u8 = 6;
/// From this `-v` on they are told before they are answered, too.
const BEFORE: u8 = 7;

/// A request as the REST API has it.
pub(crate) struct Asked {
    method: &'static str,
    path: String,
}

impl Asked {
    /// A request to a path of the server.
    pub(crate) fn new(method: &'static str, path: impl Into<String>) -> Self {
        Self { method, path: path.into() }
    }

    /// A request for an object, or for all of a kind.
    pub(crate) fn of(method: &'static str, target: &Target) -> Self {
        let mut path =
            if target.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", target.group) };
        let namespaces = if target.namespace.is_empty() { "" } else { "namespaces" };
        let parts = [
            &*target.version,
            namespaces,
            &target.namespace,
            &target.resource,
            &target.name,
            &target.subresource,
        ];
        for part in parts.into_iter().filter(|part| !part.is_empty()) {
            path.push('/');
            path.push_str(part);
        }
        Self { method, path }
    }

    /// Adds what it asks for; what is empty is left out.
    pub(crate) fn with(mut self, query: &[(&str, &str)]) -> Self {
        let mut pairs = Serializer::new(String::new());
        pairs.extend_pairs(query.iter().filter(|(_, value)| !value.is_empty()));
        let pairs = pairs.finish();
        if !pairs.is_empty() {
            self.path = format!("{}?{pairs}", self.path);
        }
        self
    }
}

/// Tells what is asked for, as much as `-v` wants.
#[derive(Clone, Copy, Default)]
pub(crate) struct RequestLog(pub(crate) u8);

impl RequestLog {
    /// Whether requests are told.
    pub(crate) const fn is_on(self) -> bool {
        self.0 >= REQUESTS
    }

    /// Tells something that goes with requests.
    pub(crate) fn say(self, text: impl Display) {
        if self.is_on() {
            let now = clock::now().to_zoned(TimeZone::system()).strftime("%m%d %H:%M:%S%.6f");
            eprintln!("I{now} {:>7} kubectl] {text}", std::process::id());
        }
    }

    /// Tells of a request that is about to be sent.
    pub(crate) fn asks(self, server: &str, asked: &Asked) {
        if self.0 >= BEFORE {
            self.say(format_args!("\"Request\" verb={:?} url=\"{server}{}\"", asked.method, asked.path));
        }
    }

    /// Tells how it was answered.
    pub(crate) fn answered(self, server: &str, asked: &Asked, failure: Option<&Status>, took: Duration) {
        let code = match (failure, asked.method) {
            (Some(failure), _) => failure.code,
            (None, "POST") => 201,
            (None, _) => 200,
        };
        let status = match (StatusCode::from_u16(code), failure.and_then(no_answer)) {
            (Ok(status), None) => status.to_string(),
            _ => String::new(),
        };
        let request = if self.0 >= BEFORE {
            String::new()
        } else {
            format!("verb={:?} url=\"{server}{}\" ", asked.method, asked.path)
        };
        self.say(format_args!("\"Response\" {request}status={status:?} milliseconds={}", took.as_millis()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_told_as_the_rest_api_has_them() {
        let target = |group: &str, namespace: &str, name: &str| Target {
            group: group.into(),
            version: "v1".into(),
            resource: "things".into(),
            subresource: String::new(),
            namespace: namespace.into(),
            name: name.into(),
        };
        assert_eq!(Asked::of("GET", &target("", "ns", "a")).path, "/api/v1/namespaces/ns/things/a");
        let all = Asked::of("GET", &target("apps", "", ""));
        assert_eq!(all.path, "/apis/apps/v1/things");
        let query = [("limit", "500"), ("fieldSelector", ""), ("labelSelector", "a=b")];
        assert_eq!(all.with(&query).path, "/apis/apps/v1/things?limit=500&labelSelector=a%3Db");
    }
}
