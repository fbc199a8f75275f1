//! The procedures of docs/cluster-file.md: an operator's machine manages blank hosts over SSH and sudo.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use testkit::systemd::{Fabric, IMAGES, Machine, Testbed};

use crate::credentials::containers;
use crate::{APPLICATION, interrupt, kubectl, step, wait, writer};

const APPLY: &str = "kubeadm apply --yes -f /root/cluster.yaml";
const DRY_RUN: &str = "kubeadm apply --dry-run -f /root/cluster.yaml";
const OPERATOR: u8 = 9;
/// Would create `/root/expanded` if a shell read it as syntax.
const SHELL_SYNTAX: &str = "it's $(touch /root/expanded) `touch /root/expanded` %n";
const BLANK: &str = "set -e; dpkg --purge corten; rm -rf /etc/apt/sources.list /var/lib/apt/lists/*
    useradd --create-home --password '*' ops; echo 'ops ALL=NOPASSWD: ALL' > /etc/sudoers.d/ops
    echo \"127.0.1.1 $(hostname)\" >> /etc/hosts; install -d /home/ops/.ssh /mnt/disk";
const WORKSTATION: &str = "set -e; cd /root; mkdir -p .ssh chart/templates; ssh-keygen -q -N '' -t ed25519 -f .ssh/id_ed25519
    printf 'User ops\\nHost 10.211.0.5\\nProxyJump 10.211.0.4\\n' > .ssh/config
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=own -days 3650 -keyout ca.key -out ca.crt
    printf 'apiVersion: v2\\nname: note\\nversion: 1.0.0\\n' > chart/Chart.yaml
    echo '{apiVersion: v1, kind: ConfigMap, metadata: {name: from-chart}}' > chart/templates/note.yaml
    printf 'apiVersion: audit.k8s.io/v1\\nkind: Policy\\nrules: [{level: None}]\\n' > policy.yaml
    echo 'a passphrase of the operator' > passphrase";

struct Site {
    /// Gone before the network is.
    hosts: BTreeMap<u8, Machine>,
    operator: Machine,
    testbed: Testbed,
    file: Value,
    packages: tempfile::TempDir,
}

fn entry(number: u8, role: &str) -> Value {
    json!({"name": format!("host{number}"), "role": role, "address": format!("10.211.0.{number}")})
}

/// Builds the package of these programs, and returns its path on the operator's machine.
fn build_package(programs: &Path, output: &Path) -> anyhow::Result<String> {
    let mut command = Command::new(testkit::repository().join("deploy/package"));
    let sizes = testkit::run(
        command.arg("--programs").arg(programs).arg("--output").arg(output).args(["--fast", "deb"]),
    )?;
    let name =
        sizes.split_whitespace().find(|word| word.ends_with(".deb")).and_then(|path| path.rsplit('/').next());
    Ok(format!("/opt/packages/{}", name.context("no package")?))
}

impl Site {
    fn new(label: &str, programs: &Path, hosts: &[(u8, &str)]) -> anyhow::Result<Self> {
        let packages = tempfile::Builder::new().prefix("corten-packages-").tempdir_in("/var/tmp")?;
        let package = build_package(programs, packages.path())?;
        let mut testbed = Testbed::new(Fabric::new(label)?)?;
        testbed.bind(packages.path(), "/opt/packages");
        let operator = testbed.boot(OPERATOR)?;
        operator.run(WORKSTATION)?;
        operator.write("/root/application.yaml", APPLICATION)?;
        let file = json!({
            "apiVersion": "kubeadm.corten.dev/v1", "kind": "Cluster",
            "release": {"packages": [package], "images": [format!("{IMAGES}/busybox.tar")]},
            "hosts": Vec::from_iter(hosts.iter().map(|(number, role)| entry(*number, role))),
            "manifests": ["application.yaml"],
        });
        let mut site = Self { hosts: BTreeMap::new(), operator, testbed, file, packages };
        hosts.iter().try_for_each(|(number, _)| site.boot(*number))?;
        Ok(site)
    }

    fn boot(&mut self, number: u8) -> anyhow::Result<()> {
        let host = self.testbed.boot(number)?;
        host.run(BLANK)?;
        host.write("/home/ops/.ssh/authorized_keys", &self.operator.run("cat /root/.ssh/id_ed25519.pub")?)?;
        let key = host.run("cut -d' ' -f1,2 /etc/ssh/ssh_host_ed25519_key.pub")?;
        self.operator.run(&format!("echo '10.211.0.{number} {}' >> /root/.ssh/known_hosts", key.trim()))?;
        self.hosts.insert(number, host);
        Ok(())
    }

    fn save(&self, file: &Value) -> anyhow::Result<()> {
        self.operator.write("/root/cluster.yaml", &api::yaml::to_string(file).replace('\n', "\r\n"))
    }

    fn apply(&self) -> anyhow::Result<String> {
        self.save(&self.file)?;
        let said = self.operator.run(APPLY)?;
        eprintln!("{said}");
        Ok(said)
    }

    /// Runs a procedure beside a writer. No container of the first two hosts or the first worker may restart.
    fn undisturbed(
        &mut self,
        name: &str,
        procedure: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let running = |site: &Self| {
            [1, 2, 4].iter().map(|number| containers(&site.hosts[number])).collect::<anyhow::Result<Vec<_>>>()
        };
        let before = running(self)?;
        writer::start(&self.hosts[&1], name)?;
        let outcome = procedure(self).and_then(|()| {
            writer::check(&self.hosts[&1], name, [&self.hosts[&1], &self.hosts[&2]])?;
            ensure!(running(self)? == before, "containers were restarted");
            Ok(())
        });
        step(name, outcome)
    }

    fn serves(&self, count: usize) -> anyhow::Result<()> {
        wait("a Pod runs on each node", || {
            Ok(kubectl(&self.hosts[&1], "get pods -l app=web --no-headers")?.matches(" 1/1 ").count()
                == count)
        })
    }

    fn refuses_mistakes(&self) -> anyhow::Result<()> {
        self.operator
            .run("echo \"host2 $(cut -d' ' -f1,2 /root/.ssh/id_ed25519.pub)\" >> /root/.ssh/known_hosts")?;
        self.operator.run("echo '10.211.0.2 host2' >> /etc/hosts")?;
        for (field, value, expected) in [
            ("ssh", "10.211.0.77", "cannot run commands as root through ssh 10.211.0.77"),
            ("ssh", "host2", "Host key verification failed"),
            ("adress", "10.211.0.2", "unknown field `adress`"),
            ("address", "10.211.0.1", "two hosts have the address"),
        ] {
            let mut file = self.file.clone();
            file["hosts"][1][field] = json!(value);
            self.save(&file)?;
            let error = self.operator.refused(APPLY)?;
            ensure!(error.contains(expected), "{error}");
        }
        self.save(&self.file)?;
        ensure!(self.operator.run(&format!("{DRY_RUN}; echo code $?"))?.ends_with("code 2\n"));
        ensure!(self.operator.refused("kubeadm apply -f /root/cluster.yaml")?.contains("add --yes"));
        self.hosts.values().try_for_each(|host| {
            host.run("test ! -e /usr/lib/corten && test ! -e /var/cache/corten-packages").map(drop)
        })
    }

    fn installs(&mut self) -> anyhow::Result<()> {
        let helm = testkit::run(Command::new("sh").args(["-c", "command -v helm"]))?;
        std::fs::copy(helm.trim(), self.packages.path().join("helm"))?;
        self.operator.run("ln -s /opt/packages/helm /usr/bin/helm")?;
        let file = &mut self.file;
        file["certificateAuthority"] = json!({"certificate": {"file": "ca.crt"}, "key": {"file": "ca.key"}});
        file["charts"] = json!([{"name": "note", "chart": "./chart"}]);
        file["backup"] = json!({"schedule": "Mon 03:00", "keep": 20, "passphrase": {"file": "passphrase"}});
        file["files"] = json!([{"path": "/etc/kubernetes/policy.yaml", "content": {"file": "policy.yaml"}}]);
        file["flags"] = json!({"kube-apiserver": {"audit-policy-file": "/etc/kubernetes/policy.yaml"}});
        file["hosts"][1]["storeDirectory"] = json!("/mnt/disk/store");
        file["hosts"][3]["kubeletDirectory"] = json!("/mnt/disk/kubelet");
        file["hosts"][3]["labels"] = json!({"disk": "ssd"});
        file["hosts"][3]["taints"] = json!(["slow=yes:PreferNoSchedule"]);
        self.apply()?;
        self.serves(5)?;
        self.hosts[&2].run("test -e /mnt/disk/store/raft && openssl x509 -noout -subject -in /etc/kubernetes/pki/ca.crt | grep own")?;
        self.hosts[&4].run("test -e /mnt/disk/kubelet/pki")?;
        let found = self.operator.run(
            "kubectl --kubeconfig /root/cluster.kubeconfig get configmap/from-chart node/host4 -o yaml",
        )?;
        ensure!(found.contains("disk: ssd") && found.contains("key: slow"), "{found}");
        ensure!(self.apply()?.contains("nothing was changed"));
        self.operator.run("kubeadm export 10.211.0.1 > /root/exported.yaml && kubeadm apply --dry-run -f /root/exported.yaml").map(drop)
    }

    fn changes_flags_through_interruptions(&mut self) -> anyhow::Result<()> {
        self.file["flags"]["kube-apiserver"]["api-audiences"] =
            json!(format!("https://kubernetes.default.svc.cluster.local,{SHELL_SYNTAX}"));
        self.file["flags"]["kubelet"] = json!({"max-pods": 77});
        self.save(&self.file)?;
        interrupt(&self.operator, APPLY, &["host1: [reconfigure] Restarting kube-apiserver"])?;
        // Only the connection ends. Meanwhile a second command is kept out.
        let said = self.operator.run(&format!(
            ": > /root/log; {APPLY} >> /root/log 2>&1 & until grep -q 'host2: .reconfigure. Restarting' /root/log; do kill -0 $! || exit 1; sleep 0.05; done
             pkill -KILL -P $! -f 10.211.0.2; wait; cat /root/log"
        ))?;
        ensure!(said.contains("connection to 10.211.0.2 was lost"), "{said}");
        self.operator
            .run(&format!("systemd-run --unit=first --remain-after-exit --setenv=HOME=/root {APPLY}"))?;
        wait("the lock is taken", || {
            Ok(kubectl(&self.hosts[&1], "get lease -n kube-system kubeadm-lock")?
                .contains("kubeadm apply by"))
        })?;
        let refusal = self.hosts[&1].refused("kubeadm upgrade apply")?;
        ensure!(refusal.contains("is changing the cluster"), "{refusal}");
        wait("apply ends", || {
            self.operator.run("systemctl show -P SubState first | grep -x exited").map(|_| true)
        })?;
        self.operator.run(DRY_RUN)?;
        self.hosts[&1].run("test ! -e /root/expanded && grep -qF '$(touch /root/expanded)' /proc/$(pidof kube-apiserver)/cmdline")?;
        wait("all kubelets have the flag", || {
            Ok(kubectl(&self.hosts[&1], "get nodes -o 'jsonpath={.items[*].status.capacity.pods}'")?.trim()
                == "77 77 77 77 77")
        })
    }

    fn takes_a_bad_file_back(&mut self) -> anyhow::Result<()> {
        self.operator.run("cp /root/policy.yaml /root/good.yaml; echo 'rules: 1' > /root/policy.yaml")?;
        let error = self.operator.refused(APPLY)?;
        ensure!(error.contains("the previous file is back"), "{error}");
        self.operator.run(&format!("cp /root/good.yaml /root/policy.yaml; {DRY_RUN}")).map(drop)
    }

    fn replaces_and_adds_hosts(&mut self) -> anyhow::Result<()> {
        self.file["hosts"][2]["state"] = json!("absent");
        self.file["hosts"]
            .as_array_mut()
            .context("hosts")?
            .extend([entry(6, "control-plane"), entry(7, "worker")]);
        self.apply()?;
        let members = self.hosts[&1].run("kubeadm members list")?;
        ensure!(
            members.lines().count() == 4 && members.contains("host6") && !members.contains("host3"),
            "{members}"
        );
        self.hosts[&3].run("test ! -e /etc/kubernetes/pki/ca.key")?;
        self.serves(6)
    }

    /// Offers a later release in which `program` does not start.
    fn rolls_back(&mut self, program: &str) -> anyhow::Result<()> {
        let name = self.file["release"]["packages"][0]
            .as_str()
            .and_then(|path| path.rsplit('/').next())
            .context("a package")?;
        let broken = format!("corten_9.0.0_{}", name.rsplit('_').next().context("an architecture")?);
        let script = "dpkg-deb -R \"$1\" tree; rm tree/usr/lib/corten/$2; printf '#!/bin/sh\\nexit 1\\n' > tree/usr/lib/corten/$2
            chmod +x tree/usr/lib/corten/$2; sed -i 's/^Version:.*/Version: 9.0.0/' tree/DEBIAN/control
            dpkg-deb -Zzstd -z1 -b tree \"$3\"; rm -r tree";
        testkit::run(
            Command::new("sh")
                .args(["-ec", script, "sh", name, program, &broken])
                .current_dir(self.packages.path()),
        )?;
        let programs =
            "stat -c '%n %s' /usr/lib/corten/*; ls -A /usr/lib/corten; cat /etc/systemd/system/kube*.service";
        let untouched = "systemctl show -P MainPID kube-apiserver kubelet; dpkg-query -W corten";
        let before = (self.hosts[&1].run(programs)?, self.hosts[&2].run(untouched)?);
        let mut file = self.file.clone();
        file["release"]["packages"] = json!([format!("/opt/packages/{broken}")]);
        self.save(&file)?;
        let error = self.operator.refused(APPLY)?;
        ensure!(error.contains("rolled back to its previous release") && error.contains(program), "{error}");
        ensure!((self.hosts[&1].run(programs)?, self.hosts[&2].run(untouched)?) == before);
        ensure!(self.apply()?.contains("nothing was changed"));
        Ok(())
    }

    fn changes_release(&mut self, package: &str, version: &str) -> anyhow::Result<()> {
        self.file["release"]["packages"] = json!([package]);
        self.apply()?;
        wait(&format!("all kubelets have {version}"), || {
            let versions = kubectl(
                &self.hosts[&1],
                "get nodes -o 'jsonpath={.items[*].status.nodeInfo.kubeletVersion}'",
            )?;
            Ok(versions.split_whitespace().all(|one| one.ends_with(version)))
        })
    }

    fn explain(&self, outcome: anyhow::Result<()>) -> anyhow::Result<()> {
        outcome.inspect_err(|_| {
            self.hosts
                .values()
                .for_each(|host| eprintln!("==== the log of {}:\n{}", host.name(), host.last_words()))
        })
    }
}

const HOSTS: [(u8, &str); 5] =
    [(1, "control-plane"), (2, "control-plane"), (3, "control-plane"), (4, "worker"), (5, "worker")];

#[test]
#[ignore = "slow; run by `tests/run apply`"]
fn one_file_installs_and_changes_a_cluster() -> anyhow::Result<()> {
    let mut site = Site::new("apply", &testkit::programs()?, &HOSTS)?;
    let story = |site: &mut Site| {
        step("mistakes change nothing", site.refuses_mistakes())?;
        step("five blank hosts", site.installs())?;
        site.undisturbed("flags", Site::changes_flags_through_interruptions)?;
        site.undisturbed("bad-file", Site::takes_a_bad_file_back)?;
        site.undisturbed("broken-apiserver", |site| site.rolls_back("kube-apiserver"))?;
        site.undisturbed("broken-kubelet", |site| site.rolls_back("kubelet"))?;
        [6, 7].into_iter().try_for_each(|number| site.boot(number))?;
        site.undisturbed("hosts", Site::replaces_and_adds_hosts)
    };
    let outcome = story(&mut site);
    site.explain(outcome)
}

#[test]
#[ignore = "needs CORTEN_PREVIOUS_PROGRAMS; run by `tests/run apply-upgrade`"]
fn the_release_goes_forward_and_back() -> anyhow::Result<()> {
    let previous = std::env::var_os("CORTEN_PREVIOUS_PROGRAMS").context("set CORTEN_PREVIOUS_PROGRAMS")?;
    let mut site = Site::new("release", Path::new(&previous), &HOSTS[..4])?;
    let old = site.file["release"]["packages"][0].as_str().context("a package")?.to_owned();
    let new = build_package(&testkit::programs()?, site.packages.path())?;
    let story = |site: &mut Site| {
        step("a cluster of the previous release", site.apply().and_then(|_| site.serves(4)))?;
        site.undisturbed("upgrade", |site| site.changes_release(&new, env!("CARGO_PKG_VERSION")))?;
        site.undisturbed("downgrade", |site| {
            site.changes_release(&old, old.split('_').nth(1).context("a version")?)
        })?;
        ensure!(!kubectl(&site.hosts[&1], "get secrets -n upgrade -o name")?.is_empty());
        site.undisturbed("again", |site| site.changes_release(&new, env!("CARGO_PKG_VERSION")))
    };
    let outcome = story(&mut site);
    site.explain(outcome)
}
