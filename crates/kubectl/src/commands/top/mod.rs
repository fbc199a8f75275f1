//! `top`: what nodes and pods use, from the metrics API where there is one.

mod usage;

use std::sync::Arc;

use clap::{Args, Subcommand};
use serde_json::Value;

use super::Verb;
use crate::connection::discovery::Resource;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;

const GROUP: &str = "metrics.k8s.io";

#[derive(Args)]
pub(crate) struct Top {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Show the CPU and memory usage of Nodes
    #[command(aliases = ["nodes", "no"])]
    Node(Node),
    /// Show the CPU and memory usage of Pods
    #[command(aliases = ["pods", "po"])]
    Pod(Pod),
}

#[derive(Args)]
struct Node {
    /// The node
    name: Option<String>,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
    /// Sort by cpu or memory
    #[arg(long, default_value = "", value_name = "COLUMN")]
    sort_by: String,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Show percentages of capacity instead of allocatable
    #[arg(long)]
    show_capacity: bool,
    /// As upstream has it; gRPC needs no choice
    #[arg(long, hide = true)]
    use_protocol_buffers: bool,
    /// Also show swap usage
    #[arg(long)]
    show_swap: bool,
}

#[derive(Args)]
struct Pod {
    /// The pod
    name: Option<String>,
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    selector: String,
    /// Field selector, such as status.phase=Running
    #[arg(long, default_value = "", value_name = "SELECTOR")]
    field_selector: String,
    /// Sort by cpu or memory
    #[arg(long, default_value = "", value_name = "COLUMN")]
    sort_by: String,
    /// Show each container
    #[arg(long)]
    containers: bool,
    /// Use all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Print the sum too
    #[arg(long)]
    sum: bool,
    /// As upstream has it; gRPC needs no choice
    #[arg(long, hide = true)]
    use_protocol_buffers: bool,
    /// Also show swap usage
    #[arg(long)]
    show_swap: bool,
}

impl Verb for Top {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        match self.action {
            Action::Node(node) => node.run(kube).await,
            Action::Pod(pod) => pod.run(kube).await,
        }
    }
}

async fn metrics(kube: &Kube, plural: &str) -> Result<Arc<Resource>, Error> {
    let all = &kube.discovery().await?.resources;
    let found = all.iter().find(|one| one.group == GROUP && one.plural == plural);
    found.cloned().ok_or_else(|| Error::message("Metrics API not available"))
}

fn check(name: Option<&String>, selector: &str, sort_by: &str) -> Result<(), Error> {
    if !["", "cpu", "memory"].contains(&sort_by) {
        return Err(Error::message("--sort-by accepts only cpu or memory"));
    }
    if name.is_some() && !selector.is_empty() {
        return Err(Error::message("only one of NAME or selector can be provided"));
    }
    Ok(())
}

async fn read(
    kube: &Kube,
    resource: &Resource,
    (namespace, name): (&str, Option<&str>),
    (labels, fields): (&str, &str),
) -> Result<Vec<Value>, Error> {
    let objects = match name {
        Some(name) => vec![kube.get(resource.target(namespace, name)).await?],
        None => kube.list(resource.target(namespace, ""), labels, fields).await?,
    };
    Ok(objects.into_iter().map(api::Object::into_value).collect())
}

impl Node {
    async fn run(&self, kube: &Kube) -> Result<(), Error> {
        check(self.name.as_ref(), &self.selector, &self.sort_by)?;
        let resource = metrics(kube, "nodes").await?;
        let place = ("", self.name.as_deref());
        let used = read(kube, &resource, place, (&self.selector, "")).await?;
        if used.is_empty() {
            return Err(Error::message("metrics not available yet"));
        }
        let nodes = kube.discovery().await?.of_kind("v1", "Node")?;
        let nodes = read(kube, &nodes, place, (&self.selector, "")).await?;
        let field = if self.show_capacity { "capacity" } else { "allocatable" };
        printers::write(&usage::of_nodes(
            &used,
            &nodes,
            field,
            &self.sort_by,
            !self.no_headers,
            self.show_swap,
        ))
    }
}

impl Pod {
    async fn run(&self, kube: &Kube) -> Result<(), Error> {
        check(self.name.as_ref(), &self.selector, &self.sort_by)?;
        let resource = metrics(kube, "pods").await?;
        let namespace = if self.all_namespaces { String::new() } else { kube.namespace()? };
        let place = (namespace.as_str(), self.name.as_deref());
        let used = read(kube, &resource, place, (&self.selector, &self.field_selector)).await?;
        if used.is_empty() {
            let pods = kube.discovery().await?.of_kind("v1", "Pod")?;
            let pods = read(kube, &pods, place, (&self.selector, &self.field_selector)).await?;
            if !pods.is_empty() {
                return Err(Error::message("metrics not available yet"));
            }
            if self.all_namespaces {
                eprintln!("No resources found");
            } else {
                eprintln!("No resources found in {namespace} namespace.");
            }
            return Ok(());
        }
        let shown = usage::PodColumns {
            namespaces: self.all_namespaces,
            containers: self.containers,
            headers: !self.no_headers,
            sum: self.sum,
            swap: self.show_swap,
        };
        printers::write(&usage::of_pods(&used, &self.sort_by, &shown))
    }
}
