//! The configured request filters and the concurrency limit.

use std::sync::Arc;

use crate::filters::audit::Audit;
use crate::filters::flow_control::{FlowControl, InFlight};
use crate::filters::timeout::Deadline;

/// What lets requests in.
pub struct RequestFilters {
    /// How many at once.
    pub limit: Limit,
    /// How long they may take.
    pub deadline: Deadline,
    /// What is recorded of them.
    pub audit: Option<Arc<Audit>>,
}

/// How requests are limited.
pub enum Limit {
    /// By priority and fairness.
    Fair(Arc<FlowControl>),
    /// By their number alone.
    Plain(InFlight),
}
