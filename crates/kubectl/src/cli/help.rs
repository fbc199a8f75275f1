//! Help pages. Summaries and flags come from the command tree, usage and examples from `examples.txt`.

use clap::Command;

use crate::commands::{TABLE, options};

const EXAMPLES: &str = include_str!("examples.txt");

/// The page of a command, given its full name.
pub(super) fn page(path: &str, command: &Command) -> String {
    let (usage, examples) = usage_and_examples(path).unwrap_or(("COMMAND", ""));
    let examples: String = examples
        .replace("\n#", "\n\n#")
        .lines()
        .map(|line| format!("  {line}").trim_end().to_owned() + "\n")
        .collect();
    let aliases: Vec<_> = command.get_all_aliases().collect();
    let mut sections = vec![
        ("Aliases", if aliases.is_empty() { String::new() } else { format!("  {}\n", aliases.join(", ")) }),
        ("Examples", examples),
    ];
    let summary = |command: &Command| command.get_about().map(ToString::to_string).unwrap_or_default();
    let row = |command: &Command| format!("  {:<21}{}\n", command.get_name(), summary(command));
    if path == "kubectl" {
        for entries in TABLE.chunk_by(|a, b| a.group == b.group) {
            sections.push((
                entries[0].group,
                entries.iter().filter_map(|entry| command.find_subcommand(entry.name)).map(row).collect(),
            ));
        }
    } else {
        sections.push(("Available Commands", command.get_subcommands().map(row).collect()));
    }
    sections.push(("Options", options::describe_flags(command, false)));
    sections.push(("Usage", format!("  {} [options]\n", format!("{path} {usage}").trim_end())));
    let sections: String = sections
        .iter()
        .filter(|(_, body)| !body.is_empty())
        .map(|(title, body)| format!("{title}:\n{body}\n"))
        .collect();
    let more = if command.has_subcommands() {
        format!("Run \"{path} COMMAND --help\" for a command's options and examples.\n")
    } else {
        String::new()
    };
    format!("{}.\n\n{sections}{more}Run \"kubectl options\" for the global options.\n", summary(command))
}

/// Each paragraph of the file starts with a line `NAME: ARGUMENTS`.
pub(super) fn usage_and_examples(path: &str) -> Option<(&'static str, &'static str)> {
    let name = path.strip_prefix("kubectl ").unwrap_or(path);
    EXAMPLES.split("\n\n").find_map(|paragraph| {
        paragraph.strip_prefix(name)?.strip_prefix(':')?.trim_start_matches(' ').split_once('\n')
    })
}
