//! One shared [`Pod`] for all bound replicas that differ only in identity.

use std::collections::HashMap;
use std::hash::BuildHasher as _;
use std::sync::{Arc, Weak};

use super::pod::Pod;
use super::pod_info::PodInfo;

#[derive(Default)]
pub(super) struct Templates {
    /// The latest template by the hash of its namespace, labels and phase.
    latest: HashMap<u64, Weak<Pod>>,
    /// The size at which unused templates are removed.
    sweep_at: usize,
}

impl Templates {
    /// The same Pod with a `pod` that has no name, UID, node or times; [`PodInfo`] has those that are
    /// read. A Pod with claims stays as it is, because they refer to its identity.
    pub(super) fn share(&mut self, info: &Arc<PodInfo>) -> Arc<PodInfo> {
        if info.pod.spec.as_ref().is_none_or(|spec| spec.volumes.is_some() || spec.resource_claims.is_some())
        {
            return Arc::clone(info);
        }
        if self.latest.len() > self.sweep_at {
            self.latest.retain(|_, template| template.strong_count() > 0);
            self.sweep_at = self.latest.len() * 2;
        }
        let template = without_identity(Pod::clone(&info.pod));
        let phase = template.status.as_ref().map(|status| &status.phase);
        let hash = self.latest.hasher().hash_one((info.namespace(), &template.metadata.labels, phase));
        let latest = self.latest.entry(hash).or_default();
        let pod = latest.upgrade().filter(|known| **known == template).unwrap_or_else(|| Arc::new(template));
        *latest = Arc::downgrade(&pod);
        Arc::new(PodInfo { pod, ..PodInfo::clone(info) })
    }
}

fn without_identity(mut pod: Pod) -> Pod {
    let metadata = &mut pod.metadata;
    (metadata.name, metadata.uid, metadata.resource_version, metadata.creation_timestamp) =
        Default::default();
    pod.spec.iter_mut().for_each(|spec| spec.node_name = None);
    if let Some(status) = &mut pod.status {
        status.start_time = None;
        status.conditions.take_if(|all| all.iter().all(|condition| condition.type_ == "PodScheduled"));
    }
    pod
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_equal_replicas_share_and_each_keeps_its_identity() {
        let mut templates = Templates::default();
        let [a, b, c] = [("a", 1), ("b", 1), ("c", 2)].map(|(name, priority)| {
            let pod = json!({"metadata": {"name": name, "uid": name}, "spec": {"nodeName": name, "priority": priority}});
            templates.share(&Arc::new(PodInfo::new(Arc::new(serde_json::from_value(pod).unwrap()))))
        });
        assert!(Arc::ptr_eq(&a.pod, &b.pod) && !Arc::ptr_eq(&b.pod, &c.pod));
        assert_eq!((&*b.key.name, &*b.uid), ("b", "b"));
    }
}
