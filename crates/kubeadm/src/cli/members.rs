//! `kubeadm members`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use kubeadm::commands::{members, token};

use super::{HostFlags, block_on, say};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the members and show the leader.
    List(Admin),
    /// Remove the member of a lost host.
    Remove(Remove),
    /// Recover from lost quorum by making this host the only member.
    Recover(HostFlags),
}

#[derive(Args)]
pub(crate) struct Admin {
    /// Administrator's kubeconfig file.
    #[arg(long, env = "KUBECONFIG", default_value = "/etc/kubernetes/admin.conf", value_name = "FILE")]
    kubeconfig: PathBuf,
}

#[derive(Args)]
pub(crate) struct Remove {
    #[command(flatten)]
    admin: Admin,
    /// Member ID or name.
    member: String,
}

pub(crate) fn run(command: Command) -> anyhow::Result<()> {
    match command {
        Command::List(admin) => {
            println!("{}", block_on(async { members::list(&token::client(&admin.kubeconfig)?).await })?);
        }
        Command::Remove(flags) => {
            let client = || token::client(&flags.admin.kubeconfig);
            println!("{}", block_on(async { members::remove(&client()?, &flags.member).await })?);
        }
        Command::Recover(flags) => block_on(members::recover(&flags.host()?, &say))?,
    }
    Ok(())
}
