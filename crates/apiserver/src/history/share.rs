//! Divides a size limit fairly among namespaces.

use std::collections::{BinaryHeap, HashMap, VecDeque};

/// For entries by namespace and size, oldest first: whether each must go for the rest to fit in `limit`.
/// The namespace that is largest at each step loses its oldest entry. A `limit` of zero keeps all.
pub(super) fn beyond_share(entries: &[(&str, u64)], limit: u64) -> Vec<bool> {
    let mut is_evicted = vec![false; entries.len()];
    let mut total: u64 = entries.iter().map(|(_, size)| size).sum();
    if limit == 0 || total <= limit {
        return is_evicted;
    }
    let mut namespaces = HashMap::<&str, (u64, VecDeque<usize>)>::new();
    for (index, &(namespace, size)) in entries.iter().enumerate() {
        let (used, queue) = namespaces.entry(namespace).or_default();
        *used += size;
        queue.push_back(index);
    }
    let mut largest: BinaryHeap<_> = namespaces.into_values().collect();
    while total > limit
        && let Some((used, mut queue)) = largest.pop()
        && let Some(oldest) = queue.pop_front()
    {
        let (_, size) = entries[oldest];
        is_evicted[oldest] = true;
        total -= size;
        largest.push((used - size, queue));
    }
    is_evicted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_namespace_loses_its_oldest_entries() {
        let entries = [("quiet", 1), ("busy", 4), ("loud", 5), ("busy", 4), ("loud", 5), ("loud", 5)];
        for (limit, evicted) in
            [(0, &[][..]), (24, &[]), (23, &[2]), (14, &[2, 4]), (13, &[1, 2, 4]), (1, &[1, 2, 3, 4, 5])]
        {
            let flags = beyond_share(&entries, limit);
            assert_eq!(
                (0..entries.len()).filter(|index| flags[*index]).collect::<Vec<_>>(),
                evicted,
                "{limit}"
            );
        }
    }
}
