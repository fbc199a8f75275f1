//! The deletion of a trash entry, which erases its data.

use api::metav1::Preconditions;
use api::types::core::v1::ConfigMap;
use reconcile::Action;

/// The API server lets only a deletion with the entry's `resourceVersion` erase data.
pub(super) fn erase(map: &ConfigMap) -> Action {
    let mut action = Action::delete(map);
    if let Action::Delete { options, .. } = &mut action {
        let (uid, resource_version) = (map.metadata.uid.clone(), map.metadata.resource_version.clone());
        options.preconditions = Some(Preconditions { uid, resource_version });
    }
    action
}
