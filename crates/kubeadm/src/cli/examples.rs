//! The examples of the `--help` pages.

use clap::Command;

const EXAMPLES: &str = include_str!("examples.txt");

/// Gives each command the examples that run it. A command that needs a subcommand shows the first of each.
pub(crate) fn add(command: Command, path: &str) -> Command {
    let child = |subcommand: &Command| format!("{path} {}", subcommand.get_name());
    let examples: Vec<&str> = if command.is_subcommand_required_set() {
        command.get_subcommands().filter_map(|subcommand| running(&child(subcommand)).next()).collect()
    } else {
        running(path).collect()
    };
    let indented: Vec<String> = examples.iter().map(|example| example.replace('\n', "\n  ")).collect();
    command.after_help(format!("Examples:\n  {}", indented.join("\n\n  "))).mut_subcommands(|subcommand| {
        let path = child(&subcommand);
        add(subcommand, &path)
    })
}

fn running(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.trim_end().split("\n\n").filter(move |example| example.contains(path))
}
