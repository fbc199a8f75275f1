//! The `process` section of the OCI spec.

use std::collections::{BTreeMap, HashMap};

use api::types::core::v1::SecurityContext;
use oci_spec::runtime::{Capabilities, LinuxCapabilities, Process};

use super::{SpecInputs, SpecOptions, capabilities};
use crate::cgroups::limits;
use crate::containerd::RuntimeError;
use crate::pod::expansion::Budget;

const DEFAULT_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) fn empty() -> Process {
    let mut process = Process::default();
    process.set_env(None).set_rlimits(None).set_capabilities(Some(capability_sets(&[])));
    process
}

pub(super) fn configure(
    process: &mut Process,
    inputs: &SpecInputs<'_>,
    security: &SecurityContext,
    options: &SpecOptions,
) -> Result<(), RuntimeError> {
    let SpecInputs { container, machine, user, .. } = inputs;
    let args = arguments(inputs).map_err(RuntimeError::Unfit)?;
    if args.is_empty() {
        return Err(RuntimeError::Unfit(format!(
            "no command specified for container {} and its image has none",
            container.name
        )));
    }
    let directories = container.working_dir.iter().chain([&inputs.image.working_dir]);
    if let Some(directory) = directories.into_iter().find(|directory| !directory.is_empty()) {
        process.set_cwd(directory.into());
    }
    let is_privileged = security.privileged == Some(true);
    let granted = capabilities(security.capabilities.as_ref(), is_privileged, &machine.capabilities);
    let oom_score_adj = limits::oom_score_adj(inputs.pod, container, machine.memory.whole);
    let env = environment(process.env().as_deref().unwrap_or_default(), inputs, &options.hostname);
    refuse_nul(&env, &args).map_err(RuntimeError::Unfit)?;
    process.user_mut().set_uid(user.uid).set_gid(user.gid).set_additional_gids(Some(user.groups.clone()));
    process
        .set_args(Some(args))
        .set_env(Some(env))
        .set_terminal(container.tty)
        .set_capabilities(Some(capability_sets(&granted)))
        .set_no_new_privileges(Some(security.allow_privilege_escalation == Some(false) && !is_privileged))
        .set_oom_score_adj(oom_score_adj.max(machine.lowest_oom_score_adj).try_into().ok());
    Ok(())
}

/// runc would quote the value in its error, and the value may come from a Secret.
fn refuse_nul(env: &[String], args: &[String]) -> Result<(), String> {
    if let Some(entry) = env.iter().find(|entry| entry.contains('\0')) {
        let name = entry.split('=').next().unwrap_or_default();
        return Err(format!("environment variable {name:?} contains a NUL byte"));
    }
    match args.iter().position(|argument| argument.contains('\0')) {
        Some(index) => Err(format!("argument {index} of the command contains a NUL byte")),
        None => Ok(()),
    }
}

fn capability_sets(names: &[&str]) -> LinuxCapabilities {
    let granted: Capabilities =
        names.iter().filter_map(|name| name.strip_prefix("CAP_")?.parse().ok()).collect();
    let mut sets = LinuxCapabilities::default();
    sets.set_bounding(Some(granted.clone()))
        .set_effective(Some(granted.clone()))
        .set_permitted(Some(granted));
    sets.set_inheritable(None).set_ambient(None);
    sets
}

/// Later sources replace a variable in place. An entry without `=` unsets it.
fn environment(base: &[String], inputs: &SpecInputs<'_>, hostname: &str) -> Vec<String> {
    let mut entries = base.to_vec();
    entries.push(DEFAULT_PATH.to_owned());
    entries.extend((inputs.container.tty == Some(true)).then(|| "TERM=xterm".to_owned()));
    entries.push(format!("HOSTNAME={hostname}"));
    entries.extend_from_slice(&inputs.image.environment);
    let pairs = inputs.extras.environment.iter().chain(inputs.environment);
    entries.extend(pairs.map(|(name, value)| format!("{name}={value}")));
    let names = || entries.iter().map(|entry| entry.split('=').next());
    let mut latest: HashMap<_, _> = names().zip(&entries).collect();
    names().filter_map(|name| latest.remove(&name)).filter(|entry| entry.contains('=')).cloned().collect()
}

/// Command and arguments: a pod's command discards the image's arguments.
fn arguments(inputs: &SpecInputs<'_>) -> Result<Vec<String>, String> {
    let lookup: BTreeMap<&str, &str> =
        inputs.environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let mut budget = Budget::default();
    let mut given = |list: &Option<Vec<String>>| {
        let value = |name: &str| lookup.get(name).map(|value| (*value).to_owned());
        let words = list.iter().flatten().map(|text| budget.expand(text, value));
        words.collect::<Result<Vec<_>, _>>().map(|words| Some(words).filter(|words| !words.is_empty()))
    };
    let command = given(&inputs.container.command)?;
    let args = given(&inputs.container.args)?;
    // `ENTRYPOINT [""]` resets the entrypoint of a base image.
    let entrypoint = if inputs.image.entrypoint == [""] { &[][..] } else { &inputs.image.entrypoint };
    Ok(match (command, args) {
        (Some(command), args) => command.into_iter().chain(args.unwrap_or_default()).collect(),
        (None, Some(args)) => entrypoint.iter().cloned().chain(args).collect(),
        (None, None) => entrypoint.iter().chain(&inputs.image.command).cloned().collect(),
    })
}
