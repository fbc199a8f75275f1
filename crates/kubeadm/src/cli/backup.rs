//! `kubeadm backup` and `kubeadm restore`.

use std::path::PathBuf;

use clap::Args;
use daemon::{Clock as _, SystemClock};
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use kubeadm::commands::backup::{self, Moment, Passphrase, RestoreOptions};

use super::confirm::ForceFlag;
use super::{HostFlags, NodeFlags, block_on, say};

#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    host: HostFlags,
    /// Output file. Defaults to a timestamped name in --dir.
    file: Option<PathBuf>,
    /// Backup directory.
    #[arg(long, default_value = "/var/lib/corten/backups", value_name = "DIR", conflicts_with = "file")]
    dir: PathBuf,
    /// Number of backups to keep in --dir; older ones are deleted.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "file")]
    keep: Option<u32>,
    /// Install a systemd timer with this calendar expression, such as daily or "Mon 03:00".
    #[arg(long, value_name = "WHEN", requires = "keep")]
    schedule: Option<String>,
    /// Encrypt the backup with the passphrase in this file, and include the PKI and the settings that
    /// rebuild a lost control plane.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Administrator's kubeconfig file.
    #[arg(long, env = "KUBECONFIG", default_value = "/etc/kubernetes/admin.conf", value_name = "FILE")]
    kubeconfig: PathBuf,
}

#[derive(Args)]
#[command(mut_arg("node_name", |name| name.help("On a new host: the Node's name; by default the lost host's")))]
pub(crate) struct RestoreFlags {
    #[command(flatten)]
    host: HostFlags,
    /// Backup file.
    file: PathBuf,
    /// Restore the state as of this revision (the resource version of objects) of the backup's history.
    #[arg(long, value_name = "REVISION", conflicts_with = "time")]
    revision: Option<u64>,
    /// Restore the state as of this time of the backup's history, such as 2026-01-31T14:05:00Z.
    #[arg(long, value_name = "TIME")]
    time: Option<Timestamp>,
    /// File with the passphrase of an encrypted backup.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// On a new host: the API server's address; by default the lost host's, if this host has it.
    #[arg(long, value_name = "ADDRESS")]
    apiserver_advertise_address: Option<std::net::IpAddr>,
    #[command(flatten)]
    node: NodeFlags,
    #[command(flatten)]
    force: ForceFlag,
}

pub(crate) fn run(flags: Flags) -> anyhow::Result<()> {
    let (host, passphrase_file) = (flags.host.host()?, flags.passphrase_file.as_deref());
    let keep = flags.keep.map(|keep| keep as usize);
    if let (Some(every), Some(keep)) = (&flags.schedule, keep) {
        backup::start_schedule_with(&host, &std::path::absolute(&flags.dir)?, every, keep, passphrase_file)?;
        println!(
            "Backups are taken {every} into {} from now on; the newest {keep} are kept.",
            flags.dir.display()
        );
        if passphrase_file.is_none() {
            eprintln!("warning: without --passphrase-file they are unencrypted and lack the CA key");
        }
        return Ok(());
    }
    let passphrase = passphrase_file.map(Passphrase::read).transpose()?;
    let path = flags.file.unwrap_or_else(|| flags.dir.join(backup::file_name(SystemClock.now())));
    let style = ProgressStyle::with_template("{bar:30} {bytes}/{total_bytes} {bytes_per_sec}");
    let bar = ProgressBar::no_length().with_style(style?);
    let size = block_on(async {
        let session = client::Session::from_file(&flags.kubeconfig)?;
        let progress = |done, total| {
            bar.set_length(total);
            bar.set_position(done);
        };
        let warn = |text: &str| eprintln!("warning: {text}");
        backup::take_with_keys(&host, &session, &path, passphrase.as_ref(), &progress, &warn).await
    });
    bar.finish_and_clear();
    println!("{} ({} bytes)", path.display(), size?);
    if let Some(keep) = keep {
        backup::rotate(&flags.dir, keep)?.iter().for_each(|old| println!("removed {}", old.display()));
    }
    Ok(())
}

pub(crate) fn restore(flags: RestoreFlags) -> anyhow::Result<()> {
    let options = RestoreOptions {
        moment: Moment { revision: flags.revision, time: flags.time },
        passphrase: flags.passphrase_file.as_deref().map(Passphrase::read).transpose()?,
        address: flags.apiserver_advertise_address,
        images: flags.node.images()?,
        node_name: flags.node.node_name,
        ignored: flags.node.ignore_preflight_errors,
    };
    let host = flags.host.host()?;
    let confirm = |question: &kubeadm::commands::members::Question| flags.force.confirm(question);
    block_on(backup::restore_confirmed(&host, &flags.file, &options, SystemClock.now(), &confirm, &say))
}
