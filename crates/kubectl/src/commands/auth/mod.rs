//! `auth`: authentication and authorization checks.

mod can_i;
mod reconcile;

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::table::Lines;
use crate::printers::{self};

#[derive(Args)]
pub(crate) struct Auth {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Check whether an action is authorized
    CanI(can_i::CanI),
    /// Add missing rules and subjects to RBAC objects
    Reconcile(reconcile::Reconcile),
    /// Show the authenticated user and groups
    Whoami(WhoAmI),
}

#[derive(Args)]
struct WhoAmI {
    /// Output format: json, yaml, kyaml, name, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
    #[command(flatten)]
    style: crate::printers::Style,
}

impl Verb for Auth {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        match self.action {
            Action::CanI(can_i) => can_i.run(kube).await,
            Action::Reconcile(reconcile) => reconcile.run(kube).await,
            Action::Whoami(who) => who.run(kube).await,
        }
    }
}

/// Creates a review, whose answer is in its status.
async fn review(kube: &Kube, review: Value) -> Result<Value, Error> {
    let object = crate::kube::object(review)?;
    let resource = kube.discovery().await?.of_kind(object.api_version(), object.kind())?;
    let target = resource.target(object.namespace(), "");
    Ok(kube
        .create(target, &object, &crate::connection::transport::WriteOptions::default())
        .await?
        .into_value())
}

impl WhoAmI {
    async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let format = self.style.format(&self.output)?;
        let asked = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let answer = review(kube, asked).await?;
        if format.is_table() {
            printers::write(&attributes(&answer["status"]["userInfo"]))
        } else {
            printers::write(&format.print(&answer, true)?)
        }
    }
}

fn attributes(user: &Value) -> String {
    let list = |value: &Value| {
        let all: Vec<&str> = value.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
        format!("[{}]", all.join(" "))
    };
    let mut lines = Lines::default();
    lines.push(["ATTRIBUTE", "VALUE"]);
    for (title, field) in [("Username", "username"), ("UID", "uid")] {
        if let Some(text) = user[field].as_str().filter(|text| !text.is_empty()) {
            lines.push([title, text]);
        }
    }
    if user["groups"].as_array().is_some_and(|groups| !groups.is_empty()) {
        lines.push(["Groups".to_owned(), list(&user["groups"])]);
    }
    for (key, value) in user["extra"].as_object().into_iter().flatten() {
        lines.push([format!("Extra: {key}"), list(value)]);
    }
    lines.take()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_shown() {
        let user = json!({"username": "a", "groups": ["x", "y"], "extra": {"k": ["v"]}});
        assert_eq!(
            attributes(&user),
            "ATTRIBUTE   VALUE\nUsername    a\nGroups      [x y]\nExtra: k    [v]\n"
        );
    }
}
