//! Container and sandbox IDs: 64 hexadecimal digits. The middle 32 identify the Pod, so that an exit
//! event leads to its Pod without a lookup. The others are random, so that short IDs are unique.

use crate::pod;

pub(super) fn generate(pod_uid: &str) -> String {
    let random = uuid::Uuid::new_v4().simple().to_string();
    format!("{}{}{}", &random[..16], pod::id_prefix(pod_uid), &random[16..])
}

/// A predicate for the IDs of a Pod. In release 0.1 they began with the Pod's digits.
pub fn of_pod(pod_uid: &str) -> impl Fn(&str) -> bool + use<> {
    let digits = pod::id_prefix(pod_uid);
    move |id| id.get(16..48) == Some(&digits) || id.starts_with(&digits)
}

/// Whether two IDs belong to one Pod, in either format.
pub(super) fn share_pod(first: &str, second: &str) -> bool {
    first == second
        || [16..48, 0..32].into_iter().any(|range| {
            first
                .get(range)
                .is_some_and(|digits| second.get(16..48) == Some(digits) || second.starts_with(digits))
        })
}

/// The ID of a sandbox's pause container.
pub(super) fn pause(sandbox: &str) -> String {
    format!("{sandbox:.58}-pause")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_ids_differ_within_a_pod() {
        let (first, second) = (generate("a"), generate("a"));
        assert_ne!(first[..12], second[..12]);
        assert!(of_pod("a")(&first) && of_pod("a")(&pause(&first)) && !of_pod("b")(&first));
    }
}
