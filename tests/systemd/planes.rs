//! Three control planes and a node: hosts are lost, replaced and removed, what is left goes on, and a
//! backup brings everything back on another host.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use daemon::{Clock as _, SystemClock};
use kubeadm::commands::upgrade::PROGRAMS;
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::{is_ready, kubectl, step, wait};

/// The host that is only a node, and later a cluster of its own.
const NODE: u8 = 4;
/// Runs on that node.
const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: probe, namespace: default}
spec:
  nodeSelector: {kubernetes.io/hostname: host4}
  terminationGracePeriodSeconds: 1
  containers:
    - name: probe
      image: docker.io/library/busybox:latest
      imagePullPolicy: Never
      command: [sh, -c, 'while true; do sleep 1; done']
"#;

struct Planes {
    /// Gone before the network is.
    hosts: BTreeMap<u8, Machine>,
    testbed: Testbed,
}

impl Planes {
    fn boot(&mut self, numbers: &[u8]) -> anyhow::Result<()> {
        for number in numbers {
            self.hosts.insert(*number, self.testbed.start(*number)?);
        }
        numbers.iter().try_for_each(|number| self.host(*number)?.wait_until_booted())
    }

    fn host(&self, number: u8) -> anyhow::Result<&Machine> {
        self.hosts.get(&number).with_context(|| format!("host{number} is gone"))
    }

    /// What each member of the store is, by its name, as a host sees it.
    fn members(&self, seen_by: u8) -> anyhow::Result<BTreeMap<String, String>> {
        let table = self.host(seen_by)?.run("kubeadm members list")?;
        let cells = |line: &str| {
            let cells: Vec<&str> = line.split_whitespace().collect();
            Some(((*cells.get(1)?).to_owned(), (*cells.get(3)?).to_owned()))
        };
        Ok(table.lines().skip(1).filter_map(cells).collect())
    }

    /// Waits until the members that vote are exactly these.
    fn have_members(&self, seen_by: u8, numbers: &[u8]) -> anyhow::Result<()> {
        wait(&format!("the members are {numbers:?}"), || {
            let members = self.members(seen_by)?;
            let votes = |number: &u8| {
                members
                    .get(&format!("host{number}"))
                    .is_some_and(|role| role == "leader" || role == "follower")
            };
            ensure!(members.len() == numbers.len() && numbers.iter().all(votes), "they are {members:?}");
            Ok(members.values().any(|role| role == "leader"))
        })
    }

    fn leader(&self, seen_by: u8) -> anyhow::Result<u8> {
        let members = self.members(seen_by)?;
        let leader = members.iter().find(|(_, role)| *role == "leader").context("nobody leads")?;
        leader.0.trim_start_matches("host").parse().context("the leader's name")
    }

    /// Makes hosts control planes, all at once.
    fn join(&self, through: u8, numbers: &[u8]) -> anyhow::Result<()> {
        let command = self.host(through)?.run("kubeadm token create --print-join-command --control-plane")?;
        let command = format!("{} --image-archives {IMAGES}", command.trim());
        std::thread::scope(|scope| {
            let joining: Vec<_> = numbers
                .iter()
                .map(|number| Ok(scope.spawn(|| self.host(*number)?.run(&command))))
                .collect::<anyhow::Result<_>>()?;
            for one in joining {
                let said = one.join().expect("a join does not panic")?;
                ensure!(said.contains("a new control plane instance was created"), "a join said:\n{said}");
            }
            Ok(())
        })
    }

    /// Writes a config map, as soon as that is possible again.
    fn note(&self, through: u8, name: &str) -> anyhow::Result<()> {
        let host = self.host(through)?;
        wait(&format!("host{through} takes a write"), || {
            let created = kubectl(host, &format!("create configmap {name} --from-literal=a=b"));
            // An attempt before may have had an unknown outcome.
            created.or_else(|_| kubectl(host, &format!("get configmap {name}"))).map(|_| true)
        })
    }

    /// Whether notes are there, or not.
    fn has(&self, seen_by: u8, present: &[&str], absent: &[&str]) -> anyhow::Result<()> {
        let found = kubectl(self.host(seen_by)?, "get configmaps -o name")?;
        let is_there = |name: &&str| found.lines().any(|line| line == format!("configmap/{name}"));
        ensure!(present.iter().all(is_there), "{present:?} are not all among\n{found}");
        ensure!(!absent.iter().any(is_there), "one of {absent:?} is among\n{found}");
        Ok(())
    }

    fn grow(&mut self) -> anyhow::Result<()> {
        self.boot(&[1, 2, 3, NODE])?;
        self.host(1)?.run(&format!("kubeadm init --image-archives {IMAGES}"))?;
        self.join(1, &[2, 3])?;
        self.have_members(1, &[1, 2, 3])
    }

    fn back_up_regularly(&self) -> anyhow::Result<()> {
        let host = self.host(2)?;
        host.run("kubeadm backup --schedule daily --keep 2")?;
        for _ in 0..3 {
            // The monitor starts this service when a run is due.
            host.run("systemctl start corten-backup.service && sleep 1")?;
        }
        let kept = host.run("ls /var/lib/corten/backups")?;
        ensure!(kept.lines().count() == 2 && kept.contains(".backup"), "kept:\n{kept}");
        Ok(())
    }

    /// The node knows the leader's host only; then that host is gone. Gives its number.
    fn lose_the_leader(&mut self) -> anyhow::Result<u8> {
        let lost = self.leader(1)?;
        let command = self.host(lost)?.run("kubeadm token create --print-join-command")?;
        ensure!(command.contains(&format!("10.211.0.{lost}:6443")), "joins elsewhere: {command}");
        self.host(NODE)?.run(&format!("{} --image-archives {IMAGES}", command.trim()))?;
        self.note(lost, "before")?;
        let servers = "cat /var/cache/kubernetes/api-servers";
        wait("the node knows all servers", || Ok(self.host(NODE)?.run(servers)?.lines().count() == 3))?;

        self.hosts.remove(&lost).context("the leader's host")?.cut_power()?;
        let begun = SystemClock.monotonic();
        let left: Vec<u8> = (1..=3).filter(|number| *number != lost).collect();
        self.note(left[0], "after")?;
        eprintln!("the first write after the leader's host was lost took {:?}", begun.elapsed());
        self.has(left[1], &["before", "after"], &[])?;
        let host = self.host(left[1])?;
        host.write("/root/pod.yaml", POD)?;
        kubectl(host, "apply -f /root/pod.yaml")?;
        wait("a new pod runs on a node that knew only the lost server", || {
            Ok(kubectl(host, "get pod probe --no-headers")?.contains("Running"))
        })?;
        for (service, namespace) in [("kubernetes", "default"), ("kube-dns", "kube-system")] {
            let path = "jsonpath={.endpoints[*].addresses[0]}";
            wait(&format!("{service} leads to the hosts that are left"), || {
                let found = kubectl(host, &format!("get endpointslice {service} -n {namespace} -o {path}"))?;
                let mut found: Vec<&str> = found.split_whitespace().collect();
                found.sort_unstable();
                ensure!(
                    found == left.iter().map(|one| format!("10.211.0.{one}")).collect::<Vec<_>>(),
                    "{found:?}"
                );
                Ok(true)
            })?;
        }
        Ok(lost)
    }

    /// A new host has the name and the address of the lost one, and nothing else of it.
    fn replace(&mut self, lost: u8) -> anyhow::Result<()> {
        let through = if lost == 1 { 2 } else { 1 };
        self.boot(&[lost])?;
        kubectl(self.host(through)?, &format!("delete node host{lost}"))?;
        self.join(through, &[lost])?;
        self.have_members(lost, &[1, 2, 3])?;
        self.has(lost, &["before", "after"], &[])
    }

    /// A host that is reset leaves the store; of the two that stay one is lost, and the other goes on.
    fn lose_the_majority(&mut self) -> anyhow::Result<()> {
        let said = self.host(3)?.run("kubeadm reset --force")?;
        ensure!(said.contains("member was removed from the store"), "reset said:\n{said}");
        self.have_members(1, &[1, 2])?;
        self.note(2, "late")?;
        self.hosts.remove(&2).context("host2")?.cut_power()?;
        self.host(1)?.refused("kubectl --kubeconfig=/etc/kubernetes/admin.conf create configmap lost")?;
        let said = self.host(1)?.run("kubeadm members recover")?;
        ensure!(said.contains("Done."), "recover said:\n{said}");
        self.have_members(1, &[1])?;
        self.has(1, &["before", "after", "late"], &[])?;
        self.note(1, "recovered")
    }

    /// What was recovered grows again, and a member is removed by its name.
    fn grow_again(&self) -> anyhow::Result<()> {
        kubectl(self.host(1)?, "delete node host3")?;
        self.join(1, &[3])?;
        self.have_members(3, &[1, 3])?;
        self.has(3, &["late", "recovered"], &[])?;
        self.host(1)?.run("kubeadm members remove host3")?;
        self.have_members(1, &[1])?;
        self.host(3)?.run("kubeadm reset --force").map(drop)
    }

    /// The node becomes a cluster of its own, with everything that the other one knew.
    fn restore_elsewhere(&self) -> anyhow::Result<()> {
        const FILE: &str = "/root/whole.backup";
        let (old, new) = (self.host(1)?, self.host(NODE)?);
        let moment = old.run("date -u +%Y-%m-%dT%H:%M:%SZ")?;
        self.note(1, "last")?;
        kubectl(old, "create secret generic encrypted --from-literal=a=b")?;
        old.run(&format!("kubeadm backup --unencrypted {FILE}"))?;
        old.copy(FILE, new)?;
        new.run("kubeadm reset --force")?;
        new.run(&format!("cd /usr/lib/corten && cp {} /usr/local/bin", PROGRAMS.join(" ")))?;
        new.run(&format!("/usr/local/bin/kubeadm init --image-archives {IMAGES}"))?;
        self.note(NODE, "of-the-new-cluster")?;
        let mut said = new.run(&format!("kubeadm restore {FILE}"))?;
        self.has(NODE, &["before", "recovered", "last"], &["of-the-new-cluster"])?;
        kubectl(new, "get secret encrypted")?;
        ensure!(said.contains("CA differs"), "restore said:\n{said}");
        wait("the node is ready in what was restored", || is_ready(new, new.name()))?;
        self.note(NODE, "written-after")?;
        said += &new.run(&format!("kubeadm restore --time {} {FILE}", moment.trim()))?;
        ensure!(said.matches("Done.").count() == 2, "restore said:\n{said}");
        self.has(NODE, &["before"], &["last", "written-after"])?;
        wait("the node is ready in the past", || is_ready(new, new.name()))
    }

    /// What was installed in one folder gets the release of another, which here is the same.
    fn upgrade(&self) -> anyhow::Result<()> {
        let host = self.host(NODE)?;
        let processes = "systemctl show -P MainPID kube-apiserver kubelet; ls -i /usr/local/bin";
        let before = host.run(processes)?;
        // A package manager replaces the programs in place.
        host.run("/usr/local/bin/kubeadm upgrade plan")?;
        // In another directory, the package's programs count as an unpacked tarball.
        host.run("mkdir /opt/corten && mount --bind /usr/lib/corten /opt/corten")?;
        host.run("/opt/corten/kubeadm upgrade apply")?;
        let after = host.run(processes)?;
        let is_old = |line: &&str| before.lines().any(|known| known == *line);
        let kept: Vec<&str> = after.lines().filter(|line| !line.is_empty()).filter(is_old).collect();
        ensure!(kept.is_empty(), "these are as before: {kept:?}");
        self.has(NODE, &["before"], &["last"])
    }
}

fn story(planes: &mut Planes) -> anyhow::Result<()> {
    step("three control planes", planes.grow())?;
    step("regular backups", planes.back_up_regularly())?;
    let mut lost = 0;
    step("the leader's host is lost", planes.lose_the_leader().map(|number| lost = number))?;
    step("the lost host is replaced", planes.replace(lost))?;
    step("the majority is lost", planes.lose_the_majority())?;
    step("what was recovered grows again", planes.grow_again())?;
    step("a backup is restored elsewhere", planes.restore_elsewhere())?;
    step("a host is upgraded", planes.upgrade())
}

#[test]
fn three_control_planes() -> anyhow::Result<()> {
    let mut planes = Planes { hosts: BTreeMap::new(), testbed: Testbed::new(Fabric::new("planes")?)? };
    let outcome = story(&mut planes);
    if outcome.is_err() {
        for host in planes.hosts.values() {
            eprintln!("==== the last words of {}:\n{}", host.name(), host.last_words());
        }
    }
    outcome
}
