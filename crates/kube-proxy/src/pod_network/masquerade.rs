//! Egress masquerading: hosts outside the cluster have no route back to the pod CIDR.

use ipnet::IpNet;

use crate::nftables::ruleset::Rules;
use crate::nftables::ruleset::hash;

/// Rules that masquerade unicast traffic from the pod CIDRs to anywhere else.
#[must_use]
pub fn compute(cluster_cidr: &[IpNet]) -> Rules {
    let mut rules = Rules::default();
    for (ipv6, family, ip, multicast) in
        [(false, "ipv4", "ip", "224.0.0.0/4"), (true, "ipv6", "ip6", "ff00::/8")]
    {
        let cidrs = || cluster_cidr.iter().filter(|cidr| cidr.addr().is_ipv6() == ipv6).map(IpNet::trunc);
        if cidrs().next().is_none() {
            continue;
        }
        let mut lines = vec![format!("{ip} daddr {multicast} return")];
        lines.extend(cidrs().map(|cidr| format!("{ip} daddr {cidr} return")));
        lines.extend(cidrs().map(|cidr| format!("{ip} saddr {cidr} masquerade fully-random")));
        let chain = format!("snat-{}", hash(&lines.join("\n")));
        rules.elements.insert(("pod-snat".to_owned(), family.to_owned()), format!("goto {chain}"));
        rules.chains.insert(chain, lines);
    }
    rules
}
