//! The events of an object, at the end of its description.

use super::text::{Text, age};
use crate::related::Query;
use crate::typed::{at, lookup, number, text};

use api::metav1::{MicroTime, ObjectMeta, Time};
use api::types::core::v1::Event;
use jiff::Timestamp;

/// Which events are an object's. Of a pod the kind is not compared, since its
/// containers report too; a mirror pod is known by its configuration's hash;
/// a node's kubelet names it where others give its uid.
pub(super) fn of(kind: &str, metadata: &ObjectMeta) -> Vec<Query> {
    let mirror = text(lookup(at!(metadata.annotations), "kubernetes.io/config.mirror"));
    let uids: Vec<&str> = match kind {
        "Pod" if !mirror.is_empty() => vec![mirror],
        "Node" => vec![text(at!(metadata.uid)), text(at!(metadata.name))],
        _ => vec![text(at!(metadata.uid))],
    };
    let of_uid = |uid: &str| {
        let namespace = text(at!(metadata.namespace));
        let mut fields =
            format!("involvedObject.name={},involvedObject.namespace={namespace}", text(at!(metadata.name)));
        if kind != "Pod" {
            fields.push_str(&format!(",involvedObject.kind={kind}"));
        }
        if !uid.is_empty() {
            fields.push_str(&format!(",involvedObject.uid={uid}"));
        }
        Query::of::<Event>(namespace).fields(fields)
    };
    uids.into_iter().map(of_uid).collect()
}

pub(super) fn write(out: &mut Text, events: &mut [Event], now: Timestamp) {
    if events.is_empty() {
        return out.field("Events", "<none>");
    }
    events.sort_by_key(|event| event.last_timestamp.clone());
    out.line(0, "Events:\n  Type\tReason\tAge\tFrom\tMessage");
    out.line(1, "----\t------\t----\t----\t-------");
    for event in &*events {
        let source = match text(at!(event.source.component)) {
            "" => text(at!(event.reporting_component)),
            component => component,
        };
        let part = match text(at!(event.involved_object.field_path)) {
            "" => String::new(),
            path => format!("{path}: "),
        };
        let line = format!(
            "{}\t{}\t{}\t{source}\t{part}{}",
            text(at!(event.type_)),
            text(at!(event.reason)),
            interval(event, now),
            text(at!(event.message)).trim()
        );
        out.line(1, line);
    }
}

/// When an event was, and how often since when.
pub(in super::super) fn interval(event: &Event, now: Timestamp) -> String {
    let micro_age = |time: Option<&MicroTime>| age(time.map(|time| Time(time.0)).as_ref(), now);
    let first = if event.event_time.is_some() {
        micro_age(at!(event.event_time))
    } else {
        age(at!(event.first_timestamp), now)
    };
    if let Some(series) = at!(event.series) {
        format!("{} (x{} over {first})", micro_age(at!(series.last_observed_time)), number(at!(series.count)))
    } else if number(at!(event.count)) > 1 {
        format!("{} (x{} over {first})", age(at!(event.last_timestamp), now), number(at!(event.count)))
    } else {
        first
    }
}
