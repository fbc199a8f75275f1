//! The runbooks of docs/store.md and docs/backup.md that change the store's members: each ends with one
//! healthy cluster. The long ones run with `CORTEN_MEMBERS_SUITE=all`.

mod health;
mod identity;

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::{interrupt, is_ready, kubectl, step, wait, writer};

const BACKUP: &str = "/root/cluster.backup";
const PASSPHRASE: &str = "/root/passphrase";
const RESTORE: &str = "kubeadm restore /root/cluster.backup --passphrase-file /root/passphrase";
const WORKER: u8 = 9;

struct Hosts {
    /// Dropped before the network.
    machines: BTreeMap<u8, Machine>,
    testbed: Testbed,
}

impl Hosts {
    fn host(&self, number: u8) -> anyhow::Result<&Machine> {
        self.machines.get(&number).with_context(|| format!("host{number} is gone"))
    }

    fn run(&self, number: u8, script: &str) -> anyhow::Result<String> {
        self.host(number)?.run(script)
    }

    fn boot(&mut self, numbers: &[u8]) -> anyhow::Result<()> {
        for number in numbers {
            self.machines.insert(*number, self.testbed.start(*number)?);
        }
        numbers.iter().try_for_each(|number| self.host(*number)?.wait_until_booted())
    }

    fn lose(&mut self, number: u8) -> anyhow::Result<()> {
        self.machines.remove(&number).context("the host is gone")?.cut_power()
    }

    fn join_command(&self, through: u8, flags: &str) -> anyhow::Result<String> {
        let command = self.run(through, &format!("kubeadm token create --print-join-command {flags}"))?;
        Ok(format!("{} --image-archives {IMAGES}", command.trim()))
    }

    fn join(&self, through: u8, number: u8) -> anyhow::Result<()> {
        self.run(number, &self.join_command(through, "--control-plane")?).map(drop)
    }

    /// Waits until each of these hosts lists exactly them, as healthy voters.
    fn are_the_members(&self, numbers: &[u8]) -> anyhow::Result<()> {
        let expected: Vec<String> = numbers.iter().map(|number| format!("host{number}")).collect();
        numbers.iter().try_for_each(|number| {
            wait(&format!("host{number} lists {expected:?}"), || {
                let table = self.run(*number, "kubeadm members list")?;
                let rows = || table.lines().skip(1);
                let mut names: Vec<&str> = rows().filter_map(|row| row.split_whitespace().nth(1)).collect();
                names.sort_unstable();
                let is_healthy = |row: &str| row.ends_with(" healthy") && !row.contains("learner");
                ensure!(names == expected && rows().all(is_healthy), "{table}");
                Ok(true)
            })
        })
    }

    fn write(&self, number: u8, name: &str) -> anyhow::Result<()> {
        let host = self.host(number)?;
        wait(&format!("host{number} takes a write"), || {
            let created = kubectl(host, &format!("create configmap {name}"));
            created.or_else(|_| kubectl(host, &format!("get configmap {name}"))).map(|_| true)
        })
    }

    fn has(&self, number: u8, present: &str, absent: &str) -> anyhow::Result<()> {
        let found = kubectl(self.host(number)?, "get configmaps -o name")?;
        ensure!(found.contains(present) && !found.contains(absent), "host{number} has:\n{found}");
        Ok(())
    }

    fn worker_reaches(&self, number: u8) -> anyhow::Result<()> {
        let host = self.host(number)?;
        let heartbeat = || {
            kubectl(
                host,
                &format!("get lease -n kube-node-lease host{WORKER} -o jsonpath={{.spec.renewTime}}"),
            )
        };
        let before = heartbeat()?;
        wait("the worker renews its Lease", || Ok(heartbeat()? != before))?;
        wait("the worker is Ready", || is_ready(host, &format!("host{WORKER}")))
    }

    fn back_up(&self, number: u8) -> anyhow::Result<()> {
        self.write(number, "backed-up")?;
        self.host(number)?.write(PASSPHRASE, "correct horse\n")?;
        self.run(number, &format!("kubeadm backup --passphrase-file {PASSPHRASE} {BACKUP}")).map(drop)
    }

    fn start(&mut self) -> anyhow::Result<()> {
        self.boot(&[1, 2])?;
        self.run(1, &format!("kubeadm init --image-archives {IMAGES}"))?;
        self.join(1, 2)?;
        self.are_the_members(&[1, 2])?;
        let plan = self.run(1, "kubeadm upgrade plan")?;
        ensure!(plan.contains("with two control planes"), "{plan}");
        Ok(())
    }

    /// Restores on host2, beside the running `members`.
    fn roll_back(&self, members: &[u8]) -> anyhow::Result<()> {
        self.back_up(2)?;
        self.write(2, "mistake")?;
        let refusal = self.host(2)?.refused(RESTORE)?;
        ensure!(refusal.contains("--force"), "{refusal}");
        self.host(2)?.refused(&format!("echo n | {RESTORE}"))?;
        self.run(2, &format!("echo y | {RESTORE}"))?;
        for number in members {
            self.has(*number, "backed-up", "mistake")?;
            self.run(*number, "ls -d /var/lib/corten/store.before-*/state")?;
        }
        self.are_the_members(members)
    }

    fn grow(&mut self) -> anyhow::Result<()> {
        self.run(2, "kubeadm upgrade apply")?;
        self.boot(&[3, WORKER])?;
        self.join(1, 3)?;
        self.run(WORKER, &self.join_command(1, "")?)?;
        self.are_the_members(&[1, 2, 3])?;
        // As on a Node that has registered again after a rollback.
        self.run(WORKER, "ip address add 10.244.99.1/24 dev cni0")?;
        wait("the earlier pod CIDR leaves the bridge", || {
            let routes = self.run(WORKER, "ip route show dev cni0")?;
            Ok(routes.contains("10.244.") && !routes.contains("10.244.99."))
        })?;
        let refusal = self.host(1)?.refused("kubeadm members recover --force")?;
        ensure!(refusal.contains("has a quorum"), "{refusal}");
        Ok(())
    }

    fn replace_a_lost_host(&mut self) -> anyhow::Result<()> {
        writer::start(self.host(2)?, "replacement")?;
        self.lose(1)?;
        self.boot(&[4])?;
        wait("host1 is unreachable", || {
            Ok(self.run(2, "kubeadm members list 2>&1")?.contains("no fault tolerance"))
        })?;
        self.write(2, "degraded")?;
        health::finds(self.host(2)?, "StoreMemberUnreachable", "kubeadm members remove host1")?;
        let refusal = self.host(2)?.refused("kubeadm members remove host3")?;
        ensure!(refusal.contains("would lose quorum"), "{refusal}");
        let refusal = self.host(4)?.refused(&self.join_command(2, "--control-plane")?)?;
        ensure!(refusal.contains("kubeadm members remove host1"), "{refusal}");
        kubectl(self.host(2)?, "delete node host1")?;
        self.are_the_members(&[2, 3])?;
        self.run(2, "kubeadm members remove host1")?;
        self.join(2, 4)?;
        self.are_the_members(&[2, 3, 4])?;
        writer::check(self.host(2)?, "replacement", [self.host(2)?, self.host(3)?, self.host(4)?])
    }

    /// Kills the command when it has printed each of `lines`, then lets it finish.
    fn interrupt(&self, number: u8, command: &str, lines: &[&str]) -> anyhow::Result<()> {
        interrupt(self.host(number)?, command, lines)?;
        self.run(number, command).map(drop)
    }

    fn interrupt_a_rollback(&self) -> anyhow::Result<()> {
        self.write(2, "mistake")?;
        let lines = ["Checking", "Stopping the API", "previous data", "Starting the API", "kubelet-check"];
        self.interrupt(2, &format!("{RESTORE} --force"), &lines)?;
        self.are_the_members(&[2, 3, 4])?;
        self.has(4, "backed-up", "mistake")?;
        self.worker_reaches(2)
    }

    /// The majority returns while the recovered host is down, and takes a write.
    fn recover(&self) -> anyhow::Result<()> {
        let others = |action: &str| {
            [3, 4].into_iter().try_for_each(|number| {
                self.run(number, &format!("systemctl {action} kube-apiserver")).map(drop)
            })
        };
        others("stop")?;
        self.interrupt(2, "kubeadm members recover", &["Stopping the API", "Starting it"])?;
        self.write(2, "recovered")?;
        self.run(2, "systemctl stop kube-apiserver")?;
        others("start --no-block")?;
        self.write(3, "diverged")?;
        self.run(2, "systemctl start kube-apiserver")?;
        self.are_the_members(&[2, 3, 4])?;
        self.has(3, "recovered", "diverged")?;
        self.worker_reaches(2)
    }

    /// The cluster is silent during a trial and its repetition, and within reach afterwards.
    fn try_a_restore(&mut self) -> anyhow::Result<()> {
        self.boot(&[6])?;
        self.run(2, "kubeadm backup --schedule yearly --dir /srv/shared")?;
        self.back_up(2)?;
        self.write(2, "after-the-backup")?;
        for file in [BACKUP, PASSPHRASE] {
            self.host(2)?.copy(file, self.host(6)?)?;
        }
        let members = |action: &str| {
            [2, 3, 4].into_iter().try_for_each(|number| {
                self.run(number, &format!("systemctl {action} kube-apiserver")).map(drop)
            })
        };
        members("stop")?;
        for _ in 0..2 {
            let output = self.run(6, &format!("{RESTORE} --force --node-name host6"))?;
            ensure!(output.contains("Backups to /var/lib/corten/backups resume"), "{output}");
        }
        members("start --no-block")?;
        self.are_the_members(&[2, 3, 4])?;
        // A successor would announce itself before it is ready.
        self.run(6, "systemctl restart kube-apiserver")?;
        self.are_the_members(&[6])?;
        self.has(3, "after-the-backup", "diverged")?;
        self.worker_reaches(2)?;
        self.lose(6)
    }

    fn rebuild_at_a_new_address(&mut self) -> anyhow::Result<()> {
        self.boot(&[5])?;
        for file in [BACKUP, PASSPHRASE] {
            self.host(2)?.copy(file, self.host(5)?)?;
        }
        let refusal = self.host(5)?.refused(&format!("{RESTORE} --force"))?;
        ensure!(refusal.contains("--replace-cluster"), "{refusal}");
        let refusal = self.host(5)?.refused(&format!("{RESTORE} --replace-cluster"))?;
        ensure!(refusal.contains("--force"), "{refusal}");
        [2, 3, 4].into_iter().try_for_each(|number| self.lose(number))?;
        let lines = ["Writing systemd units", "Starting kube-scheduler"];
        self.interrupt(5, &format!("{RESTORE} --replace-cluster --node-name host5"), &lines)?;
        self.are_the_members(&[5])?;
        self.worker_reaches(5)
    }
}

fn story(hosts: &mut Hosts) -> anyhow::Result<()> {
    step("two control planes", hosts.start())?;
    step("why explains a lost quorum", health::lost_quorum(hosts.host(1)?, hosts.host(2)?))?;
    if std::env::var_os("CORTEN_MEMBERS_SUITE").is_none() {
        return step("one restore rolls both back", hosts.roll_back(&[1, 2]));
    }
    step("an upgrade, a third control plane and a worker", hosts.grow())?;
    step("a lost host is replaced", hosts.replace_a_lost_host())?;
    step("one restore rolls all back", hosts.roll_back(&[2, 3, 4]))?;
    step("an interrupted restore is run again", hosts.interrupt_a_rollback())?;
    step("the majority returns after a recovery", hosts.recover())?;
    step("a trial leaves the cluster alone", hosts.try_a_restore())?;
    step("the worker finds a rebuilt control plane", hosts.rebuild_at_a_new_address())?;
    step("why explains a failed backup and a full disk", health::failed_backup_and_full_disk())
}

#[test]
fn there_is_never_a_second_cluster() -> anyhow::Result<()> {
    tell("members", story)
}

fn tell(label: &str, story: fn(&mut Hosts) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut hosts = Hosts { machines: BTreeMap::new(), testbed: Testbed::new(Fabric::new(label)?)? };
    let outcome = story(&mut hosts);
    if outcome.is_err() {
        for host in hosts.machines.values() {
            eprintln!("==== the log of {}:\n{}", host.name(), host.last_words());
        }
    }
    outcome
}
