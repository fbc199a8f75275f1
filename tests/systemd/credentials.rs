//! The runbooks of docs/credentials.md. The rotations of three control planes and a worker run with
//! `CORTEN_CREDENTIALS_SUITE=all`.

use anyhow::{Context as _, ensure};
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::writer::while_writing;
use crate::{APPLICATION, interrupt, is_ready, kubectl, step, wait};

const AS_SUPER_ADMIN: &str = "export KUBECONFIG=/etc/kubernetes/super-admin.conf;";
const TOKEN_SECRET: &str = r#"{"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
    "metadata": {"name": "kept", "annotations": {"kubernetes.io/service-account.name": "default"}}}"#;
const POD_VOLUME: &str = "/var/lib/kubelet/pods/*/volumes/kubernetes.io~projected/kube-api-access-*";

fn is_refused(host: &Machine, kubeconfig: &str) -> anyhow::Result<bool> {
    Ok(host.refused(&format!("kubectl --kubeconfig {kubeconfig} auth whoami"))?.contains("must be logged in"))
}

fn revokes(host: &Machine) -> anyhow::Result<()> {
    host.run(
        "cd /root; kubeadm kubeconfig user --client-name jane --validity-period 1h > jane.conf 2> jane.id && \
         kubectl --kubeconfig jane.conf auth whoami && cp /etc/kubernetes/admin.conf leaked.conf && \
         $(cut -d: -f2 jane.id)",
    )?;
    ensure!(is_refused(host, "/root/jane.conf")?);
    host.run("kubeadm certs revoke admin.conf")?;
    ensure!(is_refused(host, "/root/leaked.conf")?);
    // As the restore of an earlier backup does.
    kubectl(host, "delete configmap -n kube-system revoked-certificates")?;
    wait("the list is back", || is_refused(host, "/root/leaked.conf"))
}

fn keeps_the_binding_deleted(host: &Machine) -> anyhow::Result<()> {
    host.run(&format!(
        "{AS_SUPER_ADMIN} kubectl delete clusterrolebinding kubeadm:cluster-admins && kubeadm upgrade apply"
    ))?;
    ensure!(host.refused("kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes")?.contains("Forbidden"));
    Ok(())
}

fn join_command(host: &Machine, flags: &str) -> anyhow::Result<String> {
    Ok(host.run(&format!("kubeadm token create --print-join-command {flags}"))?.trim().to_owned())
}

fn accepts_token(host: &Machine, token: &str) -> bool {
    let flags =
        "--kubeconfig=/dev/null --server=https://127.0.0.1:6443 --certificate-authority=/root/first-ca.crt";
    host.run(&format!("kubectl {flags} --token={} auth whoami", token.trim())).is_ok()
}

pub(crate) fn containers(host: &Machine) -> anyhow::Result<String> {
    host.run("ctr -n k8s.io tasks list | sort")
}

/// The kubelet takes Pods' requests, and the API server verifies it.
pub(crate) fn worker_serves(hosts: &[Machine]) -> anyhow::Result<()> {
    let (first, worker) = (&hosts[0], hosts[3].name());
    wait("the worker serves logs", || {
        let pod =
            kubectl(first, &format!("get pods -l app=web --field-selector spec.nodeName={worker} -o name"))?;
        Ok(is_ready(first, worker)? && kubectl(first, &format!("logs {}", pod.trim()))?.contains("serving"))
    })
}

fn grow(hosts: &[Machine]) -> anyhow::Result<()> {
    let first = &hosts[0];
    for (host, flags) in hosts[1..].iter().zip(["--control-plane", "--control-plane", ""]) {
        host.run(&format!("{} --image-archives {IMAGES}", join_command(first, flags)?))?;
    }
    first.write("/root/application.yaml", APPLICATION)?;
    first.write("/root/token.json", TOKEN_SECRET)?;
    kubectl(first, "apply -f /root/application.yaml -f /root/token.json")?;
    kubectl(first, "create secret generic early --from-literal=word=early")?;
    worker_serves(hosts)?;
    first.write("/root/passphrase", "correct horse\n")?;
    first.run("kubeadm backup --passphrase-file /root/passphrase /root/before.backup").map(drop)
}

/// A member revokes its own certificate, and then another's, which its monitor must learn elsewhere.
fn revoke_members(hosts: &[Machine]) -> anyhow::Result<()> {
    const FILE: &str = "/etc/kubernetes/pki/apiserver-store-client.crt";
    let held = |host: &Machine| host.run(&format!("cat {FILE}"));
    hosts[1].write("/root/other.crt", &held(&hosts[2])?)?;
    for (index, target) in [(1, "apiserver-store-client"), (2, "/root/other.crt")] {
        let (host, before) = (&hosts[index], held(&hosts[index])?);
        hosts[1].run(&format!("kubeadm certs revoke {target}"))?;
        wait("the member has a new certificate", || Ok(held(host)? != before))?;
        wait("the member writes again", || {
            kubectl(host, &format!("annotate namespace default --overwrite member={index}")).map(|_| true)
        })?;
    }
    Ok(())
}

fn rotate_secrets_key(hosts: &[Machine]) -> anyhow::Result<()> {
    let version = || kubectl(&hosts[0], "get secret early -o jsonpath={.metadata.resourceVersion}");
    let before = version()?;
    while_writing(hosts, "secrets-key", || {
        let command = "kubeadm certs rotate secrets-key";
        interrupt(&hosts[0], command, &["Checking", "Adding", "Switching", "Encrypting all"])?;
        hosts[1].run(command).map(drop)
    })?;
    ensure!(version()? != before, "the Secret was not written again");
    Ok(())
}

fn rotate_service_account_key(hosts: &[Machine]) -> anyhow::Result<()> {
    let (first, command) = (&hosts[0], "kubeadm certs rotate service-account-key --grace-period 1s");
    let tokens = || -> anyhow::Result<[String; 2]> {
        let kept = kubectl(first, "get secret kept -o jsonpath={.data.token} | base64 -d")?;
        Ok([hosts[3].run(&format!("cat {POD_VOLUME}/token"))?, kept])
    };
    let old = tokens()?;
    while_writing(hosts, "service-account-key", || {
        interrupt(first, command, &["Switching", "Replacing the tokens"])?;
        first.run(&format!("{command} --keep-old"))?;
        ensure!(old.iter().all(|token| accepts_token(first, token)), "--keep-old did not keep the old key");
        ensure!(first.refused("kubeadm certs rotate ca")?.contains("another rotation is unfinished"));
        first.run(command).map(drop)
    })?;
    ensure!(!old.iter().any(|token| accepts_token(first, token)), "an old token is accepted");
    ensure!(tokens()?.iter().all(|token| accepts_token(first, token)), "a token was not replaced");
    Ok(())
}

fn rotate_ca(hosts: &[Machine]) -> anyhow::Result<()> {
    let (first, worker) = (&hosts[0], &hosts[3]);
    let running = containers(worker)?;
    first.run("cp /etc/kubernetes/admin.conf /root/old.conf")?;
    while_writing(hosts, "ca", || {
        // The monitor dies as soon as it has journaled the switch.
        first.run(
            "systemd-run sh -c 'until grep -q Switch /var/lib/kubelet/pki/rotation.json; do sleep 0.05; done; \
             systemctl kill --signal=KILL kubeadm-monitor'",
        )?;
        interrupt(first, "kubeadm certs rotate ca", &["Adding", "Switching", "Removing"])?;
        first.run("kubeadm certs rotate ca").map(drop)
    })?;
    ensure!(is_refused(first, "/root/old.conf")?);
    let authority = first.run("cat /etc/kubernetes/pki/ca.crt")?;
    ensure!(authority.matches("BEGIN").count() == 1 && authority != first.run("cat /root/first-ca.crt")?);
    for host in hosts {
        ensure!(host.run("cat /etc/kubernetes/pki/ca.crt")? == authority, "{}", host.name());
    }
    wait("the Pod's trust bundle", || Ok(worker.run(&format!("cat {POD_VOLUME}/ca.crt"))? == authority))?;
    ensure!(containers(worker)? == running, "the worker's containers were restarted");
    worker_serves(hosts)
}

/// Runs what the worker's error message says.
fn renew_with_token(hosts: &[Machine], cause: &str) -> anyhow::Result<()> {
    let (worker, join) = (&hosts[3], join_command(&hosts[0], "")?);
    let running = containers(worker)?;
    let refusal = worker.refused("kubeadm certs renew all")?;
    ensure!(refusal.contains(cause) && refusal.contains("--token"), "{refusal}");
    let (_, values) = join.split_once("--token").context("a token")?;
    let other = hosts[1].run("sed -n 's|^ *server: https://||p' /etc/kubernetes/super-admin.conf")?;
    let other = other.trim();
    worker.run(&format!("kubeadm certs renew all --token{values} --api-server {other}"))?;
    worker.run(&format!("grep -F 'server: https://{other}' /etc/kubernetes/kubelet.conf"))?;
    ensure!(containers(worker)? == running, "the worker's containers were restarted");
    worker.run("systemctl start kubeadm-monitor")?;
    worker_serves(hosts)
}

fn leave_a_worker_out(hosts: &[Machine]) -> anyhow::Result<()> {
    let (first, name) = (&hosts[0], hosts[3].name());
    hosts[3].run("systemctl stop kubeadm-monitor")?;
    let refusal = first.refused("kubeadm certs rotate ca --timeout 20s")?;
    ensure!(
        refusal.contains(&format!("{name}: no answer")) && refusal.contains("nothing was changed"),
        "{refusal}"
    );
    let output = first.run(&format!("kubeadm certs rotate ca --skip {name}"))?;
    ensure!(output.contains(&format!("{name} is locked out")), "{output}");
    renew_with_token(hosts, "earlier CA")
}

fn let_a_worker_expire(hosts: &[Machine]) -> anyhow::Result<()> {
    let worker = &hosts[3];
    let pem = hosts[0].run(&format!(
        "kubeadm kubeconfig user --client-name system:node:{} --org system:nodes --validity-period 1s | \
         awk '/client-.*-data/ {{print $2}}' | while read -r data; do echo $data | base64 -d; done",
        worker.name()
    ))?;
    worker.write("/root/short.pem", &pem)?;
    wait("the expiry", || Ok(worker.run("openssl x509 -checkend 0 -in /root/short.pem").is_err()))?;
    worker.run(
        "systemctl stop kubeadm-monitor && cp /root/short.pem /var/lib/kubelet/pki/kubelet-client-current.pem && \
         systemctl restart --no-block kubelet",
    )?;
    wait("the kubelet names the expiry", || {
        Ok(worker.run("journalctl -u kubelet -n 500")?.contains("client certificate expired"))
    })?;
    renew_with_token(hosts, "expired at")
}

fn restore(hosts: &[Machine]) -> anyhow::Result<()> {
    let first = &hosts[0];
    first.run("kubeadm backup --passphrase-file /root/passphrase /root/after.backup")?;
    for (backup, has_writes) in [("before", false), ("after", true)] {
        first.run(&format!(
            "kubeadm restore /root/{backup}.backup --passphrase-file /root/passphrase --force"
        ))?;
        for host in &hosts[..3] {
            ensure!(kubectl(host, "get secret early -o jsonpath={.data.word} | base64 -d")? == "early");
            ensure!(kubectl(host, "get namespaces")?.contains("secrets-key") == has_writes, "{backup}");
        }
        ensure!(is_refused(first, "/root/old.conf")?, "the restore brought the old CA back");
        worker_serves(hosts)?;
    }
    Ok(())
}

fn story(hosts: &[Machine]) -> anyhow::Result<()> {
    hosts.iter().try_for_each(Machine::wait_until_booted)?;
    hosts[0].run(&format!("kubeadm init --image-archives {IMAGES}"))?;
    step("certificates are revoked", revokes(&hosts[0]))?;
    if hosts.len() > 1 {
        step("three control planes and a worker", grow(hosts))?;
        step("store members' certificates are revoked", revoke_members(hosts))?;
        step("the Secrets key", rotate_secrets_key(hosts))?;
        step("the ServiceAccount key", rotate_service_account_key(hosts))?;
        step("the CA", rotate_ca(hosts))?;
        step("a worker that does not answer", leave_a_worker_out(hosts))?;
        step("a worker whose certificate expired", let_a_worker_expire(hosts))?;
        step("backups from before and after", restore(hosts))?;
    }
    step("an upgrade leaves the binding deleted", keeps_the_binding_deleted(&hosts[0]))
}

#[test]
fn credentials_can_be_replaced() -> anyhow::Result<()> {
    let testbed = Testbed::new(Fabric::new("keys")?)?;
    let count = if std::env::var_os("CORTEN_CREDENTIALS_SUITE").is_some() { 4 } else { 1 };
    let hosts = (1..=count).map(|number| testbed.start(number)).collect::<anyhow::Result<Vec<_>>>()?;
    story(&hosts).inspect_err(|_| {
        hosts.iter().for_each(|host| eprintln!("==== the log of {}:\n{}", host.name(), host.last_words()));
    })
}
