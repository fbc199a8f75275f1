//! Decodes only the fields of an object that a [`FieldMask`] names.

use api::Object;
use resources::strategy::FieldMask;
use serde_json::{Map, Value};

use crate::storage::stored::reader::Reader;

/// Reads stored JSON. `None` if it has another structure than the mask expects.
pub(super) fn decode(json: &[u8], mask: FieldMask) -> Option<Object> {
    match mask {
        FieldMask::All => Object::from_slice(json).ok(),
        FieldMask::Only(_) => Object::from_value(read(&mut Reader::new(json), mask)?).ok(),
    }
}

fn read(reader: &mut Reader<'_>, mask: FieldMask) -> Option<Value> {
    let FieldMask::Only(fields) = mask else { return serde_json::from_slice(reader.raw()?).ok() };
    if reader.peek()? == b'[' {
        let mut items = Vec::new();
        reader.items(|reader| {
            // Only one level of lists, which bounds the recursion.
            reader.peek().filter(|first| *first == b'{')?;
            items.push(read(reader, mask)?);
            Some(())
        })?;
        return Some(Value::Array(items));
    }
    let mut kept = Map::new();
    reader.members(|reader, name| {
        let Some(&(field, mask)) = fields.iter().find(|(field, _)| field.as_bytes() == name) else {
            return reader.skip();
        };
        kept.insert(field.to_owned(), read(reader, mask)?);
        Some(())
    })?;
    Some(Value::Object(kept))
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
