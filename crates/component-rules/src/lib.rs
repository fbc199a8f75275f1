//! Pod and Node rules on which the daemons and kubectl must agree: a Pod that the scheduler binds
//! has to pass the kubelet's admission. Upstream keeps them in `k8s.io/component-helpers`.
//!
//! Layers, lowest first: `apparmor`, `backup_status`, `node_affinity`, `qos`, `sysctls`, `taints`, `typed`,
//! `local_path`, `undo_keys`, `volume_trash`.
//!
//! They also share their reading of the backups' status, the names of local-path volumes, the formats of the volume
//! trash, and the keys that `kubectl undo` writes.
//!
//! Everything here is a pure function of API types.
//!
//! ```
//! use component_rules::pod_resources::PodResources;
//! use component_rules::qos::QosClass;
//!
//! let spec = serde_json::json!({"containers": [{"resources": {"requests": {"cpu": "1"}}}]});
//! assert_eq!(QosClass::of(&PodResources::from_json(&spec)), QosClass::Burstable);
//! ```

pub mod apparmor;
pub mod backup_status;
pub mod local_path;
pub mod node_affinity;
pub mod qos;
pub mod sysctls;
pub mod taints;
pub mod typed;
pub mod undo_keys;
pub mod volume_trash;

// Defined one crate lower, because `api::quota` is a released path.
pub use api::{pod_resources, quota};
