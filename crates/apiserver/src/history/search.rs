//! Lists changes, newest first, by merging each key's chain of revisions with the archive.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use change_history::{ChangeList, ChangeQuery};
use jiff::Timestamp;
use resources::Descriptor;
use store::{KeyValue, RangeRequest, StoreError};

use super::archive::Entry;
use super::author::WriteKind;
use super::folding::{Record, identify};
use super::recorder::History;
use super::revisions::{KeyWrite, stored_json, unless_compacted};
use super::scope::Scope;
use crate::request::Address;

const DEFAULT_LIMIT: u64 = 100;
/// A page ends early after examining this many writes, or returning changes to this many bytes of objects.
const MAX_EXAMINED: usize = 20_000;
const MAX_BYTES: usize = 8 << 20;
const ETCD_WARNING: &str = "with an external etcd, objects that a controller deleted may be missing";

struct Search<'a> {
    history: &'a History,
    query: &'a ChangeQuery,
    since: Option<Timestamp>,
    revisions: RangeInclusive<u64>,
    /// Writes still to be examined, by revision and key.
    pending: BTreeMap<(u64, Bytes), Candidate<'a>>,
}

struct Candidate<'a> {
    kind: &'a Descriptor,
    archived: Option<Entry>,
    /// The value written, if known. It stays readable after the write itself is compacted.
    value: Option<KeyValue>,
}

/// One page of the changes in `scope`.
pub(crate) async fn search(
    history: &History,
    scope: Scope,
    query: &ChangeQuery,
    since: Option<Timestamp>,
) -> Result<ChangeList, StoreError> {
    let _permit = history.searches.acquire().await;
    let newest = history.revisions.store.read_revision().await?.min(query.max_revision.unwrap_or(u64::MAX));
    let floor = match since {
        Some(time) => history.revisions.find(time).await?,
        None => None,
    };
    let revisions = floor.unwrap_or(0) + 1..=newest;
    let mut search = Search { history, query, since, revisions, pending: BTreeMap::new() };
    for address in &scope.allowed {
        search.add(address).await?;
    }
    let mut list = ChangeList { forbidden: scope.forbidden, ..search.page().await? };
    if history.revisions.member.is_none() {
        list.warnings.push(ETCD_WARNING.to_owned());
    }
    Ok(list)
}

impl<'a> Search<'a> {
    /// Queues the archived changes of an object or collection, and the newest write of each key.
    async fn add(&mut self, address: &'a Address) -> Result<(), StoreError> {
        let History { archive, revisions, .. } = self.history;
        let (key, kind) = (address.key(), &*address.kind);
        let (prefix, keys) = match address.name.as_str() {
            "" => (key.clone(), RangeRequest::prefix(key)),
            _ => (format!("{key}/"), RangeRequest::key(key)),
        };
        for entry in archive.entries(&prefix).await? {
            if self.since.is_none_or(|since| entry.time >= since)
                && let Some(candidate) = self.queue(kind, archive.object_key(&entry), entry.revision)
            {
                candidate.archived = Some(entry);
            }
        }
        if self.reads_archive_only() {
            return Ok(());
        }
        if keys.is_single_key() {
            self.queue_value(
                kind,
                unless_compacted(revisions.get(&keys.start, *self.revisions.end()).await)?,
            );
        }
        for (key, revision) in revisions.changed_keys(keys, self.revisions.clone()).await? {
            self.queue(kind, key, revision);
        }
        Ok(())
    }

    fn reads_archive_only(&self) -> bool {
        self.query.people && self.query.name.is_empty() && !self.history.archive.retention.age.is_zero()
    }

    fn queue(&mut self, kind: &'a Descriptor, key: Bytes, revision: u64) -> Option<&mut Candidate<'a>> {
        let candidate = Candidate { kind, archived: None, value: None };
        self.revisions.contains(&revision).then(|| self.pending.entry((revision, key)).or_insert(candidate))
    }

    /// The whole history of one object ends with its oldest readable state, even without an author.
    fn queue_value(&mut self, kind: &'a Descriptor, value: Option<KeyValue>) {
        if let Some(kv) = value.filter(|_| !self.query.name.is_empty() && self.since.is_none())
            && let Some(candidate) = self.queue(kind, kv.key.clone(), kv.mod_revision)
        {
            candidate.value = Some(kv);
        }
    }

    async fn page(mut self) -> Result<ChangeList, StoreError> {
        let limit = self.query.limit.filter(|limit| *limit > 0).unwrap_or(DEFAULT_LIMIT);
        let mut list = ChangeList::default();
        let (mut examined, mut bytes, mut last) = (0, 0, 0);
        while let Some(((revision, key), candidate)) = self.pending.pop_last() {
            let is_full = list.items.len() as u64 >= limit || examined >= MAX_EXAMINED || bytes >= MAX_BYTES;
            if is_full && revision != last {
                list.next = Some(revision);
                break;
            }
            (examined, last) = (examined + 1, revision);
            tokio::task::yield_now().await;
            let kind = candidate.kind;
            let record = self.read(&key, revision, candidate).await?;
            let Some(record) = record.filter(|record| self.matches(record)) else { continue };
            let size = record.before.len() + record.after.len();
            match record.into_change(identify(kind, &key, revision), kind, self.query) {
                Some(change) => {
                    bytes += size;
                    list.items.push(change);
                }
                None => list.folded += 1,
            }
        }
        Ok(list)
    }

    fn matches(&self, record: &Record) -> bool {
        record.matches(self.query)
            && record.author.as_ref().is_none_or(|author| Some(author.time) >= self.since)
    }

    /// Reads a write, and queues the one before it.
    async fn read(
        &mut self,
        key: &Bytes,
        revision: u64,
        candidate: Candidate<'a>,
    ) -> Result<Option<Record>, StoreError> {
        let revisions = &self.history.revisions;
        let author = revisions.author(revision).await?;
        let Some(KeyWrite { before, after, preceding }) = revisions.write(key, revision).await? else {
            return self.read_compacted(revision, candidate).await;
        };
        if let Some(preceding) = preceding.filter(|_| !self.reads_archive_only()) {
            self.queue(candidate.kind, key.clone(), preceding);
            self.queue_value(candidate.kind, before.clone());
        }
        let kind = kind_of(after.as_ref());
        Ok(Some(Record {
            kind,
            author,
            before: revisions.json(before).await,
            after: revisions.json(after).await,
        }))
    }

    async fn read_compacted(
        &self,
        revision: u64,
        candidate: Candidate<'a>,
    ) -> Result<Option<Record>, StoreError> {
        let kind = kind_of(candidate.value.as_ref());
        let mut after = self.history.revisions.json(candidate.value).await;
        if let Some(entry) = &candidate.archived
            && let Some((author, content)) = self.history.archive.read(entry).await?
        {
            if after.is_empty() {
                after = stored_json(&content.after, revision);
            }
            return Ok(Some(Record {
                kind: author.kind,
                author: Some(author),
                before: content.before,
                after,
            }));
        }
        Ok((!after.is_empty()).then(|| Record { kind, author: None, before: Bytes::new(), after }))
    }
}

/// Unlike the author's kind, this also holds for other keys of the transaction, such as a ResourceQuota.
fn kind_of(written: Option<&KeyValue>) -> WriteKind {
    match written {
        None => WriteKind::Delete,
        Some(kv) if kv.version == 1 => WriteKind::Create,
        Some(_) => WriteKind::Update,
    }
}
