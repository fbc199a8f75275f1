//! The results of an undo.

use api::Status;
use serde::Serialize;

use crate::request::ObjectName;

/// The result of an undo.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// One for each step.
    pub results: Vec<StepResult>,
    /// The reasons why the undo may be incomplete, such as expired history or a forbidden resource.
    pub gaps: Vec<String>,
    /// Everything that was selected is back.
    pub complete: bool,
}

/// The result of the undo for one object.
#[derive(Clone, Debug, Serialize)]
pub struct StepResult {
    /// The object.
    pub object: ObjectName,
    /// The result.
    pub outcome: Outcome,
    /// The reason, or what differs from the former object.
    pub note: String,
    /// The server's answer, if that is why the step failed.
    #[serde(skip)]
    pub refusal: Option<Status>,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// The object is back, and a claim has its data.
    Restored,
    /// It needed no write.
    Unchanged,
    /// It was left alone on purpose.
    Skipped,
    /// It was written, but a part is missing.
    Incomplete,
    /// It was not written.
    Failed,
}
