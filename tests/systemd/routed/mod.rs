//! The network of a cluster whose hosts are in two subnets; [`Fabric::routed`] has the topology.
//! `tests/run` runs the suite `dual-stack`, and `tests/network` any of them.

mod connectivity;
mod dns;
mod policy;
mod step_aside;
mod variants;

use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::{step, wait};

const DUAL_STACK: &str = "--pod-network-cidr=10.244.0.0/16,fd00:10:244::/56";
/// Serves the client's address, and a file of many packets.
const WEB_SERVER: &str = r"mkdir -p www/cgi-bin; head -c 2000000 /dev/zero > www/large
printf '#!/bin/sh\necho; echo $REMOTE_ADDR\n' > www/cgi-bin/client; chmod +x www/cgi-bin/client
exec busybox httpd -f -p 8080 -h www";

struct Routed {
    hosts: Vec<Machine>,
    outside_server: Child,
    testbed: Testbed,
    files: TempDir,
}

impl Routed {
    fn boot(count: u8, has_ipv4: bool) -> anyhow::Result<Self> {
        let (mut testbed, files) = (Testbed::new(Fabric::routed(has_ipv4)?)?, tempfile::tempdir()?);
        if let Some(archive) = std::env::var_os("CORTEN_NETWORK_IMAGES") {
            std::fs::copy(archive, testbed.images().join("more.tar"))
                .context("copy CORTEN_NETWORK_IMAGES")?;
        }
        testbed.bind(Path::new("/usr/bin"), "/opt/tools");
        if let Some(directory) = std::env::var_os("CORTEN_PREVIOUS_PROGRAMS") {
            testbed.bind(Path::new(&directory), "/opt/previous");
        }
        let hosts = (1..=count).map(|number| testbed.start(number)).collect::<Result<Vec<_>, _>>()?;
        for host in &hosts {
            host.wait_until_booted()?;
            // Even without duplicate address detection, an address is unusable for up to a second.
            wait("an IPv6 address", || {
                Ok(!host.run("ip -6 address show scope global -tentative")?.is_empty())
            })?;
        }
        let outside_server = outside_shell(&testbed.fabric, WEB_SERVER).current_dir(files.path()).spawn()?;
        Ok(Self { hosts, outside_server, testbed, files })
    }

    /// Runs `init` on the first host and `join` on the others, with the kubeadm in `directory`.
    fn install(&self, directory: &str, flags: &str) -> anyhow::Result<()> {
        self.hosts[0].run(&format!("{directory}/kubeadm init --image-archives {IMAGES} {flags}"))?;
        let join = self.hosts[0].run(&format!("{directory}/kubeadm token create --print-join-command"))?;
        self.hosts[1..].iter().try_for_each(|host| {
            host.run(&format!("{directory}/{} --image-archives {IMAGES}", join.trim())).map(drop)
        })
    }

    fn kubectl(&self, arguments: &str) -> anyhow::Result<String> {
        crate::kubectl(&self.hosts[0], arguments)
    }

    fn apply(&self, objects: &[Value]) -> anyhow::Result<()> {
        self.hosts[0].write(
            "/root/objects.json",
            &json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string(),
        )?;
        self.kubectl("apply -f /root/objects.json").map(drop)
    }

    fn field(&self, object: &str, path: &str) -> anyhow::Result<String> {
        self.kubectl(&format!("get {object} -o 'jsonpath={{{path}}}'"))
    }

    /// The IPs in a field, spelled for URLs.
    fn ips(&self, object: &str, path: &str) -> anyhow::Result<Vec<String>> {
        let bracket = |ip: &str| if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
        Ok(self.field(object, path)?.split_whitespace().map(bracket).collect())
    }

    /// Waits until a Pod runs, and returns its IPs.
    fn pod_ips(&self, name: &str) -> anyhow::Result<Vec<String>> {
        let pod = format!("pod/{name}");
        wait(&format!("{pod} runs"), || Ok(self.field(&pod, ".status.phase")? == "Running"))?;
        self.ips(&pod, ".status.podIPs[*].ip")
    }

    fn node_ips(&self, name: &str) -> anyhow::Result<Vec<String>> {
        self.ips(&format!("node/{name}"), r#".status.addresses[?(@.type=="InternalIP")].address"#)
    }

    fn exec(&self, pod: &str, script: &str) -> anyhow::Result<String> {
        self.kubectl(&format!("exec {pod} -- sh -c '{script}'"))
    }

    /// Whether a Pod gets a response. A failure of `exec` itself is an error.
    fn reaches(&self, pod: &str, target: &str) -> anyhow::Result<bool> {
        Ok(!self.exec(pod, &format!("{} || true", fetch(target)))?.is_empty())
    }

    fn outside(&self, script: &str) -> anyhow::Result<String> {
        Ok(String::from_utf8(outside_shell(&self.testbed.fabric, script).output()?.stdout)?)
    }

    /// Runs a command on the outside host, as the cluster's administrator.
    fn run_command(&self, command: &str) -> anyhow::Result<()> {
        let kubeconfig = self.files.path().join("admin.conf");
        std::fs::write(&kubeconfig, self.hosts[0].run("cat /etc/kubernetes/admin.conf")?)?;
        ensure!(
            outside_shell(&self.testbed.fabric, command).env("KUBECONFIG", kubeconfig).status()?.success(),
            "{command} failed"
        );
        Ok(())
    }
}

impl Drop for Routed {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.outside_server.kill().and_then(|()| self.outside_server.wait());
    }
}

fn outside_shell(fabric: &Fabric, script: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.args([&format!("--net=/run/netns/{}", fabric.outside()), "sh", "-c", script]);
    command
}

/// The command that prints the address from which a web server sees the caller.
fn fetch(target: &str) -> String {
    format!("timeout 2 busybox wget -Y off -qO- http://{target}/cgi-bin/client")
}

fn pod(name: &str, app: &str, node: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": app}},
        "spec": {
            "nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0,
            "containers": [{"name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script]}],
        },
    })
}

fn standard_suite(cluster: &Routed, flags: &str, families: usize) -> anyhow::Result<()> {
    step("init and join", cluster.install("/usr/bin", flags))?;
    step("workloads", connectivity::deploy(cluster, families))?;
    step("Pods, Services and the outside", connectivity::check(cluster))?;
    step("bandwidth", connectivity::bandwidth_is_limited(cluster))?;
    step("DNS clients", dns::serves_only_the_cluster(cluster))?;
    step("DNS configuration", dns::follows_its_config_map(cluster))?;
    step("isolation", policy::isolates(cluster))?;
    step("new Pods", policy::holds_from_the_first_packet(cluster, 4))?;
    step("kube-proxy is down", policy::holds_without_kube_proxy(cluster))?;
    step("flushed ruleset", policy::outlives_a_flush(cluster))?;
    step("UDP flows", dns::udp_flows_outlive_kube_proxy(cluster))?;
    step("DNS failover", dns::outlives_either_server(cluster))
}

#[test]
fn a_cluster_across_a_router() -> anyhow::Result<()> {
    let suite = std::env::var("CORTEN_NETWORK_SUITE").unwrap_or_else(|_| "dual-stack".to_owned());
    let cluster = Routed::boot(if suite == "bare" { 3 } else { 2 }, suite != "ipv6")?;
    let outcome = match suite.as_str() {
        "dual-stack" => standard_suite(&cluster, DUAL_STACK, 2),
        "ipv6" => standard_suite(&cluster, "--pod-network-cidr=fd00:10:244::/56", 1),
        "new-pods" => variants::two_hundred_new_pods(&cluster),
        "backends" => variants::backends(&cluster),
        "disable" => variants::without_built_ins(&cluster),
        "step-aside" => step_aside::suite(&cluster),
        "upgrade" => variants::upgrade(&cluster),
        "bare" => cluster.install("/usr/bin", DUAL_STACK),
        other => bail!("there is no suite {other:?}"),
    };
    for host in cluster.hosts.iter().filter(|_| outcome.is_err()) {
        eprintln!("==== logs of {}:\n{}", host.name(), host.last_words());
    }
    outcome
        .and(std::env::var("CORTEN_NETWORK_COMMAND").map_or(Ok(()), |command| cluster.run_command(&command)))
}
