//! Tests of `--help`, `commands` and `completions`.

use crate::{assert_exit, code, run, stdout, tidegate};

fn help(args: &[&str]) -> String {
    let out = tidegate(args).env_remove("COLUMNS").output().expect("the program starts");
    assert_eq!(code(&out), 0, "{out:?}");
    let text = stdout(&out);
    assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    text.to_owned()
}

#[test]
fn overview_fits_in_40_lines_of_100_columns() {
    for flag in ["--help", "-h", "help"] {
        let text = help(&[flag]);
        assert!(text.lines().count() <= 40 && text.contains("`tidegate commands`"), "{text}");
    }
    assert_exit(&run(&[]), 2, "Get started:");
}

#[test]
fn commands_outside_the_overview_are_listed_completed_and_suggested() {
    let all = help(&["commands"]);
    for expected in ["\n  switchover ", "proxies]", "--tls-cert", "Exit codes:"] {
        assert!(all.contains(expected), "{expected}: {all}");
    }
    for shell in ["bash", "zsh", "fish"] {
        assert!(stdout(&run(&["completions", shell])).contains("switchover"), "{shell}");
    }
    assert_exit(&run(&["swichover"]), 2, "switchover");
}

#[test]
fn subcommand_shows_only_its_own_examples() {
    let text = help(&["config", "apply", "--help"]);
    assert!(text.contains("tidegate config apply fleet") && !text.contains("tidegate config diff"), "{text}");
}
