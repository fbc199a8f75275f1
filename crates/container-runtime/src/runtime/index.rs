//! Index of this kubelet's container IDs by Pod, because containerd scans all containers for a label
//! query. It also records the UID ranges of user namespaces.

use std::collections::{BTreeMap, VecDeque};

use parking_lot::Mutex;

use super::user_namespaces;

/// More than can be removed while one list request runs.
const REMEMBERED_REMOVALS: usize = 256;

/// The ids; complete as soon as all records were looked at once.
#[derive(Debug, Default)]
pub(super) struct Index(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    is_whole: bool,
    /// With the first of its users, for the sandbox of a pod that has its own.
    ids: BTreeMap<String, Option<u32>>,
    /// The latest removals, the newest first.
    removed: VecDeque<String>,
}

impl Index {
    /// Takes note of all records that there are. One that was removed since they were listed
    /// is skipped, or it would hold its UID range for ever.
    pub(super) fn learn(&self, all: impl Iterator<Item = (String, Option<u32>)>) {
        let mut known = self.0.lock();
        let Known { ids, removed, .. } = &mut *known;
        ids.extend(all.filter(|(id, _)| !removed.contains(id)));
        known.is_whole = true;
    }

    /// A record is about to be made.
    pub(super) fn add(&self, id: &str) {
        self.0.lock().ids.entry(id.to_owned()).or_default();
    }

    /// A sandbox is about to be made, with users of its own; the first of them, or nothing
    /// if there are no more.
    pub(super) fn reserve_users(&self, id: &str, set_apart: &str) -> Option<u32> {
        let mut known = self.0.lock();
        let taken = known.ids.values().flatten().copied().collect();
        let first = user_namespaces::free(set_apart, &taken).filter(|_| known.is_whole)?;
        known.ids.insert(id.to_owned(), Some(first));
        Some(first)
    }

    /// The first of a sandbox's own users.
    pub(super) fn users(&self, id: &str) -> Option<u32> {
        self.0.lock().ids.get(id).copied().flatten()
    }

    /// A record is gone.
    pub(super) fn remove(&self, id: &str) {
        let mut known = self.0.lock();
        if known.ids.remove(id).is_some() {
            known.removed.push_front(id.to_owned());
            known.removed.truncate(REMEMBERED_REMOVALS);
        }
    }

    /// A pod is gone, with what was to be made for it and never was.
    pub(super) fn forget(&self, uid: &str) {
        let is_of_pod = super::ids::of_pod(uid);
        self.0.lock().ids.retain(|id, _| !is_of_pod(id));
    }

    /// Whether there is, or is to be, such a record.
    pub(super) fn has(&self, id: &str) -> bool {
        self.0.lock().ids.contains_key(id)
    }

    /// The ids of a pod's records; nothing before all were looked at.
    pub(super) fn of(&self, uid: &str) -> Option<Vec<String>> {
        let is_of_pod = super::ids::of_pod(uid);
        let known = self.0.lock();
        let own = known.ids.keys().filter(|id| is_of_pod(id));
        known.is_whole.then(|| own.cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pods_records_are_known_once_all_were_looked_at() {
        let index = Index::default();
        let id = |uid: &str, number: u8| format!("{}{number}", crate::pod::id_prefix(uid));
        index.add(&id("a", 1));
        assert_eq!(index.of("a"), None);
        assert_eq!(index.reserve_users(&id("d", 1), ""), None, "somebody may have them");
        index.learn([(id("a", 2), None), (id("b", 1), Some(65_536))].into_iter());
        assert_eq!(index.of("a"), Some(vec![id("a", 1), id("a", 2)]));
        index.remove(&id("a", 1));
        index.learn([(id("a", 1), None)].into_iter());
        assert_eq!(index.of("a"), Some(vec![id("a", 2)]));
        assert_eq!(index.of("c"), Some(Vec::new()));
        assert_eq!(index.reserve_users(&id("d", 1), ""), Some(131_072));
        index.forget("b");
        assert!(index.has(&id("a", 2)) && !index.has(&id("b", 1)));
        assert_eq!((index.users(&id("d", 1)), index.users(&id("a", 2))), (Some(131_072), None));
    }
}
