//! `api-resources`.

use clap::Args;
use serde_json::{Value, json};

use super::Verb;
use crate::connection::discovery::Resource;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::printers::table::Lines;

#[derive(Args)]
pub(crate) struct ApiResources {
    /// List only this API group
    #[arg(long, value_name = "GROUP")]
    api_group: Option<String>,
    /// List only namespaced resources; false lists cluster-scoped ones
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    namespaced: Option<bool>,
    /// List only resources that support these verbs
    #[arg(long, value_delimiter = ',', value_name = "VERB")]
    verbs: Vec<String>,
    /// List only resources in these categories
    #[arg(long, value_delimiter = ',', value_name = "CATEGORY")]
    categories: Vec<String>,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Output format: wide, name, json or yaml
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
    /// Sort by name or kind
    #[arg(long, default_value = "", value_name = "COLUMN")]
    sort_by: String,
    /// Take what was learnt earlier; it is always asked anew
    #[arg(long, hide = true)]
    cached: bool,
    /// Ignored: resource types have no managed fields
    #[arg(long, hide = true)]
    show_managed_fields: bool,
}

impl Verb for ApiResources {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let wide = match self.output.as_str() {
            "json" | "yaml" | "" | "name" => false,
            "wide" => true,
            other => return Err(Error::message(format!("--output {other} is not available"))),
        };
        let discovery = kube.discovery().await?;
        let mut found: Vec<_> = discovery
            .preferred()
            .filter(|one| !one.verbs.is_empty())
            .filter(|one| self.api_group.as_ref().is_none_or(|group| *group == one.group))
            .filter(|one| self.namespaced.is_none_or(|flag| flag == one.namespaced))
            .filter(|one| self.verbs.iter().all(|verb| one.can(verb)))
            .filter(|one| self.categories.iter().all(|category| one.categories.contains(category)))
            .collect();
        match self.sort_by.as_str() {
            "" => found.sort_by(|a, b| (&a.group, &a.plural).cmp(&(&b.group, &b.plural))),
            "name" => found.sort_by(|a, b| a.plural.cmp(&b.plural)),
            "kind" => found.sort_by(|a, b| a.kind.cmp(&b.kind)),
            _ => return Err(Error::message("--sort-by accepts only name or kind")),
        }
        if let "json" | "yaml" = self.output.as_str() {
            let resources: Vec<_> = found.into_iter().map(|resource| api_resource(resource)).collect();
            let list = json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "", "resources": resources});
            return printers::write(&printers::Format::parse(&self.output)?.print(&list, true)?);
        }
        let mut lines = Lines::default();
        if !self.no_headers && self.output != "name" {
            let mut headers = vec!["NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND"];
            if wide {
                headers.extend(["VERBS", "CATEGORIES"]);
            }
            lines.push(headers);
        }
        for one in found {
            if self.output == "name" {
                lines.push([one.qualified()]);
                continue;
            }
            let mut cells = vec![
                one.plural.clone(),
                one.short_names.join(","),
                one.api_version(),
                one.namespaced.to_string(),
                one.kind.clone(),
            ];
            if wide {
                cells.extend([one.verbs.join(","), one.categories.join(",")]);
            }
            lines.push(cells);
        }
        printers::write(&lines.take())
    }
}

fn api_resource(resource: &Resource) -> Value {
    let fields = [
        ("name", json!(resource.plural)),
        ("singularName", json!(resource.singular)),
        ("namespaced", json!(resource.namespaced)),
        ("group", json!(resource.group)),
        ("version", json!(resource.version)),
        ("kind", json!(resource.kind)),
        ("verbs", json!(resource.verbs)),
        ("shortNames", json!(resource.short_names)),
        ("categories", json!(resource.categories)),
    ];
    fields.into_iter().filter(|(_, value)| *value != "" && *value != json!([])).collect()
}
