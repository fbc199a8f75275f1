//! The keys of objects, as parts of the history's own keys.

use bytes::Bytes;

use crate::request::Address;
use crate::storage::watch_cache::ROOT;

/// Without slashes, the watch cache never takes the key for an object's. Names cannot contain `%`.
pub(super) fn flatten(object_key: &str) -> String {
    object_key.strip_prefix(ROOT).unwrap_or(object_key).replace('/', "%")
}

pub(super) fn unflatten(name: &str) -> Bytes {
    format!("{ROOT}{}", name.replace('%', "/")).into()
}

/// The prefix that selects exactly the entries of an object or collection.
pub(super) fn prefix_of(address: &Address) -> String {
    if address.name.is_empty() { address.key() } else { format!("{}/", address.key()) }
}

/// The namespace whose share an object counts against. A Namespace is inside itself, and other
/// cluster-scoped objects share the empty name.
pub(super) fn namespace_of(object_key: &[u8]) -> &str {
    let path = std::str::from_utf8(object_key).ok().and_then(|key| key.strip_prefix(ROOT));
    let mut parts = path.unwrap_or_default().split('/');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (_, _, Some(namespace), Some(_)) | (Some("core"), Some("namespaces"), Some(namespace), None) => {
            namespace
        }
        _ => "",
    }
}

/// Whether [`namespace_of`] can be `namespace` for an object at `address`.
pub(super) fn is_within(address: &Address, namespace: &str) -> bool {
    let wanted = match (&*address.kind.group, &*address.kind.resource) {
        _ if address.kind.namespaced => &address.namespace,
        ("", "namespaces") => &address.name,
        _ => return namespace.is_empty(),
    };
    !namespace.is_empty() && (wanted.is_empty() || wanted == namespace)
}

/// Events and Leases are never copied, and are searched only on request.
pub(super) fn is_ephemeral(group: &str, resource: &str) -> bool {
    matches!((group, resource), ("", "events") | ("coordination.k8s.io", "leases"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_name_their_namespace() {
        for (key, namespace) in [
            ("/registry/apps/deployments/shop/web", "shop"),
            ("/registry/core/namespaces/shop", "shop"),
            ("/registry/core/nodes/shop", ""),
        ] {
            assert_eq!(namespace_of(key.as_bytes()), namespace);
            assert_eq!(unflatten(&flatten(key)), key.as_bytes());
        }
    }
}
