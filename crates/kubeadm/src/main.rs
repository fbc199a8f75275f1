//! `kubeadm`.

#![expect(clippy::print_stdout, reason = "its output is what people run it for")]

mod cli;

use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand};

/// Makes, joins and looks after clusters.
#[derive(Parser)]
#[command(name = "kubeadm", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Makes this host the control plane, and first node, of a new cluster.
    Init(Box<cli::init::Flags>),
    /// Makes this host a node of a cluster.
    Join(cli::join::Flags),
    /// Removes the cluster from this host; backups and PersistentVolumes stay.
    Reset(cli::reset::Flags),
    /// Changes this host's address, its API server, certificate SANs or the cluster's features.
    Reconfigure(cli::reconfigure::Flags),
    /// Follows this host's address and replaces invalid certificates; run by kubeadm-monitor.service.
    #[command(hide = true)]
    Monitor,
    /// Bootstrap tokens, with which nodes join.
    #[command(subcommand)]
    Token(cli::token::Command),
    /// The members of the store: one with each API server.
    #[command(subcommand)]
    Members(cli::members::Command),
    /// Backs up the running cluster; with a passphrase, its PKI too.
    Backup(cli::backup::Flags),
    /// Restores a backup, on a control plane or on a new host.
    Restore(cli::backup::RestoreFlags),
    /// Brings this host to another release.
    #[command(subcommand)]
    Upgrade(cli::upgrade::Command),
    /// This host's certificates.
    #[command(subcommand)]
    Certs(cli::certs::Command),
    /// A whole cluster on this machine, in network namespaces made for it.
    #[command(subcommand)]
    Dev(cli::dev::Command),
    /// Prints shell completion code.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
}

fn run(cli: Cli) -> anyhow::Result<()> {
    daemon::tls::install_crypto();
    match cli.command {
        Command::Init(flags) => cli::init::run(*flags),
        Command::Join(flags) => cli::join::run(flags),
        Command::Reset(flags) => cli::reset::run(flags),
        Command::Reconfigure(flags) => cli::reconfigure::run(flags),
        Command::Monitor => cli::block_on(async {
            kubeadm::monitor::run(&cli::HostFlags::default().host()?, &daemon::SystemClock, &cli::say).await;
            Ok(())
        }),
        Command::Completion { shell } => {
            let mut code = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "kubeadm", &mut code);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &code)?)
        }
        Command::Token(command) => cli::token::run(command),
        Command::Members(command) => cli::members::run(command),
        Command::Backup(flags) => cli::backup::run(flags),
        Command::Restore(flags) => cli::backup::restore(flags),
        Command::Upgrade(command) => cli::upgrade::run(command),
        Command::Certs(command) => cli::certs::run(command),
        Command::Dev(command) => cli::dev::run(command),
    }
}

#[expect(clippy::print_stderr, reason = "the edge prints the error once")]
fn main() -> ExitCode {
    match run(Cli::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
