//! The files that `kubeadm reset` deletes, and those that it keeps.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;

use crate::cluster::backup;
use crate::cluster::features::{AUDIT_LOG_DIRECTORY, AUDIT_POLICY_FILE, ENCRYPTION_FILE};
use crate::cluster::ingress::ADDONS_DIRECTORY;
use crate::host::cleanup::unmount_below;
use crate::host::entries::{is_of_kubelet, is_of_store};
use crate::host::{CONTROL_PLANE_KUBECONFIGS, Host, NODE_KUBECONFIGS, installation, journal, static_pods};
use crate::os::files::ARCHIVE_PREFIX;
use crate::pki::STORE_CLIENT;

const REPLACED_STORE: &str = "a store that a restore replaced";
const OWN_CNI_CONFIGURATION: &str = "10-corten.conflist";

/// The users' data that a reset leaves on the host, each path with a description.
#[must_use]
pub fn kept(host: &Host) -> Vec<(PathBuf, &'static str)> {
    let describe = |path: PathBuf| {
        let description = match path.file_name().and_then(|name| name.to_str()).unwrap_or_default() {
            "backups" | "upgrade-backups" => "backups",
            "local-path" => "PersistentVolumes",
            name if path.is_dir() && (name.starts_with("store.") || name.starts_with(ARCHIVE_PREFIX)) => {
                REPLACED_STORE
            }
            _ => "other data",
        };
        (path, description)
    };
    let beside_store = host.data.parent().map(entries).unwrap_or_default();
    let mut kept: Vec<_> = beside_store.into_iter().filter(|path| *path != host.data).map(describe).collect();
    let inside = [entries(&host.data), entries(&host.kubelet)].concat().into_iter();
    kept.extend(inside.filter(|path| !is_own(host, path) && !path.ends_with("lost+found")).map(describe));
    if !entries(Path::new(AUDIT_LOG_DIRECTORY)).is_empty() {
        kept.push((AUDIT_LOG_DIRECTORY.into(), "the audit log"));
    }
    let addons = host.configuration.join(ADDONS_DIRECTORY);
    if !entries(&addons).is_empty() {
        kept.push((addons, "add-on manifests, which a new cluster on this host applies"));
    }
    if static_pods::has_manifests(host) {
        kept.push((
            static_pods::directory(host),
            "static Pod manifests, which a new cluster on this host runs",
        ));
    }
    let is_passphrase = |path: &PathBuf| path.file_stem().is_some_and(|stem| stem == backup::PASSPHRASE_FILE);
    let passphrases = entries(&host.configuration).into_iter().filter(is_passphrase);
    kept.extend(passphrases.map(|path| (path, "a passphrase of backups")));
    kept.sort();
    kept
}

/// Deletes the cluster's state and credentials, and reports each step.
pub(super) fn clear(host: &Host, owns_encryption_keys: bool, step: &mut dyn FnMut(&str, anyhow::Result<()>)) {
    // First, so that no command resumes on what an interrupted reset has left.
    let journal = journal::FILES.map(|name| host.configuration.join(name));
    for unfinished in journal.into_iter().filter(|file| file.exists()) {
        step(&format!("Deleting {}", unfinished.display()), remove(&unfinished));
    }
    let proxy_state = host.kubelet_state.with_file_name("kube-proxy");
    // The next cluster on this host would start with the store of an interrupted restore.
    let incoming = client::membership::incoming_directory(&host.data);
    let directories = [
        &incoming,
        &host.data,
        &proxy_state,
        &host.kubelet,
        &host.kubelet_state,
        &host.pod_logs,
        &host.cni_cache,
    ];
    for directory in directories.into_iter().filter(|directory| directory.exists()) {
        step(&format!("Deleting {}", directory.display()), clear_directory(host, directory));
    }
    if owns_encryption_keys {
        let keys = host.pki.join(ENCRYPTION_FILE);
        step(
            &format!("Deleting {}", keys.display()),
            keep_keys_with_replaced_stores(host).and_then(|()| remove(&keys)),
        );
    }
    for file in files(host).into_iter().filter(|file| file.exists()) {
        step(&format!("Deleting {}", file.display()), remove(&file));
    }
    // The directory of static Pods belongs to the package, and stays.
    for directory in [host.pki.as_path(), &host.configuration].into_iter().chain(host.data.parent()) {
        if fs::remove_dir(directory).is_ok() {
            step(&format!("Deleting the empty {}", directory.display()), Ok(()));
        }
    }
}

/// A store that a restore put aside does not carry its encryption keys, nor does an upgrade's backup in clear.
fn keep_keys_with_replaced_stores(host: &Host) -> anyhow::Result<()> {
    let Ok(keys) = fs::read(host.pki.join(ENCRYPTION_FILE)) else { return Ok(()) };
    let stores =
        kept(host).into_iter().filter(|(path, description)| *description == REPLACED_STORE && path.is_dir());
    let upgrades = backup::upgrade_directory(host);
    let lacks_keys = entries(&upgrades).iter().any(|path| is_unencrypted_backup(path));
    let directories = stores.map(|(path, _)| path).chain(lacks_keys.then_some(upgrades));
    let mut missing = directories.map(|path| path.join(ENCRYPTION_FILE)).filter(|path| !path.exists());
    missing.try_for_each(|path| crate::os::files::write(&path, &keys, 0o600))
}

fn is_unencrypted_backup(path: &Path) -> bool {
    let mut magic = [0; 7];
    fs::File::open(path).and_then(|mut file| file.read_exact(&mut magic)).is_ok() && magic == *b"CORTNSN"
}

/// Whether a reset deletes an entry of one of the directories that it clears.
fn is_own(host: &Host, path: &Path) -> bool {
    match path.parent() {
        Some(parent) if parent == host.data => is_of_store(path),
        Some(parent) if parent == host.kubelet => is_of_kubelet(path),
        _ => true,
    }
}

fn clear_directory(host: &Host, directory: &Path) -> anyhow::Result<()> {
    unmount_below(directory)?;
    entries(directory).iter().filter(|path| is_own(host, path)).try_for_each(|path| remove(path))?;
    // An operator's mount point, or link to another disk, stays in place.
    let _ = fs::remove_dir(directory);
    Ok(())
}

fn files(host: &Host) -> Vec<PathBuf> {
    let pairs =
        ["ca", "apiserver", "apiserver-kubelet-client", STORE_CLIENT, "front-proxy-ca", "front-proxy-client"];
    let pair = |name| ["crt", "key"].map(|suffix| host.pki.join(format!("{name}.{suffix}")));
    let mut files: Vec<_> = pairs.into_iter().flat_map(pair).collect();
    files.extend(["sa.key", "sa.pub"].map(|name| host.pki.join(name)));
    files.extend(CONTROL_PLANE_KUBECONFIGS.iter().chain(&NODE_KUBECONFIGS).map(|name| host.kubeconfig(name)));
    files.extend(installation::FILES.map(|name| host.configuration.join(name)));
    files.push(host.kubeconfig(crate::layout::WORKER_DNS_KUBECONFIG));
    files.push(host.configuration.join(backup::GENERATION_FILE));
    // The kubelet writes the first for graceful node shutdown; earlier releases wrote the second.
    files.extend(
        ["zz", "99"].map(|order| host.units.with_file_name(format!("logind.conf.d/{order}-kubelet.conf"))),
    );
    files.push(host.cni_configuration.join(OWN_CNI_CONFIGURATION));
    let policy = host.configuration.join(AUDIT_POLICY_FILE);
    // An edited policy is the operator's work.
    if fs::read_to_string(&policy).is_ok_and(|text| text == crate::cluster::features::DEFAULT_AUDIT_POLICY) {
        files.push(policy);
    }
    files
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;
    use crate::os::files::write;

    #[test]
    fn no_encryption_key_is_lost_that_kept_data_may_need() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let (keys, replaced) = (host.pki.join(ENCRYPTION_FILE), host.data.with_extension("before-1"));
        write(&keys, "keys", 0o600).unwrap();
        fs::create_dir_all(&replaced).unwrap();
        clear(&host, false, &mut |step, outcome| outcome.expect(step));
        assert!(keys.exists(), "the operator's own file stays");
        clear(&host, true, &mut |step, outcome| outcome.expect(step));
        assert!(!keys.exists() && replaced.join(ENCRYPTION_FILE).exists());
    }

    #[test]
    fn a_replaced_store_inside_a_mount_point_stays() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let replaced = host.data.join("before-20260101T000000Z");
        for file in [replaced.join("state/db"), host.data.join("state/db"), host.pki.join(ENCRYPTION_FILE)] {
            write(&file, "x", 0o600).unwrap();
        }
        clear(&host, true, &mut |step, outcome| outcome.expect(step));
        assert!(replaced.join("state/db").exists() && replaced.join(ENCRYPTION_FILE).exists());
        assert!(!host.data.join("state").exists() && kept(&host).contains(&(replaced, REPLACED_STORE)));
    }

    #[test]
    fn the_passphrase_stays_on_a_host_without_backups() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let passphrase = backup::passphrase_file(&host);
        write(&passphrase, "correct horse", 0o600).unwrap();
        clear(&host, true, &mut |step, outcome| outcome.expect(step));
        assert!(kept(&host).contains(&(passphrase, "a passphrase of backups")));
    }

    /// The `systemd` suite repeats this with the volume mounted.
    #[test]
    fn backups_and_volumes_stay_and_a_linked_directory_is_emptied() {
        let root = tempfile::tempdir().unwrap();
        let at = |path: &str| root.path().join(path);
        let data = ["corten/backups/a.backup", "corten/local-path/pvc/rows", "corten/store.before-1/db"];
        for file in data.iter().chain(&["corten/store/state/db", "other-disk/pods/volume/covered"]) {
            write(&at(file), "x", 0o600).unwrap();
        }
        let host = fixtures::host(root.path());
        std::os::unix::fs::symlink(at("other-disk"), &host.kubelet).unwrap();
        fixtures::control_plane(&host);

        clear(&host, true, &mut |step, outcome| outcome.expect(step));
        assert!(data.iter().all(|file| at(file).exists()));
        assert!(!host.data.exists() && !host.configuration.exists() && entries(&at("other-disk")).is_empty());
        let kept = kept(&host);
        assert!(kept.contains(&(at("corten/backups"), "backups")), "{kept:?}");
        assert!(kept.contains(&(at("corten/local-path"), "PersistentVolumes")), "{kept:?}");
    }

    #[test]
    fn what_an_operator_put_beside_the_store_or_the_pods_stays() {
        let root = tempfile::tempdir().unwrap();
        let host = fixtures::host(root.path());
        let own = [
            host.data.join("raft/1.log"),
            host.data.join("lock"),
            host.kubelet.join("pods/a/etc-hosts"),
            host.kubelet.join("checkpoint.json"),
        ];
        let others = [&host.data, &host.kubelet]
            .map(|dir| ["backups/a", "db/rows", "a.backup", "dump.db"].map(|name| dir.join(name)));
        own.iter().chain(others.as_flattened()).for_each(|file| write(file, "x", 0o600).unwrap());
        write(&backup::upgrade_directory(&host).join("a.backup"), "CORTNSN1", 0o600).unwrap();
        write(&host.pki.join(ENCRYPTION_FILE), "keys", 0o600).unwrap();
        clear(&host, true, &mut |step, outcome| outcome.expect(step));
        assert!(
            own.iter().all(|file| !file.exists()) && others.as_flattened().iter().all(|file| file.exists())
        );
        assert!(kept(&host).contains(&(host.data.join("backups"), "backups")));
        assert!(backup::upgrade_directory(&host).join(ENCRYPTION_FILE).exists());
    }
}
