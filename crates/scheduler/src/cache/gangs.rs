//! Gang scheduling: the Pods of a PodGroup are bound only if `minCount` of them fit.

use std::collections::{BTreeSet, HashMap};

use api::ObjectKey;
use api::types::scheduling::v1alpha2::PodGroup;

use crate::cache::pod_info::PodInfo;

/// The name under which it is configured.
pub const NAME: &str = "GangScheduling";
/// Upstream's message for an unknown PodGroup, with `{}` for its quoted name.
pub(crate) const POD_GROUP_NOT_FOUND: &str = "waiting for pods's pod group {} to appear in scheduling queue";
/// Upstream's message for a gang with fewer than `minCount` Pods.
pub(crate) const GANG_INCOMPLETE: &str =
    "waiting for minCount pods from a gang to appear in scheduling queue";

/// The groups that are known, and the pods of each.
#[derive(Debug, Default)]
pub struct Gangs {
    groups: HashMap<ObjectKey, Group>,
    of_pod: HashMap<String, ObjectKey>,
}

#[derive(Debug, Default)]
struct Group {
    /// How many pods must have a node at once; `None`: there is no such group.
    least: Option<usize>,
    /// Pods that wait, by uid.
    waiting: BTreeSet<String>,
    /// Pods that have a node.
    placed: BTreeSet<String>,
}

/// What can be done for a group now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Turn {
    /// Nothing: why, in upstream's words.
    Early(String),
    /// Its pods may be tried one by one.
    Single,
    /// These are to be tried together, and so many of them must have a node.
    Together {
        /// The pods that wait.
        pods: BTreeSet<String>,
        /// How many of them are needed.
        least: usize,
    },
}

impl Turn {
    /// Counts assumed Pods towards `minCount`: they have a Node, although the informer does not show it yet.
    pub(crate) fn without_assumed(mut self, is_assumed: impl Fn(&str) -> bool) -> Self {
        if let Self::Together { pods, least } = &mut self {
            let pending = pods.len();
            pods.retain(|uid| !is_assumed(uid.as_str()));
            *least = least.saturating_sub(pending - pods.len());
        }
        self
    }
}

/// The group of a pod; `None`: it stands for itself.
#[must_use]
pub fn group_of(pod: &PodInfo) -> Option<ObjectKey> {
    let name = pod.pod.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_ref()?;
    Some(ObjectKey::new(pod.namespace(), name.as_str()))
}

impl Gangs {
    /// Takes a group; `None`: it is gone.
    pub fn set(&mut self, key: &ObjectKey, group: Option<&PodGroup>) {
        let gang = group.map(|group| group.spec.scheduling_policy.gang.as_ref());
        let least = gang.map(|gang| gang.map_or(0, |gang| usize::try_from(gang.min_count).unwrap_or(0)));
        self.groups.entry(key.clone()).or_default().least = least;
        self.tidy(key);
    }

    /// Takes a pod of a group, with or without a node.
    pub fn add(&mut self, pod: &PodInfo, is_placed: bool) {
        let Some(key) = group_of(pod) else { return };
        let group = self.groups.entry(key.clone()).or_default();
        let (to, from) = if is_placed {
            (&mut group.placed, &mut group.waiting)
        } else {
            (&mut group.waiting, &mut group.placed)
        };
        from.remove(&pod.uid);
        to.insert(pod.uid.clone());
        self.of_pod.insert(pod.uid.clone(), key);
    }

    /// Takes a pod's end.
    pub fn remove(&mut self, uid: &str) {
        let Some(key) = self.of_pod.remove(uid) else { return };
        if let Some(group) = self.groups.get_mut(&key) {
            group.waiting.remove(uid);
            group.placed.remove(uid);
        }
        self.tidy(&key);
    }

    /// What can be done for a group.
    #[must_use]
    pub fn turn(&self, key: &ObjectKey) -> Turn {
        let Some((group, least)) = self.groups.get(key).and_then(|group| Some((group, group.least?))) else {
            return Turn::Early(POD_GROUP_NOT_FOUND.replace("{}", &format!("{:?}", key.name)));
        };
        if least == 0 {
            return Turn::Single;
        }
        if group.waiting.len() + group.placed.len() < least {
            return Turn::Early(GANG_INCOMPLETE.to_owned());
        }
        Turn::Together { pods: group.waiting.clone(), least: least.saturating_sub(group.placed.len()) }
    }

    fn tidy(&mut self, key: &ObjectKey) {
        let is_empty =
            |group: &Group| group.least.is_none() && group.waiting.is_empty() && group.placed.is_empty();
        if self.groups.get(key).is_some_and(is_empty) {
            self.groups.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::pod_info;

    #[test]
    fn a_gang_has_its_turn_when_enough_pods_are_there() {
        let mut gangs = Gangs::default();
        let key = ObjectKey::new("ns", "g");
        let pod = |name: &str| pod_info(name, json!({"schedulingGroup": {"podGroupName": "g"}}));
        let group = |policy: serde_json::Value| -> PodGroup {
            let group = json!({"metadata": {"name": "g"}, "spec": {"schedulingPolicy": policy}});
            serde_json::from_value(group).expect("a group")
        };
        let early = |gangs: &Gangs| matches!(gangs.turn(&key), Turn::Early(_));
        gangs.add(&pod("a"), false);
        assert!(early(&gangs), "nobody knows the group");
        gangs.set(&key, Some(&group(json!({"gang": {"minCount": 3}}))));
        gangs.add(&pod("b"), true);
        assert!(early(&gangs), "one is missing");
        gangs.add(&pod("c"), false);
        let pods = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(gangs.turn(&key), Turn::Together { pods: pods(&["a", "c"]), least: 2 });
        gangs.add(&pod("a"), true);
        assert_eq!(gangs.turn(&key), Turn::Together { pods: pods(&["c"]), least: 1 });
        gangs.set(&key, Some(&group(json!({"basic": {}}))));
        assert_eq!(gangs.turn(&key), Turn::Single);
        gangs.set(&key, None);
        for name in ["a", "b", "c"] {
            gangs.remove(name);
        }
        assert!(gangs.groups.is_empty() && gangs.of_pod.is_empty());
    }

    #[test]
    fn assumed_pods_count_towards_min_count() {
        let together = |names: &[&str], least: usize| Turn::Together {
            pods: names.iter().map(|name| (*name).to_owned()).collect(),
            least,
        };
        let turn = || together(&["a", "b", "late"], 2);
        assert_eq!(turn().without_assumed(|uid| uid != "late"), together(&["late"], 0));
        assert_eq!(turn().without_assumed(|uid| uid == "a"), together(&["b", "late"], 1));
        assert_eq!(turn().without_assumed(|_| false), turn());
    }
}
