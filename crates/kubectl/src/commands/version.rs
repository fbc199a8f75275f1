//! `version`.

use clap::Args;
use serde_json::json;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::{self};
use crate::version::GIT_VERSION;
use kustomize::VERSION;

#[derive(Args)]
pub(crate) struct Version {
    /// Print only the client's version
    #[arg(long)]
    client: bool,
    /// Output format: json or yaml
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
}

impl Verb for Version {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if !["", "json", "yaml"].contains(&self.output.as_str()) {
            return Err(Error::message("--output must be 'yaml' or 'json'"));
        }
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let mut versions = json!({"kustomizeVersion": VERSION, "clientVersion": {
            "major": "1", "minor": "36", "gitVersion": GIT_VERSION, "gitCommit": "", "gitTreeState": "",
            "buildDate": "", "goVersion": "", "compiler": "rustc",
            "platform": format!("{}/{architecture}", std::env::consts::OS),
        }});
        if !self.client
            && let Some(server) = kube.defer(kube.document("/version").await)
        {
            versions["serverVersion"] = server;
        }
        match self.output.as_str() {
            "json" => printers::line(format!("{versions:#}")),
            "yaml" => printers::line(api::yaml::to_string(&versions)),
            _ => {
                printers::line(format!("Client Version: {GIT_VERSION}\nKustomize Version: {VERSION}"))?;
                versions["serverVersion"]["gitVersion"]
                    .as_str()
                    .map_or(Ok(()), |server| printers::line(format!("Server Version: {server}")))
            }
        }
    }
}
