//! The REST endpoints of the change history.

use std::time::Duration;

use api::Status;
use change_history::{CHANGES_PATH, ChangeList, ChangeQuery, Reach, RevisionAt};
use http::Response;
use jiff::Timestamp;
use serde::Serialize;

use super::request::RestRequest;
use super::response::{JSON, json, respond};
use crate::filters::audit;
use crate::history::{Scope, audit_aliases, search};
use crate::request::RequestAttributes;
use crate::request::body::{HttpResponse, full};
use crate::request::query::Query;
use crate::service::ApiService;
use crate::storage::stored::store_failed;

/// An erasure cannot be narrowed or rehearsed, so it must not ignore a parameter that suggests so.
const NOT_FOR_ERASURE: [&str; 6] = ["dryRun", "maxRevision", "people", "sinceSeconds", "sinceTime", "user"];

#[derive(Serialize)]
struct Page {
    #[serde(flatten)]
    list: ChangeList,
    reach: Reach,
}

/// Has a request for changes audited as one for their resources.
pub(super) fn describe(service: &ApiService, attributes: &RequestAttributes, query: &Query) {
    if attributes.path == CHANGES_PATH {
        let kinds = service.registry().kinds();
        audit::record_as(|| audit_aliases(&selection(query), kinds.all(), attributes.verb == "delete"));
    }
}

pub(super) async fn changes(
    service: &ApiService,
    request: &RestRequest,
) -> Result<Response<HttpResponse>, Status> {
    let registry = service.registry();
    let query = change_query(&request.query)?;
    let ago =
        |seconds| registry.clock().now().checked_sub(Duration::from_secs(seconds)).unwrap_or(Timestamp::MIN);
    let since = time(&request.query, "sinceTime")?.max(query.since_seconds.map(ago));
    let reader = service.reader(&request.user)?;
    let slot = reader.history.slots.acquire(&request.user.name).await?;
    let scope = Scope::authorize(&query, registry.kinds().all(), &reader).await?;
    let (list, reach) =
        search(reader.history, scope, &query, since).await.map_err(|error| store_failed(&error))?;
    let page = serde_json::to_vec(&Page { list, reach }).map_err(Status::internal)?;
    Ok(respond(200, JSON, full(slot.attach(page))))
}

/// The request was authorized as `delete` on the path, which no RoleBinding can grant.
pub(super) async fn erase(
    service: &ApiService,
    request: &RestRequest,
) -> Result<Response<HttpResponse>, Status> {
    if let Some(name) = NOT_FOR_ERASURE.iter().find(|name| request.query.get(name).is_some()) {
        return Err(Status::bad_request(format!("an erasure does not support {name}")));
    }
    let (query, reader) = (selection(&request.query), service.reader(&request.user)?);
    let scope = Scope::authorize(&query, service.registry().kinds().all(), &reader).await?;
    let Some(address) = scope.object().filter(|_| !query.name.is_empty()) else {
        return Err(Status::bad_request("an erasure needs the resource and the name of one object"));
    };
    let erasure = reader.history.erase(address).await.map_err(|error| store_failed(&error))?;
    if erasure.found {
        tracing::info!(user = request.user.name, key = address.key(), "erased the past of an object");
    }
    Ok(json(200, &erasure))
}

pub(super) async fn revision(service: &ApiService, query: &Query) -> Result<RevisionAt, Status> {
    service.registry().history()?.revision_at(time(query, "time")?).await
}

/// The parameters that select objects.
fn selection(query: &Query) -> ChangeQuery {
    let [namespace, group, resource, name] =
        ["namespace", "group", "resource", "name"].map(|name| query.get(name).unwrap_or_default().to_owned());
    ChangeQuery { namespace, group, resource, name, ..ChangeQuery::default() }
}

fn change_query(query: &Query) -> Result<ChangeQuery, Status> {
    let text = |name| query.get(name).unwrap_or_default().to_owned();
    let number = |name| parse(query, name, "a non-negative integer");
    Ok(ChangeQuery {
        user: text("user"),
        since_seconds: number("sinceSeconds")?,
        since_time: text("sinceTime"),
        max_revision: number("maxRevision")?,
        limit: number("limit")?,
        people: query.flag("people"),
        all: query.flag("all"),
        objects: query.flag("objects"),
        ..selection(query)
    })
}

fn time(query: &Query, name: &str) -> Result<Option<Timestamp>, Status> {
    parse(query, name, "an RFC 3339 time")
}

fn parse<T: std::str::FromStr>(query: &Query, name: &str, expected: &str) -> Result<Option<T>, Status> {
    let value = query.get(name).filter(|text| !text.is_empty()).map(str::parse).transpose();
    value.map_err(|_| Status::bad_request(format!("{name} must be {expected}")))
}
