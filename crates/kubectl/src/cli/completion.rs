//! Shell completion of resource types, object names, containers, contexts and files.

use std::ffi::OsStr;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, ArgMatches, Command, ValueHint};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};

use super::{global_flags, tree};
use crate::connection::discovery::{Discovery, Resource};
use crate::connection::transport::{Form, Query};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_builder::parse_args;

/// A slower server yields no candidates.
const TIMEOUT: Duration = Duration::from_secs(3);

/// What an argument stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Candidates {
    /// TYPE NAME..., or TYPE/NAME...
    Objects,
    /// TYPE
    Type,
    /// POD, or TYPE/NAME; then a container
    Pod,
    /// The same without a container
    OnlyPod,
    /// Objects of one type
    Of(&'static str),
    /// A container of the pod that is named
    Container,
    /// A context of the kubeconfig
    Context,
    /// A cluster of the kubeconfig
    Cluster,
    /// A user of the kubeconfig
    User,
}

/// Prints candidates if this is a completion request, from our scripts or as cobra's `__complete`.
pub(super) fn respond(mut args: Vec<OsString>) -> Result<bool, Error> {
    let directory = std::env::current_dir().ok();
    let command_for = |typed: &[OsString]| {
        let mut typed: Vec<String> = typed.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
        let current = typed.pop().unwrap_or_default();
        command(&typed, &current)
    };
    if args.len() > 2 && (args[1] == "__complete" || args[1] == "__completeNoDesc") {
        let describes = args.remove(1) == "__complete";
        let (mut command, index) = (command_for(&args), args.len() - 1);
        for candidate in clap_complete::engine::complete(&mut command, args, index, directory.as_deref())?
            .iter()
            .filter(|candidate| !candidate.is_hide_set())
        {
            let help = candidate.get_help().filter(|_| describes).map(|help| format!("\t{help}"));
            crate::printers::line(format!(
                "{}{}",
                candidate.get_value().display(),
                help.unwrap_or_default()
            ))?;
        }
        // ShellCompDirectiveNoFileComp: files are among the candidates already.
        return crate::printers::line(":4").map(|()| true);
    }
    let typed = args.splitn(2, |arg| arg == "--").nth(1).unwrap_or_default();
    clap_complete::CompleteEnv::with_factory(|| command_for(typed))
        .var(crate::commands::completion::VARIABLE)
        .try_complete(&args, directory.as_deref())
        .map_err(|error| Error::Bare(error.to_string()))
}

/// The meaning of the verbs' arguments that are no flags; the rest are new names.
fn meaning(verb: &[String], id: &str) -> Option<Candidates> {
    let verb: Vec<&str> = verb.iter().map(String::as_str).collect();
    Some(match (verb.as_slice(), id) {
        (["logs"], "words") => Candidates::Pod,
        (["exec" | "attach" | "port-forward"], "words") | (["debug"], "names") => Candidates::OnlyPod,
        (["cordon" | "uncordon" | "drain"], "nodes") | (["top", "node"], "name") => Candidates::Of("nodes"),
        (["top", "pod"], "name") => Candidates::Of("pods"),
        (["certificate", _], "names") => Candidates::Of("certificatesigningrequests"),
        (["explain"], "words") => Candidates::Type,
        (["config", "use-context" | "delete-context" | "set-context"], "name")
        | (["config", "rename-context"], "old")
        | (["config", "get-contexts"], "names") => Candidates::Context,
        (["config", "delete-cluster" | "set-cluster"], "name") => Candidates::Cluster,
        (["config", "delete-user" | "set-credentials"], "name") => Candidates::User,
        (["cp" | "run"] | ["auth", _], _) => return None,
        (_, "words") => Candidates::Objects,
        _ => return None,
    })
}

/// The meaning of flags, wherever they are.
fn meaning_of_flag(long: &str) -> Option<Candidates> {
    Some(match long {
        "namespace" => Candidates::Of("namespaces"),
        "container" => Candidates::Container,
        "context" => Candidates::Context,
        "cluster" => Candidates::Cluster,
        "user" => Candidates::User,
        _ => return None,
    })
}

/// The command line, where the arguments know what they may be, after what was typed `before`
/// the `current` word.
pub(super) fn command(before: &[String], current: &str) -> Command {
    let before: Arc<[String]> = before.into();
    let command = equip(tree::command(), &[], &before);
    // Flags are for those who begin one.
    if current.starts_with('-') { command } else { without_flags(command) }
}

fn without_flags(command: Command) -> Command {
    let hide = |arg: Arg| if arg.is_positional() { arg } else { arg.hide(true) };
    command.disable_help_flag(true).mut_args(hide).mut_subcommands(without_flags)
}

fn equip(command: Command, verb: &[String], before: &Arc<[String]>) -> Command {
    command.mut_args(|arg| with_words(arg, verb, before)).mut_subcommands(|below| {
        let verb: Vec<String> = verb.iter().cloned().chain([below.get_name().to_owned()]).collect();
        equip(below, &verb, before)
    })
}

fn with_words(arg: Arg, verb: &[String], before: &Arc<[String]>) -> Arg {
    let meaning = match arg.get_long() {
        None => meaning(verb, arg.get_id().as_str()),
        Some("filename" | "kubeconfig" | "patch-file") => return arg.value_hint(ValueHint::AnyPath),
        Some("kustomize") => return arg.value_hint(ValueHint::DirPath),
        Some(long) => meaning_of_flag(long),
    };
    let Some(meaning) = meaning else { return arg };
    let before = Arc::clone(before);
    arg.add(ArgValueCompleter::new(move |current: &OsStr| {
        let current = current.to_string_lossy();
        let words = find(meaning, &before, &current).unwrap_or_default();
        let fits = |word: &String| word.starts_with(&*current);
        words.into_iter().filter(fits).map(CompletionCandidate::new).collect::<Vec<_>>()
    }))
}

fn find(meaning: Candidates, before: &[String], current: &str) -> Result<Vec<String>, Error> {
    let typed = tree::command().ignore_errors(true).try_get_matches_from(before);
    let typed = typed.map_err(|error| Error::message(error.to_string()))?;
    let kube = global_flags::kube(tree::command(), &typed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let found = tokio::time::timeout(TIMEOUT, ask(&kube, meaning, &positional(&typed), current)).await;
        found.unwrap_or_else(|_| Ok(Vec::new()))
    })
}

/// The words of the verb that were typed.
fn positional(typed: &ArgMatches) -> Vec<String> {
    let mut verb = typed;
    while let Some((_, below)) = verb.subcommand() {
        verb = below;
    }
    let all = |id: &str| verb.try_get_many::<String>(id).ok().flatten();
    ["words", "names", "nodes"].iter().find_map(|id| all(id)).into_iter().flatten().cloned().collect()
}

async fn ask(
    kube: &Kube,
    meaning: Candidates,
    typed: &[String],
    current: &str,
) -> Result<Vec<String>, Error> {
    let config = || kube.config().cloned();
    match meaning {
        Candidates::Context => Ok(config()?.contexts.into_iter().map(|one| one.name).collect()),
        Candidates::Cluster => Ok(config()?.clusters.into_iter().map(|one| one.name).collect()),
        Candidates::User => Ok(config()?.users.into_iter().map(|one| one.name).collect()),
        Candidates::Type if typed.is_empty() => Ok(types(kube.discovery().await?)),
        Candidates::Type => Ok(Vec::new()),
        Candidates::Of(plural) => {
            let resource = kube.discovery().await?.find(plural)?;
            Ok(without(names(kube, &resource).await?, typed))
        }
        Candidates::Container => containers(kube, typed).await,
        Candidates::Pod if typed.len() == 1 => containers(kube, typed).await,
        Candidates::Pod | Candidates::OnlyPod if !typed.is_empty() => Ok(Vec::new()),
        Candidates::Objects | Candidates::Pod | Candidates::OnlyPod => {
            let discovery = kube.discovery().await?;
            if let Some((kind, _)) = current.split_once('/') {
                let found = names(kube, &*discovery.find(kind)?).await?;
                return Ok(without(found.into_iter().map(|name| format!("{kind}/{name}")).collect(), typed));
            }
            match typed.first() {
                None if meaning != Candidates::Objects => names(kube, &*discovery.find("pods")?).await,
                None => Ok(types(discovery)),
                Some(first) if first.contains('/') => Ok(Vec::new()),
                Some(kind) => Ok(without(names(kube, &*discovery.find(kind)?).await?, typed)),
            }
        }
    }
}

/// What is not on the command line yet.
fn without(words: Vec<String>, typed: &[String]) -> Vec<String> {
    words.into_iter().filter(|word| !typed.contains(word)).collect()
}

/// Each type by its shortest clear name: `deployments`, but `pods.metrics.k8s.io`.
fn types(discovery: &Discovery) -> Vec<String> {
    let mut types: Vec<String> = discovery
        .preferred()
        .filter(|one| one.can("get"))
        .map(|one| match discovery.find(&one.plural) {
            Ok(found) if found.group == one.group => one.plural.clone(),
            _ => one.qualified(),
        })
        .collect();
    types.sort();
    types
}

async fn names(kube: &Kube, resource: &Resource) -> Result<Vec<String>, Error> {
    let namespace = if resource.namespaced { kube.namespace()? } else { String::new() };
    let list =
        kube.query(Query { form: Form::Metadata, ..Query::new(resource.target(&namespace, "")) }).await?;
    Ok(list.items.iter().filter_map(|item| item["metadata"]["name"].as_str()).map(str::to_owned).collect())
}

/// The containers of the pod that the first word names.
async fn containers(kube: &Kube, typed: &[String]) -> Result<Vec<String>, Error> {
    let Some(word) = typed.first() else { return Ok(Vec::new()) };
    let word = if word.contains('/') { word.clone() } else { format!("pods/{word}") };
    let Some(wanted) = parse_args(kube.discovery().await?, &[word])?.pop() else { return Ok(Vec::new()) };
    let target = wanted.resource.target(&kube.namespace()?, &wanted.name.unwrap_or_default());
    let object = kube.get(target).await?;
    let template = object.at(&["spec", "template", "spec"]).or_else(|| object.at(&["spec"]));
    let lists = ["containers", "initContainers", "ephemeralContainers"];
    let all = lists.iter().filter_map(|list| template?[list].as_array()).flatten();
    Ok(all.filter_map(|one| one["name"].as_str()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::discovery::tests::sample;

    #[test]
    fn words_have_meanings() {
        let of = |verb: &str, id: &str| meaning(&verb.split(' ').map(str::to_owned).collect::<Vec<_>>(), id);
        assert_eq!(of("get", "words"), Some(Candidates::Objects));
        assert_eq!(of("rollout status", "words"), Some(Candidates::Objects));
        assert_eq!(of("logs", "words"), Some(Candidates::Pod));
        assert_eq!(of("exec", "words"), Some(Candidates::OnlyPod), "a command follows");
        assert_eq!(of("drain", "nodes"), Some(Candidates::Of("nodes")));
        assert_eq!(of("create deployment", "name"), None, "it is new");
        assert_eq!(of("run", "words"), None, "a command");
    }

    #[test]
    fn every_argument_keeps_its_place() {
        command(&[], "").debug_assert();
    }

    #[test]
    fn types_by_their_shortest_name() {
        let types = types(&sample());
        assert!(types.contains(&"deployments".to_owned()) && types.is_sorted(), "{types:?}");
    }

    #[test]
    fn what_was_typed_says_where_to_look() {
        let before = ["kubectl", "-n", "web", "get", "pods", "a", "--context"].map(str::to_owned);
        let typed = tree::command().ignore_errors(true).try_get_matches_from(before).expect("matches");
        assert_eq!(positional(&typed), ["pods", "a"]);
        assert_eq!(
            global_flags::kube(tree::command(), &typed).expect("valid").explicit_namespace(),
            Some("web")
        );
    }

    #[test]
    fn contexts_come_from_the_kubeconfig() {
        let dir = tempfile::tempdir().expect("temp dir");
        let file = dir.path().join("config");
        std::fs::write(&file, "contexts: [{name: first, context: {}}, {name: second, context: {}}]")
            .expect("write");
        let before = ["kubectl", "--kubeconfig", &file.display().to_string()].map(str::to_owned);
        let found = find(Candidates::Context, &before, "f").expect("found");
        assert_eq!(found, ["first", "second"]);
        let missing = ["kubectl", "--kubeconfig", "/nowhere"].map(str::to_owned);
        assert!(find(Candidates::Context, &missing, "").is_err());
    }
}
