//! `debug`: ephemeral containers, Pod copies and Node debugging Pods.

mod custom;
mod generate;
mod profile;

use std::path::PathBuf;
use std::time::Duration;

use crate::connection::transport::WriteOptions;
use api::Object;
use api::text::name_part;
use clap::Args;
use client::{DeleteOptions, Patch};
use serde_json::{Value, json};

use self::generate::DebugPod;
use self::profile::Profile;
use super::exec::Streams;
use super::{Verb, attach};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_builder;
use crate::{pods, printers};

#[derive(Args)]
pub(crate) struct Debug {
    /// POD, or TYPE/NAME: a pod, or a node
    names: Vec<String>,
    #[command(flatten)]
    files: Files,
    /// The image of the new container
    #[arg(long, default_value = "")]
    image: String,
    /// Name of the debugging container, or of the container to change in a copy
    #[arg(short = 'c', long, default_value = "", value_name = "NAME")]
    container: String,
    /// Debug a copy of the Pod with this name
    #[arg(long, default_value = "", value_name = "NAME")]
    copy_to: String,
    /// Delete the Pod that was copied
    #[arg(long, requires = "copy_to")]
    replace: bool,
    /// Put the copy on the same Node
    #[arg(long, requires = "copy_to")]
    same_node: bool,
    /// Change an image in the copy; * selects all containers
    #[arg(long, value_delimiter = ',', requires = "copy_to", value_name = "CONTAINER=IMAGE")]
    set_image: Vec<String>,
    /// Share the PID namespace between the containers of the copy
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    share_processes: Option<bool>,
    /// Keep labels in the copy, so that Services select it
    #[arg(long)]
    keep_labels: bool,
    /// Keep the annotations in a copy
    #[arg(long)]
    keep_annotations: bool,
    /// Keep liveness probes in a copy
    #[arg(long)]
    keep_liveness: bool,
    /// Keep readiness probes in a copy
    #[arg(long)]
    keep_readiness: bool,
    /// Keep startup probes in a copy
    #[arg(long)]
    keep_startup: bool,
    /// Run the init containers in a copy
    #[arg(long, default_value_t = true)]
    keep_init_containers: bool,
    /// Join the PID namespace of this container
    #[arg(long, default_value = "", conflicts_with = "copy_to", value_name = "CONTAINER")]
    target: String,
    /// Environment variable to set
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE")]
    env: Vec<String>,
    /// Image pull policy: Always, IfNotPresent or Never
    #[arg(long, default_value = "", value_name = "POLICY")]
    image_pull_policy: String,
    /// Security profile: general, baseline, restricted, netadmin, sysadmin or legacy
    #[arg(long, value_enum, default_value = "general")]
    profile: Profile,
    /// Partial container spec, in JSON or YAML, to merge over the profile
    #[arg(long = "custom", value_name = "FILE")]
    custom_file: Option<PathBuf>,
    /// What that file says.
    #[arg(skip)]
    custom: Option<Value>,
    /// Use the arguments after -- as args instead of command
    #[arg(long)]
    arguments_only: bool,
    /// Attach to the container; the default with -i
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    attach: Option<bool>,
    /// Pass standard input to the container
    #[arg(short = 'i', long)]
    stdin: bool,
    /// Allocate a TTY
    #[arg(short = 't', long, requires = "stdin")]
    tty: bool,
    /// Print only the container's output
    #[arg(short = 'q', long)]
    quiet: bool,
    /// The command, or its arguments
    #[arg(last = true)]
    words: Vec<String>,
}

impl Verb for Debug {
    async fn run(mut self, kube: &Kube) -> Result<(), Error> {
        self.check()?;
        self.custom = self.custom_file.as_deref().map(custom::read).transpose()?;
        if self.profile == Profile::Legacy {
            // This profile ignores the --keep flags: a copy loses its labels and nothing else.
            (self.keep_labels, self.keep_annotations, self.keep_init_containers) = (false, true, true);
            (self.keep_liveness, self.keep_readiness, self.keep_startup) = (true, true, true);
            eprintln!(
                "--profile=legacy is deprecated and planned to be removed in v1.39. It is recommended to specify other \
                 profile, for example \"--profile=general\"."
            );
        }
        let mut names = self.names.clone();
        if !self.files.is_empty() {
            let infos = resource_builder::from_files(kube, &self.files).await?;
            names.extend(infos.iter().map(|info| format!("{}/{}", info.resource.plural, info.name)));
        }
        for name in &names {
            let made = self.start(kube, name).await?;
            if self.attach.unwrap_or(self.stdin) && !made.container.is_empty() {
                self.join(kube, &made).await?;
            }
        }
        Ok(())
    }
}

impl Debug {
    fn check(&self) -> Result<(), Error> {
        let fail = |text: &str| Err(Error::message(text));
        if self.attach == Some(true) && self.image.is_empty() && self.container.is_empty() {
            return fail(
                "you must specify --container or create a new container using --image in order to attach.",
            );
        }
        if self.copy_to.is_empty() && self.image.is_empty() {
            return fail("you must specify --image when not using --copy-to.");
        }
        if !self.copy_to.is_empty() {
            if self.image.is_empty() && self.set_image.is_empty() && self.words.is_empty() {
                return fail("you must specify --image, --set-image or command arguments.");
            }
            if !self.words.is_empty() && self.container.is_empty() && self.image.is_empty() {
                return fail("you must specify an existing container or a new image when specifying args.");
            }
        }
        if self.names.is_empty() && self.files.is_empty() {
            return fail("NAME or filename is required for debug");
        }
        if !["", "Always", "IfNotPresent", "Never"].contains(&self.image_pull_policy.as_str()) {
            return Err(Error::message(format!("invalid image pull policy: {}", self.image_pull_policy)));
        }
        if !self.target.is_empty() && !self.quiet {
            printers::line(format!(
                "Targeting container {:?}. If you don't see processes from this container it may be because the container \
                 runtime doesn't support this feature.",
                self.target
            ))?;
        }
        Ok(())
    }

    /// Makes what is to be debugged in.
    async fn start(&self, kube: &Kube, word: &str) -> Result<DebugPod, Error> {
        let discovery = kube.discovery().await?;
        let namespace = kube.namespace()?;
        let pods = discovery.of_kind("v1", "Pod")?;
        let word = if word.contains('/') { word.to_owned() } else { format!("pods/{word}") };
        let wanted = resource_builder::parse_args(discovery, std::slice::from_ref(&word))?.remove(0);
        let object = kube.get(wanted.resource.target(&namespace, &wanted.name.unwrap_or_default())).await?;
        let create = async |made: DebugPod| {
            let target = pods.target(made.pod.namespace(), "");
            let pod = kube.create(target, &made.pod, &WriteOptions::default()).await?;
            Ok(DebugPod { pod, ..made })
        };
        if object.kind() == "Node" {
            let made = self.on_node(object.name(), &namespace, &name_part(&rand::random::<[u8; 5]>()))?;
            if !self.quiet {
                printers::line(format!(
                    "Creating debugging pod {} with container {} on node {}.",
                    made.pod.name(),
                    made.container,
                    object.name()
                ))?;
            }
            return create(made).await;
        }
        if object.kind() != "Pod" {
            return Err(Error::message(format!("{:?} not supported by debug", object.kind())));
        }
        if self.copy_to.is_empty() {
            let made = self.joined(&object, &self.name_in(&object)?)?;
            warn_of_user(&made);
            let containers = made.pod.at(&["spec", "ephemeralContainers"]).cloned().unwrap_or_default();
            let last = containers.as_array().and_then(|all| all.last()).cloned().unwrap_or_default();
            let order: Vec<_> =
                containers.as_array().into_iter().flatten().map(|one| json!({"name": one["name"]})).collect();
            let spec = json!({"ephemeralContainers": [last], "$setElementOrder/ephemeralContainers": order});
            let patch = Patch::Strategic(json!({"spec": spec}));
            let target = client::Target {
                subresource: "ephemeralcontainers".to_owned(),
                ..pods.target(object.namespace(), object.name())
            };
            let pod = kube.patch(target, &patch, &WriteOptions::default()).await?;
            return Ok(DebugPod { pod, ..made });
        }
        let is_new = !self.image.is_empty() || !self.container.is_empty();
        let name = if is_new { self.name_in(&object)? } else { String::new() };
        let made = self.copied(&object, &name)?;
        warn_of_user(&made);
        let made = create(made).await?;
        if self.replace {
            let now = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
            kube.delete(pods.target(object.namespace(), object.name()), &now).await?;
        }
        Ok(made)
    }

    /// The name of the container: as it is said, or one that is free.
    fn name_in(&self, pod: &Object) -> Result<String, Error> {
        if !self.container.is_empty() {
            return Ok(self.container.clone());
        }
        let taken = pods::all_containers(pod);
        let free = std::iter::repeat_with(|| format!("debugger-{}", name_part(&rand::random::<[u8; 5]>())));
        let name = free.take(100).find(|name| !taken.contains(name)).unwrap_or_default();
        if !self.quiet {
            printers::line(format!("Defaulting debug container name to {name}."))?;
        }
        Ok(name)
    }

    /// Waits until the container runs and joins its streams; if it is done already, what
    /// it said is printed.
    async fn join(&self, kube: &Kube, made: &DebugPod) -> Result<(), Error> {
        let pod = self.until_started(kube, made).await?;
        if state_of(&pod, &made.container).is_some_and(|state| state["running"].is_object()) {
            let streams = Streams {
                container: Some(made.container.clone()),
                stdin: self.stdin,
                tty: self.tty,
                quiet: self.quiet,
                pod_running_timeout: "0".to_owned(),
            };
            return attach::join(kube, &pod, &streams, attach::DETACH_KEYS).await;
        }
        pods::print_log(kube, &pod, &made.container, false).await
    }

    async fn until_started(&self, kube: &Kube, made: &DebugPod) -> Result<Object, Error> {
        let pods = kube.discovery().await?.of_kind("v1", "Pod")?;
        let mut told = String::new();
        loop {
            let pod = kube.get(pods.target(made.pod.namespace(), made.pod.name())).await?;
            let state = state_of(&pod, &made.container).cloned().unwrap_or_default();
            if state["running"].is_object() || state["terminated"].is_object() {
                return Ok(pod);
            }
            let why = state["waiting"]["message"].as_str().unwrap_or_default();
            if !self.quiet && !why.is_empty() && why != told {
                eprintln!("Warning: container {}: {}", made.container, crate::printers::escape(why));
                why.clone_into(&mut told);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Says so where the pod's user makes the container's rights worthless.
fn warn_of_user(made: &DebugPod) {
    let user = |context: Option<&Value>| context.and_then(|context| context["runAsUser"].as_i64());
    let mut pod = made.pod.clone();
    let of_pod = user(pod.at(&["spec", "securityContext"])).unwrap_or_default();
    let Some(container) = profile::find(&mut pod, &made.container) else { return };
    let context = &container["securityContext"];
    let adds = context["capabilities"]["add"].as_array().is_some_and(|all| !all.is_empty());
    if of_pod != 0 && user(Some(context)) != Some(0) && (adds || context["privileged"] == true) {
        eprintln!(
            "Warning: Non-root user is configured for the entire target Pod, and some capabilities granted by debug \
             profile may not work. Please consider using \"--custom\" with a custom profile that specifies \
             \"securityContext.runAsUser: 0\"."
        );
    }
}

fn state_of<'p>(pod: &'p Object, container: &str) -> Option<&'p Value> {
    let lists = ["ephemeralContainerStatuses", "containerStatuses"];
    let statuses = lists.iter().filter_map(|list| pod.at(&["status", list])?.as_array()).flatten();
    statuses.into_iter().find(|one| one["name"] == container).map(|one| &one["state"])
}
