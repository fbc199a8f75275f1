//! Get and list: bytes from the watch cache.

use std::sync::Arc;

use api::{FieldSelector, LabelSelector, Status};
use base64::Engine as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::Registry;
use crate::request::Address;
use crate::storage::stored::{Entry, Stored, store_failed};
use crate::storage::watch_cache::{Resource, Selected};

/// How a resource version is meant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Matching {
    /// Not said.
    #[default]
    Unset,
    /// At least as new.
    NotOlderThan,
    /// Exactly that one.
    Exact,
}

/// What a list asks for.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Which objects.
    pub labels: LabelSelector,
    /// Which objects.
    pub fields: FieldSelector,
    /// At most this many; 0: all.
    pub limit: usize,
    /// Where an earlier page stopped.
    pub continue_token: String,
    /// Empty: newest.
    pub resource_version: String,
    /// How that is meant.
    pub matching: Matching,
}

impl ListQuery {
    /// The revision that the list may have to show exactly.
    pub(crate) fn exact_revision(&self) -> Option<u64> {
        let revision = match self.matching {
            _ if !self.continue_token.is_empty() => Continue::decode(&self.continue_token).ok()?.rv,
            Matching::NotOlderThan => 0,
            Matching::Unset if self.limit == 0 => 0,
            Matching::Unset | Matching::Exact => self.resource_version.parse().ok()?,
        };
        (revision > 0).then_some(revision)
    }
}

/// A list, and everything that its metadata says.
#[derive(Debug)]
pub struct Listed<T = Arc<Stored>> {
    /// The objects, in the order of their keys.
    pub objects: Vec<T>,
    /// The revision at which they were all true.
    pub revision: u64,
    /// Where to go on; empty: that was all.
    pub continue_token: String,
    /// How many come after, if known.
    pub remaining: Option<usize>,
}

impl<T> Listed<T> {
    pub(crate) fn map<U>(self, convert: impl FnMut(T) -> U) -> Listed<U> {
        let Self { objects, revision, continue_token, remaining } = self;
        Listed { objects: objects.into_iter().map(convert).collect(), revision, continue_token, remaining }
    }
}

/// How long a continue token is good for, in seconds: upstream's are for as long as
/// it keeps the past. What is asked for later is hardly the same list any more.
const TOKEN_LIFE: i64 = 300;

/// A continue token: where the list stopped, and at which revision it was taken.
#[derive(Serialize, Deserialize)]
pub struct Continue {
    v: String,
    /// 0: whichever is the newest, since the one before is gone.
    rv: u64,
    start: String,
    /// When it was given, in seconds since 1970.
    at: i64,
}

impl Continue {
    pub(super) fn encode(revision: u64, after: &str, now: Timestamp) -> String {
        let token = Self { v: "corten/v1".into(), rv: revision, start: after.into(), at: now.as_second() };
        let json = serde_json::to_vec(&token).unwrap_or_default();
        base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(json)
    }

    fn decode(token: &str) -> Result<Self, Status> {
        let bad = || Status::bad_request("continue key is not valid: the token cannot be read");
        let json = base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(token).map_err(|_| bad())?;
        serde_json::from_slice(&json).map_err(|_| bad())
    }
}

pub(super) fn parse_version(text: &str) -> Result<Option<u64>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| {
        Status::bad_request(format!(
            "resourceVersion: Invalid value: {text:?}: strconv.ParseUint: parsing {text:?}: invalid syntax"
        ))
    })
}

impl Registry {
    pub(super) fn resource_of(&self, address: &Address) -> Arc<Resource> {
        let (group, resource) = &address.kind.storage;
        self.cache.resource(group, resource)
    }

    /// Waits for the freshness that a resource version asks for; the revision
    /// up to which the cache is complete then.
    pub(super) async fn freshness(&self, version: Option<u64>) -> Result<u64, Status> {
        match version {
            None => self.cache.refreshed().await.map_err(|error| store_failed(&error)),
            Some(0) => Ok(self.cache.revision()),
            Some(wanted) => {
                if wanted > self.cache.revision() {
                    let now = self.cache.refreshed().await.map_err(|error| store_failed(&error))?;
                    if wanted > now {
                        let mut status = Status::new(
                            api::Reason::Timeout,
                            format!("Too large resource version: {wanted}, current: {now}"),
                        );
                        status.details = Some(Box::new(api::status::Details {
                            causes: vec![api::status::Cause {
                                reason: "ResourceVersionTooLarge".into(),
                                message: "Too large resource version".into(),
                                field: String::new(),
                            }],
                            retry_after_seconds: 1,
                            ..Default::default()
                        }));
                        return Err(status);
                    }
                }
                Ok(self.cache.revision())
            }
        }
    }

    /// Reads one object.
    ///
    /// # Errors
    /// It is not there, or the resource version cannot be had.
    pub async fn get(&self, address: &Address, resource_version: &str) -> Result<Arc<Stored>, Status> {
        if !address.kind.is_stored() {
            let name =
                FieldSelector::parse(&format!("metadata.name={}", address.name)).map_err(Status::internal)?;
            let selected = selection(address, &LabelSelector::default(), &name);
            let made = self.made(address, &selected).await.transpose()?;
            return made.and_then(|mut made| made.objects.pop()).ok_or_else(|| address.not_found());
        }
        self.freshness(parse_version(resource_version)?).await?;
        let found = self.resource_of(address).get(&address.namespace, &address.name);
        let found = vec![found.ok_or_else(|| address.not_found())?];
        let mut found = self.converter.stored(&address.kind, found).await?;
        found.pop().ok_or_else(|| address.not_found())
    }

    /// Reads the objects that a query selects.
    ///
    /// # Errors
    /// A query that makes no sense, or a past that is gone.
    pub async fn list(&self, address: &Address, query: &ListQuery) -> Result<Listed, Status> {
        Ok(self.list_entries(address, query).await?.map(|entry| entry.object()))
    }

    /// [`Self::list`] with objects left compressed, for a response that streams them.
    pub(crate) async fn list_entries(
        &self,
        address: &Address,
        query: &ListQuery,
    ) -> Result<Listed<Entry>, Status> {
        let listed = self.select(address, query).await?;
        if address.kind.conversion.is_none() {
            return Ok(listed);
        }
        let mut listed = listed.map(|entry| entry.object());
        listed.objects = self.converter.stored(&address.kind, listed.objects).await?;
        Ok(listed.map(Entry::Plain))
    }

    /// The objects that a query selects, as the store has them.
    async fn select(&self, address: &Address, query: &ListQuery) -> Result<Listed<Entry>, Status> {
        self.check_fields(address, &query.fields)?;
        let selected = selection(address, &query.labels, &query.fields);
        if let Some(made) = self.made(address, &selected).await {
            return Ok(made?.map(Entry::Plain));
        }
        let version = parse_version(&query.resource_version)?;
        if !query.continue_token.is_empty() {
            if version.is_some_and(|version| version != 0) {
                return Err(Status::bad_request(
                    "specifying resource version is not allowed when using continue",
                ));
            }
            let token = Continue::decode(&query.continue_token)?;
            let revision = match token.rv {
                0 => self.freshness(None).await?,
                _ if self.clock.now().as_second().saturating_sub(token.at) > TOKEN_LIFE => {
                    return Err(self.expired_token(&token.start));
                }
                given => given,
            };
            return self.list_at(address, &selected, query.limit, revision, &token.start).await;
        }
        // A paginated list at a resource version is of exactly that version, unless it names one object.
        let is_single = query.fields.required("metadata.name").is_some()
            && (!address.kind.namespaced || !address.namespace.is_empty());
        let matching = match (query.matching, version) {
            (Matching::Unset, Some(1..)) if query.limit > 0 && !is_single => Matching::Exact,
            (given, _) => given,
        };
        match (matching, version) {
            (Matching::Unset, _) | (Matching::NotOlderThan, Some(_)) => {}
            (Matching::Exact, Some(exact)) if exact > 0 => {
                self.freshness(version).await?;
                return self.list_at(address, &selected, query.limit, exact, "").await;
            }
            (Matching::Exact, Some(_)) => {
                return Err(Status::bad_request(
                    "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                ));
            }
            (_, None) => {
                return Err(Status::bad_request(
                    "resourceVersionMatch is forbidden unless resourceVersion is provided",
                ));
            }
        }
        let revision = self.freshness(version).await?;
        // A client-go informer whose first list is paginated relists with a limit, which is exact. It
        // would get the state from which its watch has just expired, again and again.
        let limit = if version == Some(0) { 0 } else { query.limit };
        Ok(self.cached_page(address, &selected, limit, revision, ""))
    }

    /// A page from the watch cache; of a later revision if `revision` is no longer there.
    fn cached_page(
        &self,
        address: &Address,
        selected: &Selected,
        limit: usize,
        revision: u64,
        after: &str,
    ) -> Listed<Entry> {
        // A token names its key without the list's namespace.
        let scope =
            if address.namespace.is_empty() { String::new() } else { format!("{}/", address.namespace) };
        let after = (!after.is_empty()).then(|| format!("{scope}{after}"));
        let page = self.resource_of(address).page(selected, limit, after.as_deref(), revision);
        let token = page
            .continue_after
            .map(|key| Continue::encode(page.revision, &key[scope.len()..], self.clock.now()));
        let remaining = page.remaining.filter(|_| token.is_some());
        Listed {
            objects: page.entries,
            revision: page.revision,
            continue_token: token.unwrap_or_default(),
            remaining,
        }
    }

    /// A page at exactly `revision`.
    async fn list_at(
        &self,
        address: &Address,
        selected: &Selected,
        limit: usize,
        revision: u64,
        after: &str,
    ) -> Result<Listed<Entry>, Status> {
        if (self.store.compacted_revision()..=self.cache.revision()).contains(&revision) {
            let page = self.cached_page(address, selected, limit, revision, after);
            if page.revision == revision {
                return Ok(page);
            }
        }
        Box::pin(self.stored_page(address, selected, limit, revision, after)).await
    }

    /// A token whose revision is gone, and one with which the list goes on otherwise.
    pub(super) fn expired_token(&self, after: &str) -> Status {
        let continue_token = Continue::encode(0, after, self.clock.now());
        let message = "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";
        Status { continue_token, ..Status::expired(message) }
    }

    pub(super) fn check_fields(&self, address: &Address, fields: &FieldSelector) -> Result<(), Status> {
        let known = address.kind.strategy.selectable_names();
        for term in fields.terms() {
            let field = term.field.as_str();
            let common =
                field == "metadata.name" || (field == "metadata.namespace" && address.kind.namespaced);
            if !common && !known.contains(&field) {
                return Err(Status::bad_request(format!("field label not supported: {field}")));
            }
        }
        Ok(())
    }
}

pub(super) fn selection(address: &Address, labels: &LabelSelector, fields: &FieldSelector) -> Selected {
    let fields = fields.renamed(|name| address.kind.strategy.stored_field(name));
    // A definition may have got its fields after its objects.
    let kind =
        Some(&address.kind).filter(|kind| !fields.is_everything() && kind.strategy.document().is_some());
    Selected { namespace: address.namespace.clone(), labels: labels.clone(), fields, kind: kind.cloned() }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn continue_tokens_are_read() {
        let token = Continue::encode(7, "a/b", Timestamp::UNIX_EPOCH);
        let read = Continue::decode(&token).expect("reads");
        assert_eq!((read.rv, read.start.as_str(), read.at), (7, "a/b", 0));
    }

    proptest! {
        #[test]
        fn damaged_continue_tokens_are_refused_or_read(
            at in any::<prop::sample::Index>(), byte in any::<u8>(), invented in "\\PC{0,40}",
        ) {
            let mut token = Continue::encode(7, "default/a", Timestamp::UNIX_EPOCH).into_bytes();
            let at = at.index(token.len());
            token[at] = byte;
            for text in [String::from_utf8_lossy(&token).into_owned(), invented] {
                if let Err(status) = Continue::decode(&text) {
                    prop_assert_eq!(status.code, 400);
                }
            }
        }
    }
}
