//! Three control planes and a worker run PostgreSQL, and back up to a real S3 server. All four hosts are
//! destroyed, and new hosts serve the same rows. The commands and the hooks are those of docs/backup.md.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use testkit::Process;
use testkit::systemd::{GATEWAY, IMAGES, Machine, Testbed};

use crate::manual::block;
use crate::s3::{self, KEY_ID, SECRET};
use crate::{kubectl, step};

/// More than a page of a listing.
const OLD_BACKUPS: usize = 1005;
const ROWS: &str = "select count(*), md5(string_agg(body, '' order by id)) from orders";
/// Covers the kubelet's backoff after a failed mount, and a minutely schedule.
const LONG_TIMEOUT: Duration = Duration::from_mins(10);

struct Site {
    /// Dropped before the network, as is the server.
    machines: BTreeMap<u8, Machine>,
    _server: Process,
    testbed: Testbed,
    postgresql: PathBuf,
}

fn endpoint() -> String {
    format!("http://{GATEWAY}:3900")
}

/// A block of the manual, for this test's bucket.
fn manual(words: &str) -> anyhow::Result<String> {
    let text = block("backup", words)?.replace("https://s3.example.com", &endpoint());
    Ok(text.replace("KEY_ID", KEY_ID).replace("SECRET", SECRET).trim_end().to_owned())
}

fn wait_long(what: &str, mut holds: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<()> {
    testkit::poll_blocking(what, LONG_TIMEOUT, || testkit::holds(holds()?))
}

impl Site {
    fn host(&self, number: u8) -> anyhow::Result<&Machine> {
        self.machines.get(&number).with_context(|| format!("host{number} is gone"))
    }

    fn run(&self, number: u8, script: &str) -> anyhow::Result<String> {
        self.host(number)?.run(script)
    }

    fn kubectl(&self, number: u8, arguments: &str) -> anyhow::Result<String> {
        kubectl(self.host(number)?, arguments)
    }

    fn boot(&mut self, numbers: &[u8]) -> anyhow::Result<()> {
        for number in numbers {
            self.machines.insert(*number, self.testbed.start(*number)?);
        }
        numbers.iter().try_for_each(|number| self.host(*number)?.wait_until_booted())
    }

    fn destroy(&mut self, number: u8) -> anyhow::Result<()> {
        self.machines.remove(&number).context("the host is gone")?.cut_power()
    }

    fn join(&self, through: u8, number: u8, flags: &str) -> anyhow::Result<()> {
        let command = self.run(through, &format!("kubeadm token create --print-join-command {flags}"))?;
        self.run(number, &format!("{} --image-archives {IMAGES}", command.trim())).map(drop)
    }

    /// Kills a command once it has printed each of the lines, and then lets it finish.
    fn interrupt(&self, number: u8, command: &str, lines: &[&str]) -> anyhow::Result<String> {
        crate::interrupt(self.host(number)?, command, lines)?;
        self.run(number, command)
    }

    fn sql(&self, number: u8, statement: &str) -> anyhow::Result<String> {
        self.kubectl(number, &format!("exec postgres-0 -- psql --username=postgres -qAtc \"{statement}\""))
    }

    fn record(&self, number: u8) -> anyhow::Result<Value> {
        let path = r"jsonpath='{.data.run\.shared}'";
        let text = self.kubectl(number, &format!("get configmap -n kube-system corten-backup -o {path}"))?;
        Ok(serde_json::from_str(&text)?)
    }

    /// A request to the bucket that does not go through Corten's client.
    fn curl(&self, arguments: &[&str], path: &str) -> anyhow::Result<String> {
        let mut curl = self.testbed.fabric.command("curl");
        curl.args([
            "--silent",
            "--show-error",
            "--fail",
            "--noproxy",
            "*",
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ]);
        curl.args([
            "--user",
            &format!("{KEY_ID}:{SECRET}"),
            "--header",
            "x-amz-content-sha256: UNSIGNED-PAYLOAD",
        ]);
        testkit::run(curl.args(arguments).arg(format!("{}/backups/{path}", endpoint())))
    }

    fn count(&self, prefix: &str) -> anyhow::Result<usize> {
        let listing = self.curl(&[], &format!("?list-type=2&prefix={}", prefix.replace('/', "%2F")))?;
        Ok(listing.matches("<Key>").count())
    }

    /// Empty objects that sort before any backup, so that the real ones are on the second page.
    fn add_old_backups(&self) -> anyhow::Result<()> {
        let names = format!("site/corten-2000[0001-{OLD_BACKUPS}].backup");
        self.curl(&["--request", "PUT", "--data", ""], &names).map(drop)
    }

    /// Another cluster, with the volumes of a migration from k3s and a prefix of its own.
    fn saves_or_names_foreign_volumes(&mut self) -> anyhow::Result<()> {
        self.boot(&[7])?;
        let host = self.host(7)?;
        host.write("/root/s3", &manual("aws_access_key_id")?)?;
        host.write("/root/migrated.yaml", include_str!("migrated.yaml"))?;
        host.run(&format!(
            "kubeadm init --image-archives {IMAGES} && mkdir /srv/k3s && echo kept > /srv/k3s/file"
        ))?;
        wait_long("the Pod is admitted", || kubectl(host, "apply -f /root/migrated.yaml").map(|_| true))?;
        let output = host.run(&format!("{} 2>&1", manual("--volumes --dir")?.replace("/site", "/edge")))?;
        for line in ["Saved default/k3s from host7", "leave out the volume anywhere of default/anywhere"] {
            ensure!(output.contains(line), "{output}");
        }
        ensure!(self.record(7)?["skippedVolumes"][0].is_string());
        let file = host.run("rm -r /srv/k3s && kubeadm restore --volumes >&2 && cat /srv/k3s/file")?;
        ensure!(file == "kept\n", "{file}");
        Ok(())
    }

    fn limits_a_hook(&self) -> anyhow::Result<()> {
        let host = self.host(7)?;
        wait_long("the Pod runs", || kubectl(host, "exec tenant -- true").map(|_| true))?;
        let hang = "annotate pod tenant backup.corten.dev/pre-hook='sleep 9999'";
        kubectl(host, hang)?;
        let error = host.refused("kubeadm backup --schedule yearly --max-hook-timeout 1s")?;
        ensure!(error.contains("exceeded the schedule's --max-hook-timeout of 1s"), "{error}");
        kubectl(host, "annotate pod tenant backup.corten.dev/pre-hook-")?;
        host.run("kubeadm backup --schedule minutely --max-hook-timeout 1h")?;
        kubectl(host, hang).map(drop)
    }

    fn saves_the_store_beside_a_hook(&mut self) -> anyhow::Result<()> {
        wait_long("the store is saved while the hook runs", || {
            Ok(self.record(7)?["error"]
                .as_str()
                .is_some_and(|error| error.contains("the previous run has not finished")))
        })?;
        self.destroy(7)
    }

    fn refuses_another_clusters_prefix(&self) -> anyhow::Result<()> {
        self.host(1)?.write("/root/s3", &manual("aws_access_key_id")?)?;
        let error = self.host(1)?.refused(&manual("--volumes --dir")?.replace("/site", "/edge"))?;
        ensure!(error.contains("backups that are not of this cluster"), "{error}");
        Ok(())
    }

    fn start(&mut self) -> anyhow::Result<()> {
        self.boot(&[1, 2, 3, 4])?;
        self.run(1, &format!("kubeadm init --image-archives {IMAGES}"))?;
        [(2, "--control-plane"), (3, "--control-plane"), (4, "")]
            .into_iter()
            .try_for_each(|(number, flags)| self.join(1, number, flags))?;
        let hooks = manual("pg_basebackup")?.replace('\n', "\n        ");
        let postgres = include_str!("postgres.yaml").replace("        HOOKS", &format!("        {hooks}"));
        let postgres = postgres.replace("PREFIX", &self.postgresql.display().to_string());
        self.host(1)?.write("/root/all.yaml", &format!("{postgres}---\n{}", include_str!("files.yaml")))?;
        self.kubectl(1, "cordon host1 host2 host3")?;
        self.kubectl(1, "apply -f /root/all.yaml")?;
        wait_long("PostgreSQL answers", || Ok(self.sql(1, "select 1")?.trim() == "1"))?;
        wait_long("the file is written", || {
            self.kubectl(1, "exec files-0 -- sh -c 'echo kept > /data/file'").map(|_| true)
        })?;
        self.kubectl(1, "uncordon host1 host2 host3")?;
        self.sql(
            1,
            "create table orders as select id, md5(random()::text) body from generate_series(1, 9000) id",
        )?;
        // Random data, so that a backup takes a multipart upload.
        self.run(
            1,
            "for n in $(seq 16); do head -c 700000 /dev/urandom > /root/blob; \
             kubectl --kubeconfig /etc/kubernetes/admin.conf create secret generic blob$n --from-file /root/blob \
             || exit; done",
        )
        .map(drop)
    }

    fn refuses_wrong_credentials(&self) -> anyhow::Result<()> {
        let host = self.host(1)?;
        host.write("/root/s3", &manual("aws_access_key_id")?.replace("abab", "cdcd"))?;
        let error = host.refused(&manual("--volumes --dir")?)?;
        ensure!(error.contains("403") && error.contains("check the credentials"), "{error}");
        ensure!(!error.contains("cdcd") && !error.contains("X-Amz"), "{error}");
        let schedule =
            self.kubectl(1, "get configmap -n kube-system corten-backup -o jsonpath={.data.schedule}")?;
        ensure!(schedule.contains("/var/lib/corten/backups"), "{schedule}");
        Ok(())
    }

    fn schedule_through_faults(&self) -> anyhow::Result<()> {
        let host = self.host(1)?;
        host.write("/root/s3", &manual("aws_access_key_id")?)?;
        self.add_old_backups()?;
        host.run(
            "nft 'table inet flaky { chain out { type filter hook output priority 0; tcp dport 3900 \
             tcp flags syn limit rate 1/day burst 2 packets counter reject with tcp reset; }; }'",
        )?;
        let output = host.run(&format!("{} --keep 2", manual("--volumes --dir")?))?;
        ensure!(host.run("nft list table inet flaky")?.contains("counter packets 2"), "nothing was refused");
        for line in ["Saved default/data-files-0 from host2", "Saved default/data-postgres-0 from host4"] {
            ensure!(output.contains(line), "{output}");
        }
        let listed = host.run("kubeadm backup list")?;
        ensure!(listed.matches("rotated").count() == 1, "the listing's second page was not read");
        ensure!(listed.matches("kept: it is empty").count() == OLD_BACKUPS, "foreign objects were deleted");
        let record = self.record(1)?;
        ensure!(record["lastSuccess"]["bytes"].as_u64() > Some(8 << 20), "{record}");
        Ok(())
    }

    fn survives_interruptions(&self) -> anyhow::Result<()> {
        self.interrupt(2, "kubeadm backup", &["bytes)", "Saved default/data-files-0"])?;
        let listed = self.run(2, "kubeadm backup list | grep rotated")?;
        ensure!(
            listed.matches(" all ").count() == 2,
            "an interrupted run displaced a complete one: {listed}"
        );
        ensure!(
            self.count("site/.catalog/")? == listed.lines().count() && listed.lines().count() <= 4,
            "{listed}"
        );
        let left = self.kubectl(2, "get secrets -n kube-system -l corten.dev/volume-task -o name")?;
        ensure!(left.is_empty(), "{left}");
        Ok(())
    }

    fn records_a_failed_hook(&self) -> anyhow::Result<()> {
        self.kubectl(2, "annotate pod files-0 backup.corten.dev/pre-hook='echo no room >&2; false'")?;
        self.host(2)?.refused("kubeadm backup")?;
        let record = self.record(2)?;
        let error = record["error"].as_str().unwrap_or_default();
        ensure!(error.contains("no room") && !error.contains("postgres"), "{record}");
        self.kubectl(2, "annotate pod files-0 backup.corten.dev/pre-hook-").map(drop)
    }

    /// Returns the digest of the rows in the last backup.
    fn outlives_the_host_that_set_it(&mut self) -> anyhow::Result<String> {
        self.run(1, "kubeadm backup --schedule minutely")?;
        self.run(1, "systemctl stop kubeadm-monitor corten-backup")?;
        self.destroy(1)?;
        wait_long("another control plane takes the backup", || {
            let record = self.record(2)?;
            Ok(record["node"] != "host1" && record["finished"].is_string() && record["error"].is_null())
        })?;
        self.run(2, "kubeadm backup --schedule yearly")?;
        wait_long("the last minutely run ends", || {
            let state = |number| self.run(number, "systemctl show -P ActiveState corten-backup");
            Ok(!(state(2)? + &state(3)?).contains("activating"))
        })?;
        self.sql(2, "insert into orders values (0, 'the last row')")?;
        self.run(2, "kubeadm backup --schedule yearly")?;
        self.sql(2, ROWS)
    }

    fn rebuild(&mut self) -> anyhow::Result<()> {
        let passphrase = self.run(3, "cat /etc/kubernetes/backup-passphrase")?;
        [2, 3, 4].into_iter().try_for_each(|number| self.destroy(number))?;
        self.boot(&[5])?;
        let host = self.host(5)?;
        host.write("/root/passphrase", &passphrase)?;
        host.write("/root/s3", &manual("aws_access_key_id")?)?;
        let restore =
            format!("{} --node-name host5 --image-archives {IMAGES}", manual("kubeadm restore s3://")?);
        let output = self.interrupt(5, &restore, &["Downloading", "Reading"])?;
        for claim in ["default/data-files-0", "default/data-postgres-0"] {
            ensure!(output.contains(&format!("{claim} may be missing")), "{output}");
        }
        let error = host.refused("kubeadm restore --volumes --to-node host5")?;
        ensure!(error.contains("kubectl delete node host4"), "{error}");
        self.kubectl(5, "delete node host1 host2 host3 host4").map(drop)
    }

    /// One volume returns to a new host with its Node's name, and the database moves to another node.
    fn restore_volumes(&mut self, rows: &str) -> anyhow::Result<()> {
        self.boot(&[2, 6])?;
        self.join(5, 2, "")?;
        self.join(5, 6, "")?;
        let listed = self.run(5, "kubeadm restore --list-volumes")?;
        ensure!(listed.contains("host2 has no /var/lib") && listed.contains("host4 was deleted"), "{listed}");
        let restore = "kubeadm restore --volumes --to-node host6";
        self.interrupt(5, restore, &["Restored default/data-files-0", "default/data-postgres-0"])?;
        wait_long("PostgreSQL serves the same rows", || Ok(self.sql(5, ROWS)? == rows))?;
        ensure!(self.kubectl(5, "get pod postgres-0 -o jsonpath={.spec.nodeName}")? == "host6");
        wait_long("the file is back", || Ok(self.kubectl(5, "exec files-0 -- cat /data/file")? == "kept\n"))?;
        let output = self.run(5, "kubeadm backup")?;
        ensure!(output.contains("Saved default/data-postgres-0 from host6"), "{output}");
        Ok(())
    }

    /// The host loses its copy of the repository's password too, so only the passphrase opens the volumes.
    fn survives_a_deleted_secret(&self) -> anyhow::Result<()> {
        self.kubectl(5, "delete secret -n kube-system corten-backup")?;
        self.run(5, "rm /etc/kubernetes/backup-generation.json")?;
        let output = self.run(5, &manual("--volumes --dir")?)?;
        ensure!(output.contains("Saved default/data-postgres-0"), "{output}");
        let verified = self.run(5, "! kubeadm backup verify 2>&1")?;
        ensure!(
            verified.contains(&format!("failures: {OLD_BACKUPS}\n")),
            "more than the empty objects failed"
        );
        ensure!(verified.contains("volumes/ opens with the passphrase"), "{verified}");
        Ok(())
    }

    fn story(&mut self) -> anyhow::Result<()> {
        step("volumes of k3s are saved, and others are named", self.saves_or_names_foreign_volumes())?;
        step("the administrator limits hooks", self.limits_a_hook())?;
        step("four hosts run PostgreSQL", self.start())?;
        step("a hook does not delay the store", self.saves_the_store_beside_a_hook())?;
        step("another cluster's prefix is refused", self.refuses_another_clusters_prefix())?;
        step("wrong credentials change nothing", self.refuses_wrong_credentials())?;
        step("refused connections, and a listing of two pages", self.schedule_through_faults())?;
        step("an interrupted backup is run again", self.survives_interruptions())?;
        step("a failure is recorded", self.records_a_failed_hook())?;
        let rows = self.outlives_the_host_that_set_it().context("the schedule outlives its host")?;
        ensure!(rows.starts_with("9001|"), "{rows}");
        step("a new host restores from the bucket", self.rebuild())?;
        step("the volumes come back", self.restore_volumes(&rows))?;
        step("the Secret is deleted", self.survives_a_deleted_secret())
    }
}

pub(crate) fn run_suite() -> anyhow::Result<()> {
    let mut testbed = s3::testbed("offsite")?;
    let postgresql = testkit::tool("postgresql")?.join("..").canonicalize()?;
    testbed.bind(&postgresql, "/opt/postgresql");
    let storage = tempfile::tempdir()?;
    let server = s3::start_server("garage", &testbed.fabric, storage.path())?;
    let mut site = Site { machines: BTreeMap::new(), _server: server, testbed, postgresql };
    let outcome = site.story();
    if outcome.is_err() {
        for host in site.machines.values() {
            let backups = host.run("journalctl --no-pager --lines=30 -u corten-backup").unwrap_or_default();
            eprintln!("==== the log of {}:\n{}{backups}", host.name(), host.last_words());
        }
    }
    outcome
}
