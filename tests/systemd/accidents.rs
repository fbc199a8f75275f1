//! Seeded sequences of operators' actions and accidents on one host, whose backups keep only one.
//!
//! Each write puts one number into an object and into a volume. After each step, every cluster's last complete
//! backup must verify, and its snapshot must hold its number. `SEED=N` replays one sequence.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use testkit::systemd::Machine;

use crate::{is_ready, kubectl, s3, step, wait};

const SEEDS: u64 = 10;
const STEPS: usize = 3;
const PASSPHRASE: &str = "/root/passphrase";
const STORE: &str = "/var/lib/corten/store";
/// The volume of `migrated.yaml`, whose claim no Pod mounts here.
const VOLUME: &str = "/srv/k3s";

#[derive(Clone, Copy, Debug)]
enum Action {
    Backup,
    BackupWithoutDisk,
    LoseVolume,
    RollBack,
    LoseHost,
    SecondCluster,
    RotateKey,
    ClockJump,
    RevertDisk,
}

const ACTIONS: [Action; 9] = [
    Action::Backup,
    Action::BackupWithoutDisk,
    Action::LoseVolume,
    Action::RollBack,
    Action::LoseHost,
    Action::SecondCluster,
    Action::RotateKey,
    Action::ClockJump,
    Action::RevertDisk,
];

/// A backup whose run reported success.
#[derive(Clone)]
struct Saved {
    file: String,
    /// The name that its snapshot has as a tag.
    name: String,
    number: u32,
}

struct Sequence<'a> {
    host: &'a Machine,
    random: StdRng,
    directory: String,
    number: u32,
    /// The running cluster, as a key of `newest`.
    cluster: usize,
    newest: BTreeMap<usize, Saved>,
}

/// Creates a cluster as a provisioning script does: with the same passphrase, names and paths each time.
fn provision(host: &Machine) -> anyhow::Result<()> {
    host.run(&format!(
        "install -D -m 600 {PASSPHRASE} /etc/kubernetes/backup-passphrase && mkdir -p {VOLUME} && \
         kubeadm init && kubeadm backup --unschedule"
    ))?;
    let volume = include_str!("migrated.yaml").split("---").take(2).collect::<Vec<_>>().join("---");
    host.write("/root/volume.yaml", &volume.replace("host7", host.name()))?;
    kubectl(host, "apply -f /root/volume.yaml")?;
    kubectl(host, "create configmap state")?;
    wait("the claim is bound", || Ok(kubectl(host, "get pvc k3s")?.contains("Bound")))
}

impl Sequence<'_> {
    fn perform(&mut self, action: Action) -> anyhow::Result<()> {
        let (host, own) = (self.host, self.newest[&self.cluster].clone());
        match action {
            Action::Backup => self.back_up(),
            Action::BackupWithoutDisk => {
                host.run(&format!("mv {VOLUME} /srv/unmounted"))?;
                let error = host.refused(&self.backup_command())?;
                ensure!(error.contains("default/k3s is missing"), "{error}");
                host.run(&format!("mv /srv/unmounted {VOLUME}")).map(drop)
            }
            Action::LoseVolume => {
                host.run(&format!("rm -r {VOLUME} && kubeadm restore --volumes --dir {}", self.directory))?;
                self.volume_holds(own.number)
            }
            Action::RollBack => self.write().and_then(|()| self.restore(self.cluster, "--force")),
            Action::LoseHost => {
                host.run("kubeadm reset --force && rm -rf /etc/kubernetes/backup-* /var/lib/corten")?;
                let cluster = self.random.random_range(0..self.newest.len());
                self.restore(cluster, &format!("--replace-cluster --passphrase-file {PASSPHRASE}"))
            }
            Action::SecondCluster => {
                host.run("kubeadm reset --force")?;
                self.cluster = self.newest.len();
                provision(host).and_then(|()| self.back_up())
            }
            Action::RotateKey => host.run("kubeadm certs rotate secrets-key").map(drop),
            Action::ClockJump => self.date_ahead(own),
            Action::RevertDisk => self.revert_disk(),
        }
    }

    fn write(&mut self) -> anyhow::Result<()> {
        self.number += 1;
        kubectl(self.host, &format!("annotate --overwrite configmap state number={}", self.number))?;
        self.host.run(&format!("echo {} > {VOLUME}/number", self.number)).map(drop)
    }

    fn backup_command(&self) -> String {
        format!("kubeadm backup --dir {} --keep 1 --volumes", self.directory)
    }

    fn back_up(&mut self) -> anyhow::Result<()> {
        self.write()?;
        let output = self.host.run(&self.backup_command())?;
        let file = output.split_whitespace().next().context("no backup")?.to_owned();
        let name = file.rsplit('/').next().unwrap_or_default().to_owned();
        self.newest.insert(self.cluster, Saved { file, name, number: self.number });
        Ok(())
    }

    /// Loses the volume, and restores a cluster's last backup with it.
    fn restore(&mut self, cluster: usize, flags: &str) -> anyhow::Result<()> {
        let Saved { file, number, .. } = &self.newest[&cluster];
        self.host.run(&format!("rm -r {VOLUME} && kubeadm restore {file} --volumes {flags}"))?;
        self.cluster = cluster;
        let stored = kubectl(self.host, "get configmap state -o jsonpath={.metadata.annotations.number}")?;
        ensure!(stored == number.to_string(), "the object holds {stored}, not {number}");
        self.volume_holds(*number)
    }

    /// The hosts share this machine's clock, so the last backup is renamed as if that had been ahead.
    fn date_ahead(&mut self, own: Saved) -> anyhow::Result<()> {
        self.number += 1;
        let name = format!("corten-{}0101T000000Z.backup", 2100 + self.number);
        self.host.run(&format!(
            "cd {} && old=$(basename {}) && mv $old {name} && mv .catalog/$old.json .catalog/{name}.json",
            self.directory, own.file
        ))?;
        self.newest.insert(self.cluster, Saved { file: format!("{}/{name}", self.directory), ..own });
        Ok(())
    }

    /// The host goes back to a snapshot of its store from before the last backup.
    fn revert_disk(&mut self) -> anyhow::Result<()> {
        self.host.run(&format!(
            "systemctl stop kube-apiserver && cp -aT {STORE} /root/snapshot && systemctl start kube-apiserver"
        ))?;
        wait("the API server answers", || is_ready(self.host, self.host.name()))?;
        self.back_up()?;
        self.host
            .run(&format!("systemctl stop kube-apiserver && rm -r {STORE} && mv /root/snapshot {STORE}"))?;
        self.host.reboot()?;
        wait("the API server answers", || is_ready(self.host, self.host.name()))
    }

    fn volume_holds(&self, number: u32) -> anyhow::Result<()> {
        let found = self.host.run(&format!("cat {VOLUME}/number"))?;
        ensure!(found.trim() == number.to_string(), "the volume holds {found}, not {number}");
        Ok(())
    }

    /// Uses only the passphrase and the destination.
    fn check(&self) -> anyhow::Result<()> {
        for Saved { file, name, number } in self.newest.values() {
            let found = self.host.run(&format!(
                "kubeadm backup verify {file} --passphrase-file {PASSPHRASE} >&2 && \
                 restic --repo {}/volumes --password-file {PASSPHRASE} --no-lock --no-cache --quiet \
                 dump --tag backup={name} latest {VOLUME}/number",
                self.directory
            ))?;
            ensure!(found.trim() == number.to_string(), "the snapshot of {file} holds {found}, not {number}");
        }
        Ok(())
    }
}

fn play(host: &Machine, seed: u64) -> anyhow::Result<()> {
    let (random, directory) = (StdRng::seed_from_u64(seed), format!("/srv/backups-{seed}"));
    let mut sequence = Sequence { host, random, directory, number: 0, cluster: 0, newest: BTreeMap::new() };
    sequence.back_up()?;
    (0..STEPS).try_for_each(|_| {
        let action = ACTIONS[sequence.random.random_range(0..ACTIONS.len())];
        step(&format!("SEED={seed}: {action:?}"), sequence.perform(action).and_then(|()| sequence.check()))
    })
}

pub(crate) fn run_suite() -> anyhow::Result<()> {
    let only = std::env::var("SEED").ok().map(|seed| seed.parse::<u64>()).transpose()?;
    let testbed = s3::testbed("accidents")?;
    let host = testbed.boot(1)?;
    host.write(PASSPHRASE, "correct horse\n")?;
    provision(&host)
        .and_then(|()| only.map_or(0..SEEDS, |seed| seed..seed + 1).try_for_each(|seed| play(&host, seed)))
        .inspect_err(|_| eprintln!("{}", host.last_words()))
}
