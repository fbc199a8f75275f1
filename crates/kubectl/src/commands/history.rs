//! `history`: the changes to an object, a resource, a namespace or the cluster, with their users.

use std::time::Duration;

use change_history::{
    Change, ChangeList, ChangePage, ChangeQuery, DELETED_KINDS_PATH, DeletedKind, DeletedKindList, Erasure,
    StateQuery,
};
use clap::Args;
use http::Method;

use super::Verb;
use super::incidents;
use super::past::{self, Moment};
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::table::Lines;
use crate::printers::{self, Format};
use crate::resource_builder::{self, ResourceArg};

const DEFAULT_LIMIT: usize = 20;
const PAGE: usize = 500;

#[derive(Args)]
pub(crate) struct History {
    /// TYPE, TYPE/NAME or TYPE NAME; all resources if omitted
    words: Vec<String>,
    /// Show all namespaces and cluster-scoped objects
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only changes newer than a duration, such as 30m or 7d
    #[arg(long, value_name = "DURATION", value_parser = past::parse_age)]
    since: Option<Duration>,
    /// Only changes after an RFC 3339 time
    #[arg(long, value_name = "TIME", conflicts_with = "since")]
    since_time: Option<jiff::Timestamp>,
    /// Only changes up to a duration ago (5m), an RFC 3339 time or a resource version
    #[arg(long, value_name = "WHEN")]
    at: Option<Moment>,
    /// Only changes by this user or impersonator
    #[arg(long, value_name = "USER")]
    by: Option<String>,
    /// Only changes made by people
    #[arg(long)]
    people: bool,
    /// Show every write in a row of its own, with status updates and all changes by controllers
    #[arg(long)]
    all: bool,
    /// List the request with this revision, and each change that it caused
    #[arg(long, value_name = "REVISION", conflicts_with_all = ["words", "since", "since_time", "at", "by", "people", "all", "limit", "erase"])]
    incident: Option<u64>,
    /// Show each change as a unified diff; with -o, include the objects before and after
    #[arg(long)]
    diff: bool,
    /// Show the values of Secrets instead of masking them
    #[arg(long)]
    show_secrets: bool,
    /// Maximum number of changes, or 0 for all; 20 unless --since or --since-time is given
    #[arg(long, value_name = "COUNT")]
    limit: Option<usize>,
    /// Output format: json, yaml, jsonpath=TEMPLATE, go-template=TEMPLATE, or wide for all changed fields
    #[arg(short, long, default_value = "", value_name = "FORMAT")]
    output: String,
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Erase the object's past for good, and keep only its current state
    #[arg(long, conflicts_with_all = ["all_namespaces", "since", "since_time", "at", "by", "people", "limit", "diff"])]
    erase: bool,
    /// With --erase and namespace/NAME, also erase the past of everything that is or was in the namespace
    #[arg(long, requires = "erase")]
    cascade: bool,
    /// With --erase, do not ask for confirmation
    #[arg(short, long, requires = "erase")]
    yes: bool,
}

impl Verb for History {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let format = Format::parse(&self.output)?;
        if matches!(format, Format::Name) {
            return Err(Error::message("history does not support -o name"));
        }
        let query = self.query(kube).await?;
        if self.erase {
            return self.erase_past(kube, &query).await;
        }
        let is_filtered = !query.resource.is_empty() || self.by.is_some() || self.people || self.all;
        if format.is_table() && !is_filtered && !self.diff && self.incident.is_none() {
            return self.print_incidents(kube, query, matches!(format, Format::Wide)).await;
        }
        let mut page = match self.incident {
            Some(revision) => incidents::open(kube, query.clone(), revision).await?,
            None => self.fetch(kube, query.clone()).await?,
        };
        for change in &mut page.list.items {
            if self.show_secrets {
                reveal_secret(kube, change).await?;
            }
            if !self.diff {
                (change.before, change.after) = (None, None);
            }
        }
        if !format.is_table() {
            return printers::write(&format.print(&serde_json::to_value(&page)?, !self.no_headers)?);
        }
        let list = &page.list;
        if list.items.is_empty() {
            eprintln!("No changes found.");
        } else if self.diff {
            list.items.iter().rev().try_for_each(print_diff)?;
        } else {
            let rows = list.items.iter().map(|change| (change, 0));
            printers::write(&self.table(rows, &query, matches!(format, Format::Wide)))?;
        }
        print_omissions(&page);
        Ok(())
    }
}

impl History {
    async fn query(&self, kube: &Kube) -> Result<ChangeQuery, Error> {
        let mut query = ChangeQuery {
            namespace: if self.all_namespaces { String::new() } else { kube.namespace()? },
            user: self.by.clone().unwrap_or_default(),
            since_seconds: self.since.map(|age| age.as_secs_f64().ceil() as u64),
            since_time: self.since_time.map(|time| time.to_string()).unwrap_or_default(),
            people: self.people,
            all: self.all,
            objects: self.diff,
            ..ChangeQuery::default()
        };
        if let Some(moment) = self.at {
            query.max_revision = Some(moment.revision(kube).await?);
        }
        if self.words.is_empty() {
            return Ok(query);
        }
        let arguments = match resource_builder::parse_args(kube.discovery().await?, &self.words) {
            Ok(arguments) => arguments,
            Err(error) => {
                let (kind, name) = deleted_kind(kube, &self.words).await.ok_or(error)?;
                if !kind.namespaced {
                    query.namespace.clear();
                }
                return Ok(ChangeQuery { group: kind.group, resource: kind.resource, name, ..query });
            }
        };
        let [ResourceArg { resource, name }] = &arguments[..] else {
            return Err(Error::message(
                "specify one resource type or one object, or nothing for all resources",
            ));
        };
        if !resource.namespaced {
            query.namespace.clear();
        }
        let (group, resource) = (resource.group.clone(), resource.plural.clone());
        Ok(ChangeQuery { group, resource, name: name.clone().unwrap_or_default(), ..query })
    }

    async fn erase_past(&self, kube: &Kube, query: &ChangeQuery) -> Result<(), Error> {
        if query.name.is_empty() {
            return Err(Error::message("specify one object: kubectl history TYPE/NAME --erase"));
        }
        let label = format!("{}/{}", api::status::qualified(&query.group, &query.resource), query.name);
        if self.cascade && !(query.group.is_empty() && query.resource == "namespaces") {
            return Err(Error::message(
                "--cascade needs a namespace: kubectl history namespace/NAME --erase --cascade",
            ));
        }
        if !self.yes {
            let contents = if self.cascade { " and of everything in it" } else { "" };
            printers::line(format!("The past of {label}{contents} will be erased. This cannot be undone."))?;
            if !super::delete::ask_to_continue()? {
                return Err(Error::message("the erasure is cancelled; answer y, or pass --yes"));
            }
        }
        let path = if self.cascade {
            // Without a resource, so that a server that does not know `cascade` refuses it.
            let namespace = ChangeQuery { namespace: query.name.clone(), ..ChangeQuery::default() };
            format!("{}&cascade=true", namespace.to_path())
        } else {
            query.to_path()
        };
        let answer = kube.with_timeout(Box::pin(kube.rest()?.call(Method::DELETE, &path))).await?;
        let erasure: Erasure = serde_json::from_value(answer)?;
        if !erasure.found {
            return Err(api::Status::not_found(&query.group, &query.resource, &query.name).into());
        }
        if self.cascade {
            eprintln!("Warning: existing objects are kept, and so is volume data; see kubectl trash");
        } else if query.group.is_empty() && query.resource == "namespaces" {
            eprintln!("Warning: the past of the objects in the namespace is kept; --cascade erases it too");
        }
        if erasure.exists && !self.cascade {
            eprintln!(
                "Warning: the current state of {label} is kept; if it holds the value, change it and erase again"
            );
        }
        printers::line(format!("{label} history erased"))
    }

    fn has_period(&self) -> bool {
        self.since.is_some() || self.since_time.is_some()
    }

    fn limit(&self) -> usize {
        match self.limit {
            None if !self.has_period() => DEFAULT_LIMIT,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        }
    }

    async fn print_incidents(&self, kube: &Kube, query: ChangeQuery, is_wide: bool) -> Result<(), Error> {
        let (incidents, page) = incidents::newest(kube, query.clone(), self.limit()).await?;
        if incidents.is_empty() {
            eprintln!("No changes found.");
        } else {
            let rows = incidents.iter().map(|incident| (&incident.request, incident.affected()));
            printers::write(&self.table(rows, &query, is_wide))?;
        }
        if let Some(incident) = incidents.iter().find(|incident| incident.affected() > 0) {
            let revision = incident.request.revision;
            eprintln!("To list what a request caused, add its revision: --incident {revision}");
        }
        print_omissions(&page);
        Ok(())
    }

    async fn fetch(&self, kube: &Kube, mut query: ChangeQuery) -> Result<ChangePage, Error> {
        let (has_period, limit) = (self.has_period(), self.limit());
        let mut list = ChangeList::default();
        let (reach, retention) = loop {
            query.limit = Some((limit - list.items.len()).min(PAGE) as u64);
            let ChangePage { list: page, reach, retention } = incidents::fetch_page(kube, &query).await?;
            list.items.extend(page.items);
            list = ChangeList { items: list.items, folded: list.folded + page.folded, ..page };
            query.max_revision = list.next;
            if list.next.is_none() || list.items.len() >= limit {
                break (reach, retention);
            }
        };
        let is_filtered = has_period || self.people || self.by.is_some() || self.at.is_some();
        let is_erased = reach.as_ref().is_some_and(|reach| reach.erased);
        let is_unknown = list.items.is_empty() && list.folded == 0 && !query.name.is_empty();
        let page = ChangePage { list, reach, retention };
        if is_unknown && !is_filtered && !is_erased {
            print_omissions(&page);
            return Err(api::Status::not_found(&query.group, &query.resource, &query.name).into());
        }
        Ok(page)
    }

    /// Oldest first, like a log. Each row is a change, and the number of other objects that it affected.
    fn table<'a>(
        &self,
        rows: impl DoubleEndedIterator<Item = (&'a Change, usize)>,
        query: &ChangeQuery,
        is_wide: bool,
    ) -> String {
        let is_shown = [true, true, true, true, self.all_namespaces, query.name.is_empty(), true];
        let mut lines = Lines::default();
        let mut push = |cells: [&str; 7]| {
            lines.push(
                cells.into_iter().zip(is_shown).filter(|(_, shown)| *shown).map(|(cell, _)| one_line(cell)),
            );
        };
        if !self.no_headers {
            push(["REVISION", "TIME", "USER", "CLIENT", "NAMESPACE", "OBJECT", "CHANGE"]);
        }
        for (change, affected) in rows.rev() {
            let mut summary = if is_wide && !change.fields.is_empty() {
                change.fields.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            } else {
                change.summary()
            };
            if affected > 0 {
                summary += &format!(", with {affected} more object{}", if affected == 1 { "" } else { "s" });
            }
            push([
                &change.revision.to_string(),
                &past::time_of(change),
                &change.actor(),
                change.client.as_deref().unwrap_or("unknown"),
                if change.namespace.is_empty() { "<none>" } else { &change.namespace },
                &label(change),
                &summary,
            ]);
        }
        lines.take()
    }
}

/// The resource of a deleted CRD and the name, if any, that `TYPE`, `TYPE/NAME` or `TYPE NAME` means.
async fn deleted_kind(kube: &Kube, words: &[String]) -> Option<(DeletedKind, String)> {
    let (word, name) = match words {
        [word] => word.split_once('/').unwrap_or((word.as_str(), "")),
        [word, name] => (word.as_str(), name.as_str()),
        _ => return None,
    };
    let kinds: DeletedKindList =
        serde_json::from_value(kube.document(DELETED_KINDS_PATH).await.ok()?).ok()?;
    Some((kinds.items.into_iter().find(|kind| kind.is_named(word))?, name.to_owned()))
}

/// Replaces a Secret's masked states by a request that is audited as a read of Secrets.
async fn reveal_secret(kube: &Kube, change: &mut Change) -> Result<(), Error> {
    if change.kind != "Secret" || change.api_version != "v1" {
        return Ok(());
    }
    let changes = ChangeQuery {
        namespace: change.namespace.clone(),
        resource: "secrets".to_owned(),
        name: change.name.clone(),
        max_revision: Some(change.revision),
        limit: Some(1),
        all: true,
        ..ChangeQuery::default()
    };
    let page: ChangePage = match kube.document(&StateQuery { changes, deletions: false }.to_path()).await {
        Err(error) if error.is_not_found() || error.is(api::Reason::Forbidden) => ChangePage::default(),
        page => serde_json::from_value(page?)?,
    };
    if page.retention.is_none() {
        return past::reveal_secret(kube, change).await;
    }
    if let Some(complete) = page.list.items.into_iter().find(|one| one.revision == change.revision) {
        (change.before, change.after) = (complete.before, complete.after);
        for side in [&mut change.before, &mut change.after].into_iter().flatten() {
            past::remove_metadata(side, &["managedFields"]);
        }
        change.compare();
    }
    Ok(())
}

fn label(change: &Change) -> String {
    format!("{}/{}", change.kind.to_lowercase(), change.name)
}

/// A client's name or a map key must not be able to forge a row.
fn one_line(text: &str) -> String {
    printers::escape(text).replace('\n', "\\n").replace('\t', "\\t")
}

fn print_diff(change: &Change) -> Result<(), Error> {
    let namespace =
        if change.namespace.is_empty() { String::new() } else { format!(" -n {}", change.namespace) };
    printers::line(one_line(&format!("# {}{namespace}: {}", label(change), past::attribution(change))))?;
    match (change.content_expired, &change.before, &change.after) {
        (false, before, after) => printers::line(past::unified_diff(before.as_ref(), after.as_ref())),
        _ => printers::line(format!("{}; no diff is available\n", change.summary())),
    }
}

fn print_omissions(page: &ChangePage) {
    const NAMED: usize = 6;
    let ChangePage { list, reach, retention } = page;
    if list.folded > 0 {
        eprintln!("Status and controller updates folded: {}. Use --all to show them.", list.folded);
    }
    if list.next.is_some() {
        eprintln!("Older changes may exist. Use --limit or --since to show them.");
    }
    if let Some(reach) = reach {
        eprintln!("The history {}.", past::describe_reach(reach));
    }
    if let Some(retention) = retention {
        let [deletions, accounts] =
            [&retention.deletions_since, &retention.service_accounts_since].map(|time| {
                api::time::parse(time).map_or_else(|| "an unknown time".to_owned(), api::time::format)
            });
        eprintln!("It has deletions since {deletions}, and changes by ServiceAccounts since {accounts}.");
    }
    let mut warnings = list.warnings.clone();
    if let Some(named) = list.forbidden.chunks(NAMED).next() {
        let rest = if list.forbidden.len() > NAMED { ", ..." } else { "" };
        warnings.push(format!("omitted resources that you may not list: {}{rest}", named.join(", ")));
    }
    for warning in warnings {
        eprintln!("Warning: {}", one_line(&warning));
    }
}
