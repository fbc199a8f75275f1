//! Why a step does not go on.

use api::{Reason, Status};

pub(crate) enum Stop {
    /// It is tried again.
    Wait(String),
    Fail(String),
    Refused(Status),
}

impl From<Status> for Stop {
    fn from(status: Status) -> Self {
        let is_transient = match status.reason {
            // A restored Namespace, CRD or webhook takes a moment to work.
            Reason::NotFound | Reason::InternalError | Reason::ServiceUnavailable => true,
            Reason::Conflict => return Self::Wait("a controller keeps updating it".to_owned()),
            Reason::TooManyRequests | Reason::Timeout | Reason::ServerTimeout => true,
            Reason::Forbidden => ["looking up service account", "status unknown for quota"]
                .iter()
                .any(|cause| status.message.contains(cause)),
            _ => false,
        };
        if is_transient { Self::Wait(status.message) } else { Self::Refused(status) }
    }
}
