//! Runs the steps of a plan. On a host, each is a command that an operator could type there.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use futures::future::join_all;

use super::file::{Content, Desired, Host, HostFile, digest};
use super::observe::{Api, HostState, RECORD, RECORD_VERSION, programs_prelude, record_key};
use super::plan::{self, Action, NodeRecord, Observed, Step};
use super::ssh::{Input, Remote, quote, quote_all};
use crate::cluster::lock;
use crate::host::{PACKAGE_DIRECTORY, node};

const STAGING: &str = "/var/cache/corten-packages";
const SECRETS: &str = "/run/kubeadm-apply";
/// Makes the next `kubeadm apply` wait for a script that has outlived its connection.
const LOCK: &str = "exec 9> /run/kubeadm.lock; flock 9";
/// These phases take no time, and print a line for each file.
const QUIET_PHASES: [&str; 2] = ["[certs]", "[kubeconfig]"];
/// The other control planes get this many checks, two seconds apart, to be ready.
const READY_CHECKS: u32 = 30;

pub(super) struct Executor<'a> {
    pub(super) desired: &'a Desired,
    pub(super) observed: &'a Observed,
    pub(super) api: &'a Api,
    pub(super) holder: &'a str,
    pub(super) say: &'a dyn Fn(&str),
}

/// The host of a step.
struct Target<'a> {
    host: &'a Host,
    state: &'a HostState,
    remote: Remote,
    executor: &'a Executor<'a>,
}

pub(super) fn remote(desired: &Desired, host: &Host) -> Remote {
    Remote { destination: host.destination(), config: desired.file.ssh_config.clone() }
}

/// The quoted path at which a file arrives. It is hidden, because the kubelet reads all others in its directories.
fn staged(path: &str) -> String {
    let (directory, name) = path.rsplit_once('/').unwrap_or_default();
    quote(format!("{directory}/.{name}.kubeadm-new"))
}

impl Executor<'_> {
    /// Stops after the first stage in which a step fails.
    pub(super) async fn run(&self, stages: &[Vec<Step>]) -> anyhow::Result<()> {
        for stage in stages {
            let outcomes = join_all(stage.iter().map(async |step| {
                (self.say)(&format!("==> {}", step.summary));
                Box::pin(self.step(step)).await.map_err(|error| format!("{}: {error:#}", step.summary))
            }));
            let errors = Vec::from_iter(outcomes.await.into_iter().filter_map(Result::err));
            ensure!(errors.is_empty(), "{}\nNo later step was run.", errors.join("\n"));
        }
        Ok(())
    }

    async fn step(&self, step: &Step) -> anyhow::Result<()> {
        let Some(index) = step.host else {
            return match step.action {
                Action::Manifest(index) => self.apply_manifest(index).await,
                Action::Chart(index) => self.install_chart(index).await,
                _ => self.set_schedule().await,
            };
        };
        let host = &self.desired.file.hosts[index];
        let Some(state) = &self.observed.hosts[index] else { return self.forget(host).await };
        let target = Target { host, state, remote: remote(self.desired, host), executor: self };
        // `kubeadm members remove` checks the quorum itself.
        let is_disruptive = matches!(
            step.action,
            Action::Join | Action::Release { .. } | Action::WriteFiles(_) | Action::Reconfigure(_)
        );
        if host.is_control_plane() && is_disruptive && state.journal.change.is_none() {
            self.wait_for_other_control_planes(index).await?;
        }
        match &step.action {
            Action::Copy => target.copy().await,
            Action::Prepare { installs } => target.prepare(*installs).await,
            Action::Init => target.init().await,
            Action::Join => target.join().await,
            Action::Release { installs } => target.change_release(*installs).await,
            Action::WriteFiles(indexes) => target.write_files(indexes).await,
            Action::Reconfigure(arguments) => {
                target.run(&format!("kubeadm reconfigure {}", quote_all(arguments))).await
            }
            Action::Label(labels, taints) => self.label(host, labels, taints).await,
            Action::Remove { resets: true } => target.reset().await,
            _ => self.forget(host).await,
        }
    }

    /// Keeps the quorum: a control plane changes only while all others are ready.
    async fn wait_for_other_control_planes(&self, changing: usize) -> anyhow::Result<()> {
        let hosts = self.desired.file.hosts.iter().zip(&self.observed.hosts).enumerate();
        for (index, (host, state)) in hosts {
            let state = state.as_ref().filter(|state| state.journal.installing.is_none());
            let Some(state) = state.filter(|_| index != changing && host.is_control_plane()) else {
                continue;
            };
            let script = programs_prelude(&state.programs())
                + "[ ! -e /etc/systemd/system/kube-apiserver.service ] || kubectl get --raw /readyz --request-timeout=5s";
            let remote = remote(self.desired, host);
            let mut outcome = remote.run(&script).await;
            for _ in 0..READY_CHECKS {
                if outcome.is_ok() {
                    break;
                }
                tokio::time::sleep(Duration::from_secs(2)).await;
                outcome = remote.run(&script).await;
            }
            outcome.with_context(|| {
                format!("the control plane {} is not ready, so the quorum is at risk", host.name)
            })?;
        }
        Ok(())
    }

    async fn on_control_plane(&self, script: &str, input: &[u8]) -> anyhow::Result<()> {
        self.api.run(script, input, &|line| (self.say)(&format!("    {line}"))).await.map(drop)
    }

    async fn record(&self, key: &str, value: Option<&str>) -> anyhow::Result<()> {
        let patch = serde_json::json!({"data": {RECORD_VERSION.0: RECORD_VERSION.1, key: value}}).to_string();
        let script = format!(
            "found=$(kubectl -n kube-system get configmap {RECORD} --ignore-not-found -o name)\n\
             [ -n \"$found\" ] || kubectl -n kube-system create configmap {RECORD}\n\
             kubectl -n kube-system patch configmap {RECORD} --type=merge -p {}",
            quote(patch)
        );
        self.api.run(&script, &[], &|_| {}).await.map(drop).context("cannot record the step")
    }

    async fn label(&self, host: &Host, labels: &[String], taints: &[String]) -> anyhow::Result<()> {
        for (verb, changes) in
            [("label", labels), ("taint", taints)].into_iter().filter(|(_, all)| !all.is_empty())
        {
            let script =
                format!("kubectl {verb} --overwrite node {} {}", quote(&host.name), quote_all(changes));
            self.on_control_plane(&script, &[]).await?;
        }
        self.record(&record_key("node", &host.name), Some(&serde_json::to_string(&NodeRecord::of(host))?))
            .await
    }

    /// Fails if the other members would have no quorum.
    async fn remove_member(&self, host: &Host) -> anyhow::Result<()> {
        let name = quote(&host.name);
        let script = format!(
            "members=$(kubeadm members list)\n\
             if echo \"$members\" | awk 'NR > 1 {{ print $2 }}' | grep -qxF {name}; then kubeadm members remove {name}; fi"
        );
        // A member may not hear of its own removal.
        self.api.prefer_first();
        self.api.run(&script, &[], &|_| {}).await.map(drop)
    }

    /// Removes the member and the Node of a host that no longer runs them.
    async fn forget(&self, host: &Host) -> anyhow::Result<()> {
        self.remove_member(host).await?;
        self.record(&record_key("node", &host.name), None).await?;
        self.on_control_plane(&format!("kubectl delete node {} --ignore-not-found", quote(&host.name)), &[])
            .await
    }

    async fn set_schedule(&self) -> anyhow::Result<()> {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        let backup = self.desired.file.backup.as_ref().context("the file has no backup schedule")?;
        let s3 = backup.s3.as_ref();
        let settings = [
            ("schedule", Some(backup.schedule.clone())),
            ("dir", backup.destination.clone()),
            ("keep", backup.keep.map(|keep| keep.to_string())),
            ("volumes", backup.volumes.map(|volumes| volumes.to_string())),
            ("s3-endpoint", s3.and_then(|s3| s3.endpoint.clone())),
            ("s3-region", s3.and_then(|s3| s3.region.clone())),
            ("s3-addressing-style", s3.and_then(|s3| s3.addressing_style.clone())),
        ];
        let mut arguments = Vec::from_iter(
            settings.into_iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value?))),
        );
        let mut script = format!("umask 077; trap 'rm -rf {SECRETS}' EXIT; mkdir -p {SECRETS}\n");
        for (flag, secret) in &self.desired.backup_secrets {
            script += &format!("echo {} | base64 -d > {SECRETS}/{flag}\n", BASE64_STANDARD.encode(secret));
            arguments.push(format!("--{flag}={SECRETS}/{flag}"));
        }
        self.on_control_plane(&format!("{script}kubeadm backup {}", quote_all(arguments)), &[]).await?;
        self.record("s3", plan::backup_digest(self.desired).as_deref()).await
    }

    async fn apply_manifest(&self, index: usize) -> anyhow::Result<()> {
        let (name, text) = &self.desired.manifests[index];
        self.on_control_plane(
            "kubectl apply --server-side --field-manager=kubeadm-apply -f -",
            text.as_bytes(),
        )
        .await?;
        self.record(&record_key("manifest", name), Some(&digest(text))).await
    }

    async fn install_chart(&self, index: usize) -> anyhow::Result<()> {
        let chart = &self.desired.file.charts[index];
        // The operator's copy may be edited, or name a control plane that is gone.
        let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
        let kubeconfig = directory.path().join("kubeconfig");
        self.api.write_kubeconfig(&kubeconfig).await?;
        let mut helm = tokio::process::Command::new("helm");
        helm.args(["upgrade", "--install", "--create-namespace"]).env("KUBECONFIG", &kubeconfig);
        // These would send the chart to another cluster.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"HELM_KUBE"))
        {
            helm.env_remove(name);
        }
        helm.arg(format!("--namespace={}", chart.namespace.as_deref().unwrap_or("default")));
        helm.args(chart.repository.iter().map(|url| format!("--repo={url}")));
        helm.args(chart.version.iter().map(|version| format!("--version={version}")));
        helm.args(chart.values.iter().map(|path| format!("--values={}", path.display())));
        let status = helm.args(["--", &chart.name, &chart.chart]).kill_on_drop(true).status().await;
        ensure!(status.context("cannot run helm")?.success(), "helm failed");
        self.record(&record_key("chart", &chart.id()), Some(&self.desired.chart_digests[index])).await
    }
}

impl Target<'_> {
    async fn run(&self, script: &str) -> anyhow::Result<()> {
        self.run_in(&self.state.programs(), script).await
    }

    /// Shows the lines of kubeadm's phases. The advice at its end is for an operator on that host.
    async fn run_in(&self, programs: &Path, script: &str) -> anyhow::Result<()> {
        let holder = format!("export {}={}\n", lock::HOLDER_VARIABLE, quote(self.executor.holder));
        let progress = |line: &str| {
            if line.trim_start().starts_with('[') && !QUIET_PHASES.iter().any(|phase| line.starts_with(phase))
            {
                (self.executor.say)(&format!("    {}: {}", self.host.name, line.trim()));
            }
        };
        let script = programs_prelude(programs) + &holder + script;
        self.remote.stream(&script, Input::Bytes(&[]), &progress).await.map(drop)
    }

    /// Writes the content to [`staged`]. It is an error unless all of it arrives.
    async fn upload(&self, path: &str, content: &Content, mode: &str) -> anyhow::Result<()> {
        let (input, length) = match content {
            Content::Bytes(bytes) => (Input::Bytes(bytes), bytes.len() as u64),
            Content::File(file) => (
                Input::File(file),
                std::fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))?.len(),
            ),
        };
        let script = format!(
            "new={}; umask 022; mkdir -p \"${{new%/*}}/\"; rm -f \"$new\"; umask 077; cat > \"$new\"\n\
             [ \"$(stat -c %s \"$new\")\" = {length} ]; chmod {mode} \"$new\"; sync \"$new\"",
            staged(path)
        );
        self.remote
            .stream(&script, input, &|_| {})
            .await
            .map(drop)
            .with_context(|| format!("cannot copy {path}"))
    }

    async fn put(&self, path: &str, content: &Content, mode: &str) -> anyhow::Result<()> {
        self.upload(path, content, mode).await?;
        self.remote.run(&format!("mv -fT {} {}", staged(path), quote(path))).await.map(drop)
    }

    /// Stages the packages, and asks the release's daemons whether they know the host's flags.
    async fn copy(&self) -> anyhow::Result<()> {
        let (desired, format) = (self.executor.desired, self.state.fact("format").unwrap_or_default());
        let mut packages = desired.packages.iter();
        let package =
            packages.find(|one| one.format == format && Some(one.machine) == self.state.fact("machine"));
        let package = package.context("no package fits this host")?;
        self.remote.run(&format!("rm -rf {STAGING}")).await?;
        let dependencies = desired
            .file
            .release
            .dependencies
            .iter()
            .filter(|path| path.extension().is_some_and(|end| end == format));
        for (index, path) in [&package.path].into_iter().chain(dependencies).enumerate() {
            self.put(&format!("{STAGING}/{index}.{format}"), &Content::File(path.clone()), "644").await?;
        }
        let (query, unpack) = match package.format {
            "deb" => {
                ("dpkg-deb --show --showformat='${Package} ${Version}' 0.deb", "dpkg-deb --extract 0.deb .")
            }
            _ => ("rpm -qp --queryformat='%{NAME} %{VERSION}' 0.rpm", "rpm2archive - < 0.rpm | tar -xz"),
        };
        let found = self.remote.run(&format!("cd {STAGING}; {query}")).await?;
        let expected = format!("corten {}", desired.version).replace('-', "~");
        ensure!(
            found.trim() == expected,
            "{} holds {:?}, not {expected:?}",
            package.path.display(),
            found.trim()
        );
        if self.state.installed().is_none()
            || self.state.version().is_none_or(|version| version < desired.version)
        {
            return Ok(());
        }
        let mut script = format!("cd {STAGING}; trap 'rm -rf usr etc' EXIT; {unpack}\n");
        for (daemon, arguments) in desired.flags(self.host).over_new_cluster_defaults().arguments_by_daemon()
        {
            script += &format!("usr/lib/corten/{daemon} {} --help > /dev/null\n", quote_all(arguments));
        }
        let checked = self.remote.run(&script).await.map(drop);
        checked.with_context(|| format!("release {} does not accept the cluster's flags", desired.version))
    }

    async fn install_package(&self) -> anyhow::Result<()> {
        // The package of release 0.2 has no `preinst`, and a downgrade to it must be seen as unfinished too.
        let script = format!(
            "{LOCK}\n(set -- upgrade\n{})\ncd {STAGING}\n{}\nrm -rf {STAGING}",
            include_str!("../../../../deploy/packaging/preinst"),
            include_str!("install.sh")
        );
        self.remote.run(&script).await.map(drop).context("cannot install the package")
    }

    async fn prepare(&self, installs: bool) -> anyhow::Result<()> {
        let Executor { desired, observed, .. } = self.executor;
        if installs {
            self.install_package().await?;
        }
        for (source, target) in self.host.mounts() {
            self.run(&format!("set -- {} {target}\n{}", quote(source), include_str!("mount.sh"))).await?;
        }
        self.write_files(&Vec::from_iter(desired.files_of(self.host).map(|(index, _)| index))).await?;
        if self.state.journal.installing.is_some() {
            return Ok(());
        }
        let mut arguments = plan::init_arguments(desired, self.host, observed.cluster.as_ref());
        if !self.host.is_control_plane() {
            let port = desired.file.api_server.port.map_or(6443, u16::from);
            arguments.push(format!("--ignore-preflight-errors=Port-{port},Port-10257,Port-10259"));
        }
        // Debian starts containerd when it is installed; others do not.
        let start = "[ -S /run/containerd/containerd.sock ] || systemctl enable --now containerd";
        self.run(&format!("{start}\nkubeadm init --dry-run {} > /dev/null", quote_all(arguments))).await
    }

    async fn init(&self) -> anyhow::Result<()> {
        let desired = self.executor.desired;
        // The plan has refused a host with another CA.
        if let Some((certificate, key)) =
            desired.authority.as_ref().filter(|_| self.state.fact("ca").is_none())
        {
            let path = "/etc/kubernetes/pki/ca.key";
            self.upload(path, &Content::Bytes(key.clone().into_bytes()), "600").await?;
            self.run(&format!("mv -T --backup=numbered {} {path}", staged(path))).await?;
            self.put("/etc/kubernetes/pki/ca.crt", &Content::Bytes(certificate.clone().into_bytes()), "644")
                .await?;
        }
        let arguments = quote_all(plan::init_arguments(desired, self.host, None));
        self.run(&format!("kubeadm init --skip-token-print --token-ttl=1m {arguments}")).await?;
        if !desired.backup_secrets.contains_key("passphrase-file") {
            (self.executor.say)(&format!(
                "    Copy /etc/kubernetes/backup-passphrase from {} to a safe place: no backup can be restored without it.",
                self.host.name
            ));
        }
        Ok(())
    }

    async fn join(&self) -> anyhow::Result<()> {
        let Executor { desired, api, .. } = self.executor;
        let role = if self.host.is_control_plane() { "--control-plane" } else { "" };
        let command = api
            .run(&format!("kubeadm token create --ttl=30m --print-join-command {role}"), &[], &|_| {})
            .await?;
        let mut words = Vec::from_iter(command.split_whitespace().skip(1).map(str::to_owned));
        let token = words.iter().skip_while(|word| *word != "--token").nth(1).cloned();
        let token = token.ok_or_else(|| anyhow!("kubeadm token create printed no token"))?;
        words.extend(self.host.address.map(|address| format!("--node-ip={address}")));
        words.extend(plan::flag_arguments(desired, self.host));
        self.run(&format!("kubeadm {}", quote_all(words))).await?;
        if let Some(controller) = desired.file.ingress.as_ref().filter(|_| self.host.is_control_plane()) {
            self.run(&format!("kubeadm reconfigure --ingress={}", quote(controller))).await?;
        }
        api.run(&format!("kubeadm token delete {}", quote(token)), &[], &|_| {}).await.map(drop)
    }

    async fn change_release(&self, installs: bool) -> anyhow::Result<()> {
        if installs {
            self.install_package().await?;
        }
        let upgrade = self.state.journal.change.as_ref().and_then(|change| change.upgrade.as_ref());
        let release = match upgrade {
            Some(upgrade) => upgrade.release.clone(),
            None if installs => PACKAGE_DIRECTORY.into(),
            None => self.state.programs(),
        };
        // A release before 0.3 deletes neither the programs that were kept for it nor the journal.
        let script = "kubeadm upgrade apply\nrm -rf /usr/lib/corten/.corten-previous /usr/libexec/corten/.corten-previous \
                      /etc/kubernetes/journal.json";
        self.run_in(&release, script).await
    }

    async fn write_files(&self, indexes: &[usize]) -> anyhow::Result<()> {
        for HostFile { path, content, mode, .. } in
            indexes.iter().map(|index| &self.executor.desired.files[*index])
        {
            self.upload(path, content, mode).await?;
            self.run(&format!("{LOCK}\nset -- {}\n{}", quote(path), include_str!("replace-file.sh"))).await?;
        }
        Ok(())
    }

    async fn reset(&self) -> anyhow::Result<()> {
        let executor = self.executor;
        let found = executor.observed.cluster.as_ref().and_then(|cluster| cluster.node(&self.host.name));
        // Without its kubelet, no Pod would end.
        if found.is_some_and(node::is_ready) && self.state.spec.is_some() {
            let drain = format!(
                "kubectl drain {} --ignore-daemonsets --delete-emptydir-data --timeout=5m",
                quote(&self.host.name)
            );
            executor.on_control_plane(&drain, &[]).await?;
        }
        // A reset deletes the store even if its member could not leave.
        executor.remove_member(self.host).await?;
        self.run(&format!("{LOCK}\nkubeadm reset --force")).await?;
        executor.forget(self.host).await
    }
}
