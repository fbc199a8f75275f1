//! A parsed REST request.

use std::sync::Arc;

use api::{FieldError, Path, Status};

use super::negotiate::Form;
use crate::filters::authn::User;
use crate::registry::{IncludeObject, Shape};
use crate::service::query::Query;

/// A request that was authenticated.
pub(crate) struct RestRequest {
    pub(crate) user: Arc<User>,
    pub(crate) query: Query,
    pub(crate) accept: super::negotiate::Accept,
    /// Whether a list may leave out `metadata.managedFields`.
    pub(crate) omits_managed_fields: bool,
}

impl RestRequest {
    /// Upstream's `ValidateTableOptions`.
    pub(super) fn validate_table_options(&self) -> Result<(), Status> {
        match (self.accept.form, self.query.get("includeObject")) {
            (Form::Table(_), Some(value)) if !matches!(value, "" | "Metadata" | "None" | "Object") => {
                let detail = "must be 'Metadata', 'Object', 'None', or empty";
                let error =
                    api::field::aggregate(&[FieldError::invalid(&Path::new("includeObject"), value, detail)]);
                Err(Status::bad_request(format!("Unable to convert to Table as requested: {error}")))
            }
            _ => Ok(()),
        }
    }

    /// The shape in which the client wants objects.
    pub(super) fn shape(&self) -> Shape {
        match self.accept.form {
            Form::Table(version) => {
                let include = match self.query.get("includeObject") {
                    Some("None") => IncludeObject::None,
                    Some("Object") => IncludeObject::Object,
                    _ => IncludeObject::Metadata,
                };
                Shape::Table(include, version)
            }
            Form::Metadata(version) => Shape::Metadata(version),
            Form::Object | Form::Discovery => Shape::Object,
        }
    }
}
