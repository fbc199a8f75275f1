//! `options`: lists the global flags.

use clap::{Arg, ArgAction, Args, Command};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;

#[derive(Args)]
pub(crate) struct Options {}

impl Verb for Options {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        printers::write(&format!(
            "The following options can be passed to any command:\n\n{}",
            describe_flags(&kube.root, true)
        ))
    }
}

/// Help for a command's global flags, or for its own, in alphabetical order.
pub(crate) fn describe_flags(command: &Command, global: bool) -> String {
    let is_listed = |arg: &&Arg| {
        arg.is_global_set() == global
            && !arg.is_hide_set()
            && arg.get_long().is_some_and(|name| name != "help")
    };
    let mut flags: Vec<_> = command.get_arguments().filter(is_listed).collect();
    flags.sort_by_key(|flag| flag.get_long());
    flags.into_iter().map(describe).collect()
}

fn describe(flag: &Arg) -> String {
    let short = flag.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let is_switch = flag.get_value_parser().type_id() == std::any::TypeId::of::<bool>();
    let value = flag
        .get_value_names()
        .filter(|_| !is_switch)
        .map(|names| format!("={}", names.join(" ")))
        .unwrap_or_default();
    let note = match flag.get_default_values().first().and_then(|value| value.to_str()) {
        _ if matches!(flag.get_action(), ArgAction::Append) => " (repeatable)".to_owned(),
        None | Some("" | "false") => String::new(),
        Some(default) => format!(" (default: {default})"),
    };
    let help = flag.get_help().map(ToString::to_string).unwrap_or_default();
    format!("  {short}--{}{value}{note}\n        {help}\n", flag.get_long().unwrap_or_default())
}
