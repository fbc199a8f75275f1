//! The cgroup hierarchy `kubepods[/burstable|/besteffort]/pod<uid>`, on cgroup v1 and cgroup v2.
//!
//! Containers' own groups are made by runc; this module knows their parents,
//! and reads usage. What to write is computed as values by [`limits`]; the
//! selected [`driver`] writes it to the cgroup files or hands it to systemd.

pub mod driver;
pub mod limits;
pub(crate) mod systemd;
#[cfg(test)]
mod tests;
pub mod usage;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use api::Quantity;
use api::types::core::v1::Pod;
use daemon::metrics::Histograms;
use limits::{Cfs, CpuLimit, Setting};

use crate::pod::resources::ContainerResources;
use crate::pod::{self, QosClass};

const V1_SWAP_LIMIT: &str = "memory.memsw.limit_in_bytes";

/// Which interface the kernel offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// One hierarchy per controller.
    V1,
    /// One hierarchy for all.
    V2,
}

/// The control group file system.
#[derive(Clone, Debug)]
pub struct Cgroups {
    mount: PathBuf,
    version: Version,
    root: String,
    /// Processes that a pod may have; `None`: as many as the machine.
    pod_pids: Option<u64>,
    uses_systemd: bool,
    pub(crate) cfs: Cfs,
}

impl Cgroups {
    /// Finds out the version by what is mounted, as every container tool does.
    /// `root` is the group under which everything of this kubelet lives.
    #[must_use]
    pub fn detect(mount: &Path, root: &str) -> Self {
        let version = if mount.join("cgroup.controllers").exists() { Version::V2 } else { Version::V1 };
        let root = root.trim_matches('/');
        Self {
            mount: mount.to_owned(),
            version,
            root: root.to_owned(),
            pod_pids: None,
            uses_systemd: false,
            cfs: Cfs::default(),
        }
    }

    /// The same groups, where a pod may have this many processes.
    #[must_use]
    pub fn with_pod_pids(self, pod_pids: Option<u64>) -> Self {
        Self { pod_pids, ..self }
    }

    /// Sets whether CPU limits are enforced, and the CFS period. The kernel takes 1 ms to 1 s.
    #[must_use]
    pub fn with_cfs_quota(self, is_enforced: bool, period: Duration) -> Self {
        let period = i64::try_from(period.as_micros()).unwrap_or(i64::MAX);
        Self { cfs: Cfs { is_enforced, period }, ..self }
    }

    /// The interface in use.
    #[must_use]
    pub const fn version(&self) -> Version {
        self.version
    }

    /// Whether the kernel can hold containers to a number of huge pages.
    #[must_use]
    pub fn limits_huge_pages(&self) -> bool {
        match self.version {
            Version::V1 => self.mount.join("hugetlb").is_dir(),
            Version::V2 => {
                let controllers = std::fs::read_to_string(self.mount.join("cgroup.controllers"));
                controllers.is_ok_and(|all| all.split_whitespace().any(|one| one == "hugetlb"))
            }
        }
    }

    /// Whether the kernel can hold containers to an amount of swap, once the pods' own group is there.
    #[must_use]
    pub fn limits_swap(&self) -> bool {
        let group = self.mount.join(self.all_pods().trim_start_matches('/'));
        self.version == Version::V2 && group.join("memory.swap.max").exists()
    }

    /// The path of a group relative to the hierarchy, with a leading slash.
    fn path(&self, below: &str) -> String {
        let path = if self.root.is_empty() { format!("/{below}") } else { format!("/{}/{below}", self.root) };
        if self.uses_systemd { systemd::slice_path(&path) } else { path }
    }

    /// The cgroup of a container below `parent`.
    #[must_use]
    pub fn of_container(&self, parent: &str, id: &str) -> String {
        if self.uses_systemd {
            format!("{parent}/{}-{id}.scope", systemd::SCOPE_PREFIX)
        } else {
            format!("{parent}/{id}")
        }
    }

    /// The OCI `cgroupsPath` that puts a container into [`Cgroups::of_container`].
    #[must_use]
    pub fn oci_path(&self, parent: &str, id: &str) -> String {
        if self.uses_systemd {
            format!("{}:{}:{id}", systemd::unit(parent), systemd::SCOPE_PREFIX)
        } else {
            self.of_container(parent, id)
        }
    }

    /// The group of all pods.
    #[must_use]
    pub fn all_pods(&self) -> String {
        self.path("kubepods")
    }

    /// A pod's group.
    #[must_use]
    pub fn of_pod(&self, uid: &str, qos: QosClass) -> String {
        match qos {
            QosClass::Guaranteed => self.path(&format!("kubepods/pod{uid}")),
            QosClass::Burstable => self.path(&format!("kubepods/burstable/pod{uid}")),
            QosClass::BestEffort => self.path(&format!("kubepods/besteffort/pod{uid}")),
        }
    }

    /// The directories of a group in every hierarchy that is mounted.
    fn directories(&self, group: &str) -> Vec<PathBuf> {
        let group = group.trim_start_matches('/');
        match self.version {
            Version::V2 => vec![self.mount.join(group)],
            Version::V1 => {
                hierarchies(&self.mount).into_iter().map(|hierarchy| hierarchy.join(group)).collect()
            }
        }
    }

    /// Makes a pod's group and sets its limits; doing it again is harmless.
    ///
    /// # Errors
    /// When a directory cannot be made or a limit cannot be set.
    pub fn ensure_pod(&self, pod: &Pod, cpu_limit: CpuLimit) -> io::Result<()> {
        let group = self.group_of(pod);
        timed("create", || self.create(&group))?;
        if let Some(most) = self.pod_pids {
            let most = Setting { controller: "pids", file: "pids.max", value: most.to_string() };
            self.set(&group, &[most])?;
        }
        timed("update", || self.set(&group, &self.cfs.of_pod(pod, cpu_limit, self.version)))
    }

    /// The group of a pod.
    #[must_use]
    pub fn group_of(&self, pod: &Pod) -> String {
        self.of_pod(&pod::id(pod).uid, pod::qos_class(pod))
    }

    /// Gives a running pod more where it is to have more; what it is to have less
    /// of is taken by [`Cgroups::ensure_pod`], after its containers were made smaller.
    ///
    /// # Errors
    /// When a limit cannot be set.
    pub fn loosen_pod(&self, pod: &Pod, cpu_limit: CpuLimit) -> io::Result<()> {
        let group = self.group_of(pod);
        let looser: Vec<Setting> = self
            .cfs
            .of_pod(pod, cpu_limit, self.version)
            .into_iter()
            .filter(|setting| {
                let old = std::fs::read_to_string(self.file(&group, setting)).unwrap_or_default();
                limits::is_looser(&setting.value, &old)
            })
            .collect();
        self.set(&group, &looser)
    }

    /// Changes the share of a container that runs.
    ///
    /// # Errors
    /// When the kernel refuses: the container uses more memory than it is to have.
    pub fn resize(&self, group: &str, share: &ContainerResources, cpu_limit: CpuLimit) -> io::Result<()> {
        let mut settings = self.cfs.of_share(share, cpu_limit, self.version);
        if self.limits_v1_swap()
            && let Some(memory) = settings.iter().find(|setting| setting.controller == "memory")
        {
            // The limit on memory plus swap must never be below the memory limit.
            let with_swap = Setting { file: V1_SWAP_LIMIT, ..memory.clone() };
            settings.insert(0, Setting { value: "-1".to_owned(), ..with_swap.clone() });
            settings.push(with_swap);
        }
        self.set(group, &settings)
    }

    /// Whether the cgroup v1 memory controller accounts for swap.
    pub(crate) fn limits_v1_swap(&self) -> bool {
        self.version == Version::V1 && self.mount.join("memory").join(V1_SWAP_LIMIT).exists()
    }

    /// Moves a container to other processors.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub fn place(&self, group: &str, cpus: &str) -> io::Result<()> {
        self.set(group, &[Setting { controller: "cpuset", file: "cpuset.cpus", value: cpus.to_owned() }])
    }

    /// Makes the groups of the quality-of-service classes.
    ///
    /// # Errors
    /// When a directory cannot be made.
    pub fn ensure_tree(&self) -> io::Result<()> {
        for name in ["kubepods", "kubepods/burstable", "kubepods/besteffort"] {
            self.create(&self.path(name))?;
        }
        self.set(&self.path("kubepods/besteffort"), &limits::of_class(0, self.version))
    }

    /// Holds all pods together to what the node has for them.
    ///
    /// # Errors
    /// When a limit cannot be set.
    pub fn enforce(&self, cpu: Quantity, memory: Option<Quantity>) -> io::Result<()> {
        self.set(&self.all_pods(), &limits::of_all_pods(cpu, memory, self.version))
    }

    /// Gives burstable pods together the share of what they request, in thousandths
    /// of a core.
    ///
    /// # Errors
    /// When the share cannot be set.
    pub fn share_burstable(&self, millis: i64) -> io::Result<()> {
        self.set(&self.path("kubepods/burstable"), &limits::of_class(millis, self.version))
    }

    fn create(&self, group: &str) -> io::Result<()> {
        if self.uses_systemd {
            let is_active = self.directories(group).iter().all(|directory| directory.is_dir());
            return if is_active { Ok(()) } else { systemd::start(group) };
        }
        if self.version == Version::V2 {
            return self.create_v2(group);
        }
        for controller in ["cpu", "cpuacct", "memory", "pids"] {
            let hierarchy = self.mount.join(controller);
            if hierarchy.is_dir() {
                std::fs::create_dir_all(hierarchy.join(group.trim_start_matches('/')))?;
            }
        }
        Ok(())
    }

    /// Each level hands the controllers on to the next.
    fn create_v2(&self, group: &str) -> io::Result<()> {
        let mut directory = self.mount.clone();
        for part in group.split('/').filter(|part| !part.is_empty()) {
            delegate(&directory)?;
            directory.push(part);
            match std::fs::create_dir(&directory) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                _ => {}
            }
        }
        delegate(&directory)
    }

    fn file(&self, group: &str, setting: &Setting) -> PathBuf {
        let directory = match self.version {
            Version::V1 => self.mount.join(setting.controller),
            Version::V2 => self.mount.clone(),
        };
        directory.join(group.trim_start_matches('/')).join(setting.file)
    }

    fn set(&self, group: &str, settings: &[Setting]) -> io::Result<()> {
        if self.uses_systemd {
            let is_set = |setting: &Setting| {
                std::fs::read_to_string(self.file(group, setting))
                    .is_ok_and(|old| old.trim() == setting.value)
            };
            return systemd::set(group, settings.iter().filter(|setting| !is_set(setting)));
        }
        for setting in settings {
            let file = self.file(group, setting);
            if setting.file == "cpu.cfs_period_us"
                && std::fs::read_to_string(&file).is_ok_and(|old| old.trim() != setting.value)
            {
                // The old quota in a new period could be less than a child's, which cgroup v1 refuses.
                std::fs::write(file.with_file_name("cpu.cfs_quota_us"), "-1")?;
            }
            if file.exists() {
                std::fs::write(&file, &setting.value).map_err(|error| {
                    io::Error::new(
                        error.kind(),
                        format!("write {} to {}: {error}", setting.value, file.display()),
                    )
                })?;
            } else {
                tracing::warn!(file = %file.display(), "limit not enforced: the cgroup controller is not enabled");
            }
        }
        Ok(())
    }

    /// Kills the processes that are left in the cgroup of a terminated Pod, as upstream's kubelet does. containerd
    /// knows nothing of the `runc init` of a container that it was creating when it died.
    pub fn kill_pod_processes(&self, uid: &str) {
        for qos in [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort] {
            self.directories(&self.of_pod(uid, qos)).iter().for_each(|directory| kill_tree(directory));
        }
    }

    /// Removes a pod's group, wherever it is, with everything below it.
    ///
    /// # Errors
    /// When processes are still in it.
    pub fn remove_pod(&self, uid: &str) -> io::Result<()> {
        let classes = [QosClass::Guaranteed, QosClass::Burstable, QosClass::BestEffort];
        timed("destroy", || classes.into_iter().try_for_each(|qos| self.remove(&self.of_pod(uid, qos))))
    }

    fn remove(&self, group: &str) -> io::Result<()> {
        let directories = self.directories(group);
        if self.uses_systemd && directories.iter().any(|directory| directory.is_dir()) {
            // Stopping the slice would kill them without a grace period.
            if self.is_populated(group) {
                return Err(io::Error::other(format!("cgroup {group} still has processes")));
            }
            systemd::stop(group)?;
        }
        directories.iter().try_for_each(|directory| remove_tree(directory))
    }

    /// Removes the whole tree of this kubelet, for tests and for the end of a
    /// development node.
    ///
    /// # Errors
    /// When processes are still in it.
    pub fn remove_all(&self) -> io::Result<()> {
        let top = if self.root.is_empty() || self.uses_systemd {
            self.all_pods()
        } else {
            format!("/{}", self.root)
        };
        self.remove(&top)
    }

    /// The uids of pods that have a group.
    #[must_use]
    pub fn pods(&self) -> Vec<String> {
        let mut uids = Vec::new();
        for group in ["kubepods", "kubepods/burstable", "kubepods/besteffort"] {
            for directory in self.directories(&self.path(group)) {
                for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
                    let name = entry.file_name().to_string_lossy().into_owned();
                    uids.extend(if self.uses_systemd {
                        systemd::pod_uid(&name)
                    } else {
                        name.strip_prefix("pod").map(str::to_owned)
                    });
                }
            }
        }
        uids.sort();
        uids.dedup();
        uids
    }
}

/// The mounted hierarchies of version 1.
fn hierarchies(mount: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(mount).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

/// Enables every available controller for the children of a group.
fn delegate(directory: &Path) -> io::Result<()> {
    let available = std::fs::read_to_string(directory.join("cgroup.controllers"))?;
    for controller in available.split_whitespace() {
        if ["cpu", "cpuset", "io", "memory", "pids", "hugetlb"].contains(&controller) {
            let wanted = format!("+{controller}");
            // A controller that cannot be delegated (a process lives in the
            // group, or it is in use elsewhere) costs its limits, not the pod.
            if let Err(error) = std::fs::write(directory.join("cgroup.subtree_control"), &wanted) {
                tracing::debug!(group = %directory.display(), controller, error = %error, "cannot delegate a cgroup controller");
            }
        }
    }
    Ok(())
}

/// Removes groups bottom up; their files go with them.
/// A process that survives makes the removal of its cgroup fail, which reports it.
fn kill_tree(directory: &Path) {
    let processes = std::fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
    // A process of another PID namespace is listed as 0, which would mean the kubelet's own process group.
    for pid in processes.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 1) {
        let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
    }
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .for_each(|entry| kill_tree(&entry.path()));
}

fn remove_tree(directory: &Path) -> io::Result<()> {
    let Ok(entries) = std::fs::read_dir(directory) else { return Ok(()) };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_tree(&entry.path())?;
        }
    }
    match std::fs::remove_dir(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("remove {}: {error}", directory.display())))
        }
        _ => Ok(()),
    }
}

fn timed<T>(operation: &str, work: impl FnOnce() -> T) -> T {
    static DURATION: Histograms<1> = Histograms::seconds(
        "kubelet_cgroup_manager_duration_seconds",
        "Duration of operations on Pod cgroups",
        ["operation_type"],
    );
    let begun = crate::time::monotonic();
    let result = work();
    DURATION.with([operation]).observe(begun.elapsed().as_secs_f64());
    result
}
