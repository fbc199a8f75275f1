//! The order in which objects are written.

use super::id::{Gvk, Id};
use super::kustomization::{LegacyOrder, SortOptions};
use super::set::Set;

/// What others need, first.
const FIRST: [&str; 22] = [
    "Namespace",
    "ResourceQuota",
    "StorageClass",
    "CustomResourceDefinition",
    "ServiceAccount",
    "PodSecurityPolicy",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ConfigMap",
    "Secret",
    "Endpoints",
    "Service",
    "LimitRange",
    "PriorityClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Deployment",
    "StatefulSet",
    "CronJob",
    "PodDisruptionBudget",
];
/// What would judge the others, last.
const LAST: [&str; 2] = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

/// Orders objects as a kustomization wants it.
///
/// # Errors
/// An order that is not known.
pub(crate) fn sort(set: &mut Set, options: &SortOptions) -> Result<(), String> {
    match (options.order.as_str(), &options.legacy_sort_options) {
        ("legacy", Some(order)) => by_kind(set, order),
        ("legacy", None) => {
            let kinds = |kinds: &[&str]| kinds.iter().map(|kind| (*kind).to_owned()).collect();
            by_kind(set, &LegacyOrder { order_first: kinds(&FIRST), order_last: kinds(&LAST) });
        }
        ("fifo", None) => {}
        ("fifo", Some(_)) => {
            return Err("the field 'sortOptions.legacySortOptions' is set but the selected sort order is 'fifo', not \
                        'legacy'"
                .to_owned());
        }
        _ => return Err("the field 'sortOptions.order' must be one of [fifo, legacy]".to_owned()),
    }
    Ok(())
}

fn by_kind(set: &mut Set, order: &LegacyOrder) {
    let place = |list: &[String], kind: &str| list.iter().rposition(|one| one == kind);
    let rank = |kind: &str| {
        if let Some(at) = place(&order.order_last, kind) {
            return (2, at);
        }
        place(&order.order_first, kind).map_or((1, 0), |at| (0, at))
    };
    set.all().sort_by_cached_key(|resource| {
        let id = resource.id();
        let or = |text: &str, none: &str| if text.is_empty() { none.to_owned() } else { text.to_owned() };
        let Id { gvk, name, namespace } = &id;
        let Gvk { group, version, kind } = gvk;
        let kinds = format!("{}_{}_{}", or(group, "~G"), or(version, "~V"), or(kind, "~K"));
        let names = format!("{gvk}|{}|{}", or(namespace, "~X"), or(name, "~N"));
        (rank(kind), kinds, names)
    });
}
