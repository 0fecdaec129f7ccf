//! Tests of the headings, examples and width of help.

use super::*;
use crate::args::Cli;
use crate::printed::words;
use clap::{CommandFactory, Parser};

#[test]
fn every_command_is_under_exactly_one_heading() {
    let root = Cli::command();
    let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
    let mut defined: Vec<&str> = visible.map(Command::get_name).collect();
    let mut listed: Vec<&str> = GROUPS.iter().flat_map(names).collect();
    defined.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, defined);
}

#[test]
fn every_everyday_command_shows_examples_that_parse() {
    for EverydayCommand { name, examples, .. } in everyday_commands() {
        assert!(examples.iter().any(|example| example.arguments.starts_with(name)), "{name}");
        let help = Cli::try_parse_from(["tidegate", name, "--help"]).unwrap_err().to_string();
        let help = crate::wrap::help(&help, WIDTH_MAX.into());
        for example in *examples {
            let line = format!("tidegate {}", example.arguments);
            assert!(help.contains(&line), "{help}");
            Cli::try_parse_from(words(&line)).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}

#[test]
fn help_of_every_command_fits_the_width() {
    let width = usize::from(WIDTH_MAX);
    let mut root = Cli::command();
    root.build();
    let mut remaining = vec![root];
    while let Some(mut command) = remaining.pop() {
        for help in [command.render_help(), command.render_long_help()] {
            let wrapped = crate::wrap::help(&help.to_string(), width);
            assert!(wrapped.lines().all(|line| line.chars().count() <= width), "{wrapped}");
        }
        remaining.extend(command.get_subcommands().cloned());
    }
}
