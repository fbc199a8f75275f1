//! The network of the hosts, in namespaces without a route out: one bridge, or the routed topology.
//!
//! ```text
//! odd hosts  10.211.0.N, MTU 1500 ─┐
//! even hosts 10.211.1.N, MTU 1400 ─┼─ router, which drops pod and Service addresses
//! outside    10.211.9.2           ─┘
//! ```
//!
//! In the routed topology `10.211.S.N` also has the address `fd00:211:S::N`.

use std::process::Command;

/// The bridge's name.
const BRIDGE: &str = "fabric";
/// The bridge's own address; to hosts, a way for everything that leads nowhere.
pub const GATEWAY: &str = "10.211.0.254";

const FAR_BRIDGE: &str = "far";
const FAR_MTU: u32 = 1400;
const ROUTER_RULES: &str = "table inet router { chain check { type filter hook prerouting priority 0; \
    ip saddr != 10.211.0.0/16 drop; ip daddr != 10.211.0.0/16 drop; \
    ip6 saddr fd00:10::/32 drop; ip6 daddr fd00:10::/32 drop; }; chain faults { type filter hook forward priority 0; }; }";

/// The namespaces; gone when dropped.
pub struct Fabric {
    name: String,
    is_routed: bool,
    has_ipv4: bool,
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    crate::run(Command::new("ip").args(arguments.split(' '))).map(drop)
}

impl Fabric {
    /// One of several at a time has a label of its own.
    pub fn new(label: &str) -> anyhow::Result<Self> {
        let name = format!("corten-{label}-{}", std::process::id());
        ip(&format!("netns add {name}"))?;
        let fabric = Self { name, is_routed: false, has_ipv4: true };
        let name = &fabric.name;
        ip(&format!("-n {name} link set lo up"))?;
        ip(&format!("-n {name} link add {BRIDGE} type bridge"))?;
        ip(&format!("-n {name} address add {GATEWAY}/24 dev {BRIDGE}"))?;
        ip(&format!("-n {name} link set {BRIDGE} up"))?;
        Ok(fabric)
    }

    /// The routed topology.
    pub fn routed(has_ipv4: bool) -> anyhow::Result<Self> {
        let mut fabric = Self::new("routed")?;
        (fabric.is_routed, fabric.has_ipv4) = (true, has_ipv4);
        let (router, outside) = (&fabric.name, fabric.outside());
        ip(&format!("netns add {outside}"))?;
        ip(&format!("netns exec {router} sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1"))?;
        ip(&format!("netns exec {router} nft {ROUTER_RULES}"))?;
        ip(&format!("-n {router} link add {FAR_BRIDGE} type bridge"))?;
        ip(&format!("-n {router} link set {FAR_BRIDGE} mtu {FAR_MTU}"))?;
        ip(&format!("-n {router} link add outside type veth peer name eth0 netns {outside}"))?;
        for (namespace, link, subnet, host) in [
            (router, BRIDGE, 0, 254),
            (router, FAR_BRIDGE, 1, 254),
            (router, "outside", 9, 254),
            (&outside, "eth0", 9, 2),
        ] {
            ip(&format!("-n {namespace} address replace 10.211.{subnet}.{host}/24 dev {link}"))?;
            ip(&format!("-n {namespace} address add fd00:211:{subnet}::{host}/64 dev {link} nodad"))?;
            ip(&format!("-n {namespace} link set {link} up"))?;
        }
        for command in
            ["link set lo up", "route add default via 10.211.9.254", "route add default via fd00:211:9::254"]
        {
            ip(&format!("-n {outside} {command}"))?;
        }
        Ok(fabric)
    }

    /// The namespace of the host that knows nothing of the cluster.
    pub fn outside(&self) -> String {
        format!("{}-outside", self.name)
    }

    /// A command in the namespace of the bridges, where hosts reach a server at [`GATEWAY`].
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.name)).args(["--", program]);
        command
    }

    /// Runs nft on the router, whose chain `inet router faults` is for tests.
    pub fn nft(&self, command: &str) -> anyhow::Result<()> {
        ip(&format!("netns exec {} nft {command}", self.name))
    }

    /// The bridge of a host, and its systemd-networkd configuration.
    pub(super) fn link(&self, host: u8) -> (&'static str, String) {
        let (bridge, subnet, mtu) = if self.is_routed && host.is_multiple_of(2) {
            (FAR_BRIDGE, 1, FAR_MTU)
        } else {
            (BRIDGE, 0, 1500)
        };
        let mut text = format!("[Match]\nName=host0\n[Link]\nMTUBytes={mtu}\n[Network]\nIPv6AcceptRA=no\n");
        if self.has_ipv4 {
            text += &format!("Address=10.211.{subnet}.{host}/24\nGateway=10.211.{subnet}.254\n");
        }
        if self.is_routed {
            text += &format!(
                "Address=fd00:211:{subnet}::{host}/64\nGateway=fd00:211:{subnet}::254\nIPv6DuplicateAddressDetection=0\n"
            );
        } else {
            text += "LinkLocalAddressing=no\n";
        }
        (bridge, text)
    }

    /// The namespace of the bridges.
    pub(super) fn namespace(&self) -> &str {
        &self.name
    }
}

impl Drop for Fabric {
    fn drop(&mut self) {
        for namespace in self.is_routed.then(|| self.outside()).iter().chain([&self.name]) {
            if let Err(error) = ip(&format!("netns delete {namespace}")) {
                eprintln!("cannot remove the hosts' network: {error:#}");
            }
        }
    }
}
