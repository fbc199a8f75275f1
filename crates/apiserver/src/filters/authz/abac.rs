//! The ABAC authorizer (upstream: `pkg/auth/authorizer/abac`). Its policy file is read at startup.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::Value;

use crate::filters::authn::{AUTHENTICATED, User};
use crate::request::RequestAttributes;

/// The policies of a file.
pub(super) struct Abac(Vec<Policy>);

/// Whom a policy lets do what; empty matches nothing, `*` everything.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase", default)]
struct Policy {
    user: String,
    group: String,
    readonly: bool,
    api_group: String,
    resource: String,
    namespace: String,
    #[serde(rename = "nonResourcePath")]
    path: String,
}

impl Abac {
    /// Reads a file.
    pub(super) fn load(path: &Path) -> anyhow::Result<Self> {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("cannot read the policies in {}", path.display()))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let lines = text.lines().map(str::trim).enumerate();
        let policies = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let policies = policies.map(|(at, line)| policy(line).with_context(|| format!("line {}", at + 1)));
        policies.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Whether a policy lets a user do something.
    pub(super) fn allows(&self, user: &User, ask: &RequestAttributes) -> bool {
        self.0.iter().any(|policy| policy.is_for(user) && policy.allows(ask))
    }
}

fn policy(line: &str) -> anyhow::Result<Policy> {
    let mut value: Value = serde_json::from_str(line)?;
    let Some(version) = value["apiVersion"].as_str() else {
        return Ok(unversioned(serde_json::from_value(value)?));
    };
    ensure!(
        version == "abac.authorization.kubernetes.io/v1beta1" && value["kind"] == "Policy",
        "expected a Policy of abac.authorization.kubernetes.io/v1beta1"
    );
    Ok(serde_json::from_value::<Policy>(value["spec"].take())?.for_known_users())
}

/// The first policies had no version, and what they left out meant everything.
fn unversioned(old: Policy) -> Policy {
    let all = |text: &String| if text.is_empty() { "*".to_owned() } else { text.clone() };
    let is_about_all = old.namespace.is_empty() && old.resource.is_empty();
    let is_for_all = old.user.is_empty() && old.group.is_empty();
    Policy {
        group: if is_for_all { AUTHENTICATED.to_owned() } else { old.group.clone() },
        namespace: all(&old.namespace),
        resource: all(&old.resource),
        api_group: "*".to_owned(),
        path: if is_about_all { "*".to_owned() } else { String::new() },
        ..old
    }
    .for_known_users()
}

impl Policy {
    /// Everybody is everybody whom the server knows.
    fn for_known_users(self) -> Self {
        if self.user != "*" && self.group != "*" {
            return self;
        }
        Self { user: String::new(), group: AUTHENTICATED.to_owned(), ..self }
    }

    fn is_for(&self, user: &User) -> bool {
        let is_named = !self.user.is_empty() || !self.group.is_empty();
        is_named
            && (self.user.is_empty() || self.user == user.name)
            && (self.group.is_empty() || user.is_in(&self.group))
    }

    fn allows(&self, ask: &RequestAttributes) -> bool {
        if self.readonly && !matches!(ask.verb.as_str(), "get" | "list" | "watch") {
            return false;
        }
        let fits = |wanted: &str, given: &str| wanted == "*" || wanted == given;
        if ask.resource.is_empty() {
            let below = self.path.strip_suffix('*').is_some_and(|start| ask.path.starts_with(start));
            return below || self.path == ask.path;
        }
        fits(&self.namespace, &ask.namespace)
            && fits(&self.resource, &ask.resource)
            && fits(&self.api_group, &ask.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_let_in() {
        let versioned = |spec: &str| {
            format!(
                "{{\"apiVersion\":\"abac.authorization.kubernetes.io/v1beta1\",\"kind\":\"Policy\",\"spec\":{spec}}}"
            )
        };
        let text = [
            "# people".to_owned(),
            String::new(),
            versioned(r#"{"user":"ann","namespace":"*","resource":"*","apiGroup":"*"}"#),
            versioned(r#"{"group":"ops","readonly":true,"namespace":"n","resource":"pods","apiGroup":""}"#),
            versioned(r#"{"user":"*","readonly":true,"nonResourcePath":"/version*"}"#),
            r#"{"user":"old"}"#.to_owned(),
            r#"{"user":"older","resource":"pods","readonly":true}"#.to_owned(),
        ];
        let abac = Abac::parse(&text.join("\n")).expect("reads");
        let user = |name: &str, groups: &[&str]| User {
            name: name.to_owned(),
            groups: groups.iter().map(|group| (*group).to_owned()).collect(),
            ..User::default()
        };
        let ask = |verb: &str, resource: &str, namespace: &str| RequestAttributes {
            verb: verb.to_owned(),
            resource: resource.to_owned(),
            namespace: namespace.to_owned(),
            ..RequestAttributes::default()
        };
        let path = |path: &str| RequestAttributes { path: path.to_owned(), ..ask("get", "", "") };
        for (who, what, is_allowed) in [
            (user("ann", &[]), ask("delete", "pods", "n"), true),
            (user("ann", &[]), path("/metrics"), false),
            (user("bob", &["ops"]), ask("list", "pods", "n"), true),
            (user("bob", &["ops"]), ask("create", "pods", "n"), false),
            (user("bob", &["ops"]), ask("list", "pods", "m"), false),
            (user("bob", &[AUTHENTICATED]), path("/version/x"), true),
            (user("bob", &[]), path("/version"), false),
            (user("old", &[]), ask("create", "nodes", ""), true),
            (user("old", &[]), path("/metrics"), true),
            (user("older", &[]), ask("get", "pods", "m"), true),
            (user("older", &[]), ask("update", "pods", "m"), false),
        ] {
            assert_eq!(abac.allows(&who, &what), is_allowed, "{who:?} {what:?}");
        }
        for wrong in ["x", r#"{"apiVersion":"v1","kind":"Policy"}"#] {
            assert!(Abac::parse(wrong).is_err(), "{wrong}");
        }
    }
}
