//! Tests of the headings, examples and width of help, and of the released command lines.

use super::*;
use crate::args::Cli;
use crate::printed::words;
use clap::error::ErrorKind;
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

#[test]
fn every_command_and_flag_of_0_3_0_parses() {
    let mut root = Cli::command();
    for line in include_str!("../../../golden/command-lines-0.3.0.txt").lines().filter(|line| !line.starts_with('#')) {
        // Clap refuses an unknown name or value before it reaches `--help`, but does not ask for required arguments.
        let error = root.try_get_matches_from_mut(line.split(' ').chain(["--help"])).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{line}: {error}");
        // A removed subcommand could pass for a positional argument.
        let mut command = &root;
        for word in line.split(' ').skip(1).take_while(|word| !word.starts_with('-')) {
            if command.has_subcommands() {
                command = command.find_subcommand(word).expect(line);
            }
        }
    }
}
