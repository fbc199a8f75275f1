//! The location of the cluster's list of revoked client certificates.
//!
//! Each key of the ConfigMap is a SHA-256 digest in lower-case hexadecimal: of a certificate's signed part
//! (`tbsCertificate`), or of the whole certificate. Only the first is reliable, because the holder of an
//! ECDSA signature can compute a second valid one. The values are notes for people.

/// The namespace of the ConfigMap.
pub const NAMESPACE: &str = "kube-system";
/// Its name.
pub const CONFIG_MAP: &str = "revoked-certificates";
