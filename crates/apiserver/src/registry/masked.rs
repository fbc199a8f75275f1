//! Decodes only the fields of an object that a [`FieldMask`] names.

use std::fmt;

use api::Object;
use resources::strategy::FieldMask;
use serde::de::{DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize as _, Deserializer};
use serde_json::{Map, Value};

/// `None` if the JSON has another structure than the mask expects.
pub(super) fn decode(json: &[u8], mask: FieldMask) -> Option<Object> {
    Object::from_value(Masked(mask).deserialize(&mut serde_json::Deserializer::from_slice(json)).ok()?).ok()
}

#[derive(Clone, Copy)]
struct Masked(FieldMask);

impl<'de> DeserializeSeed<'de> for Masked {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        match self.0 {
            FieldMask::All => Value::deserialize(deserializer),
            FieldMask::Only(_) => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Masked {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list of objects")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some(name) = members.next_key::<&str>()? {
            match self.0.of(name) {
                Some(mask) => drop(kept.insert(name.to_owned(), members.next_value_seed(Self(mask))?)),
                None => members.next_value().map(|IgnoredAny| ())?,
            }
        }
        Ok(kept.into())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::registry::Kinds;

    #[test]
    fn a_pods_mask_keeps_all_that_its_row_shows() {
        let kind = Kinds::new(&resources::Catalogue::built_in()).find("", "v1", "pods").unwrap();
        let time = "2026-01-01T00:00:00Z";
        let container = json!({
            "name": "a", "ready": true, "started": true, "restartCount": 2, "state": {"running": {}},
            "lastState": {"terminated": {"finishedAt": time}},
        });
        let running = json!({
            "metadata": {"name": "p", "creationTimestamp": time, "labels": {"a": "b"}},
            "spec": {
                "nodeName": "n", "readinessGates": [{"conditionType": "Ready"}],
                "containers": [{"name": "b"}], "initContainers": [{"name": "a", "restartPolicy": "Always"}],
            },
            "status": {
                "phase": "Running", "podIPs": [{"ip": "10.0.0.1"}], "nominatedNodeName": "m",
                "conditions": [{"type": "Ready", "status": "True"}],
                "containerStatuses": [container], "initContainerStatuses": [container],
            },
        });
        for patch in [
            json!({}),
            json!({"metadata": {"deletionTimestamp": time}}),
            json!({"status": {"reason": "Evicted"}}),
            json!({"status": {"conditions": [{"type": "PodScheduled", "reason": "SchedulingGated"}]}}),
            json!({"status": {"initContainerStatuses": [{"state": {"terminated": {"exitCode": 3}}}]}}),
        ] {
            let mut pod = running.clone();
            api::patch::merge_patch(&mut pod, patch);
            let whole = Object::from_value(pod).unwrap();
            let masked = decode(&whole.to_vec(), kind.strategy.cell_fields()).unwrap();
            let now = "2026-01-02T00:00:00Z".parse().unwrap();
            assert_eq!(kind.strategy.cells(&masked, now), kind.strategy.cells(&whole, now));
            assert_eq!(masked.labels(), None);
        }
    }
}
