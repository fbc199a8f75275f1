//! Works out how far back the answer to a query is complete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use change_history::Reach;
use jiff::Timestamp;
use store::StoreError;

use super::folding::identify;
use super::keys::{is_ephemeral, prefix_of};
use super::marks::{Mark, Marks};
use super::recorder::History;
use super::scope::Scope;
use super::tier::Tier;

const MAX_WARNINGS: usize = 5;

/// The reach of `scope`, and warnings about the changes after `since` that were evicted or erased.
pub(super) async fn reach(
    history: &History,
    scope: &Scope,
    since: Option<Timestamp>,
    erased: &BTreeMap<Bytes, Mark>,
) -> Result<(Reach, Vec<String>), StoreError> {
    let History { revisions, archive, spill, .. } = history;
    let now = history.clock.now();
    let (oldest, newest) =
        (revisions.store.compacted_revision().max(1), revisions.store.read_revision().await?);
    let uncompacted = revisions.oldest_time(oldest, newest).await?.unwrap_or(now);
    let spilled = spill.marks(revisions, 0).await?.unwrap_or_default();
    let archived = archive.tier.marks(0).await?;
    let all = complete_since(&spill.tier, &spilled, scope, now).min(uncompacted);
    let people = complete_since(&archive.tier, &archived, scope, now).min(all);

    let mut start = scope.created.unwrap_or(Timestamp::MIN);
    let period = since.unwrap_or_else(|| archive.tier.retention.horizon(now).min(all)).max(start);
    let (mut warnings, mut is_erased) = (BTreeSet::new(), false);
    for source in &scope.allowed {
        let (address, prefix) = (&source.address, prefix_of(&source.address));
        let is_relevant = |mark: Mark| mark.revision >= source.first_revision && mark.time >= period;
        for (namespace, mark) in archived.losses(address).filter(|(_, mark)| is_relevant(*mark)) {
            let owner = if namespace.is_empty() {
                "cluster-scoped objects".to_owned()
            } else {
                format!("namespace {namespace}")
            };
            warnings.insert(format!(
                "{owner} had the largest share of a full history, and lost changes up to {:.0}",
                mark.time
            ));
        }
        for (key, mark) in erased {
            let is_named = !address.name.is_empty() && *key == address.key();
            if is_named && mark.revision >= source.first_revision && scope.allowed.len() == 1 {
                (start, is_erased) = (start.max(mark.time), true);
            }
            if (is_named || key.starts_with(prefix.as_bytes())) && is_relevant(*mark) {
                let object = identify(&address.kind, key, mark.revision);
                warnings.insert(format!(
                    "the past of {}/{} was erased at {:.0}",
                    object.resource, object.name, mark.time
                ));
            }
        }
    }
    let more = warnings.len().saturating_sub(MAX_WARNINGS);
    let mut warnings: Vec<String> = warnings.into_iter().take(MAX_WARNINGS).collect();
    if more > 0 {
        warnings.push(format!("{more} more objects or namespaces have an incomplete history"));
    }
    let [all_since, people_since] = [all, people].map(|time| format!("{:.3}", time.max(start)));
    Ok((Reach { all_since, people_since, erased: is_erased }, warnings))
}

/// The time after which a tier has all of its changes in `scope`.
fn complete_since(tier: &Tier, marks: &Marks, scope: &Scope, now: Timestamp) -> Timestamp {
    let times = scope.allowed.iter().map(|source| {
        let (group, resource) = &source.address.kind.storage;
        let mark = marks.complete_after(&source.address).filter(|_| !is_ephemeral(group, resource));
        mark.map_or(now, |mark| mark.time)
    });
    times.fold(tier.retention.horizon(now), Timestamp::max)
}
