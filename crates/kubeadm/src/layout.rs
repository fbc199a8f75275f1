//! Where the files of a host are: upstream's locations, where they exist.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

/// The kubeconfigs of the control plane.
pub const CONTROL_PLANE_KUBECONFIGS: [&str; 5] =
    ["admin.conf", "super-admin.conf", "controller-manager.conf", "scheduler.conf", "kube-dns.conf"];
/// The kubeconfigs of a node.
pub const NODE_KUBECONFIGS: [&str; 2] = ["kubelet.conf", "kube-proxy.conf"];
/// The kubeconfig of kube-dns on a worker.
pub(crate) const WORKER_DNS_KUBECONFIG: &str = "kube-dns-worker.conf";
/// The programs of the .deb, and the .rpm's links to its programs. Units name this directory.
pub const PACKAGE_DIRECTORY: &str = "/usr/lib/corten";
/// The programs of the .rpm. SELinux labels them `bin_t`, which systemd may start as a service.
pub(crate) const RPM_DIRECTORY: &str = "/usr/libexec/corten";
/// The kubelet's `CacheDirectory=`. It holds the list of API servers, because daemons
/// with users of their own cannot enter the kubelet's directory.
pub const SHARED_CACHE: &str = "/var/cache/kubernetes";
/// The API server creates a store only while this file exists. A reboot removes it.
pub(crate) const STORE_BOOTSTRAP_FILE: &str = "/run/corten-bootstrap-store";

/// The directory that units name for the release of this kubeadm executable.
fn programs_directory(kubeadm: &Path) -> &Path {
    let directory = kubeadm.parent().unwrap_or(Path::new("/"));
    if directory == Path::new(RPM_DIRECTORY) { Path::new(PACKAGE_DIRECTORY) } else { directory }
}

/// The files and folders.
#[derive(Clone, Debug)]
pub struct Host {
    /// Kubeconfigs, and the folder `pki`.
    pub configuration: PathBuf,
    /// Keys and certificates of the cluster.
    pub pki: PathBuf,
    /// The store.
    pub data: PathBuf,
    /// The kubelet's folder.
    pub kubelet: PathBuf,
    /// What does not outlive a boot.
    pub kubelet_state: PathBuf,
    /// Logs of containers.
    pub pod_logs: PathBuf,
    /// Units.
    pub units: PathBuf,
    /// The folder of the programs: that of this one.
    pub programs: PathBuf,
    /// CNI configuration.
    pub cni_configuration: PathBuf,
    /// What CNI plugins remember.
    pub cni_cache: PathBuf,
    /// containerd's socket.
    pub containerd: PathBuf,
}

impl Host {
    /// This host.
    ///
    /// # Errors
    /// The path of this program cannot be found out.
    pub fn new(pki: Option<PathBuf>, cri_socket: &str) -> anyhow::Result<Self> {
        let own = std::env::current_exe().context("cannot find this program's own path")?;
        let configuration = PathBuf::from("/etc/kubernetes");
        Ok(Self {
            pki: pki.unwrap_or_else(|| configuration.join("pki")),
            configuration,
            data: "/var/lib/corten/store".into(),
            kubelet: "/var/lib/kubelet".into(),
            kubelet_state: "/run/kubelet".into(),
            pod_logs: "/var/log/pods".into(),
            units: "/etc/systemd/system".into(),
            programs: programs_directory(&own).to_owned(),
            cni_configuration: "/etc/cni/net.d".into(),
            cni_cache: "/var/lib/cni".into(),
            containerd: cri_socket.trim_start_matches("unix://").into(),
        })
    }

    /// A kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self, name: &str) -> PathBuf {
        self.configuration.join(name)
    }

    /// The kubelet's client certificate and key, in one file.
    #[must_use]
    pub fn kubelet_client(&self) -> PathBuf {
        self.kubelet.join("pki/kubelet-client-current.pem")
    }

    /// The file in which the kubelet notes where all API servers are.
    #[must_use]
    pub fn api_servers(&self) -> PathBuf {
        self.kubelet.join("api-servers")
    }

    /// The folder with the kubelet's serving certificate.
    #[must_use]
    pub fn kubelet_pki(&self) -> PathBuf {
        self.kubelet.join("pki")
    }

    /// A program of this release.
    ///
    /// # Errors
    /// It is not there.
    pub fn program(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.programs.join(name);
        if !path.exists() {
            bail!("{} does not exist; put all programs of a release into one directory", path.display());
        }
        Ok(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_packages_have_one_programs_directory() {
        for (kubeadm, directory) in [
            ("/usr/lib/corten/kubeadm", PACKAGE_DIRECTORY),
            ("/usr/libexec/corten/kubeadm", PACKAGE_DIRECTORY),
            ("/usr/local/bin/kubeadm", "/usr/local/bin"),
        ] {
            assert_eq!(programs_directory(Path::new(kubeadm)), Path::new(directory));
        }
    }
}
