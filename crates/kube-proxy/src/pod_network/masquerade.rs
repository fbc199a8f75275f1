//! Egress masquerading: hosts outside the cluster have no route back to the pod CIDR.

use ipnet::IpNet;

use crate::ip_family::IpFamily;
use crate::nftables::ruleset::Rules;

/// Rules that masquerade unicast traffic from the pod CIDRs to anywhere else.
#[must_use]
pub fn compute(cluster_cidr: &[IpNet]) -> Rules {
    let mut rules = Rules::default();
    for (family, multicast) in [(IpFamily::V4, "224.0.0.0/4"), (IpFamily::V6, "ff00::/8")] {
        let cidrs = || cluster_cidr.iter().filter(|cidr| family.contains(cidr.addr())).map(IpNet::trunc);
        if cidrs().next().is_none() {
            continue;
        }
        let ip = family.ip();
        let mut lines = vec![format!("{ip} daddr {multicast} return")];
        lines.extend(cidrs().map(|cidr| format!("{ip} daddr {cidr} return")));
        lines.extend(cidrs().map(|cidr| format!("{ip} saddr {cidr} masquerade fully-random")));
        rules.attach("pod-snat", family, "goto", lines);
    }
    rules
}
