//! The kubelet's part in initializing a Node through an external cloud controller manager.

use std::net::IpAddr;

use api::types::core::v1::{Node, Taint};
use serde_json::{Value, json};

use crate::flags::Flags;

/// The annotation that passes `--node-ip` to the cloud controller manager.
pub(super) const PROVIDED_NODE_IP: &str = "alpha.kubernetes.io/provided-node-ip";

#[derive(Clone, Debug)]
pub(super) struct CloudProvider {
    is_external: bool,
    provider_id: Option<String>,
    node_ips: Vec<IpAddr>,
    /// `--node-ip` is given, if only as `0.0.0.0` or `::`.
    has_node_ip: bool,
}

impl CloudProvider {
    pub(super) fn of(flags: &Flags) -> Self {
        let is_external = flags.cloud_provider.as_deref() == Some("external");
        Self {
            is_external,
            provider_id: flags.provider_id.clone(),
            node_ips: flags.fixed_node_ips(),
            has_node_ip: !flags.node_ip.is_empty(),
        }
    }

    /// Adds the provider ID, the taint that the controller removes, and the `--node-ip` that it must respect.
    pub(super) fn prepare(&self, node: &mut Node) {
        let spec = node.spec.get_or_insert_default();
        spec.provider_id.clone_from(&self.provider_id);
        if !self.is_external {
            return;
        }
        let (key, taints) =
            ("node.cloudprovider.kubernetes.io/uninitialized", spec.taints.get_or_insert_default());
        taints.retain(|taint| taint.key != key);
        taints.push(Taint {
            key: key.to_owned(),
            value: Some("true".to_owned()),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        });
        if !self.node_ips.is_empty() {
            let ips: Vec<String> = self.node_ips.iter().map(ToString::to_string).collect();
            node.metadata
                .annotations
                .get_or_insert_default()
                .insert(PROVIDED_NODE_IP.to_owned(), ips.join(","));
        }
    }

    /// The kubelet reports addresses only until the Node has any; they then belong to the controller.
    /// Without `--node-ip` it reports only the host name, because the controller may choose another IP
    /// than the detected one, which others would have used by then.
    pub(super) fn keep_addresses(&self, node: &Node, status: &mut Value) {
        let known = node.status.as_ref().and_then(|status| status.addresses.as_ref());
        if self.is_external && known.is_some_and(|addresses| !addresses.is_empty()) {
            status["addresses"] = json!(known);
        } else if self.is_external
            && !self.has_node_ip
            && let Some(addresses) = status["addresses"].as_array_mut()
        {
            addresses.retain(|address| address["type"] == "Hostname");
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn only_an_external_provider_taints_the_node_and_owns_its_addresses() {
        for (flag, is_external) in [("--cloud-provider=external", true), ("--cloud-provider=", false)] {
            let arguments =
                ["kubelet", "--pod-manifest-path=/m", "--provider-id=x://1", "--node-ip=10.0.0.1", flag];
            let provider = CloudProvider::of(&Flags::parse_from(arguments));
            let reported = json!({"addresses": [{"type": "ExternalIP", "address": "192.0.2.1"}]});
            let (mut node, mut status) =
                (serde_json::from_value(json!({"status": reported})).expect("a Node"), json!({}));
            provider.prepare(&mut node);
            provider.keep_addresses(&node, &mut status);
            let spec = node.spec.expect("a spec");
            assert_eq!(spec.provider_id.as_deref(), Some("x://1"));
            assert_eq!(
                [spec.taints.is_some(), node.metadata.annotations.is_some(), status == reported],
                [is_external; 3]
            );
        }
    }

    #[test]
    fn an_external_provider_gets_an_initial_ip_only_with_node_ip() {
        let (ip, name) = (
            json!({"type": "InternalIP", "address": "10.0.0.1"}),
            json!({"type": "Hostname", "address": "a"}),
        );
        for (flags, expected, is_annotated) in [
            ("--cloud-provider=external", json!([name]), false),
            ("--cloud-provider=external --node-ip=0.0.0.0", json!([ip, name]), false),
            ("--cloud-provider=external --node-ip=10.0.0.1", json!([ip, name]), true),
            ("--cloud-provider=", json!([ip, name]), false),
        ] {
            let arguments = ["kubelet", "--pod-manifest-path=/m"].into_iter().chain(flags.split(' '));
            let provider = CloudProvider::of(&Flags::parse_from(arguments));
            let (mut node, mut status) = (Node::default(), json!({"addresses": [ip, name]}));
            provider.prepare(&mut node);
            provider.keep_addresses(&node, &mut status);
            assert_eq!(status["addresses"], expected, "{flags}");
            assert_eq!(node.metadata.annotations.is_some(), is_annotated, "{flags}");
        }
    }
}
