//! `delete`: asks for deletions, then waits until the objects are gone.

use std::time::Duration;

use clap::Args;
use client::DeleteOptions;

use super::Verb;
use crate::changes::DryRun;
use crate::clock::parse_duration;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers;
use crate::raw;
use crate::resource_builder::{self, Selection, Selectors};
use crate::resource_info::Info;

#[derive(Args)]
pub(crate) struct Delete {
    /// TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    selectors: Selectors,
    /// Select every object of the given types
    #[arg(long)]
    all: bool,
    /// Use all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Wait until the objects are gone
    #[arg(long, default_value_t = true)]
    wait: bool,
    /// Time to wait; 0 for no limit
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    timeout: String,
    /// Remove the object immediately, without graceful termination
    #[arg(long)]
    force: bool,
    /// Same as --grace-period=1
    #[arg(long)]
    now: bool,
    /// Time for graceful termination when deleting; -1 uses the object's own
    #[arg(long, default_value_t = -1, value_name = "SECONDS")]
    grace_period: i64,
    /// Deletion of dependents: background, foreground or orphan
    #[arg(long, default_value = "background", num_args = 0..=1, require_equals = true,
          default_missing_value = "background", value_name = "POLICY")]
    cascade: String,
    /// Succeed if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Persist nothing: client only prints, server also runs admission and validation
    #[arg(long, default_value = "none", num_args = 0..=1, require_equals = true, default_missing_value = "unchanged", value_name = "MODE")]
    dry_run: String,
    /// Output format: name
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
    /// Ask for confirmation
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Send the request to this API path and print the response
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
}

impl Verb for Delete {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if let Some(path) = &self.raw {
            return raw::send(kube, http::Method::DELETE, path, &self.files).await;
        }
        let options = self.options()?;
        let dry_run = DryRun::parse(&self.dry_run)?;
        let selection = Selection {
            all: self.all,
            all_namespaces: self.all_namespaces,
            ..Selection::new(&self.words, &self.files).select(&self.selectors)
        };
        selection.reject_all_with_selector()?;
        if self.all && selection.has_names() {
            return Err(Error::message("name cannot be provided when a selector is specified"));
        }
        let infos = resource_builder::resolve(kube, &selection).await?;
        let lenient = self.ignore_not_found || self.all || !self.selectors.selector.is_empty();
        if self.force && options.grace_period_seconds == Some(0) {
            eprintln!(
                "Warning: Immediate deletion does not wait for confirmation that the running resource has been \
                 terminated. The resource may continue to run on the cluster indefinitely."
            );
        }
        let (mut errors, mut waiting) = (Vec::new(), Vec::new());
        if infos.is_empty() {
            return printers::line("No resources found");
        }
        if self.interactive && !confirmed(&infos)? {
            return Ok(());
        }
        if kube.explicit_namespace().is_some() && infos.iter().any(|info| !info.resource.namespaced) {
            eprintln!("Warning: deleting cluster-scoped resources, not scoped to the provided namespace");
        }
        for info in infos {
            if dry_run == DryRun::Client {
                // What is not there cannot be deleted.
                match kube.get(info.target()).await {
                    Ok(_) => self.report(&info)?,
                    Err(error) if error.is_not_found() && lenient => {}
                    Err(error) => errors.push(info.add_source("deleting", error)),
                }
                continue;
            }
            match kube.delete(info.target(), &options).await {
                Ok(object) => {
                    self.report(&info)?;
                    let uid = if object.kind() == "Status" {
                        object.text(&["details", "uid"])
                    } else {
                        object.uid()
                    };
                    waiting.push((info, uid.to_owned()));
                }
                Err(error) if error.is_not_found() && lenient => {}
                Err(error) => errors.push(info.add_source("deleting", error)),
            }
        }
        if self.wait && options.dry_run.is_empty() {
            let limit = parse_duration(&self.timeout)?;
            let gone = async {
                for (info, uid) in &waiting {
                    until_gone(kube, info, uid).await?;
                }
                Ok::<(), Error>(())
            };
            errors.extend(crate::clock::within(limit, gone).await.err());
        }
        Error::aggregate(errors)
    }
}

/// Asks whether to go on.
fn confirmed(infos: &[Info]) -> Result<bool, Error> {
    printers::line(format!("You are about to delete the following {} resource(s):", infos.len()))?;
    for info in infos {
        printers::line(info.label())?;
    }
    if ask_to_continue()? {
        return Ok(true);
    }
    printers::line("deletion is cancelled")?;
    Ok(false)
}

pub(super) fn ask_to_continue() -> Result<bool, Error> {
    printers::write("Do you want to continue? (y/N): ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().eq_ignore_ascii_case("y"))
}

/// The propagation policy that `--cascade` means.
pub(super) fn propagation(cascade: &str) -> Result<&'static str, Error> {
    match cascade {
        "background" | "true" => Ok("Background"),
        "foreground" => Ok("Foreground"),
        "orphan" | "false" => Ok("Orphan"),
        other => Err(Error::message(format!(
            "invalid cascade value ({other}). Must be \"background\", \"foreground\", or \"orphan\""
        ))),
    }
}

impl Delete {
    fn options(&self) -> Result<DeleteOptions, Error> {
        let policy = propagation(&self.cascade)?;
        if !["", "name"].contains(&self.output.as_str()) {
            return Err(Error::message(format!(
                "unexpected -o output mode: {}. We only support '-o name'",
                self.output
            )));
        }
        if self.force && self.grace_period > 0 {
            return Err(Error::message(
                "--force and --grace-period greater than 0 cannot be specified together",
            ));
        }
        parse_duration(&self.timeout)?;
        let grace = match (self.force, self.now, self.grace_period) {
            (true, _, -1) => Some(0),
            (false, true, -1) => Some(1),
            (_, true, _) => {
                return Err(Error::message("--now and --grace-period cannot be specified together"));
            }
            (false, false, 0) => Some(1),
            (_, _, seconds) => u32::try_from(seconds).ok().map(i64::from),
        };
        Ok(DeleteOptions {
            grace_period_seconds: grace,
            propagation_policy: Some(policy.to_owned()),
            dry_run: if DryRun::parse(&self.dry_run)? == DryRun::Server {
                vec!["All".into()]
            } else {
                Vec::new()
            },
            preconditions: None,
        })
    }

    fn report(&self, info: &Info) -> Result<(), Error> {
        if self.output == "name" {
            return printers::line(info.label());
        }
        let how = if self.force { "force deleted" } else { "deleted" };
        let suffix = DryRun::parse(&self.dry_run)?.suffix();
        printers::line(format!("{}{suffix}", deleted_message(info, how)))
    }
}

/// `pod "web" deleted from default namespace`.
pub(super) fn deleted_message(info: &Info, how: &str) -> String {
    let place =
        if info.resource.namespaced { format!(" from {} namespace", info.namespace) } else { String::new() };
    format!("{} {:?} {how}{place}", info.resource.label(), info.name)
}

/// Returns once the object, or the one of that uid, is not there.
pub(super) async fn until_gone(kube: &Kube, info: &Info, uid: &str) -> Result<(), Error> {
    let mut pause = Duration::from_millis(20);
    loop {
        let current = match kube.find(info.target()).await {
            // A role may allow delete without get.
            Err(error) if error.is(api::Reason::Forbidden) || error.is(api::Reason::MethodNotAllowed) => None,
            result => result?,
        };
        match current {
            None => return Ok(()),
            Some(object) if !uid.is_empty() && object.uid() != uid => return Ok(()),
            Some(_) => tokio::time::sleep(pause).await,
        }
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}
