//! The deprecated AppArmor annotations of a Pod.

use api::types::core::v1::AppArmorProfile;

/// The annotation key, without the container's name.
pub const ANNOTATION_PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// The profile that an annotation's value names; `None` if it is invalid.
#[must_use]
pub fn profile_from_annotation(value: &str) -> Option<AppArmorProfile> {
    let is_valid = |name: &&str| !name.is_empty() && name.trim() == *name && name.len() < 4096;
    let (kind, name) = match value {
        "unconfined" => ("Unconfined", None),
        "runtime/default" => ("RuntimeDefault", None),
        _ => ("Localhost", Some(value.strip_prefix("localhost/").filter(is_valid)?)),
    };
    Some(AppArmorProfile { type_: kind.to_owned(), localhost_profile: name.map(str::to_owned) })
}
