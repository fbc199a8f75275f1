//! `exec`: a command in a container, with this process's streams.

use clap::Args;
use wire::node::ExecStart;

use super::Verb;
use crate::clock::parse_duration;
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::remote;
use crate::resource_builder;
use crate::{pods, terminal};

/// The flags of everything that uses the streams of a container.
#[derive(Args, Clone)]
pub(super) struct Streams {
    /// Container to use instead of the Pod's default
    #[arg(short = 'c', long, value_name = "NAME")]
    pub(super) container: Option<String>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    pub(super) stdin: bool,
    /// Allocate a TTY
    #[arg(short = 't', long)]
    pub(super) tty: bool,
    /// Print only the container's output
    #[arg(short = 'q', long)]
    pub(super) quiet: bool,
    /// Time to wait for a running Pod
    #[arg(long, default_value = "1m0s", value_name = "DURATION")]
    pub(super) pod_running_timeout: String,
}

impl Streams {
    /// Whether to use the terminal: only with standard input, and if it is one.
    pub(super) fn is_raw(&self) -> bool {
        let wanted = self.stdin && self.tty;
        if wanted && !terminal::is_input() && !self.quiet {
            eprintln!("Unable to use a TTY - input is not a terminal or the right kind of file");
        }
        wanted && terminal::is_input()
    }
}

#[derive(Args)]
pub(crate) struct Exec {
    /// POD, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    streams: Streams,
    /// The command and its arguments
    #[arg(last = true)]
    command: Vec<String>,
}

impl Verb for Exec {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        let limit = parse_duration(&self.streams.pod_running_timeout)?;
        if self.words.len() > 1 {
            return Err(Error::message(
                "exec [POD] [COMMAND] is not supported anymore. Use exec [POD] -- [COMMAND] instead",
            ));
        }
        if self.command.is_empty() {
            return Err(Error::message("you must specify at least one command for the container"));
        }
        let pod = match (self.words.as_slice(), self.files.is_empty()) {
            ([word], true) => pods::of_word(kube, word, limit).await?,
            ([], false) => {
                let infos = resource_builder::from_files(kube, &self.files).await?;
                let [info] = infos.as_slice() else {
                    return Err(Error::message("cannot exec into multiple objects at a time"));
                };
                pods::of_object(kube, &kube.get(info.target()).await?, limit).await?
            }
            _ => return Err(Error::message("pod, type/name or --filename must be specified")),
        };
        let phase = pod.text(&["status", "phase"]);
        if phase == "Succeeded" || phase == "Failed" {
            return Err(Error::message(format!(
                "cannot exec into a container in a completed pod; current phase is {phase}"
            )));
        }
        let container = pods::container(&pod, self.streams.container.as_deref(), self.streams.quiet)?;
        let tty = self.streams.is_raw();
        let start = ExecStart {
            pod: Some(pods::reference(&pod, container)),
            command: self.command,
            stdin: self.streams.stdin,
            stdout: true,
            stderr: !tty,
            tty,
        };
        remote::run(kube, start, Vec::new()).await
    }
}
