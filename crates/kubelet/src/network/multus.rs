//! Multus, which delegates to another network's configuration and plugins.

use std::path::PathBuf;
use std::{fs, io};

use parking_lot::Mutex;

use super::configuration::NetworkList;

/// Keeps concurrent Pod starts from writing the same file.
static COPYING: Mutex<()> = Mutex::new(());

/// Whether the thin or the thick plugin is first in a configuration.
pub(super) fn is_multus(network: &NetworkList) -> bool {
    network.plugins.first().is_some_and(|main| main["type"] == "multus" || main["type"] == "multus-shim")
}

/// Copies the plugins that only later directories have into the first, `/opt/cni/bin`. The thick
/// plugin looks there alone, and from inside its container, where a symbolic link leads nowhere.
pub(super) fn gather_plugins(directories: &[PathBuf]) -> io::Result<()> {
    let Some((first, others)) = directories.split_first() else { return Ok(()) };
    let _exclusive = COPYING.lock();
    for entry in others.iter().filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten() {
        let (target, temporary) = (first.join(entry.file_name()), first.join(".corten-copy"));
        if entry.path().is_file() && !target.exists() {
            fs::copy(entry.path(), &temporary)?;
            fs::File::open(&temporary)?.sync_all()?;
            fs::rename(temporary, &target)?;
            tracing::info!(plugin = %target.display(), "copied a CNI plugin for Multus");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_plugins_are_copied() {
        let dir = tempfile::tempdir().expect("temp dir");
        let [opt, absent, lib] = ["opt", "absent", "lib"].map(|name| dir.path().join(name));
        for (directory, name) in [(&opt, "portmap"), (&lib, "portmap"), (&lib, "bridge")] {
            fs::create_dir_all(directory).expect("mkdir");
            fs::write(directory.join(name), directory.display().to_string()).expect("write");
        }
        gather_plugins(&[opt.clone(), absent, lib.clone()]).expect("copied");
        let origin = |name: &str| PathBuf::from(fs::read_to_string(opt.join(name)).expect("read"));
        assert_eq!([origin("portmap"), origin("bridge")], [opt.clone(), lib]);
        assert!(!opt.join("bridge").is_symlink());
    }
}
