//! The manual's commands, run as they are written on a host created from a kubeadm configuration file.

use anyhow::{Context as _, ensure};
use testkit::systemd::{Fabric, Machine, Testbed};

use crate::{kubectl, wait};

/// The contents of a page's code blocks.
pub(crate) fn blocks(page: &str) -> anyhow::Result<Vec<String>> {
    let text = std::fs::read_to_string(testkit::repository().join(format!("docs/{page}.md")))?;
    let fenced = text.split("```").skip(1).step_by(2);
    Ok(fenced.filter_map(|block| block.split_once('\n')).map(|(_, lines)| lines.to_owned()).collect())
}

/// The code block of a page that contains `words`.
pub(crate) fn block(page: &str, words: &str) -> anyhow::Result<String> {
    let found = blocks(page)?.into_iter().find(|block| block.contains(words));
    found.with_context(|| format!("{page}.md has no block with {words:?}"))
}

fn follow(host: &Machine, page: &str, words: &str, expected: &str) -> anyhow::Result<()> {
    let script =
        block(page, words)?.replace("NODE", host.name()).replace("FILE", "/var/lib/corten/backups/*");
    let output = host.run(&format!(
        "set -e; cd /root; export KUBECONFIG=/etc/kubernetes/admin.conf; ID_TOKEN=$(cat id-token)\n{script}"
    ))?;
    ensure!(output.contains(expected), "{script}: no {expected:?} in {output}");
    Ok(())
}

fn has_max_pods(host: &Machine, count: &str) -> anyhow::Result<()> {
    wait("the kubelet's limit", || Ok(kubectl(host, "get nodes -o jsonpath={..capacity.pods}")? == count))
}

fn configure(host: &Machine) -> anyhow::Result<()> {
    host.write("/root/kubeadm.yaml", include_str!("kubeadm.yaml"))?;
    follow(host, "configuration", "--skip-phases", "--no-services")?;
    let typo = host.refused("kubeadm init --kubelet-arg max-pod=5")?;
    ensure!(typo.contains("--max-pods"), "{typo}");
    let output = host.run("kubeadm init --config /root/kubeadm.yaml --upload-certs")?;
    ensure!(output.contains("--certificate-key"), "{output}");
    has_max_pods(host, "150")?;
    ensure!(kubectl(host, "get nodes -l rack=a -o jsonpath={..podCIDR}")? == "10.32.0.0/24");
    host.run("openssl s_client -connect 127.0.0.1:10259 -tls1_2")?;
    host.refused("openssl s_client -connect 127.0.0.1:6443 -tls1_2")?;
    follow(host, "configuration", "max-pods-", "Restarting kubelet")?;
    has_max_pods(host, "110")?;
    host.write("/root/environment", &block("configuration", "KUBELET_EXTRA_ARGS")?)?;
    host.run("cat /root/environment >> /etc/default/kubelet && systemctl restart kubelet")?;
    has_max_pods(host, "200")?;
    host.write("/etc/kubernetes/scheduler.yaml", &block("workloads", "MostAllocated")?)?;
    follow(host, "workloads", "--kube-scheduler-arg", "Restarting kube-scheduler")?;
    follow(host, "monitoring", "reconfigure", "Restarting kube-dns")
}

fn authenticate(host: &Machine) -> anyhow::Result<()> {
    host.write("/root/rule", &block("security", "RequestResponse")?)?;
    host.run("sed -i '/^rules:/r /root/rule' /etc/kubernetes/audit-policy.yaml")?;
    follow(host, "authentication", "clusterrolebinding", "created")?;
    wait("OIDC", || follow(host, "authentication", "ID_TOKEN", "oidc:developers").map(|()| true))?;
    wait("the audit event", || {
        Ok(host.run("grep requestObject /var/log/kubernetes/audit.log")?.contains("oidc:developers"))
    })?;
    follow(host, "security", "audit.log", "auditID")?;
    follow(host, "authentication", "openssl req", "approved")?;
    host.run("openssl verify -CAfile /etc/kubernetes/pki/ca.crt /root/dev.crt")?;
    kubectl(host, "create rolebinding dev --clusterrole=view --group=developers")?;
    wait("the binding", || follow(host, "authentication", "--as=dev", "yes").map(|()| true))?;
    host.run("kubeadm kubeconfig user --client-name ci --org developers > /root/ci && kubectl --kubeconfig /root/ci get pods").map(drop)
}

fn operate(host: &Machine) -> anyhow::Result<()> {
    follow(host, "api", "flowschemas", "dispatched")?;
    kubectl(host, "create configmap app -n default --dry-run=client -o yaml > /root/app.yaml")?;
    // A file is applied once it has stopped changing, so only the second command is repeated.
    let commands = block("addons", "app.yaml")?;
    let (install, events) = commands.split_once('\n').context("two commands")?;
    host.run(&format!("cd /root; {install}"))?;
    wait("the add-on", || {
        Ok(host.run(&format!("KUBECONFIG=/etc/kubernetes/admin.conf {events}"))?.contains("AddonApplied"))
    })?;
    follow(host, "workloads", "drain", "uncordoned")?;
    follow(host, "backup", "--schedule", "")?;
    follow(host, "api", "namespace shop", "labeled")?;
    follow(host, "workloads", "out-of-service", "tainted")?;
    follow(host, "backup", "kubeadm restore", "")?;
    ensure!(!kubectl(host, "get namespaces")?.contains("shop"), "the backup was not restored");
    Ok(())
}

#[test]
fn the_manual_works_as_written() -> anyhow::Result<()> {
    let testbed = Testbed::new(Fabric::new("manual")?)?;
    let host = testbed.boot(1)?;
    host.run(include_str!("oidc-issuer.sh"))?;
    [configure, authenticate, operate]
        .iter()
        .try_for_each(|step| step(&host))
        .inspect_err(|_| eprintln!("{}", host.last_words()))
}
