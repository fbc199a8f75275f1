//! The flags of kube-dns.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Parser;
use daemon::shell::CommonFlags;
use ipnet::IpNet;

use crate::config_map::{DNS_PORT, parse_server};

const EXAMPLES: &str = "\
Stub domains, hosts and rewrites come from the ConfigMap kube-dns in kube-system.

Examples:
  # Serve this node's Pods, behind kube-proxy --local-dns-port 10053
  kube-dns --kubeconfig /etc/kubernetes/kube-dns.conf --bind-address 0.0.0.0 --port 10053

  # Forward to other servers than those in /etc/resolv.conf
  kube-dns --kubeconfig /etc/kubernetes/kube-dns.conf --forward 192.0.2.53,192.0.2.54";
const RESOLV_CONF: &str = "/etc/resolv.conf";
const SERVING: &str = "Serving";
const FORWARDING: &str = "Forwarding";

/// Resolve the names of Services, Pods and Nodes, and forward other DNS queries.
#[derive(Clone, Debug, Parser)]
#[command(name = "kube-dns", version, after_help = EXAMPLES)]
pub struct Flags {
    /// Kubeconfig file for connecting to the API server.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: PathBuf,
    /// DNS domain of the cluster.
    #[arg(long, default_value = "cluster.local", value_name = "NAME")]
    pub cluster_domain: String,
    /// Directory that keeps the last valid ConfigMap across restarts, and the checkpoint of --offline-boot.
    #[arg(long, value_name = "DIR")]
    pub cache_dir: Option<PathBuf>,
    /// IP addresses to listen on.
    #[arg(long, default_value = "127.0.0.1", value_delimiter = ',', value_name = "ADDRESS", help_heading = SERVING)]
    pub bind_address: Vec<IpAddr>,
    /// UDP and TCP port to listen on.
    #[arg(long, default_value_t = DNS_PORT, help_heading = SERVING)]
    pub port: u16,
    /// Additional addresses to listen on, each with its own port.
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS:PORT", help_heading = SERVING)]
    pub extra_listen: Vec<SocketAddr>,
    /// Clients to answer besides this host, the Nodes and their Pods. All others are refused.
    #[arg(long, value_delimiter = ',', value_name = "CIDR", help_heading = SERVING)]
    pub allowed_cidrs: Vec<IpNet>,
    /// Upstream DNS servers for names outside the cluster, in order of preference.
    #[arg(long, value_delimiter = ',', value_parser = parse_server, value_name = "ADDRESS[:PORT]", help_heading = FORWARDING)]
    pub forward: Vec<SocketAddr>,
    /// Resolver file listing upstream DNS servers, used unless --forward is set.
    #[arg(long, default_value = RESOLV_CONF, value_name = "FILE", help_heading = FORWARDING)]
    pub resolv_conf: PathBuf,
    /// Flags of every daemon.
    #[command(flatten)]
    pub common: CommonFlags,
}

impl Flags {
    /// The upstream servers, without this server's own addresses.
    ///
    /// # Errors
    /// The resolver file cannot be read.
    pub fn upstream(&self) -> anyhow::Result<Vec<SocketAddr>> {
        let mut servers =
            if self.forward.is_empty() { read(&self.resolv_conf)? } else { self.forward.clone() };
        servers.retain(|server| !self.listen_addresses().contains(server));
        Ok(servers)
    }

    pub(crate) fn listen_addresses(&self) -> Vec<SocketAddr> {
        let bound = self.bind_address.iter().map(|address| SocketAddr::new(*address, self.port));
        bound.chain(self.extra_listen.iter().copied()).collect()
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<SocketAddr>> {
    // An air-gapped host may have no resolver.
    if path == Path::new(RESOLV_CONF) && !path.exists() {
        return Ok(Vec::new());
    }
    let text = api::yaml::read_text(path).with_context(|| format!("read {}", path.display()))?;
    Ok(name_servers(&text))
}

fn name_servers(text: &str) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some("nameserver") {
            servers.extend(
                words.next().and_then(|address| Some(SocketAddr::new(address.parse().ok()?, DNS_PORT))),
            );
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_found_and_never_ourselves() {
        let text = "# x\nnameserver 10.0.0.1\n  nameserver\tfd00::1\nnameserver bad\nsearch a b\n";
        assert_eq!(name_servers(text).len(), 2);
        let arguments = ["kube-dns", "--kubeconfig=k", "--forward=127.0.0.1,10.0.0.1:5353,[fd00::1]:53"];
        let flags = Flags::try_parse_from(arguments).expect("parses");
        let upstream: Vec<String> =
            flags.upstream().expect("servers").iter().map(ToString::to_string).collect();
        assert_eq!(upstream, ["10.0.0.1:5353", "[fd00::1]:53"]);
        assert!(Flags::try_parse_from(["kube-dns", "--kubeconfig=k", "--forward=x"]).is_err());
    }
}
