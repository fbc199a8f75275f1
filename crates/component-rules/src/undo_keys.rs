//! The objects and annotations by which `kubectl undo` gets help from the daemons.

/// The label of a ConfigMap in `kube-system` whose keys are the names of reserved claims. The API server
/// refuses to create such a claim, unless it asks for the data of a deleted one.
pub const RESERVATION_LABEL: &str = "corten.dev/claim-reservation";
/// The namespace of the reservations.
pub const RESERVATION_NAMESPACE: &str = "kube-system";
/// The annotation of a PersistentVolume whose policy was `Delete`, and is `Retain` until a claim is restored.
pub const RETAINED: &str = "corten.dev/retained-by-undo";
/// The annotation of such a volume with the UID of a claim. Once that claim is gone, the controller manager
/// moves the volume into the trash if the trash can keep it, and otherwise leaves it Released.
pub const TRASH_WHEN_RELEASED: &str = "corten.dev/trash-when-released";
/// The annotation of a claim that undo is about to delete, so that the history tells that from an incident.
pub const SWAPPED_OUT: &str = "corten.dev/swapped-out";
/// The annotation of a Pod with the UID of its restored ServiceAccount. A change renews its projected tokens.
pub const RENEW_TOKENS: &str = "corten.dev/renew-tokens";

/// The name of the ConfigMap that reserves claims in a namespace.
#[must_use]
pub fn reservation_name(namespace: &str) -> String {
    format!("corten-undo-{namespace}")
}
