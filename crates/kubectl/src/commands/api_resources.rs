//! `api-resources`.

use clap::Args;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;
use crate::printers::table::Lines;

#[derive(Args)]
pub(crate) struct ApiResources {
    /// Only this group
    #[arg(long)]
    api_group: Option<String>,
    /// Only namespaced ones, or only others
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    namespaced: Option<bool>,
    /// Only those with all of these verbs
    #[arg(long, value_delimiter = ',')]
    verbs: Vec<String>,
    /// Only those in all of these categories
    #[arg(long, value_delimiter = ',')]
    categories: Vec<String>,
    /// Print no headers
    #[arg(long)]
    no_headers: bool,
    /// wide, or name
    #[arg(short = 'o', long, default_value = "")]
    output: String,
    /// The column that orders them: name, or kind
    #[arg(long, default_value = "", hide_default_value = true)]
    sort_by: String,
    /// Take what was learnt earlier; it is always asked anew
    #[arg(long, hide = true)]
    cached: bool,
}

impl Verb for ApiResources {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let wide = match self.output.as_str() {
            "" | "name" => false,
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
