//! The defaults of a request's object that [`Strategy::default`](crate::Strategy::default) cannot set,
//! because they need the clock or the stored object.

use api::Object;
use jiff::Timestamp;

use crate::Descriptor;
use crate::fields::{default_text, object_in, objects_in};

/// Call it after [`Strategy::default`](crate::Strategy::default), and before the field manager.
pub fn default_input(kind: &Descriptor, new: &mut Object, old: Option<&Object>, now: Timestamp) {
    match (kind.group.as_str(), kind.kind.as_str()) {
        ("", "Node") => super::node::prefer_pod_cidr(new, old),
        ("resource.k8s.io", "ResourceSlice") => {
            let Some(spec) = object_in(new.as_map_mut(), "spec") else { return };
            for taint in objects_in(spec, "devices").flat_map(|device| objects_in(device, "taints")) {
                default_text(taint, "timeAdded", &api::time::format(now));
            }
        }
        _ => {}
    }
}
