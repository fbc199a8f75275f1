//! Seats for a request whose cost is known only after its dispatch.

use std::sync::Arc;

use super::FlowControl;
use super::config::Schema;
use super::queues::Running;
use crate::filters::authn::User;
use crate::request::RequestAttributes;

/// Seats beside a request's own. They are freed when this is dropped.
pub(crate) struct ExtraSeats {
    control: Arc<FlowControl>,
    schema: Arc<Schema>,
    running: Running,
}

impl FlowControl {
    /// Whether a request belongs to an exempt priority level.
    pub(crate) fn is_exempt(&self, user: &User, attributes: &RequestAttributes) -> bool {
        self.classify(user, attributes).is_none_or(|schema| schema.level.is_exempt())
    }

    /// Widens a running request to `seats` in all. It does not wait: the level may exceed its limit,
    /// and dispatches nothing until it is below it again.
    pub(crate) fn widen(
        self: &Arc<Self>,
        user: &User,
        attributes: &RequestAttributes,
        seats: u64,
    ) -> Option<ExtraSeats> {
        let schema = self.classify(user, attributes)?;
        let extra = seats.min(schema.level.widest()).checked_sub(1).filter(|extra| *extra > 0)?;
        let running = schema.level.widen(self.now(), schema.flow_hash(user, attributes), extra);
        schema.metrics.executing_seats.inc_by(extra.cast_signed());
        Some(ExtraSeats { control: Arc::clone(self), schema, running })
    }
}

impl Drop for ExtraSeats {
    fn drop(&mut self) {
        self.schema.level.finish(self.control.now(), self.running);
        self.schema.metrics.executing_seats.dec_by(self.running.seats().cast_signed());
    }
}
