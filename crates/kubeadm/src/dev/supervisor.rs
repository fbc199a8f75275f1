//! The background process of a development cluster: restarts daemons that exit, and relays DNS.
//!
//! `up` and `down` stop it first, so the process table always has one writer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use daemon::Shutdown;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use serde::{Deserialize, Serialize};

use super::launch::Launch;
use super::process::Processes;
use super::settings::{self, Options};
use super::{dns_relay, sibling};

const NAME: &str = "supervisor";
const CONFIG_FILE: &str = "supervised.json";
const TICK: Duration = Duration::from_secs(1);
/// A daemon is restarted at most once in this many ticks.
const RESTART_TICKS: u64 = 5;

#[derive(Default, Serialize, Deserialize)]
struct Config {
    daemons: BTreeMap<String, Launch>,
    restart: bool,
    relay_dns: bool,
}

/// The process table that holds the supervisor.
pub(super) fn table(state: &Path) -> anyhow::Result<Processes> {
    Processes::open_file(state.join("supervisor.json"))
}

/// Starts the supervisor for these daemons and those of earlier calls, if the options need one.
pub(super) fn start(state: &Path, daemons: Vec<Launch>, options: Options) -> anyhow::Result<()> {
    if !options.restart && !options.outside_access {
        return Ok(());
    }
    let file = state.join(CONFIG_FILE);
    let mut config =
        Config { restart: options.restart, relay_dns: options.outside_access, ..settings::read(&file)? };
    config.daemons.extend(daemons.into_iter().map(|launch| (launch.name.clone(), launch)));
    settings::write(&file, &config)?;
    let (program, directory) = (sibling("kubeadm")?.display().to_string(), state.display().to_string());
    let command = vec![program, "dev".to_owned(), "supervise".to_owned(), directory];
    table(state)?.start(&Launch { name: NAME.to_owned(), command, ..Launch::default() })
}

pub(super) fn stop(state: &Path) -> anyhow::Result<()> {
    table(state)?.stop(NAME)
}

/// Supervises the cluster in a directory until SIGTERM, or until the directory is removed.
///
/// # Errors
/// The cluster's state cannot be read.
pub async fn supervise(state: &Path, say: &dyn Fn(&str)) -> anyhow::Result<()> {
    let shutdown = Shutdown::on_signals().context("cannot install signal handlers")?;
    let config: Config = settings::read(&state.join(CONFIG_FILE))?;
    let namespaces: BTreeSet<&str> =
        config.daemons.values().filter_map(|one| one.namespace.as_deref()).collect();
    for namespace in namespaces.into_iter().filter(|_| config.relay_dns) {
        if let Err(error) = dns_relay::start(namespace) {
            say(&format!("cannot relay DNS in {namespace}: {error:#}"));
        }
    }
    let mut restarted = BTreeMap::new();
    for tick in 0.. {
        if tokio::time::timeout(TICK, shutdown.begun()).await.is_ok() || !state.join(CONFIG_FILE).exists() {
            break;
        }
        while waitpid(None, Some(WaitPidFlag::WNOHANG)).is_ok_and(|status| status != WaitStatus::StillAlive) {
        }
        let mut processes = Processes::open(state)?;
        for (name, launch) in config.daemons.iter().filter(|_| config.restart) {
            if processes.is_running(name)
                || restarted.get(name).is_some_and(|last| tick < last + RESTART_TICKS)
            {
                continue;
            }
            restarted.insert(name, tick);
            match processes.start(launch) {
                Ok(()) => say(&format!("restarted {name}")),
                Err(error) => say(&format!("cannot restart {name}: {error:#}")),
            }
        }
    }
    Ok(())
}
