//! `--config` and `--skip-phases`, which become other flags before the command line is parsed.

use std::ffi::OsString;

use clap::{Arg, Command};

const COMMANDS: [&str; 3] = ["init", "join", "reset"];

/// The arguments of this process, with upstream's flags and configuration file translated.
pub(crate) fn arguments(kubeadm: &Command) -> anyhow::Result<Vec<OsString>> {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    match arguments.get(1).and_then(|name| kubeadm.find_subcommand(name)) {
        Some(command) if COMMANDS.contains(&command.get_name()) => {
            upstream_config::translate(&format!("kubeadm {}", command.get_name()), command.clone(), arguments)
        }
        _ => Ok(arguments),
    }
}

/// Adds the two flags to the help pages.
pub(crate) fn document(kubeadm: Command) -> Command {
    let flags = [
        ("config", "FILE", "Configuration file (kubeadm.k8s.io/v1beta4). The command line takes precedence"),
        (
            "skip-phases",
            "PHASE",
            "Phases to skip: preflight; for init also addon/kube-proxy and addon/coredns",
        ),
    ]
    .map(|(name, value, help)| Arg::new(name).long(name).value_name(value).help(help));
    kubeadm.mut_subcommands(|command| {
        if COMMANDS.contains(&command.get_name()) { command.args(&flags) } else { command }
    })
}
