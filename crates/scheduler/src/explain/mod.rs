//! Explanations of unschedulable Pods, for `kubectl why`.

pub mod explanation;
pub mod publisher;
pub mod remedy;
pub mod verdicts;
