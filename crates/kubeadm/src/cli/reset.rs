//! `kubeadm reset`.

use std::io::BufRead as _;

use anyhow::bail;
use clap::Args;

use super::{HostFlags, block_on, say};
use crate::commands::{members, reset};

#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    host: HostFlags,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    force: bool,
}

pub(crate) fn run(flags: Flags) -> anyhow::Result<()> {
    if !nix::unistd::Uid::effective().is_root() {
        bail!("kubeadm reset must run as root");
    }
    if !flags.force {
        println!(
            "[reset] WARNING: this deletes this host's pods, certificates and keys and, on a control plane, its copy of all API objects."
        );
        println!("[reset] Backups and PersistentVolumes are kept.");
        println!("[reset] Are you sure you want to proceed? [y/N]:");
        let mut answer = String::new();
        std::io::stdin().lock().read_line(&mut answer)?;
        if !matches!(answer.trim(), "y" | "Y" | "yes") {
            bail!("aborted reset operation");
        }
    }
    let host = flags.host.host()?;
    let name = crate::host::node::installed_name(&host).unwrap_or_else(|_| "NAME".to_owned());
    let mut is_duplicate = crate::host::node::is_duplicate(&host);
    match block_on(members::leave(&host)) {
        Ok(true) => say("[reset] This host's member was removed from the store"),
        Ok(false) => {}
        Err(error) if error.is::<members::AnotherHost>() => is_duplicate = true,
        Err(error) => {
            say(&format!("[reset] WARNING: this host's member of the store was not removed: {error:#}"));
            say("[reset] If the cluster has other control planes, run there: kubeadm members remove NAME");
        }
    }
    let troubles = reset::reset(&host, &say);
    if !troubles.is_empty() {
        bail!("not everything could be removed:\n\t{}", troubles.join("\n\t"));
    }
    println!(
        "\nThe cluster was removed from this host. Kept, for you to delete when you no longer need them:"
    );
    for (path, description) in reset::kept(&host) {
        println!("  {description}: {}", path.display());
    }
    println!("  images in containerd, and kubeconfig files in home directories");
    if is_duplicate {
        println!("\nThis host was a clone. Keep the Node {name}, which belongs to the original.");
    } else {
        println!("\nIf the cluster has other hosts: kubectl delete node {name}");
    }
    Ok(())
}
