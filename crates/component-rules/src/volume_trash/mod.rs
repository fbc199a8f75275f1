//! The trash of local-path volumes, and requests for the data of a deleted claim.
//!
//! The API server, the controller manager, the kubelet and kubectl share these formats. A client calls
//! [`request_restore`], the API server grants the request if [`locate`] finds the data, and the controller
//! manager binds the claim. See `docs/decisions/0055-a-trash-for-volumes.md`.
//!
//! ```
//! use component_rules::volume_trash::{RESTORE_FROM, request_restore};
//!
//! let mut claim = serde_json::json!({"metadata": {"uid": "1"}, "spec": {"volumeName": "pvc-1"}});
//! assert!(request_restore(&mut claim));
//! assert_eq!(claim["metadata"]["annotations"][RESTORE_FROM], "1");
//! ```

mod capacity;
mod entry;
mod restore;
#[cfg(test)]
mod tests;

pub use capacity::{MINIMUM_AGE, MINIMUM_AGE_FEATURE, SHORT, can_keep, is_short};
pub use entry::{
    CLAIM_NAMESPACE_LABEL, ERASED, Entry, FEATURE, FINALIZER, LABEL, NAMESPACE, Operation, State, TASK, Task,
    entry_name,
};
pub use restore::{
    FormerClaim, Located, Progress, REFUSAL, RESTORE_FAILED, RESTORE_FROM, RESTORE_GRANT, Source, is_granted,
    locate, progress, refusal, request_empty, request_restore,
};
