//! `trash`: lists and erases the data of deleted local-path volumes.

use std::time::Duration;

use api::metav1::Preconditions;
use api::types::core::v1::{ConfigMap, Node};
use clap::{Args, Subcommand};
use client::DeleteOptions;
use client::verbs::target;
use component_rules::volume_trash::{Entry, LABEL, NAMESPACE, State};
use jiff::Timestamp;
use serde::Serialize;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::table::Lines;
use crate::printers::{self, Format};

const POLL_PERIOD: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(crate) struct Trash {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List the deleted volumes whose data is kept
    List(List),
    /// Erase the data of deleted volumes for good
    Empty(Empty),
}

#[derive(Args)]
struct List {
    /// List the volumes of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Output format: json, yaml, kyaml, jsonpath=TEMPLATE or go-template=TEMPLATE
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
}

#[derive(Args)]
struct Empty {
    /// Volumes, as kubectl trash list names them
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    volumes: Vec<String>,
    /// Erase all deleted volumes of the namespace
    #[arg(long)]
    all: bool,
    /// With --all, erase those of all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// How long to wait for the nodes; 0 waits without a limit
    #[arg(long, default_value = "1m", value_name = "DURATION")]
    timeout: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// A volume in the trash, as it is printed.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Item {
    namespace: String,
    claim: String,
    volume: String,
    node: String,
    status: &'static str,
    deleted_at: Timestamp,
    expires_at: Timestamp,
    /// Unknown until the node has moved it, and for the entries of release 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(skip)]
    map: ConfigMap,
    #[serde(skip)]
    is_restoring: bool,
}

impl Verb for Trash {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        match self.action {
            Action::List(list) => list.run(kube).await,
            Action::Empty(empty) => empty.run(kube).await,
        }
    }
}

impl List {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let format = Format::parse(&self.output)?;
        let namespace = if self.all_namespaces { None } else { Some(kube.namespace()?) };
        let (items, errors) = read(kube, namespace.as_deref()).await?;
        if !matches!(format, Format::Human | Format::Wide) {
            let items = items.iter().map(serde_json::to_value).collect::<Result<Vec<_>, _>>()?;
            printers::write(&format.print(&printers::list_of(items), true)?)?;
        } else if items.is_empty() {
            eprintln!("{}", nothing_in(namespace.as_deref()));
        } else {
            printers::write(&table(&items, crate::clock::now()))?;
        }
        Error::aggregate(errors)
    }
}

impl Empty {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let timeout = crate::clock::parse_duration(&self.timeout)?;
        let namespace = if self.all && !self.all_namespaces { Some(kube.namespace()?) } else { None };
        let (mut items, mut errors) = read(kube, namespace.as_deref()).await?;
        if !self.all {
            if let Some(name) =
                self.volumes.iter().find(|name| !items.iter().any(|item| item.volume == **name))
            {
                return Err(Error::message(format!(
                    "the volume {name:?} is not in the trash; see kubectl trash list -A"
                )));
            }
            items.retain(|item| self.volumes.contains(&item.volume));
            errors.clear();
        }
        if items.is_empty() {
            eprintln!("{}", nothing_in(namespace.as_deref()));
            return Error::aggregate(errors);
        }
        if !self.yes {
            printers::write(&table(&items, crate::clock::now()))?;
            printers::line("The data of these volumes will be erased. This cannot be undone.")?;
            if !super::delete::ask_to_continue()? {
                return Err(Error::message("nothing was erased; answer y, or pass --yes"));
            }
        }
        let mut begun = Vec::new();
        for item in items {
            match item.delete(kube).await {
                Ok(()) => begun.push(item),
                Err(error) => errors.push(error),
            }
        }
        let deadline = crate::clock::deadline(timeout);
        for item in begun {
            errors.extend(item.await_erasure(kube, deadline).await.err());
        }
        Error::aggregate(errors)
    }
}

impl Item {
    fn of(map: ConfigMap) -> Result<Self, String> {
        let entry = Entry::read(&map)?;
        let claim = entry.claim();
        let status = match entry.state {
            State::Restoring => "Restoring",
            _ if map.metadata.deletion_timestamp.is_some() => "Erasing",
            State::Moving => "Pending",
            State::Kept => "Kept",
        };
        Ok(Self {
            namespace: claim.namespace.unwrap_or_default(),
            claim: claim.name.unwrap_or_default(),
            volume: entry.name().to_owned(),
            is_restoring: entry.state == State::Restoring,
            node: entry.node,
            status,
            deleted_at: entry.deleted_at,
            expires_at: entry.expires_at,
            bytes: entry.bytes,
            map,
        })
    }

    fn target(&self) -> client::Target {
        target::<ConfigMap>(NAMESPACE, self.map.metadata.name.as_deref().unwrap_or_default())
    }

    /// Deletes the entry, which its finalizer keeps until the node has erased the data.
    async fn delete(&self, kube: &Kube) -> Result<(), Error> {
        let mut current = self.map.metadata.clone();
        let mut is_restoring = self.is_restoring;
        while !is_restoring && current.uid == self.map.metadata.uid {
            // A restore that begins meanwhile wins, and must not be reported as an erasure.
            let preconditions =
                Preconditions { uid: current.uid, resource_version: current.resource_version };
            let options = DeleteOptions { preconditions: Some(preconditions), ..DeleteOptions::default() };
            match kube.delete(self.target(), &options).await {
                Err(error) if error.is_conflict() => {}
                outcome => return outcome.map(drop),
            }
            let again = Self::of(kube.get(self.target()).await?.decode()?).map_err(Error::message)?;
            (current, is_restoring) = (again.map.metadata, again.is_restoring);
        }
        Err(Error::message(format!(
            "the volume {} was not erased, because a claim is restoring it",
            self.volume
        )))
    }

    async fn await_erasure(&self, kube: &Kube, deadline: Option<tokio::time::Instant>) -> Result<(), Error> {
        let (volume, node) = (&self.volume, &self.node);
        let uid = self.map.metadata.uid.as_deref();
        while kube.find(self.target()).await?.is_some_and(|map| Some(map.uid()) == uid) {
            if deadline.is_some_and(|deadline| deadline <= tokio::time::Instant::now()) {
                return Err(Error::message(format!(
                    "the volume {volume} is not erased yet; the kubelet of the Node {node} will erase it when it can"
                )));
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        if kube.find(target::<Node>("", node)).await?.is_none() {
            return Err(Error::message(format!(
                "the volume {volume} has left the trash, but its Node {node} was deleted, so the data may remain on that disk"
            )));
        }
        printers::line(format!("{volume} erased"))
    }
}

/// The volumes of a namespace or of all, oldest first, and the errors of entries that cannot be read.
pub(crate) async fn read(kube: &Kube, namespace: Option<&str>) -> Result<(Vec<Item>, Vec<Error>), Error> {
    let (mut items, mut errors) = (Vec::new(), Vec::new());
    for object in kube.list(target::<ConfigMap>(NAMESPACE, ""), LABEL, "").await? {
        match Item::of(object.decode()?) {
            Ok(item) if namespace.is_none_or(|namespace| namespace == item.namespace) => items.push(item),
            Ok(_) => {}
            Err(why) => errors.push(Error::message(why)),
        }
    }
    items.sort_by_key(|item| item.deleted_at);
    Ok((items, errors))
}

fn nothing_in(namespace: Option<&str>) -> String {
    let scope = namespace.map(|name| format!(" of the namespace {name:?}")).unwrap_or_default();
    format!("The trash has no volumes{scope}.")
}

fn table(items: &[Item], now: Timestamp) -> String {
    let between = |from: Timestamp, to: Timestamp| {
        api::time::human_duration((to.as_second() - from.as_second()).max(0))
    };
    let mut lines = Lines::default();
    lines.push(["NAMESPACE", "CLAIM", "VOLUME", "NODE", "STATUS", "DELETED", "EXPIRES", "SIZE"]);
    for item in items {
        let deleted = format!("{} ago", between(item.deleted_at, now));
        let expires = format!("in {}", between(now, item.expires_at));
        let size = item.bytes.map_or_else(|| "<unknown>".to_owned(), format_size);
        let cells: [&str; 8] =
            [&item.namespace, &item.claim, &item.volume, &item.node, item.status, &deleted, &expires, &size];
        lines.push(cells);
    }
    lines.take()
}

/// Rounded up, in the largest unit that leaves two digits.
fn format_size(bytes: u64) -> String {
    let units = [(40, "Ti"), (30, "Gi"), (20, "Mi")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes >> shift >= 10).unwrap_or((10, "Ki"));
    format!("{}{unit}", bytes.div_ceil(1 << shift))
}
