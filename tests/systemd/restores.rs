//! Restores that disagree with the hosts: newer claims, Nodes and snapshots, a finished rotation, stores on
//! disks of their own, and a rebuilt cluster. The bucket is MinIO's, with Object Lock and virtual-hosted URLs.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use testkit::systemd::{GATEWAY, IMAGES, Machine, Testbed};

use crate::s3::{self, KEY_ID, SECRET};
use crate::{interrupt, kubectl, running, step};

const STORE: &str = "/var/lib/corten/store";
const SCHEDULE: &str = "kubeadm backup --schedule yearly --keep 4 --volumes --dir s3://backups/a";
const S3: &str = "--s3-addressing-style virtual --s3-ca-file /root/s3.crt";
const RECOVER: &str = "--replace-cluster --passphrase-file /root/passphrase";
/// Covers the kubelet's backoff after a failed mount.
const LONG_TIMEOUT: Duration = Duration::from_mins(5);

struct Site {
    testbed: Testbed,
    certificate: String,
}

/// Runs a command in a shell that is set up for the bucket, and returns all of its output.
fn run(host: &Machine, command: &str) -> anyhow::Result<String> {
    host.run(&format!(
        "export AWS_ACCESS_KEY_ID={KEY_ID} AWS_SECRET_ACCESS_KEY={SECRET} AWS_ENDPOINT_URL=https://s3.test:9000; \
         {{ {command}; }} 2>&1"
    ))
}

fn expect(output: &str, parts: &[&str]) -> anyhow::Result<()> {
    parts.iter().try_for_each(|part| {
        ensure!(output.contains(part), "no {part:?} in:\n{output}");
        Ok(())
    })
}

fn wait_for(host: &Machine, arguments: &str, expected: &str) -> anyhow::Result<()> {
    testkit::poll_blocking(arguments, LONG_TIMEOUT, || expect(&kubectl(host, arguments)?, &[expected]))
}

fn write_rows(host: &Machine, name: &str, rows: &str) -> anyhow::Result<()> {
    wait_for(host, &format!("exec {name}-0 -- sh -c 'echo {rows} > /data/rows'"), "")
}

fn has_rows(host: &Machine, name: &str, rows: &str) -> anyhow::Result<()> {
    wait_for(host, &format!("exec {name}-0 -- cat /data/rows"), rows)
}

fn apply(host: &Machine, manifest: &str) -> anyhow::Result<()> {
    host.write("/root/manifest.yaml", manifest)?;
    kubectl(host, "apply -f /root/manifest.yaml").map(drop)
}

/// A StatefulSet with one volume, on any node.
fn database(name: &str) -> String {
    let lines = include_str!("files.yaml").lines().filter(|line| !line.contains("nodeSelector"));
    lines.collect::<Vec<_>>().join("\n").replace("files", name)
}

fn schedules_into_a_locked_bucket(host: &Machine) -> anyhow::Result<()> {
    expect(&run(host, &format!("! {SCHEDULE}"))?, &["give --s3-ca-file"])?;
    expect(&run(host, &format!("{SCHEDULE} {S3}"))?, &["keeps the versions of deleted objects"])
}

fn changes_the_passphrase(host: &Machine) -> anyhow::Result<()> {
    host.write("/root/new", "correct horse \n")?;
    expect(
        &run(host, "kubeadm backup --schedule yearly --passphrase-file /root/new")?,
        &["ends with a space"],
    )?;
    expect(&host.run("kubeadm backup verify")?, &["volumes/ opens with the passphrase"])
}

/// Returns the backup of the good rows.
fn saves_good_and_damaged_rows(host: &Machine) -> anyhow::Result<String> {
    apply(host, &database("db"))?;
    write_rows(host, "db", "good")?;
    kubectl(host, "exec db-0 -- truncate -s 64M /data/image")?;
    let output = host.run("kubeadm backup")?;
    write_rows(host, "db", "DAMAGED")?;
    host.run("kubeadm backup")?;
    Ok(output.split_whitespace().next().context("no backup")?.to_owned())
}

fn refuses_on_a_full_disk(host: &Machine) -> anyhow::Result<()> {
    let process = running(host, "kube-apiserver")?;
    host.run(&format!(
        "fallocate --length $(($(df --output=avail -m {STORE} | tail -n 1) - 20))M {STORE}/filler"
    ))?;
    expect(&host.refused("kubeadm certs rotate ca")?, &["disk is full"])?;
    ensure!(running(host, "kube-apiserver")? == process, "the API server was restarted");
    let backup = format!("cat /dev/zero >> {STORE}/filler; kubeadm backup /root/full.backup");
    expect(&host.refused(&backup)?, &["the API server's disk is full"])?;
    host.run(&format!("rm {STORE}/filler"))?;
    wait_for(host, "create configmap room-again", "created")
}

fn drops_a_finished_rotation(host: &Machine) -> anyhow::Result<()> {
    host.run(
        "kubeadm certs rotate ca --keep-old && kubeadm backup /root/mid.backup && kubeadm certs rotate ca",
    )?;
    let restore = "kubeadm restore /root/mid.backup --force";
    interrupt(host, restore, &["Stopping the API server"])?;
    crate::wait("kubeadm monitor takes over", || host.run("test ! -e /run/kubeadm-restore").map(|_| true))?;
    wait_for(host, "get --raw /readyz", "ok")?;
    expect(&host.run(restore)?, &["has finished since", &format!("previous data is in {STORE}/before-")])?;
    host.run(&format!("mountpoint {STORE} && kubeadm certs rotate secrets-key")).map(drop)
}

fn trashes_a_newer_claim(first: &Machine, second: &Machine) -> anyhow::Result<()> {
    first.run("kubeadm backup /root/a.backup")?;
    let join = first.run("kubeadm token create --print-join-command --control-plane")?;
    second.run(&format!("{} --image-archives {IMAGES}", join.trim()))?;
    first.run(
        "head -c 100000 /dev/urandom > /root/blob && \
         kubectl --kubeconfig /etc/kubernetes/admin.conf create secret generic large --from-file /root/blob",
    )?;
    apply(first, &database("newer"))?;
    write_rows(first, "newer", "precious")?;
    let plan =
        ["Dropped nodes: host2", "claims: default/data-newer-0", "default/large", "goes to the trash of"];
    expect(&run(first, "! echo n | kubeadm restore /root/a.backup")?, &plan)?;
    has_rows(first, "newer", "precious")?;
    let output = first.run("kubeadm restore /root/a.backup --force")?;
    second.run(&format!("mountpoint {STORE} && ls -d {STORE}/before-*/state"))?;
    wait_for(first, "trash list", "Kept")?;
    let volume = output.split("volumeName: ").nth(1).and_then(|rest| rest.split(' ').next());
    let volume = volume.with_context(|| format!("no way back in:\n{output}"))?;
    let claim = crate::manual::block("backup", "corten.dev/restore-from")?;
    apply(
        first,
        &claim.replace("data-db-0", "data-newer-0").replace("UID", volume.trim_start_matches("pvc-")),
    )?;
    apply(first, &database("newer"))?;
    has_rows(first, "newer", "precious")?;
    kubectl(first, "delete statefulset/newer pvc/data-newer-0").map(drop)
}

fn moves_with_the_last_writes(host: &Machine) -> anyhow::Result<()> {
    let command = "kubeadm restore --volumes --claim default/data-db-0 --to-node host2";
    write_rows(host, "db", "last")?;
    expect(&host.refused(command)?, &["stop them first: db-0"])?;
    kubectl(host, "scale statefulset db --replicas=0")?;
    kubectl(host, "wait --for=delete pod/db-0 --timeout=90s")?;
    host.run(command)?;
    kubectl(host, "scale statefulset db --replicas=1")?;
    has_rows(host, "db", "last")?;
    ensure!(kubectl(host, "get pod db-0 -o jsonpath={.spec.nodeName}")? == "host2");
    expect(&host.run("kubeadm restore --list-volumes")?, &["host1 has /var/lib", "_data-db-0.before-"])
}

/// A volume of k3s on the second host, and one that no Pod has created yet.
fn saves_foreign_volumes_within_a_deadline(first: &Machine, second: &Machine) -> anyhow::Result<()> {
    second.run("mkdir /srv/k3s && echo kept > /srv/k3s/file")?;
    let migrated = include_str!("migrated.yaml").replace("host7", "host2");
    let unused = migrated.split("---").take(2).collect::<Vec<_>>().join("---").replace("k3s", "unused");
    apply(first, &migrated)?;
    apply(first, &unused.replace("local: {", "hostPath: {type: DirectoryOrCreate, "))?;
    wait_for(first, "get pvc unused", "Bound")?;
    wait_for(first, "exec tenant -- true", "")?;
    expect(
        &run(first, "kubeadm backup")?,
        &["Saved default/k3s from host2", "no Pod has created /srv/unused"],
    )?;
    kubectl(first, "annotate pod tenant backup.corten.dev/pre-hook='sleep 9999'")?;
    let error = first.refused("kubeadm backup --schedule yearly --volumes-timeout 25s")?;
    expect(&error, &["exceeded the schedule's --volumes-timeout"])?;
    expect(&first.run("kubeadm backup list")?, &["incomplete"])
}

/// The provisioning script runs again on a new host, before anybody thinks of a restore.
fn spares_the_lost_clusters_backups(host: &Machine) -> anyhow::Result<()> {
    host.run("install -m 600 /root/passphrase /etc/kubernetes/backup-passphrase && kubeadm init")?;
    let list = format!("kubeadm backup list s3://backups/a {S3}");
    let before = run(host, &list)?;
    expect(&run(host, &format!("! {SCHEDULE} {S3}"))?, &["backups that are not of this cluster"])?;
    ensure!(run(host, &list)? == before, "the backups have changed");
    host.run("kubeadm reset --force").map(drop)
}

fn recovers_the_newest(host: &Machine) -> anyhow::Result<()> {
    let output =
        run(host, &format!("kubeadm restore s3://backups/a {RECOVER} {S3} --image-archives {IMAGES}"))?;
    expect(
        &output,
        &["The backup knows the Nodes host1, host2", "default/k3s: snapshot", "taken for another backup"],
    )?;
    kubectl(host, "delete node host2")?;
    kubectl(host, "delete pvc/unused pv/unused")?;
    host.run("kubeadm restore --volumes --to-node host1 && grep -x kept /srv/k3s/file")?;
    has_rows(host, "db", "last")
}

fn recovers_the_good_rows(host: &Machine, backup: &str) -> anyhow::Result<()> {
    host.run("kubeadm reset --force && rm -r /var/lib/corten/local-path")?;
    let output =
        run(host, &format!("kubeadm restore {backup} --volumes {RECOVER} {S3} --image-archives {IMAGES}"))?;
    expect(&output, &["Restored default/data-db-0 on host1", "the newest is snapshot"])?;
    has_rows(host, "db", "good")?;
    let size = host.run("du -sk /var/lib/corten/local-path | cut -f1")?;
    ensure!(size.trim().parse::<u32>()? < 8 << 10, "the sparse file was filled: {size} KiB");
    Ok(())
}

impl Site {
    /// A host that knows the S3 server, and has a disk of its own for the store.
    fn boot(&self, number: u8) -> anyhow::Result<Machine> {
        let host = self.testbed.boot(number)?;
        host.write("/root/s3.crt", &self.certificate)?;
        host.run(&format!(
            "echo {GATEWAY} s3.test backups.s3.test >> /etc/hosts && \
             mkdir -p {STORE} && mount -t tmpfs -o size=512m,mode=700 disk {STORE} && mkdir {STORE}/lost+found"
        ))?;
        Ok(host)
    }

    fn story(&self) -> anyhow::Result<()> {
        let first = self.boot(1)?;
        let on = |host: &Machine, name: &str, outcome: anyhow::Result<()>| {
            step(name, outcome).inspect_err(|_| eprintln!("{}", host.last_words()))
        };
        on(&first, "init", first.run(&format!("kubeadm init --image-archives {IMAGES}")).map(drop))?;
        on(&first, "a bucket with Object Lock", schedules_into_a_locked_bucket(&first))?;
        on(&first, "a new passphrase", changes_the_passphrase(&first))?;
        let good = saves_good_and_damaged_rows(&first)?;
        on(&first, "a full disk", refuses_on_a_full_disk(&first))?;
        on(&first, "a backup from a rotation", drops_a_finished_rotation(&first))?;
        let second = self.boot(2)?;
        on(&first, "a newer claim and Node", trashes_a_newer_claim(&first, &second))?;
        on(&first, "a move off a running node", moves_with_the_last_writes(&first))?;
        on(&first, "volumes of k3s", saves_foreign_volumes_within_a_deadline(&first, &second))?;
        let passphrase = first.run("cat /etc/kubernetes/backup-passphrase")?;
        [first, second].into_iter().try_for_each(Machine::cut_power)?;
        let new = self.boot(3)?;
        new.write("/root/passphrase", &passphrase)?;
        on(&new, "a rebuilt cluster", spares_the_lost_clusters_backups(&new))?;
        on(&new, "the newest backup", recovers_the_newest(&new))?;
        on(&new, "an older backup", recovers_the_good_rows(&new, &good))
    }
}

pub(crate) fn run_suite() -> anyhow::Result<()> {
    let (testbed, storage) = (s3::testbed("restores")?, tempfile::tempdir()?);
    let server = s3::start_server("minio", &testbed.fabric, storage.path())?;
    let site = Site { testbed, certificate: std::fs::read_to_string(storage.path().join("public.crt"))? };
    let outcome = site.story();
    drop(server);
    outcome
}
