//! The layout of help: a short overview, the list of all commands, and examples.
//!
//! The overview is a template, and hides no command from clap. Completions, man pages and the suggestions for a
//! mistyped command therefore know all of them.

mod groups;
#[cfg(test)]
mod tests;

use clap::Command;
use groups::{EverydayCommand, Example, GROUPS, Group};

/// The greatest width of help, even on a wider terminal.
pub(crate) const WIDTH_MAX: u16 = 100;

const OVERVIEW_END: &str = "
Common options:
      --context <NAME>    Use these saved servers and credentials
      --server <URL,...>  Use these servers
  -o, --output json       Print JSON for scripts
  -w, --watch             Refresh every second

Run `tidegate commands` for all commands (databases, Kubernetes, DNS, tokens, backups and more),
all global options and the exit codes. Add --help to a command for its options and examples.";

/// The template of `tidegate --help`.
pub(super) fn overview() -> String {
    let mut text = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for group in GROUPS.iter().filter(|group| !group.everyday.is_empty()) {
        text += &format!("\n{}:\n", group.heading);
        for EverydayCommand { name, summary, .. } in group.everyday {
            text += &format!("  {name:<9}  {summary}\n");
        }
    }
    text + OVERVIEW_END
}

/// The text of `tidegate commands`.
pub(crate) fn all_commands(root: Command) -> String {
    let mut text = String::new();
    for group in GROUPS {
        text += &format!("{}:\n", group.heading);
        for command in names(group).filter_map(|name| root.find_subcommand(name)) {
            text += &command_line(command);
        }
        text.push('\n');
    }
    let options = root.help_template("Global options:\n{options}{after-help}").render_help();
    format!("{text}{options}")
}

fn names(group: &Group) -> impl Iterator<Item = &'static str> {
    group.everyday.iter().map(|command| command.name).chain(group.others.iter().copied())
}

/// A command's name, the first sentence of its description, and its aliases.
fn command_line(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let summary = about.split(". ").next().unwrap_or_default();
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    let also = if aliases.is_empty() { String::new() } else { format!(" [also: {}]", aliases.join(", ")) };
    format!("  {:<14}  {summary}{also}\n", command.get_name())
}

fn everyday_commands() -> impl Iterator<Item = &'static EverydayCommand> {
    GROUPS.iter().flat_map(|group| group.everyday)
}

/// Adds its examples to an everyday command. Each of its subcommands gets those that run it.
pub(super) fn with_examples(command: Command) -> Command {
    let Some(everyday) = everyday_commands().find(|everyday| everyday.name == command.get_name()) else {
        return command;
    };
    append_examples(command, everyday.examples.iter()).mut_subcommands(|subcommand| {
        let path = format!("{} {}", everyday.name, subcommand.get_name());
        append_examples(subcommand, everyday.examples.iter().filter(|example| example.arguments.starts_with(&path)))
    })
}

fn append_examples(command: Command, examples: impl Iterator<Item = &'static Example>) -> Command {
    let blocks: Vec<String> =
        examples.map(|Example { purpose, arguments }| format!("  # {purpose}\n  tidegate {arguments}")).collect();
    if blocks.is_empty() { command } else { command.after_help(format!("Examples:\n{}", blocks.join("\n\n"))) }
}
