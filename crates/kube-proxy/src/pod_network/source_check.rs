//! Ties each port of the Pods' bridge to the addresses of its Pod. NetworkPolicy identifies Pods by
//! IP, and a container with `NET_RAW` can send any frame.
//!
//! Only the `bridge` family sees a frame's port, and ARP, so these rules have a table of their own.

use std::net::{IpAddr, Ipv6Addr};

use api::types::core::v1::Pod;

use crate::nftables::command::{KernelError, Nft};
use crate::nftables::ruleset::{Rules, difference_in};
use crate::objects;

const TABLE: &str = "bridge corten";
/// The chain runs before `br_netfilter` hands a packet to conntrack and to the table `inet corten`.
const BASE: &str = "
  map ports { type ifname : verdict; }
  chain prerouting {
    type filter hook prerouting priority -300; policy accept;
    iifname vmap @ports
  }
";
/// The annotations in the kubelet's record of a sandbox on the built-in network.
const PORT_ANNOTATION: &str = "corten.dev/bridge-port";
const MAC_ANNOTATION: &str = "corten.dev/mac-address";

/// Keeps the table equal to the rules of the node's sandboxes.
#[derive(Debug)]
pub struct SourceCheck {
    nft: Nft,
    /// `None` until the sandboxes are known. Until then, the rules of the previous run stay.
    desired: Option<Rules>,
    /// `None` if the kernel's rules are unknown.
    programmed: Option<Rules>,
}

impl SourceCheck {
    /// A check that knows no sandboxes yet.
    #[must_use]
    pub const fn new(nft: Nft) -> Self {
        Self { nft, desired: None, programmed: None }
    }

    /// Takes the kubelet's records of all sandboxes.
    pub fn set_sandboxes(&mut self, sandboxes: &[Pod]) {
        self.desired = Some(compute(sandboxes));
    }

    /// Makes the next sync replace the table.
    pub fn invalidate(&mut self) {
        self.programmed = None;
    }

    /// Sends the difference, or replaces the table atomically if that is not possible.
    ///
    /// # Errors
    /// nft fails; the next call then replaces the table.
    pub async fn sync(&mut self) -> Result<(), KernelError> {
        let Some(desired) = &self.desired else { return Ok(()) };
        let is_updated = match self.programmed.take().map(|old| difference_in(TABLE, &old, desired)) {
            Some(script) => script.is_empty() || self.nft.send(&script).await.is_ok(),
            None => false,
        };
        if !is_updated {
            let rules = difference_in(TABLE, &Rules::default(), desired);
            self.nft
                .send(&format!("add table {TABLE}\ndelete table {TABLE}\ntable {TABLE} {{{BASE}}}\n{rules}"))
                .await
                .map_err(with_remedy)?;
        }
        self.programmed = Some(desired.clone());
        Ok(())
    }
}

/// Adds the remedy to a refusal, which reaches the Node's Ready condition. The check is never
/// dropped automatically, because NetworkPolicy relies on it.
fn with_remedy(error: KernelError) -> KernelError {
    match error {
        KernelError::Refused(why) => KernelError::Refused(format!(
            "{why}; the source address check needs CONFIG_NF_TABLES_BRIDGE, or set --check-source-addresses=false"
        )),
        other => other,
    }
}

/// Deletes the table, if there is one. The kernel need not have the `bridge` family.
pub(crate) async fn remove(nft: &Nft) -> Result<(), KernelError> {
    if nft.send(&format!("list table {TABLE}\n")).await.is_ok() {
        nft.send(&format!("delete table {TABLE}\n")).await?;
    }
    Ok(())
}

fn compute(sandboxes: &[Pod]) -> Rules {
    let mut rules = Rules::default();
    for pod in sandboxes {
        let Some((port, mac)) = bridge_port(pod) else { continue };
        let chain = rules.add_chain("pod", lines(mac, objects::pod_ips(pod)));
        rules.elements.insert(("ports".to_owned(), format!("\"{port}\"")), format!("goto {chain}"));
    }
    rules
}

/// The name of a Pod's port, and its MAC address. `None` for a Pod of another network.
fn bridge_port(pod: &Pod) -> Option<(&str, [u8; 6])> {
    let annotations = pod.metadata.annotations.as_ref()?;
    let (port, mac) = (annotations.get(PORT_ANNOTATION)?, annotations.get(MAC_ANNOTATION)?);
    let mac: Option<Vec<u8>> = mac.split(':').map(|byte| u8::from_str_radix(byte, 16).ok()).collect();
    let mac = <[u8; 6]>::try_from(mac?).ok()?;
    let is_valid = (1..16).contains(&port.len()) && port.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid.then_some((port.as_str(), mac))
}

fn lines(mac: [u8; 6], addresses: impl IntoIterator<Item = IpAddr>) -> Vec<String> {
    let own = mac.map(|byte| format!("{byte:02x}")).join(":");
    let (mut accepted, mut other_target) = (Vec::new(), String::new());
    for address in addresses.into_iter().chain([IpAddr::V6(link_local(mac))]) {
        match address {
            IpAddr::V4(address) => {
                accepted.push(format!("ip saddr {address} accept"));
                accepted.push(format!("arp saddr ether {own} arp saddr ip {address} accept"));
            }
            IpAddr::V6(address) => {
                accepted.push(format!("ip6 saddr {address} accept"));
                // nft 1.0.2 has no name for the target of a neighbour advertisement.
                other_target += &format!("@th,64,128 != {:#034x} ", address.to_bits());
            }
        }
    }
    let dropped = [
        // The bridge would learn the address, and send the Pod its owner's traffic.
        format!("ether saddr != {own} drop"),
        // br_netfilter ignores a frame with a VLAN tag, and a Pod accepts one of VLAN 0.
        "ether type != 0x0800 ether type != 0x0806 ether type != 0x86dd drop".to_owned(),
        "icmpv6 type nd-router-advert drop".to_owned(),
        "icmpv6 type nd-redirect drop".to_owned(),
        format!("icmpv6 type nd-neighbor-advert {other_target}drop"),
    ];
    dropped.into_iter().chain(accepted).chain(["drop".to_owned()]).collect()
}

/// The address that the kernel derives from a MAC address (modified EUI-64, RFC 4291).
fn link_local([a, b, c, d, e, f]: [u8; 6]) -> Ipv6Addr {
    Ipv6Addr::from([0xfe, 0x80, 0, 0, 0, 0, 0, 0, a ^ 2, b, c, 0xff, 0xfe, d, e, f])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_refusal_names_the_flag() {
        let error = with_remedy(KernelError::Refused("Operation not supported".to_owned())).to_string();
        assert!(error.starts_with("nft failed: Operation not supported; "), "{error}");
        assert!(error.ends_with("--check-source-addresses=false"), "{error}");
    }

    #[test]
    fn only_a_well_formed_port_of_the_built_in_network_gets_rules() {
        for (annotations, count) in [
            (json!({PORT_ANNOTATION: "veth1", MAC_ANNOTATION: "0a:58:0a:f4:01:02"}), 1),
            (json!({PORT_ANNOTATION: "a\" : accept", MAC_ANNOTATION: "0a:58:0a:f4:01:02"}), 0),
            (json!({PORT_ANNOTATION: "veth1", MAC_ANNOTATION: "0a:58"}), 0),
            (json!({}), 0),
        ] {
            let pod = json!({"metadata": {"annotations": annotations}, "status": {"podIP": "10.244.1.2"}});
            let rules = compute(&[api::json::from_value(&pod).unwrap()]);
            let accepted = rules.chains.values().flatten().filter(|line| line.ends_with("accept"));
            let expected = [
                "ip saddr 10.244.1.2 accept",
                "arp saddr ether 0a:58:0a:f4:01:02 arp saddr ip 10.244.1.2 accept",
                "ip6 saddr fe80::858:aff:fef4:102 accept",
            ];
            assert_eq!(Vec::from_iter(accepted.map(String::as_str)), expected.repeat(count));
            assert_eq!(rules.elements.len(), count);
        }
    }
}
