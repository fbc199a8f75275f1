//! Applies the history's access rules to lists and watches at earlier resource versions.

use api::Status;

use super::ApiService;
use crate::filters::authn::User;
use crate::history::Reader;
use crate::registry::WatchQuery;
use crate::request::{Address, RequestAttributes};

impl ApiService {
    pub(crate) fn reader<'a>(&'a self, user: &'a User) -> Result<Reader<'a>, Status> {
        let (history, cache) = (self.registry.history()?, self.registry.cache().as_ref());
        Ok(Reader { history, cache, authorizer: self.authorizer(), user })
    }

    /// Refuses an authorized request if the user may not read the collection as of `revision`.
    pub(super) async fn check_past(
        &self,
        user: &User,
        address: &Address,
        attributes: &RequestAttributes,
        revision: Option<u64>,
    ) -> Result<(), Status> {
        let Some(revision) = revision else { return Ok(()) };
        let Ok(reader) = self.reader(user) else { return Ok(()) };
        Box::pin(reader.check(address, attributes, revision)).await
    }
}

/// The revision after which a watch gets changes, unless it begins with the current state.
pub(super) fn replays_from(query: &WatchQuery) -> Option<u64> {
    let revision: u64 = query.resource_version.parse().ok()?;
    (revision > 0 && query.send_initial_events != Some(true)).then_some(revision)
}
