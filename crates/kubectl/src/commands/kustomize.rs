//! `kustomize`: prints what a kustomization describes.

use std::path::Path;

use clap::{ArgAction, Args};
use serde_json::Value;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use api::yaml;
use kustomize::{Options, SortOptions};

#[derive(Args)]
pub(crate) struct Kustomize {
    /// The folder, or one in a git repository; this one if none is named
    #[arg(value_name = "DIR")]
    folders: Vec<String>,
    /// File to write, or a directory for one file per object
    #[arg(short = 'o', long, default_value = "", value_name = "PATH")]
    output: String,
    /// LoadRestrictionsNone allows files outside the kustomization's directory
    #[arg(long, default_value = "LoadRestrictionsRootOnly", value_name = "MODE")]
    load_restrictor: String,
    /// The order of objects: legacy, none (deprecated: use sortOptions in the kustomization)
    #[arg(long, hide = true)]
    reorder: Option<String>,
    /// Add the label app.kubernetes.io/managed-by (deprecated: use buildMetadata in the kustomization)
    #[arg(long, hide = true)]
    enable_managedby_label: bool,
    /// Not supported
    #[arg(long)]
    enable_alpha_plugins: bool,
    /// Not supported; render charts with helm template
    #[arg(long)]
    enable_helm: bool,
    /// The helm program
    #[arg(long, default_value = "helm", hide = true)]
    helm_command: String,
    /// API versions that helm is told of
    #[arg(long, hide = true, action = ArgAction::Append)]
    helm_api_versions: Vec<String>,
    /// The version of Kubernetes that helm is told of
    #[arg(long, default_value = "", hide = true)]
    helm_kube_version: String,
    /// Let helm say more
    #[arg(long, hide = true)]
    helm_debug: bool,
    /// Let functions use the network
    #[arg(long, hide = true)]
    network: bool,
    /// The network of functions
    #[arg(long, default_value = "bridge", hide = true)]
    network_name: String,
    /// What functions see of the file system
    #[arg(long, hide = true, action = ArgAction::Append)]
    mount: Vec<String>,
    /// Variables of functions
    #[arg(short = 'e', long, hide = true, action = ArgAction::Append)]
    env: Vec<String>,
    /// Run functions as the user of this command
    #[arg(long, hide = true)]
    as_current_user: bool,
}

impl Kustomize {
    fn options(&self) -> Result<Options, Error> {
        let loads_anything = match self.load_restrictor.as_str() {
            "LoadRestrictionsRootOnly" | "" => false,
            "LoadRestrictionsNone" => true,
            other => {
                return Err(Error::message(format!(
                    "illegal flag value --load-restrictor {other}; legal values: [LoadRestrictionsRootOnly \
                     LoadRestrictionsNone]"
                )));
            }
        };
        let order = match self.reorder.as_deref() {
            None | Some("legacy") => Some(SortOptions::legacy()),
            Some("none") => None,
            Some(other) => {
                return Err(Error::message(format!(
                    "illegal flag value --reorder {other}; legal values: [legacy none]"
                )));
            }
        };
        let managed_by_label = self.enable_managedby_label
            || std::env::var("KUSTOMIZE_ENABLE_MANAGEDBY_LABEL").as_deref() == Ok("on");
        Ok(Options { loads_anything, order, managed_by_label })
    }
}

impl Verb for Kustomize {
    async fn run(self, _: &Kube) -> Result<(), Error> {
        let folder = match self.folders.as_slice() {
            [] => ".",
            [folder] => folder,
            _ => return Err(Error::message("specify one path to kustomization.yaml")),
        };
        if self.enable_alpha_plugins || self.enable_helm {
            return Err(Error::message(
                "kustomize plugins and Helm charts are not supported; use the standalone kustomize",
            ));
        }
        let built = kustomize::build(folder, self.options()?).await?;
        built.warnings.iter().for_each(|warning| eprintln!("{warning}"));
        if self.output.is_empty() {
            return printers::write(&kustomize::text(&built.objects));
        }
        let target = Path::new(&self.output);
        if target.is_dir() {
            return write_each(target, &built.objects);
        }
        std::fs::write(target, kustomize::text(&built.objects))
            .map_err(|error| Error::message(format!("write {}: {error}", target.display())))
    }
}

/// Writes a file for each object, named by its kind and name, and by its namespace if there are several.
fn write_each(folder: &Path, objects: &[Value]) -> Result<(), Error> {
    let text = |object: &Value, path: &str| {
        object.pointer(path).and_then(Value::as_str).unwrap_or_default().to_lowercase()
    };
    let namespace = |object: &Value| kustomize::namespace_of(object);
    let mut namespaces: Vec<String> = objects.iter().filter_map(namespace).collect();
    namespaces.sort_unstable();
    namespaces.dedup();
    for object in objects {
        let api_version = text(object, "/apiVersion");
        let mut parts: Vec<String> = api_version.split('/').map(str::to_owned).collect();
        parts.extend([text(object, "/kind"), text(object, "/metadata/name")]);
        if let Some(namespace) = namespace(object).filter(|_| namespaces.len() > 1) {
            parts.insert(0, namespace.to_lowercase());
        }
        let path = folder.join(format!("{}.yaml", parts.join("_")));
        std::fs::write(&path, yaml::to_string(object))
            .map_err(|error| Error::message(format!("write {}: {error}", path.display())))?;
    }
    Ok(())
}
