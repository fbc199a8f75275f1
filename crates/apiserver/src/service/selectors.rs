//! The selectors of a query.

use api::{LabelSelector, Status};

/// Reads a label selector of a query.
///
/// # Errors
/// As a status.
pub fn label_selector(text: &str) -> Result<LabelSelector, Status> {
    LabelSelector::parse(text).map_err(|error| {
        let why = error.to_string();
        // What follows a whole requirement is not part of one.
        let is_after = why.ends_with("expected: ',' or 'end of string'");
        Status::bad_request(if is_after { why } else { format!("unable to parse requirement: {why}") })
    })
}

/// Reads a field selector of a query.
///
/// # Errors
/// As a status.
pub fn field_selector(text: &str) -> Result<api::FieldSelector, Status> {
    api::FieldSelector::parse(text).map_err(|error| Status::bad_request(error.to_string()))
}
