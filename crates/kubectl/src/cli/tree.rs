//! The command tree, with the flag syntax of Go's pflag.

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Command};

use super::global_flags;
use crate::commands::TABLE;

/// The definition of every command and flag.
#[must_use]
pub fn command() -> Command {
    let root = Command::new("kubectl")
        .about("kubectl controls the Kubernetes cluster manager")
        .subcommand_required(true)
        .disable_version_flag(true)
        .disable_help_subcommand(true)
        .args_override_self(true)
        .args(global_flags::all());
    // `augment` sets the summary from the doc comments of flag structs, so it comes first.
    let commands = TABLE
        .iter()
        .map(|entry| (entry.augment)(Command::new(entry.name)).about(entry.about).long_about(None));
    with_pflag_syntax(root.subcommands(commands))
}

/// Switches take `=false`, and values may start with a dash, as in `--timeout -1s`.
fn with_pflag_syntax(command: Command) -> Command {
    command.mut_subcommands(with_pflag_syntax).mut_args(|arg: Arg| match arg.get_action() {
        ArgAction::SetTrue => {
            let default = if arg.get_default_values().first().is_some_and(|value| value == "true") {
                "true"
            } else {
                "false"
            };
            arg.action(ArgAction::Set)
                .value_parser(BoolishValueParser::new())
                .num_args(0..=1)
                .require_equals(true)
                .default_missing_value("true")
                .default_value(default)
        }
        _ if arg.is_positional() || arg.is_require_equals_set() => arg,
        _ => arg.allow_hyphen_values(true),
    })
}
