//! `config`: shows and changes kubeconfig files. Files are changed as they
//! are, so that fields that this program does not know stay.

mod change;
mod set_credentials;
mod view;

use clap::{Args, Subcommand};

use super::Verb;
use crate::connection::kubeconfig_file as file;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::printers::table::Lines;

#[derive(Args)]
pub(crate) struct Config {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Print the name of the current context
    CurrentContext,
    /// List contexts
    GetContexts(GetContexts),
    /// List clusters
    GetClusters,
    /// List users
    GetUsers,
    /// Print the merged kubeconfig
    View(view::View),
    /// Set the current context
    #[command(alias = "use")]
    UseContext {
        /// The context
        name: String,
    },
    /// Create or update a context
    SetContext(change::SetContext),
    /// Create or update a cluster
    SetCluster(change::SetCluster),
    /// Create or update a user
    SetCredentials(Box<set_credentials::SetCredentials>),
    /// Set one kubeconfig field
    Set(change::Set),
    /// Remove one kubeconfig field
    Unset {
        /// The property
        property: String,
    },
    /// Delete a context
    DeleteContext {
        /// The context
        name: String,
    },
    /// Delete a cluster entry
    DeleteCluster {
        /// The cluster
        name: String,
    },
    /// Delete a user entry
    DeleteUser {
        /// The user
        name: String,
    },
    /// Rename a context
    RenameContext {
        /// The context
        old: String,
        /// Its new name
        new: String,
    },
}

#[derive(Args)]
struct GetContexts {
    /// Only these
    names: Vec<String>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Output format: name
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
}

impl Verb for Config {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        match self.action {
            Action::CurrentContext => {
                match file::merged(&kube.config_flags.paths())?["current-context"].as_str() {
                    Some(name) if !name.is_empty() => printers::line(name),
                    _ => Err(Error::message("current-context is not set")),
                }
            }
            Action::GetContexts(get) => get.run(kube),
            Action::GetClusters => names(kube, "clusters"),
            Action::GetUsers => names(kube, "users"),
            Action::View(view) => view.run(kube),
            Action::UseContext { name } => change::use_context(kube, &name),
            Action::SetContext(set) => set.run(kube),
            Action::SetCluster(set) => set.run(kube),
            Action::SetCredentials(set) => set.run(kube),
            Action::Set(set) => set.run(kube),
            Action::Unset { property } => change::unset(kube, &property),
            Action::DeleteContext { name } => change::delete(kube, "context", &name),
            Action::DeleteCluster { name } => change::delete(kube, "cluster", &name),
            Action::DeleteUser { name } => change::delete(kube, "user", &name),
            Action::RenameContext { old, new } => change::rename(kube, &old, &new),
        }
    }
}

fn names(kube: &Kube, section: &str) -> Result<(), Error> {
    let config = file::merged(&kube.config_flags.paths())?;
    let mut names: Vec<&str> =
        file::entries(&config, section).filter_map(|one| one["name"].as_str()).collect();
    names.sort_unstable();
    let mut lines = Lines::default();
    lines.push(["NAME"]);
    for name in names {
        lines.push([name]);
    }
    printers::write(&lines.take())
}

impl GetContexts {
    fn run(&self, kube: &Kube) -> Result<(), Error> {
        if !["", "name"].contains(&self.output.as_str()) {
            return Err(Error::message(format!(
                "--output {} is not available in kubectl config get-contexts; resetting to default output format",
                self.output
            )));
        }
        let config = file::merged(&kube.config_flags.paths())?;
        let current = kube
            .config_flags
            .context
            .as_deref()
            .or_else(|| config["current-context"].as_str())
            .unwrap_or_default();
        let mut found: Vec<&serde_json::Value> = file::entries(&config, "contexts").collect();
        found.sort_by_key(|one| one["name"].as_str());
        let is_wanted = |one: &&&serde_json::Value| {
            self.names.is_empty() || self.names.iter().any(|name| one["name"] == **name)
        };
        let mut lines = Lines::default();
        if self.output.is_empty() && !self.no_headers {
            lines.push(["CURRENT", "NAME", "CLUSTER", "AUTHINFO", "NAMESPACE"]);
        }
        for one in found.iter().filter(is_wanted) {
            let text = |field: &str| one["context"][field].as_str().unwrap_or_default().to_owned();
            let name = one["name"].as_str().unwrap_or_default();
            if self.output == "name" {
                lines.push([name]);
            } else {
                let mark = if name == current { "*" } else { "" };
                lines.push([
                    mark.to_owned(),
                    name.to_owned(),
                    text("cluster"),
                    text("user"),
                    text("namespace"),
                ]);
            }
        }
        printers::write(&lines.take())?;
        let missing = self.names.iter().filter(|name| !found.iter().any(|one| one["name"] == ***name));
        Error::aggregate(missing.map(|name| Error::message(format!("context {name} not found"))).collect())
    }
}
