//! The command line: Kubernetes' `kubectl` over Corten's gRPC.
//!
//! It knows no kind by itself where the server can tell: names and verbs come
//! from discovery, shapes from OpenAPI, columns from server-side tables. Start
//! reading in [`commands`], the table of verbs, then in `kube` for what each verb
//! is given.
#![expect(clippy::print_stderr, reason = "a command line talks on standard error")]

mod changes;
mod clock;
pub mod commands;
pub mod connection;
mod editor;
mod error;
mod kube;
mod kuberc;
mod plugin;
mod pods;
mod printers;
mod raw;
mod recreate;
mod remote;
mod resource_builder;
mod resource_info;
mod schema;
mod terminal;
mod three_way;

use std::ffi::OsString;

use clap::{Arg, ArgAction, ArgMatches, Command};

use error::Error;
use kube::Kube;

/// Gives a shell the words that may come next, if one asks for them; the exit code then.
#[must_use]
pub fn complete(args: impl IntoIterator<Item = OsString>) -> Option<u8> {
    match commands::completion::answer(args.into_iter().collect()) {
        Ok(false) => None,
        Ok(true) => Some(0),
        Err(error) => {
            eprintln!("{error}");
            Some(1)
        }
    }
}

/// Runs one command line and gives its exit code.
pub async fn run(args: impl IntoIterator<Item = OsString>) -> u8 {
    let args: Vec<OsString> = args.into_iter().collect();
    let args = match preferred(args) {
        Ok(args) => args,
        Err(error) => {
            eprintln!("{error}");
            return error.code();
        }
    };
    if let Err(error) = plugin::run(&args) {
        eprintln!("{error}");
        return error.code();
    }
    let matches = match command().try_get_matches_from(args) {
        Ok(matches) => matches,
        Err(error) => {
            // Help that was asked for is no failure.
            let failed = error.use_stderr();
            return if error.print().is_err() || failed { 1 } else { 0 };
        }
    };
    match dispatch(&matches).await {
        Ok(()) => 0,
        Err(error) => {
            let text = error.to_string();
            if !text.is_empty() {
                eprintln!("{}", printers::escape(&text));
            }
            error.code()
        }
    }
}

/// The command line with the user's preferences; one that is no text stays as it is.
fn preferred(args: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    let texts: Option<Vec<String>> = args.iter().map(|arg| arg.to_str().map(str::to_owned)).collect();
    match texts {
        Some(texts) => Ok(kuberc::apply(texts, &command())?.into_iter().map(OsString::from).collect()),
        None => Ok(args),
    }
}

async fn dispatch(matches: &ArgMatches) -> Result<(), Error> {
    let kube = Kube::from_flags(matches);
    let Some((name, below)) = matches.subcommand() else {
        return Err(Error::message("a command is required; see kubectl --help"));
    };
    match commands::TABLE.iter().find(|entry| entry.name == name) {
        Some(entry) => (entry.run)(below, &kube).await,
        None => Err(Error::message(format!("unknown command {name:?} for \"kubectl\""))),
    }
}

/// Upstream's flags for what this kubectl does not have: a cache of discovery, a log of its own.
const UNUSED: [&str; 3] = ["cache-dir", "log-flush-frequency", "vmodule"];

/// The whole command line, from the table of verbs.
#[must_use]
pub fn command() -> Command {
    let flag = |name: &'static str, value: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name(value).help(help).global(true)
    };
    let switch = |name: &'static str| {
        Arg::new(name)
            .long(name)
            .help("Accepted, and of no use here")
            .action(ArgAction::SetTrue)
            .global(true)
            .hide(true)
    };
    let mut command = Command::new("kubectl")
        .about("kubectl controls the Kubernetes cluster manager.")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_version_flag(true)
        // Of a flag that is there twice the last counts: scripts add theirs to what others wrote.
        .args_override_self(true)
        .arg(flag("kubeconfig", "FILE", "Path to the kubeconfig file to use"))
        .arg(flag("context", "NAME", "The kubeconfig context to use"))
        .arg(flag("namespace", "NAMESPACE", "The namespace to work in").short('n'))
        .arg(flag("server", "URL", "The address of the API server").short('s'))
        .arg(flag("cluster", "NAME", "The kubeconfig cluster to use"))
        .arg(flag("user", "NAME", "The kubeconfig user to use"))
        .arg(flag("token", "TOKEN", "A bearer token"))
        .arg(flag("certificate-authority", "FILE", "The certificate authority of the server"))
        .arg(flag("client-certificate", "FILE", "The client's certificate"))
        .arg(flag("client-key", "FILE", "The client's key"))
        .arg(
            flag("insecure-skip-tls-verify", "BOOL", "Take any certificate of the server, whoever it is")
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .value_parser(clap::value_parser!(bool)),
        )
        .arg(flag("tls-server-name", "NAME", "The name in the server's certificate"))
        .arg(flag("as", "NAME", "The user to act as: a name, or system:serviceaccount:NAMESPACE:NAME"))
        .arg(flag("as-group", "NAME", "A group to act as; may be given again").action(ArgAction::Append))
        .arg(flag("as-uid", "UID", "The uid to act as"))
        .arg(
            flag("as-user-extra", "KEY=VALUE", "A further fact about the user to act as; may be given again")
                .action(ArgAction::Append),
        )
        .arg(switch("disable-compression"))
        .arg(flag("field-manager", "NAME", "The name in the fields that are managed"))
        .arg(flag(
            "kuberc",
            "FILE",
            "Path to the kuberc file to use for preferences; KUBERC=off turns them off",
        ))
        .args(UNUSED.map(|name| flag(name, "VALUE", "Accepted, and of no use here").hide(true)))
        .arg(flag("request-timeout", "DURATION", "How long to wait for one request; 0 for ever"))
        .arg(
            Arg::new("verbosity")
                .long("v")
                .short('v')
                .value_name("LEVEL")
                .help("How much to say about what is done")
                .value_parser(clap::value_parser!(u8))
                .action(ArgAction::Set)
                .global(true),
        );
    for entry in commands::TABLE {
        // `augment` sets the description from the doc comments of the flag structs.
        let verb = (entry.augment)(Command::new(entry.name));
        command = command.subcommand(verb.about(entry.about).long_about(None));
    }
    with_values(command)
}

/// Lets each switch take a value, too, as scripts may give one: `--watch=false`.
fn with_values(command: Command) -> Command {
    let is_switch = |arg: &Arg| matches!(arg.get_action(), ArgAction::SetTrue);
    command.mut_subcommands(with_values).mut_args(|arg| {
        if !is_switch(&arg) {
            return arg;
        }
        arg.action(ArgAction::Set)
            .value_parser(clap::value_parser!(bool))
            .value_name("BOOL")
            .hide_default_value(true)
            .hide_possible_values(true)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false")
    })
}

mod released;

#[doc(hidden)]
pub use released::*;

#[cfg(test)]
mod tests {
    #[test]
    fn switches_take_values() {
        for (flag, wanted) in
            [("--wide=false", None), ("--watch", Some(true)), ("--watch=false", Some(false))]
        {
            let matches = super::command().try_get_matches_from(["kubectl", "get", "pods", flag]).ok();
            let watch = matches.and_then(|all| all.subcommand().map(|(_, get)| get.get_flag("watch")));
            assert_eq!(watch, wanted, "{flag}");
        }
        super::command().debug_assert();
    }

    #[test]
    fn the_command_line_is_consistent() {
        super::command().debug_assert();
    }

    #[test]
    fn help_describes_commands_and_not_their_flag_structs() {
        let root = super::command();
        for entry in super::commands::TABLE {
            let verb = root.find_subcommand(entry.name).expect("a subcommand");
            assert_eq!(verb.get_about().map(ToString::to_string).as_deref(), Some(entry.about));
            for nested in verb.get_subcommands() {
                let about = nested.get_about().map(ToString::to_string).unwrap_or_default();
                assert!(about.starts_with(char::is_uppercase), "{} {nested}: {about}", entry.name);
            }
        }
    }
}
