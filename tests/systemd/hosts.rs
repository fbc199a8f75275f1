//! The procedures of docs/hosts.md and docs/configuration.md: commands that are interrupted or fail, a worker
//! behind NAT, and the loss of the first control plane. The long ones run with `CORTEN_HOSTS_SUITE=all`.

use anyhow::{Context as _, ensure};
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::{interrupt, is_ready, kubectl, running, step, wait};

const ADMIN: &str = "/etc/kubernetes/admin.conf";
const EARLY_COPY: &str = "/root/early.conf";
const BAD_FLAG: &str = "kubeadm reconfigure --kube-apiserver-arg audit-log-path=/srv/audit/a.log";
/// The worker's InternalIP. No other host has a route to it.
const PRIVATE_ADDRESS: &str = "192.168.77.2";
const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  nodeName: host9
  terminationGracePeriodSeconds: 5
  volumes: [{name: host, hostPath: {path: /root}}]
  containers:
    - name: web
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      command: [sh, -c, 'echo page > /www/index.html; echo serving; exec httpd -f -p 8080 -h /www']
      volumeMounts: [{name: host, mountPath: /host}]
      lifecycle: {preStop: {exec: {command: [sh, -c, 'echo stopped > /host/pre-stop']}}}
";

fn join_command(plane: &Machine, flags: &str) -> anyhow::Result<String> {
    let command = plane.run(&format!("kubeadm token create --print-join-command {flags}"))?;
    Ok(format!("{} --image-archives {IMAGES}", command.trim()))
}

fn init_resumes(plane: &Machine) -> anyhow::Result<()> {
    let init = format!("kubeadm init --image-archives {IMAGES} --apiserver-cert-extra-sans k8s.example");
    interrupt(plane, &init, &["[certs]"])?;
    let error = plane.refused(&format!("{init} --node-name other"))?;
    ensure!(error.contains("unfinished installation"), "{error}");
    for words in ["Starting kube-apiserver", "[addons]", "Starting kubelet"] {
        interrupt(plane, &init, &[words])?;
    }
    let output = plane.run(&init)?;
    ensure!(output.contains("Resuming") && output.contains("kubeadm join"), "{output}");
    ensure!(is_ready(plane, plane.name())?);
    let public = kubectl(
        plane,
        "--as=system:anonymous get --raw /api/v1/namespaces/kube-public/configmaps/cluster-info",
    )?;
    ensure!(public.contains("https://10.211.0.1:6443"), "{public}");
    plane.run(&format!("cp {ADMIN} {EARLY_COPY}")).map(drop)
}

fn a_worker_joins_behind_nat(plane: &Machine, worker: &Machine) -> anyhow::Result<()> {
    worker.run(&format!("ip address add {PRIVATE_ADDRESS}/32 dev host0"))?;
    let join = format!("{} --node-ip {PRIVATE_ADDRESS}", join_command(plane, "")?);
    interrupt(worker, &join, &["[kubelet-check]"])?;
    wait("the unfinished worker is Ready", || is_ready(plane, worker.name()))?;
    let output = worker.run(&join)?;
    ensure!(output.contains("[WARNING NAT]"), "{output}");
    ensure!(worker.run(&join)?.contains("already; nothing was changed"));
    plane.write("/root/pod.yaml", POD)?;
    kubectl(plane, "apply -f /root/pod.yaml")?;
    reaches_the_worker(plane)
}

fn reaches_the_worker(plane: &Machine) -> anyhow::Result<()> {
    for (arguments, expected) in [
        ("logs web", "serving"),
        ("exec web -- cat /www/index.html", "page"),
        ("get --raw /api/v1/namespaces/default/pods/web:8080/proxy/", "page"),
        ("get --raw /api/v1/nodes/host9/proxy/stats/summary", "host9"),
    ] {
        wait(arguments, || Ok(kubectl(plane, arguments)?.contains(expected)))?;
    }
    Ok(())
}

fn reconfigure_rolls_back(plane: &Machine) -> anyhow::Result<()> {
    let settings = || plane.run("cat /etc/systemd/system/kube*.service /etc/kubernetes/*.json");
    let before = settings()?;
    for is_interrupted in [false, true] {
        if is_interrupted {
            interrupt(plane, BAD_FLAG, &["Restarting kube-apiserver"])?;
        }
        let error = plane.refused(BAD_FLAG)?;
        ensure!(error.contains("the change was rolled back"), "{error}");
        ensure!(settings()? == before, "the settings differ after the rollback");
        running(plane, "kube-apiserver")?;
    }
    reaches_the_worker(plane)
}

fn a_control_plane_joins(first: &Machine, host: &Machine) -> anyhow::Result<()> {
    let join = join_command(first, "--control-plane")?;
    for words in ["[download-certs]", "Starting kube-apiserver", "Starting kubelet"] {
        interrupt(host, &join, &[words])?;
    }
    host.run(&join)?;
    let names = host.run("openssl x509 -in /etc/kubernetes/pki/apiserver.crt -noout -ext subjectAltName")?;
    ensure!(names.contains("k8s.example"), "{names}");
    reaches_the_worker(host)
}

/// `client` gets one kubeconfig from before the others joined, and two from after.
fn kubectl_fails_over(first: Machine, client: &Machine) -> anyhow::Result<()> {
    wait("admin.conf lists all", || Ok(first.run(&format!("cat {ADMIN}"))?.contains("10.211.0.3:6443")))?;
    first.run(&format!(
        "cp {ADMIN} /root/late.conf && kubeadm kubeconfig user --client-name dev > /root/user.conf"
    ))?;
    for file in [EARLY_COPY, "/root/late.conf", "/root/user.conf"] {
        first.copy(file, client)?;
    }
    let run = |name: &str, arguments: &str| {
        client.run(&format!("HOME=/root/{name} kubectl --kubeconfig /root/{name}.conf {arguments}"))
    };
    run("early", "get nodes")?;
    first.cut_power()?;
    for name in ["early", "late", "user"] {
        wait(&format!("{name}.conf reaches another server"), || run(name, "auth whoami").map(|_| true))?;
    }
    run("early", "create configmap after")?;
    ensure!(run("late", "logs web")?.contains("serving"));
    let pinned = run("late", "--server https://10.211.0.1:6443 --request-timeout=2s get nodes");
    pinned.err().map(drop).context("--server failed over")
}

fn story(testbed: &Testbed) -> anyhow::Result<()> {
    let (first, worker) = (testbed.start(1)?, testbed.start(9)?);
    first.wait_until_booted()?;
    worker.wait_until_booted()?;
    let logs = |_: &anyhow::Error| eprintln!("{}\n{}", first.last_words(), worker.last_words());
    step("init resumes", init_resumes(&first)).inspect_err(logs)?;
    step("a worker joins behind NAT", a_worker_joins_behind_nat(&first, &worker)).inspect_err(logs)?;
    if std::env::var_os("CORTEN_HOSTS_SUITE").is_none() {
        return Ok(());
    }
    step("reconfigure rolls back", reconfigure_rolls_back(&first)).inspect_err(logs)?;
    let others = [testbed.boot(2)?, testbed.boot(3)?];
    for host in &others {
        step("a control plane joins", a_control_plane_joins(&first, host))
            .inspect_err(|_| eprintln!("{}", host.last_words()))?;
    }
    step("kubectl fails over", kubectl_fails_over(first, &worker))?;
    worker.reboot()?;
    step("a shutdown runs preStop hooks", worker.run("grep stopped /root/pre-stop").map(drop))
}

#[test]
fn no_host_is_special() -> anyhow::Result<()> {
    story(&Testbed::new(Fabric::new("hosts")?)?)
}
