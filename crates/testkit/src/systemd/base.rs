//! The file system that all hosts boot from: made once, kept outside of the
//! repository, made anew where it is missing.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;

use crate::programs::{run, run_tool_script};

const FOLDER: &str = "/var/cache/corten";
/// Part of the name: other packages are another base.
const REVISION: u32 = 4;
const PACKAGES: &str = "systemd,systemd-sysv,dbus,containerd,runc,containernetworking-plugins,nftables,conntrack,\
                        iproute2,iptables,util-linux,procps,kmod,busybox-static,openssl,ca-certificates,\
                        openssh-server,sudo";

/// The base's folder.
pub(super) fn ensure() -> anyhow::Result<PathBuf> {
    fs::create_dir_all(FOLDER).with_context(|| format!("create {FOLDER}"))?;
    let lock = File::create(format!("{FOLDER}/lock")).context("open the lock of the base")?;
    lock.lock().context("wait for whoever makes the base")?;
    let suite = suite()?;
    let folder = PathBuf::from(format!("{FOLDER}/systemd-{suite}-{REVISION}"));
    if folder.exists() {
        return Ok(folder);
    }
    eprintln!("making the hosts' base in {} (once; some minutes)", folder.display());
    let unfinished = folder.with_extension("unfinished");
    if unfinished.exists() {
        fs::remove_dir_all(&unfinished).context("remove a base that was not finished")?;
    }
    let mut debootstrap = Command::new("debootstrap");
    debootstrap.args(["--variant=minbase", &format!("--include={PACKAGES}")]);
    debootstrap.arg(format!("--keyring={}", run_tool_script("--debian-keyring")?));
    run(debootstrap.arg(suite).arg(&unfinished).arg(run_tool_script("--debian-mirror")?))?;
    fs::rename(&unfinished, &folder).context("put the base in its place")?;
    Ok(folder)
}

/// Debian 12, unless programs that are built on this machine need a newer C library.
fn suite() -> anyhow::Result<&'static str> {
    let version = run(Command::new("getconf").arg("GNU_LIBC_VERSION"))?;
    let minor = version.trim().split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let minor = minor.with_context(|| format!("read the version {version:?}"))?;
    Ok(if minor <= 36 { "bookworm" } else { "trixie" })
}
