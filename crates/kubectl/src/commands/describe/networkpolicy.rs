//! Describes NetworkPolicy objects.

use api::metav1::Time;
use api::types::networking::v1::{NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort};

use super::Subject;
use super::text::{Text, selector};
use crate::typed::{List, at, int_or_string, is_empty, items, joined, selector_text, text, text_or};

/// What a direction is called.
struct Direction {
    name: &'static str,
    title: &'static str,
    end: &'static str,
}

const DIRECTIONS: [Direction; 2] = [
    Direction { name: "Ingress", title: "From", end: "source" },
    Direction { name: "Egress", title: "To", end: "destination" },
];

pub(super) fn write(out: &mut Text, subject: &Subject<'_, NetworkPolicy>) {
    let object = subject.object;
    let (metadata, spec) = (&object.metadata, at!(object.spec));
    out.name(metadata);
    out.field("Created on", created(at!(metadata.creation_timestamp)));
    out.metadata(&object.metadata);
    out.line(0, "Spec:");
    match selector_text(at!(spec.pod_selector)) {
        none if none.is_empty() => out
            .line(1, "PodSelector:     <none> (Allowing the specific traffic to all pods in this namespace)"),
        selector => out.line(1, format_args!("PodSelector:     {selector}")),
    }
    let ingress: Vec<_> = items(at!(spec.ingress)).map(|rule| (at!(rule.ports), at!(rule.from))).collect();
    let egress = items(at!(spec.egress)).map(|rule| (at!(rule.ports), at!(rule.to))).collect();
    for (direction, list) in DIRECTIONS.iter().zip([ingress, egress]) {
        let name = direction.name.to_lowercase();
        if items(at!(spec.policy_types)).any(|one| one == direction.name) {
            out.line(1, format_args!("Allowing {name} traffic:"));
            rules(out, &list, direction);
        } else {
            out.line(1, format_args!("Not affecting {name} traffic"));
        }
    }
    let types = joined(at!(spec.policy_types), ", ");
    out.line(1, format_args!("Policy Types: {}", if types.is_empty() { "<none>" } else { &types }));
}

/// A time as Go prints it.
fn created(value: Option<&Time>) -> String {
    match value {
        Some(time) => {
            time.0.to_zoned(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S %z %Z").to_string()
        }
        None => "0001-01-01 00:00:00 +0000 UTC".into(),
    }
}

fn rules(
    out: &mut Text,
    rules: &[(List<'_, NetworkPolicyPort>, List<'_, NetworkPolicyPeer>)],
    direction: &Direction,
) {
    let name = direction.name.to_lowercase();
    let count = rules.len();
    if count == 0 {
        return out.line(2, format_args!("<none> (Selected pods are isolated for {name} connectivity)"));
    }
    for (index, &(ports, peers)) in rules.iter().enumerate() {
        if is_empty(ports) {
            out.line(2, "To Port: <any> (traffic allowed to all ports)");
        }
        for port in items(ports) {
            let protocol = text_or(at!(port.protocol), "TCP");
            let start = int_or_string(at!(port.port));
            match at!(port.end_port).copied() {
                None => out.line(2, format_args!("To Port: {start}/{protocol}")),
                Some(end) => out.line(2, format_args!("To Port Range: {start}-{end}/{protocol}")),
            }
        }
        if is_empty(peers) {
            let Direction { title, end, .. } = direction;
            out.line(2, format_args!("{title}: <any> (traffic not restricted by {end})"));
        }
        for peer in items(peers) {
            out.line(2, format_args!("{}:", direction.title));
            write_peer(out, peer);
        }
        if index + 1 < count {
            out.line(2, "----------");
        }
    }
}

fn write_peer(out: &mut Text, peer: &NetworkPolicyPeer) {
    for (title, value) in
        [("NamespaceSelector", at!(peer.namespace_selector)), ("PodSelector", at!(peer.pod_selector))]
    {
        if value.is_some() {
            out.line(3, format_args!("{title}: {}", selector(value)));
        }
    }
    if let Some(block) = at!(peer.ip_block) {
        out.line(3, "IPBlock:");
        out.line(4, format_args!("CIDR: {}", text(at!(block.cidr))));
        out.line(4, format_args!("Except: {}", joined(at!(block.except), ", ")));
    }
}
