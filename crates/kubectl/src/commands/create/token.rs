//! Tokens of service accounts.

use std::io::IsTerminal as _;

use clap::Args;
use client::Target;
use serde_json::{Value, json};

use crate::clock::parse_duration;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::{self};

#[derive(Args)]
pub(super) struct Token {
    /// The service account
    name: String,
    /// Audience of the token; defaults to the API server
    #[arg(long)]
    audience: Vec<String>,
    /// Lifetime of the token; 0 uses the server's default
    #[arg(long, default_value = "0s")]
    duration: String,
    /// Bind the token to a Pod, Secret or Node; deleting that object invalidates it
    #[arg(long, default_value = "", requires = "bound_object_name", value_name = "KIND")]
    bound_object_kind: String,
    /// Name of the bound object
    #[arg(long, default_value = "", value_name = "NAME")]
    bound_object_name: String,
    /// UID of the bound object
    #[arg(long, default_value = "", value_name = "UID")]
    bound_object_uid: String,
    /// Output format: json, yaml, kyaml, name, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
    #[command(flatten)]
    style: crate::printers::Style,
}

impl Token {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let format = self.style.format(&self.output)?;
        let accounts = kube.discovery().await?.of_kind("v1", "ServiceAccount")?;
        let namespace = kube.namespace()?;
        let target = Target { subresource: "token".into(), ..accounts.target(&namespace, &self.name) };
        let request = crate::kube::object(self.request()?)?;
        let answer = kube
            .create(target, &request, &crate::connection::transport::WriteOptions::default())
            .await?
            .into_value();
        if !format.is_table() {
            return printers::write(&format.print(&answer, true)?);
        }
        match answer["status"]["token"].as_str() {
            Some(token) if !token.is_empty() => printers::write(&format!(
                "{token}{}",
                if std::io::stdout().is_terminal() { "\n" } else { "" }
            )),
            _ => Err(Error::message("failed to create token: no token in server response")),
        }
    }

    fn request(&self) -> Result<Value, Error> {
        let mut spec = json!({"audiences": self.audience});
        let seconds = parse_duration(&self.duration)?.as_secs();
        if seconds > 0 {
            spec["expirationSeconds"] = seconds.into();
        }
        let version = match self.bound_object_kind.as_str() {
            "" => None,
            "Pod" | "Secret" | "Node" => Some("v1"),
            other => {
                return Err(Error::message(format!(
                    "supported --bound-object-kind values are Node, Pod, Secret, not {other}"
                )));
            }
        };
        if let Some(version) = version {
            spec["boundObjectRef"] = json!({"apiVersion": version, "kind": self.bound_object_kind,
                "name": self.bound_object_name});
            if !self.bound_object_uid.is_empty() {
                spec["boundObjectRef"]["uid"] = self.bound_object_uid.clone().into();
            }
        }
        Ok(json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec}))
    }
}
