//! CNI capability arguments (`runtimeConfig`), as containerd passes them. Pure.

use std::collections::BTreeMap;

use api::Quantity;
use api::types::core::v1::Pod;
use container_runtime::pod;
use container_runtime::runtime::network::SandboxNetwork;
use serde_json::{Map, Value, json};

/// A bandwidth annotation outside upstream's range.
#[derive(Debug, thiserror::Error)]
#[error("annotation {name}: {value:?} is not a bandwidth between 1k and 1P bits per second")]
pub(super) struct InvalidBandwidth {
    name: String,
    value: String,
}

/// The arguments by capability. Those without a value are left out.
pub(super) fn of(request: SandboxNetwork<'_>) -> Result<BTreeMap<String, Value>, InvalidBandwidth> {
    let (ports, bandwidth) = (port_mappings(request.pod), bandwidth(request.pod)?);
    let annotations = request.pod.metadata.annotations.clone().unwrap_or_default();
    let all = [
        ("portMappings", (!ports.is_empty()).then(|| ports.into())),
        ("bandwidth", (!bandwidth.is_empty()).then(|| bandwidth.into())),
        ("dns", Some(dns(request.resolv_conf))),
        (
            "cgroupPath",
            (!request.cgroup.is_empty())
                .then(|| format!("/{}", request.cgroup.trim_start_matches('/')).into()),
        ),
        ("io.kubernetes.cri.pod-annotations", Some(json!(annotations))),
    ];
    Ok(all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect())
}

/// The pod's host ports, in the form that the portmap plugin takes.
pub(super) fn port_mappings(pod: &Pod) -> Vec<Value> {
    let ports = pod::containers(pod).flat_map(|(_, container)| container.ports.iter().flatten());
    ports
        .filter_map(|port| {
            let host_port = port.host_port.filter(|port| *port > 0)?;
            Some(json!({
                "hostPort": host_port,
                "containerPort": port.container_port,
                "protocol": port.protocol.as_deref().unwrap_or("TCP").to_lowercase(),
                "hostIP": port.host_ip.clone().unwrap_or_default(),
            }))
        })
        .collect()
}

/// The burst is 100 ms of traffic and at least one 64 KiB segment. containerd's fixed 512 MiB
/// would let most transfers finish before the limit applies.
fn bandwidth(pod: &Pod) -> Result<Map<String, Value>, InvalidBandwidth> {
    let mut limits = Map::new();
    for direction in ["ingress", "egress"] {
        let name = format!("kubernetes.io/{direction}-bandwidth");
        let Some(value) = pod.metadata.annotations.as_ref().and_then(|all| all.get(&name)) else { continue };
        let rate =
            value.parse().ok().map(Quantity::units).filter(|rate| (1000..=10_i64.pow(15)).contains(rate));
        let rate = rate.ok_or_else(|| InvalidBandwidth { name, value: value.clone() })?;
        limits.insert(format!("{direction}Rate"), rate.into());
        limits.insert(format!("{direction}Burst"), (rate / 10).clamp(8 << 16, u32::MAX.into()).into());
    }
    Ok(limits)
}

fn dns(resolv_conf: &str) -> Value {
    let values = |keyword: &str| -> Vec<&str> {
        resolv_conf
            .lines()
            .filter_map(|line| line.strip_prefix(keyword))
            .flat_map(str::split_whitespace)
            .collect()
    };
    json!({"servers": values("nameserver "), "searches": values("search "), "options": values("options ")})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bandwidth_annotations_are_parsed_or_rejected() {
        for (value, rate) in [
            ("10M", Some(10_000_000)),
            ("1Ki", Some(1024)),
            ("999", None),
            ("2P", None),
            ("-1M", None),
            ("fast", None),
        ] {
            let pod = json!({"metadata": {"annotations": {"kubernetes.io/egress-bandwidth": value}}});
            let limits = bandwidth(&serde_json::from_value(pod).expect("a Pod"));
            assert_eq!(limits.ok().and_then(|limits| limits["egressRate"].as_i64()), rate, "{value}");
        }
    }
}
