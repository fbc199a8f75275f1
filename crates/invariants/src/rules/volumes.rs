//! `single-attachment` and `no-detach-while-mounted`.

use std::collections::{HashMap, HashSet};

use api::Object;

use crate::fields::{has_condition, items};
use crate::state::{Change, Rule, State};

pub(super) struct SingleAttachment;

impl Rule for SingleAttachment {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let attachment = change.object;
        if attachment.kind() != "VolumeAttachment" || !change.is_added() {
            return;
        }
        let Some(volume) = volume_of(attachment, state) else { return };
        if items(volume, &["spec", "accessModes"])
            .iter()
            .any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
        {
            return;
        }
        let name = unique_name(volume);
        for other in state.of_kind("VolumeAttachment", "") {
            let node = other.text(&["spec", "nodeName"]);
            if node != attachment.text(&["spec", "nodeName"])
                && volume_of(other, state).is_some_and(|one| unique_name(one) == name)
            {
                state.report("single-attachment", volume, format!("{name} is also attached to {node}"));
            }
        }
    }
}

/// A volume may be mounted from when a Node lists it both as attached and as in use, until it is no
/// longer in use. The volumes of a Node that has failed since then may be detached by force.
#[derive(Default)]
pub(super) struct NoDetachWhileMounted {
    /// By the Node's name.
    mounted: HashMap<String, HashSet<String>>,
    /// Nodes that have not been Ready, or out of service, since they last had no volume in use.
    failed: HashSet<String>,
}

impl Rule for NoDetachWhileMounted {
    fn check(&mut self, change: &Change<'_>, state: &State) {
        let object = change.object;
        match object.kind() {
            "Node" => self.follow_node(change),
            "VolumeAttachment" if change.begins_deletion() => {
                let Some(volume) = volume_of(object, state) else { return };
                let (name, node) = (unique_name(volume), object.text(&["spec", "nodeName"]));
                if !self.failed.contains(node)
                    && self.mounted.get(node).is_some_and(|all| all.contains(&name))
                {
                    state.report("no-detach-while-mounted", volume, format!("{name} is in use on {node}"));
                }
            }
            _ => {}
        }
    }
}

impl NoDetachWhileMounted {
    fn follow_node(&mut self, change: &Change<'_>) {
        let node = change.object;
        let in_use = if change.is_deleted { &[] } else { items(node, &["status", "volumesInUse"]) };
        let mounted = self.mounted.entry(node.name().to_owned()).or_default();
        let attached = items(node, &["status", "volumesAttached"]).iter();
        mounted.extend(attached.filter_map(|one| one["name"].as_str()).map(str::to_owned));
        mounted.retain(|name| in_use.iter().any(|used| used == name));
        let is_out = items(node, &["spec", "taints"])
            .iter()
            .any(|taint| taint["key"] == "node.kubernetes.io/out-of-service");
        if is_out || !has_condition(node, "Ready") {
            self.failed.insert(node.name().to_owned());
        } else if in_use.is_empty() {
            self.failed.remove(node.name());
        }
    }
}

fn volume_of<'a>(attachment: &Object, state: &'a State) -> Option<&'a Object> {
    state.named("PersistentVolume", "", attachment.text(&["spec", "source", "persistentVolumeName"]))
}

/// The volume's name in a Node's status, which is the same for all PersistentVolumes of one disk.
fn unique_name(volume: &Object) -> String {
    match volume.text(&["spec", "csi", "volumeHandle"]) {
        "" => volume.name().to_owned(),
        handle => format!("kubernetes.io/csi/{}^{handle}", volume.text(&["spec", "csi", "driver"])),
    }
}
