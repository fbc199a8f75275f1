//! Reads the history as incidents, for `history` and the console: each request with all that it caused.

use change_history::{CHANGES_PATH, Change, ChangePage, ChangeQuery};
use undo::Incident;

use super::past;
use crate::error::Error;
use crate::kube::Kube;

const PAGE: u64 = 200;
/// How many changes are read past the wanted rows, to find the request behind a controller's deletion.
const MAX_LOOKBACK: usize = 5000;

/// The newest incidents, and the answer without its items. Its `next` leads to the older requests.
pub(crate) async fn newest(
    kube: &Kube,
    query: ChangeQuery,
    limit: usize,
) -> Result<(Vec<Incident>, ChangePage), Error> {
    let is_enough = |incidents: &[Incident], changes: usize| {
        // A deletion by a controller may follow from a request that is not read yet.
        let is_orphan = |incident: &Incident| {
            incident.request.operation == change_history::Operation::Delete
                && incident.request.is_by_cluster()
        };
        incidents.len() > limit
            && (changes > limit.saturating_add(MAX_LOOKBACK) || !incidents[..limit].iter().any(is_orphan))
    };
    let (mut incidents, mut page) = read(kube, query, limit == usize::MAX, is_enough).await?;
    if incidents.len() > limit {
        page.list.next = Some(incidents[limit].request.revision);
        incidents.truncate(limit);
    }
    Ok((incidents, page))
}

/// The changes of the incident to which the change with `revision` belongs, newest first.
pub(crate) async fn open(kube: &Kube, query: ChangeQuery, revision: u64) -> Result<ChangePage, Error> {
    let has_it = |incident: &Incident| {
        std::iter::once(&incident.request)
            .chain(&incident.consequences)
            .any(|change| change.revision == revision)
    };
    let is_enough = |incidents: &[Incident], _| {
        incidents.last().is_some_and(|oldest| oldest.request.revision <= revision)
    };
    let (incidents, mut page) = read(kube, query, false, is_enough).await?;
    let incident = incidents.into_iter().find(has_it).ok_or_else(|| {
        Error::message(format!(
            "the history lists no change with the revision {revision} here; try --all-namespaces"
        ))
    })?;
    page.list.items = std::iter::once(incident.request).chain(incident.consequences).rev().collect();
    (page.list.next, page.list.folded) = (None, 0);
    Ok(page)
}

/// Reads pages until `is_enough` accepts the incidents and the number of changes, or all if `reads_all`.
async fn read(
    kube: &Kube,
    mut query: ChangeQuery,
    reads_all: bool,
    is_enough: impl Fn(&[Incident], usize) -> bool,
) -> Result<(Vec<Incident>, ChangePage), Error> {
    let keeps_states = query.objects;
    (query.objects, query.limit) = (true, Some(PAGE));
    let (mut changes, mut folded, mut next_check) = (Vec::new(), 0, 0);
    loop {
        let mut page = fetch_page(kube, &query).await?;
        changes.extend(
            page.list.items.drain(..).map(|change| if keeps_states { change } else { links_only(change) }),
        );
        folded += page.list.folded;
        query.max_revision = page.list.next;
        // Grouping after every page would take quadratic time.
        if page.list.next.is_none() || !reads_all && changes.len() >= next_check {
            let incidents = undo::incidents(changes.clone());
            if page.list.next.is_none() || is_enough(&incidents, changes.len()) {
                page.list.folded = folded;
                return Ok((incidents, page));
            }
            next_check = changes.len() * 3 / 2;
        }
    }
}

/// Keeps of a change's states only what ties a deletion to its cause.
fn links_only(mut change: Change) -> Change {
    let state = change.before.take().filter(|_| change.operation == change_history::Operation::Delete);
    change.before = state.map(|state| serde_json::json!({"metadata": state["metadata"], "spec": {"claimRef": state["spec"]["claimRef"]}}));
    Change { after: None, ..change }
}

pub(crate) async fn fetch_page(kube: &Kube, query: &ChangeQuery) -> Result<ChangePage, Error> {
    match kube.document(&query.to_path()).await {
        // The server may have no history of its own.
        Err(error)
            if error.is_not_found()
                || error.is(api::Reason::Forbidden) && error.text().contains(CHANGES_PATH) =>
        {
            let (list, reach) = past::changes(kube, query).await?;
            Ok(ChangePage { list, reach, retention: None })
        }
        page => Ok(serde_json::from_value(page?)?),
    }
}
