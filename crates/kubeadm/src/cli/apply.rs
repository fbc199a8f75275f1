//! `kubeadm apply` and `kubeadm export`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use clap::Args;
use daemon::SystemClock;

use super::{block_on, say};
use crate::apply::{self, Operator, printable};

/// The exit code of a dry run that found differences.
const DRIFT: u8 = 2;

#[derive(Args)]
pub(crate) struct Flags {
    /// The cluster file.
    #[arg(long, short, value_name = "FILE")]
    filename: PathBuf,
    /// Only print the plan. Exits with 2 if the cluster differs from the file.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short, visible_alias = "force")]
    yes: bool,
}

#[derive(Args)]
pub(crate) struct ExportFlags {
    /// Destination of a control plane for ssh. The other hosts are reached at their InternalIP, as the same user.
    #[arg(value_name = "[USER@]HOST")]
    control_plane: String,
    /// Configuration file for ssh, instead of ~/.ssh/config.
    #[arg(long, value_name = "FILE")]
    ssh_config: Option<PathBuf>,
}

pub(crate) fn run(flags: &Flags) -> anyhow::Result<ExitCode> {
    let confirm = || {
        if flags.yes {
            return Ok(());
        }
        say("Apply this plan? [y/N]:");
        let mut answer = String::new();
        if std::io::stdin().read_line(&mut answer)? == 0 {
            bail!("the plan was not applied; to apply it without a prompt, add --yes");
        }
        ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "the plan was not applied");
        Ok(())
    };
    let operator = Operator {
        confirm: (!flags.dry_run).then_some(&confirm),
        clock: &SystemClock,
        say: &|line| say(&printable(line)),
    };
    let matches = block_on(apply::apply(&flags.filename, &operator));
    let matches = matches.map_err(|error| anyhow::anyhow!(printable(&format!("{error:#}"))))?;
    Ok(if matches { ExitCode::SUCCESS } else { DRIFT.into() })
}

pub(crate) fn export(flags: ExportFlags) -> anyhow::Result<()> {
    print!("{}", block_on(apply::export(&flags.control_plane, flags.ssh_config))?);
    Ok(())
}
