//! The REST endpoints of the change history.

use std::time::Duration;

use api::Status;
use change_history::{ChangeList, ChangeQuery, RevisionAt};
use jiff::Timestamp;

use super::request::RestRequest;
use crate::history::{Scope, search};
use crate::request::query::Query;
use crate::service::ApiService;
use crate::storage::stored::store_failed;

pub(super) async fn changes(service: &ApiService, request: &RestRequest) -> Result<ChangeList, Status> {
    let registry = service.registry();
    let query = change_query(&request.query)?;
    let ago =
        |seconds| registry.clock().now().checked_sub(Duration::from_secs(seconds)).unwrap_or(Timestamp::MIN);
    let since = time(&request.query, "sinceTime")?.max(query.since_seconds.map(ago));
    let scope = Scope::authorize(&query, registry.kinds().all(), service.authorizer(), &request.user).await?;
    search(registry.history()?, scope, &query, since).await.map_err(|error| store_failed(&error))
}

pub(super) async fn revision(service: &ApiService, query: &Query) -> Result<RevisionAt, Status> {
    let registry = service.registry();
    registry.history()?.revisions.at(time(query, "time")?, registry.clock().now()).await
}

fn change_query(query: &Query) -> Result<ChangeQuery, Status> {
    let text = |name| query.get(name).unwrap_or_default().to_owned();
    let number = |name| parse(query, name, "a non-negative integer");
    Ok(ChangeQuery {
        namespace: text("namespace"),
        group: text("group"),
        resource: text("resource"),
        name: text("name"),
        user: text("user"),
        since_seconds: number("sinceSeconds")?,
        since_time: text("sinceTime"),
        max_revision: number("maxRevision")?,
        limit: number("limit")?,
        people: query.flag("people"),
        all: query.flag("all"),
        objects: query.flag("objects"),
    })
}

fn time(query: &Query, name: &str) -> Result<Option<Timestamp>, Status> {
    parse(query, name, "an RFC 3339 time")
}

fn parse<T: std::str::FromStr>(query: &Query, name: &str, expected: &str) -> Result<Option<T>, Status> {
    let value = query.get(name).filter(|text| !text.is_empty()).map(str::parse).transpose();
    value.map_err(|_| Status::bad_request(format!("{name} must be {expected}")))
}
