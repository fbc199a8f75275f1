//! `create`: from files, or of some kinds from flags.

mod data;
mod ingress;
mod policy;
mod rbac;
mod service;
mod token;
mod workload;

use clap::{Args, Subcommand};
use serde_json::json;

use super::Verb;
use crate::changes::WriteFlags;
use crate::editor::EditorFlags;
use crate::editor::{HEADER, Results, Session};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::raw;
use crate::resource_builder;
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Create {
    #[command(flatten)]
    files: Files,
    /// Send the request to this API path and print the response
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// Edit each object before it is created
    #[arg(long)]
    edit: bool,
    #[command(flatten)]
    editor: EditorFlags,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
    #[command(flatten)]
    how: WriteFlags,
    #[command(subcommand)]
    kind: Option<Kind>,
}

#[derive(Args)]
struct Named {
    name: String,
    #[command(flatten)]
    how: WriteFlags,
}

#[derive(Subcommand)]
enum Kind {
    /// Create a Namespace
    #[command(alias = "ns")]
    Namespace(Named),
    /// Create a ConfigMap from files or literals
    #[command(alias = "cm")]
    Configmap(data::Data),
    /// Create a Secret
    #[command(subcommand)]
    Secret(data::Secret),
    /// Create a ServiceAccount
    #[command(alias = "sa")]
    Serviceaccount(Named),
    /// Create a Deployment
    #[command(alias = "deploy")]
    Deployment(workload::Deployment),
    /// Create a Job
    Job(workload::Job),
    /// Create a CronJob
    #[command(alias = "cj")]
    Cronjob(workload::CronJob),
    /// Create a Service that selects app=NAME
    #[command(subcommand, alias = "svc")]
    Service(service::Service),
    /// Create an Ingress
    #[command(alias = "ing")]
    Ingress(ingress::Ingress),
    /// Create a Role
    Role(rbac::Role),
    /// Create a ClusterRole
    Clusterrole(rbac::ClusterRole),
    /// Create a RoleBinding
    Rolebinding(rbac::Binding),
    /// Create a ClusterRoleBinding
    Clusterrolebinding(rbac::ClusterBinding),
    /// Create a ResourceQuota
    #[command(alias = "resourcequota")]
    Quota(policy::Quota),
    /// Create a PodDisruptionBudget
    #[command(alias = "pdb")]
    Poddisruptionbudget(policy::Budget),
    /// Create a PriorityClass
    #[command(alias = "pc")]
    Priorityclass(policy::PriorityClass),
    /// Request a ServiceAccount token
    Token(token::Token),
}

impl Verb for Create {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if let Some(path) = &self.raw {
            if self.edit {
                return Err(Error::message("--raw and --edit are mutually exclusive"));
            }
            return raw::send(kube, http::Method::POST, path, &self.files).await;
        }
        let Some(kind) = self.kind else {
            if self.files.is_empty() {
                return Err(Error::message("must specify one of -f and -k"));
            }
            let mut errors = Vec::new();
            let infos = resource_builder::from_files(kube, &self.files).await?;
            let infos = resource_builder::labelled(infos, &self.selector)?;
            if infos.is_empty() {
                return Err(Error::message("no objects passed to create"));
            }
            for info in infos {
                let made = if self.edit {
                    make_edited(kube, info.clone(), &self.how, self.editor).await
                } else {
                    make(kube, &info, &self.how).await
                };
                match made {
                    Err(Error::Exit(code)) => return Err(Error::Exit(code)),
                    Err(error) => errors.push(info.add_source("creating", error)),
                    Ok(()) => {}
                }
            }
            return Error::aggregate(errors);
        };
        let named = |kind: &str, Named { name, how }| {
            (json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}}), how)
        };
        let (object, how) = match kind {
            Kind::Token(token) => return token.run(kube).await,
            Kind::Job(job) => job.object(kube).await?,
            Kind::Role(role) => role.object(kube.discovery().await?)?,
            Kind::Clusterrole(role) => role.object(kube.discovery().await?)?,
            Kind::Namespace(namespace) => named("Namespace", namespace),
            Kind::Serviceaccount(account) => named("ServiceAccount", account),
            Kind::Configmap(data) => data.config_map()?,
            Kind::Secret(secret) => secret.object()?,
            Kind::Deployment(deployment) => deployment.object(),
            Kind::Cronjob(job) => job.object(),
            Kind::Service(service) => service.object()?,
            Kind::Ingress(ingress) => ingress.object()?,
            Kind::Rolebinding(binding) => binding.object()?,
            Kind::Clusterrolebinding(binding) => binding.object()?,
            Kind::Quota(quota) => quota.object()?,
            Kind::Poddisruptionbudget(budget) => budget.object()?,
            Kind::Priorityclass(class) => class.object(),
        };
        make(kube, &crate::generated::info(kube, &how, object).await?, &how).await
    }
}

async fn make(kube: &Kube, info: &Info, how: &WriteFlags) -> Result<(), Error> {
    let made = how.create(kube, info).await?;
    let label = format!("{}/{}", info.resource.label(), made.name());
    how.report(&label, made, "created")
}

/// Creates what the user makes of an object; nothing, if they change nothing.
async fn make_edited(kube: &Kube, info: Info, how: &WriteFlags, flags: EditorFlags) -> Result<(), Error> {
    let session = Session { infos: &[info], is_json: how.output == "json", header: HEADER, flags };
    let create = async |objects| {
        for object in objects {
            make(kube, &resource_builder::locate(kube, object, "edited-file").await?, how).await?;
        }
        Ok(Results::default())
    };
    session.run(create).await
}
