//! Checks a [`Precondition`] against the API server. One that does not hold is a Conflict.

use api::{Object, Reason, Status};
use client::{ListOptions, Target};
use serde_json::Value;

use crate::action::{Precondition, Predicate};
use crate::request::{Request, Transport, encode, proves_absence};

/// Objects per page of a list that is searched.
const PAGE_SIZE: u64 = 500;

pub(crate) async fn check(transport: &dyn Transport, precondition: &Precondition) -> Result<(), Status> {
    match precondition {
        Precondition::Absent { target, uid } => match get(transport, target).await? {
            Some(object) if uid.is_empty() || object.uid() == uid => {
                Err(unmet(format!("{} still exists", target.name)))
            }
            _ => Ok(()),
        },
        Precondition::Empty(targets) => {
            for target in targets {
                let options = ListOptions { limit: 1, ..ListOptions::default() };
                if !transport.send(Request::List(target.clone(), options)).await?.items.is_empty() {
                    return Err(unmet(format!("{} remain in {:?}", target.resource, target.namespace)));
                }
            }
            Ok(())
        }
        Precondition::NoneOf { target, search } if target.name.is_empty() => {
            check_none_of(transport, target, &**search).await
        }
        Precondition::NoneOf { target, search } => match get(transport, target).await? {
            Some(object) if !search.finds(&object) => Ok(()),
            _ => Err(unmet(format!("{} has changed or is gone", target.name))),
        },
        Precondition::Allowed { target, reviews } => {
            for review in reviews {
                let response = transport.send(Request::Create(target.clone(), encode(review))).await?;
                if decode(&response.json)?.at(&["status", "allowed"]).and_then(Value::as_bool) == Some(true) {
                    return Ok(());
                }
            }
            Err(unmet("denied by every SubjectAccessReview"))
        }
    }
}

pub(crate) async fn check_discovery(
    transport: &dyn Transport,
    differs: &dyn Predicate,
) -> Result<(), Status> {
    let document = decode(&transport.send(Request::Discover).await?.json)?;
    if differs.finds(&document) { Err(unmet("API discovery has changed")) } else { Ok(()) }
}

/// `None` only if the object certainly does not exist.
pub(crate) async fn get(transport: &dyn Transport, target: &Target) -> Result<Option<Object>, Status> {
    match transport.send(Request::Get(target.clone())).await {
        Ok(response) => decode(&response.json).map(Some),
        Err(status) if proves_absence(&status, target) => Ok(None),
        Err(status) => Err(status),
    }
}

async fn check_none_of(
    transport: &dyn Transport,
    target: &Target,
    predicate: &dyn Predicate,
) -> Result<(), Status> {
    let mut options = ListOptions { limit: PAGE_SIZE, ..ListOptions::default() };
    loop {
        let page = transport.send(Request::List(target.clone(), options.clone())).await?;
        for json in &page.items {
            let object = decode(json)?;
            if predicate.finds(&object) {
                return Err(unmet(format!("{} {:?} already exists", target.resource, object.name())));
            }
        }
        if page.continue_token.is_empty() {
            return Ok(());
        }
        options.continue_token = page.continue_token;
    }
}

pub(crate) fn decode(json: &[u8]) -> Result<Object, Status> {
    Object::from_slice(json).map_err(Status::internal)
}

fn unmet(why: impl Into<String>) -> Status {
    Status::new(Reason::Conflict, why)
}
