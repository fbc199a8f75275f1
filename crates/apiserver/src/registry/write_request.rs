//! The request, the options and the outcome of the write pipeline.

use api::{Object, Status};
use resources::Part;
use store::{Compare, Operation};

use super::{Companions, FieldValidation, Written};
use crate::admission::Request;
use crate::filters::authz::UpdateAuthorizer;
use crate::request::{Address, Caller};

/// How a write updates `managedFields`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldManagement {
    /// The writer owns what it changes.
    #[default]
    Track,
    /// The same, through another subresource than the part that is written.
    TrackAs(&'static str),
    /// The new object has its owners already.
    Settled,
    /// They stay as they are.
    Keep,
}

/// How an update or patch is done.
#[derive(Clone, Debug, Default)]
pub struct UpdateOptions {
    /// Everything but the store.
    pub dry_run: bool,
    /// Field validation of the patched object.
    pub field_validation: FieldValidation,
    /// How `managedFields` is updated.
    pub owners: FieldManagement,
    /// Whether admission has seen the request, in another form.
    pub is_admitted: bool,
    /// Authorizes what depends on the stored object; `None` for the server's own writes.
    pub authorizer: Option<UpdateAuthorizer>,
}

/// Who writes to which object, and how.
#[derive(Clone, Copy)]
pub(super) struct WriteRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) address: &'a Address,
    pub(super) part: Part<'a>,
    pub(super) options: &'a UpdateOptions,
}

/// The outcome of the last step.
pub(super) enum Outcome {
    Written(Written),
    /// The transaction's conditions did not hold.
    Raced,
}

impl<'a> WriteRequest<'a> {
    pub(super) const fn subresource(&self) -> &'a str {
        match self.part {
            Part::Main => "",
            Part::Status => "status",
            Part::Other(name) => name,
        }
    }
}

/// The new object of a request, and the old one.
pub(super) fn objects<'r>(
    request: &'r mut Request<'_>,
) -> Result<(&'r mut Object, Option<&'r Object>), Status> {
    let new = request.object.as_mut().ok_or_else(|| Status::internal("admission returned no object"))?;
    Ok((new, request.old.as_ref()))
}

/// The transaction that stores `value` under `key` with its companions, if `condition` holds.
pub(super) fn put(key: &str, value: &bytes::Bytes, condition: Compare, companions: Companions) -> store::Txn {
    store::Txn {
        compare: std::iter::once(condition).chain(companions.compare).collect(),
        success: std::iter::once(Operation::put(key.to_owned(), value.clone()))
            .chain(companions.operations)
            .collect(),
        failure: Vec::new(),
    }
}
