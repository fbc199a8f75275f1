//! Entry point of `kubeadm`, for its own executable and for the multi-call one.

#![expect(clippy::print_stdout, reason = "its output is what people run it for")]

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::cli;

/// Create, join, upgrade and back up Corten clusters.
#[derive(Parser)]
#[command(name = "kubeadm", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install, change or upgrade all hosts of a cluster over SSH, from one file.
    Apply(cli::apply::Flags),
    /// Print the cluster file of an existing cluster.
    Export(cli::apply::ExportFlags),
    /// Create a cluster with this host as its first control plane and node.
    Init(Box<cli::init::Flags>),
    /// Join this host to a cluster, as a worker or a control plane.
    Join(cli::join::Flags),
    /// Remove the cluster from this host; backups and PersistentVolumes stay.
    Reset(cli::reset::Flags),
    /// Change this host's address, its API server, certificate SANs, daemon flags or the cluster's features.
    Reconfigure(cli::reconfigure::Flags),
    /// Follows this host's address and replaces invalid certificates; run by kubeadm-monitor.service.
    #[command(hide = true)]
    Monitor(cli::monitor::Flags),
    /// Manage bootstrap tokens.
    #[command(subcommand)]
    Token(cli::token::Command),
    /// Manage the Raft members of the store, one per control plane.
    #[command(subcommand)]
    Members(cli::members::Command),
    /// Back up the running cluster, set its backup schedule, or list and verify backups.
    Backup(Box<cli::backup::Flags>),
    /// Restore a backup on a control plane or a new host, and missing volumes.
    Restore(cli::backup::RestoreFlags),
    /// Copy the objects of a kubeadm or k3s cluster into this one.
    Migrate(cli::migrate::Flags),
    /// Upgrade this host to a new release.
    #[command(subcommand)]
    Upgrade(cli::upgrade::Command),
    /// Inspect and renew this host's certificates.
    #[command(subcommand)]
    Certs(cli::certs::Command),
    /// Run a development cluster on this machine.
    #[command(subcommand)]
    Dev(cli::dev::Command),
    /// Create kubeconfigs for users.
    #[command(subcommand)]
    Kubeconfig(cli::kubeconfig::Command),
    /// Print the Kubernetes version that this release implements.
    Version {
        /// Output format.
        #[arg(short, long, default_value = "short", value_parser = ["short", "json"])]
        output: String,
    },
    /// Print shell completion code.
    Completion {
        /// Shell to generate code for.
        shell: clap_complete::Shell,
    },
}

fn run() -> anyhow::Result<ExitCode> {
    let command = cli::examples::add(Cli::command(), "kubeadm");
    let arguments = cli::config::arguments(&command)?;
    let cli = Cli::from_arg_matches(&cli::config::document(command).get_matches_from(arguments))?;
    daemon::tls::install_crypto();
    let outcome = match cli.command {
        Command::Apply(flags) => return cli::apply::run(&flags),
        Command::Export(flags) => cli::apply::export(flags),
        Command::Init(flags) => cli::init::run(*flags),
        Command::Join(flags) => cli::join::run(flags),
        Command::Reset(flags) => cli::reset::run(flags),
        Command::Reconfigure(flags) => cli::reconfigure::run(flags),
        Command::Monitor(flags) => cli::monitor::run(flags),
        Command::Completion { shell } => {
            let mut code = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "kubeadm", &mut code);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &code)?)
        }
        Command::Kubeconfig(command) => cli::kubeconfig::run(command),
        Command::Version { output } => {
            let json = serde_json::json!({"clientVersion": {"gitVersion": daemon::metrics::GIT_VERSION}})
                .to_string();
            println!("{}", if output == "json" { &json } else { daemon::metrics::GIT_VERSION });
            Ok(())
        }
        Command::Token(command) => cli::token::run(command),
        Command::Members(command) => cli::members::run(command),
        Command::Backup(flags) => cli::backup::run(*flags),
        Command::Restore(flags) => cli::backup::restore(flags),
        Command::Migrate(flags) => cli::migrate::run(flags),
        Command::Upgrade(command) => cli::upgrade::run(command),
        Command::Certs(command) => cli::certs::run(command),
        Command::Dev(command) => cli::dev::run(command),
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Runs the command that the process's arguments name.
#[expect(clippy::print_stderr, reason = "the edge prints the error once")]
pub fn main() -> ExitCode {
    match run() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
