//! Disaster recovery: the only control plane is lost, and one backup rebuilds it on a blank host.

use anyhow::ensure;
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::{kubectl, wait};

const BACKUP: &str = "/root/cluster.backup";
const PASSPHRASE: &str = "/root/passphrase";
const KUBECONFIG: &str = "/root/old-admin.conf";
/// Any restart of the worker's kubelet or containers changes this.
const PROCESSES: &str = "systemctl show -P MainPID kubelet; ctr -n k8s.io tasks list | sort";

/// Returns a ServiceAccount token.
fn populate(plane: &Machine, worker: &Machine) -> anyhow::Result<String> {
    plane.run("kubeadm init --taint-control-plane --apiserver-bind-port 7443 --service-cidr 10.97.0.0/16")?;
    let join = plane.run("kubeadm token create --print-join-command")?;
    worker.run(&format!("{} --image-archives {IMAGES}", join.trim()))?;
    kubectl(plane, "create secret generic database --from-literal=password=hunter2")?;
    kubectl(plane, "run sleeper --image=busybox --image-pull-policy=Never -- sleep 3600")?;
    wait("the Pod runs", || Ok(kubectl(plane, "get pod sleeper")?.contains("Running")))?;
    kubectl(plane, "create token default")
}

/// Through the schedule's service, into a directory whose name means something to systemd.
fn back_up(plane: &Machine) -> anyhow::Result<()> {
    let dir = "'/root/100% of $HOME'";
    plane.write(PASSPHRASE, "correct horse\n")?;
    plane.run(&format!(
        "kubeadm backup --schedule daily --keep 1 --dir {dir} --passphrase-file {PASSPHRASE}"
    ))?;
    plane.run(&format!("systemctl start corten-backup.service && cp {dir}/*.backup {BACKUP}"))?;
    plane.refused(&format!("grep -q -e 'PRIVATE KEY' -e sleeper {BACKUP}"))?;
    plane.run(&format!("cp /etc/kubernetes/admin.conf {KUBECONFIG}")).map(drop)
}

fn restore(plane: &Machine) -> anyhow::Result<()> {
    plane.write("/root/wrong", "battery staple")?;
    for (flag, expected) in
        [("", "give --passphrase-file"), ("--passphrase-file /root/wrong", "passphrase is wrong")]
    {
        let error = plane.refused(&format!("kubeadm restore {BACKUP} {flag}"))?;
        ensure!(error.contains(expected), "{error}");
    }
    plane.run("test -z \"$(find /etc/kubernetes ! -type d)\"")?;
    plane.run(&format!("kubeadm restore {BACKUP} --passphrase-file {PASSPHRASE}")).map(drop)
}

fn verify(plane: &Machine, token: &str) -> anyhow::Result<()> {
    let as_before = |arguments: &str| plane.run(&format!("kubectl --kubeconfig {KUBECONFIG} {arguments}"));
    let password = as_before("get secret database -o jsonpath={.data.password} | base64 -d")?;
    ensure!(password == "hunter2", "the Secret holds {password:?}");
    let review = serde_json::json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token.trim()}});
    plane.write("/root/review.json", &review.to_string())?;
    let user = as_before("create -f /root/review.json -o jsonpath={.status.user.username}")?;
    ensure!(user.contains("system:serviceaccount:default:default"), "the token belongs to {user:?}");
    let heartbeat = || as_before("get lease -n kube-node-lease host2 -o jsonpath={.spec.renewTime}");
    let restored = heartbeat()?;
    wait("the worker renews its Lease", || Ok(heartbeat()? != restored))?;
    as_before("exec sleeper -- true").map(drop)
}

#[test]
fn a_backup_rebuilds_a_lost_control_plane() -> anyhow::Result<()> {
    let testbed = Testbed::new(Fabric::new("recovery")?)?;
    let (worker, lost) = (testbed.start(2)?, testbed.boot(1)?);
    worker.wait_until_booted()?;
    let token = populate(&lost, &worker)?;
    back_up(&lost)?;
    let processes = worker.run(PROCESSES)?;
    let carry = |from: &Machine, to: &Machine| {
        [BACKUP, PASSPHRASE, KUBECONFIG].iter().try_for_each(|file| from.copy(file, to))
    };
    carry(&lost, &worker)?;
    lost.cut_power()?;

    let plane = testbed.boot(1)?;
    carry(&worker, &plane)?;
    restore(&plane)
        .and_then(|()| verify(&plane, &token))
        .inspect_err(|_| eprintln!("{}", plane.last_words()))?;
    ensure!(worker.run(PROCESSES)? == processes, "the worker's kubelet or containers were restarted");
    Ok(())
}
