//! The commands, one module each. A new one needs a line in `TABLE` and a paragraph in
//! `cli/examples.txt`.

mod annotate;
mod api_resources;
mod api_versions;
mod apply;
mod attach;
mod auth;
mod autoscale;
mod certificate;
mod cluster_info;
pub(crate) mod completion;
mod config;
mod console;
mod cordon;
mod cp;
mod create;
mod debug;
mod delete;
mod describe;
mod diff;
mod drain;
mod edit;
mod events;
mod exec;
mod explain;
mod expose;
mod get;
mod history;
mod incidents;
mod kuberc;
mod kustomize;
mod label;
mod logs;
pub(crate) mod options;
mod past;
mod patch;
mod plugin;
mod port_forward;
mod proxy;
mod replace;
mod rollout;
mod run;
mod scale;
mod set;
mod taint;
mod top;
mod trash;
pub(crate) mod undo;
mod version;
mod wait;
mod why;

use std::pin::Pin;

use clap::{ArgMatches, Args, Command};

use crate::error::Error;
use crate::kube::Kube;

type Outcome<'a> = Pin<Box<dyn Future<Output = Result<(), Error>> + 'a>>;

/// One verb of the command line.
pub(crate) struct Entry {
    pub(crate) name: &'static str,
    /// Its heading in `kubectl --help`.
    pub(crate) group: &'static str,
    pub(crate) about: &'static str,
    /// Adds the verb's flags.
    pub(crate) augment: fn(Command) -> Command,
    /// Runs it.
    pub(crate) run: for<'a> fn(&'a ArgMatches, &'a Kube) -> Outcome<'a>,
}

/// A command's parsed flags, ready to run.
trait Verb: Args + Sized {
    async fn run(self, kube: &Kube) -> Result<(), Error>;
}

const fn verb<V: Verb + 'static>(group: &'static str, name: &'static str, about: &'static str) -> Entry {
    Entry {
        name,
        group,
        about,
        augment: V::augment_args,
        run: |matches, kube| {
            Box::pin(async move {
                let verb = V::from_arg_matches(matches).map_err(|error| Error::message(error.to_string()))?;
                verb.run(kube).await
            })
        },
    }
}

const BASIC: &str = "Basic Commands";
const MANIFESTS: &str = "Manifest Commands";
const WORKLOADS: &str = "Workload Commands";
const DEBUGGING: &str = "Troubleshooting Commands";
const CLUSTER: &str = "Cluster Management Commands";
const OTHER: &str = "Other Commands";

pub(crate) const TABLE: &[Entry] = &[
    verb::<get::Get>(BASIC, "get", "List, show or watch resources"),
    verb::<describe::Describe>(BASIC, "describe", "Show the details and Events of resources"),
    verb::<create::Create>(BASIC, "create", "Create resources from manifests or flags"),
    verb::<edit::Edit>(BASIC, "edit", "Edit resources in $KUBE_EDITOR or $EDITOR"),
    verb::<patch::PatchVerb>(BASIC, "patch", "Update fields of a resource with a patch"),
    verb::<label::Label>(BASIC, "label", "Add, change or remove labels"),
    verb::<annotate::Annotate>(BASIC, "annotate", "Add, change or remove annotations"),
    verb::<delete::Delete>(BASIC, "delete", "Delete resources by name, manifest or selector"),
    verb::<wait::Wait>(BASIC, "wait", "Wait for resources to meet a condition"),
    verb::<apply::Apply>(MANIFESTS, "apply", "Create or update resources to match manifests"),
    verb::<diff::Diff>(MANIFESTS, "diff", "Show what apply would change"),
    verb::<replace::Replace>(MANIFESTS, "replace", "Overwrite resources with manifests"),
    verb::<kustomize::Kustomize>(MANIFESTS, "kustomize", "Build a kustomization and print its manifests"),
    verb::<explain::Explain>(MANIFESTS, "explain", "Show the fields of a resource type"),
    verb::<run::Run>(WORKLOADS, "run", "Run an image in a new Pod"),
    verb::<expose::Expose>(WORKLOADS, "expose", "Create a Service for a workload or Pod"),
    verb::<set::Set>(WORKLOADS, "set", "Change images, environment variables and other common fields"),
    verb::<rollout::Rollout>(WORKLOADS, "rollout", "Follow, restart, pause or undo a rollout"),
    verb::<scale::Scale>(WORKLOADS, "scale", "Set the number of replicas of a workload"),
    verb::<autoscale::Autoscale>(WORKLOADS, "autoscale", "Create a HorizontalPodAutoscaler for a workload"),
    verb::<why::Why>(DEBUGGING, "why", "Find the root causes of problems and suggest fixes"),
    verb::<history::History>(DEBUGGING, "history", "Show who changed what, and when"),
    verb::<undo::UndoCommand>(
        DEBUGGING,
        "undo",
        "Revert changes, or restore deleted objects with their data",
    ),
    verb::<trash::Trash>(DEBUGGING, "trash", "List or erase the data of deleted volumes"),
    verb::<console::Console>(DEBUGGING, "console", "Open the web console in a browser"),
    verb::<events::Events>(DEBUGGING, "events", "List or watch Events"),
    verb::<logs::Logs>(DEBUGGING, "logs", "Print container logs"),
    verb::<exec::Exec>(DEBUGGING, "exec", "Run a command in a container"),
    verb::<attach::Attach>(DEBUGGING, "attach", "Attach to a container's main process"),
    verb::<debug::Debug>(DEBUGGING, "debug", "Start a debugging container in a Pod or on a Node"),
    verb::<cp::Cp>(DEBUGGING, "cp", "Copy files to or from a container that has tar"),
    verb::<port_forward::PortForward>(DEBUGGING, "port-forward", "Forward local ports to a Pod"),
    verb::<proxy::Proxy>(DEBUGGING, "proxy", "Serve the API on a local port with your credentials"),
    verb::<top::Top>(DEBUGGING, "top", "Show CPU and memory usage"),
    verb::<cordon::Cordon>(CLUSTER, "cordon", "Mark Nodes as unschedulable"),
    verb::<cordon::Uncordon>(CLUSTER, "uncordon", "Mark Nodes as schedulable"),
    verb::<drain::Drain>(CLUSTER, "drain", "Cordon Nodes and evict their Pods"),
    verb::<taint::Taint>(CLUSTER, "taint", "Add, change or remove taints on Nodes"),
    verb::<auth::Auth>(CLUSTER, "auth", "Check authentication and authorization"),
    verb::<certificate::Certificate>(CLUSTER, "certificate", "Approve or deny CertificateSigningRequests"),
    verb::<cluster_info::ClusterInfo>(CLUSTER, "cluster-info", "Show the addresses of the control plane"),
    verb::<api_resources::ApiResources>(OTHER, "api-resources", "List the server's resource types"),
    verb::<api_versions::ApiVersions>(OTHER, "api-versions", "List the server's API group versions"),
    verb::<config::Config>(OTHER, "config", "Modify kubeconfig files"),
    verb::<kuberc::Kuberc>(OTHER, "kuberc", "View and edit kubectl preferences"),
    verb::<completion::Completion>(OTHER, "completion", "Print a shell completion script"),
    verb::<plugin::Plugin>(OTHER, "plugin", "Inspect kubectl plugins"),
    verb::<options::Options>(OTHER, "options", "List the global options"),
    verb::<version::Version>(OTHER, "version", "Print the client and server versions"),
];
