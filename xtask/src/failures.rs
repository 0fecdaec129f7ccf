//! Runs the tests and says at the end, in one place, which failed and why: dozens of suites print a lot after the one
//! that matters. Owns the reading of what `cargo test` prints.

use crate::shell::command;
use anyhow::{Context, Result, bail};
use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

/// Lines kept of one failed test.
const LINES_MAX: usize = 60;

/// `cargo` with these arguments, its lines passed on as they come. `begun` is called at the first: cargo has built what it
/// needs by then, and has let go of the build directory.
///
/// # Errors
/// Tests that failed, or did not build.
pub(crate) fn run_tests(args: &[&str], env: &[(&str, &str)], begun: impl FnOnce()) -> Result<()> {
    eprintln!("$ cargo {}", args.join(" "));
    let mut cargo = command("cargo", args)
        .envs(env.iter().copied())
        .stdout(Stdio::piped())
        .spawn()
        .context("`cargo` could not be started")?;
    let mut failures = Failures::default();
    let (mut out, mut begun) = (std::io::stdout(), Some(begun));
    for line in BufReader::new(cargo.stdout.take().context("no output")?).split(b'\n') {
        let line = line.context("the tests' output cannot be read")?;
        let line = String::from_utf8_lossy(&line);
        if let Some(begun) = begun.take() {
            begun();
        }
        // A reader that went away (`| head`) ends the printing, not the tests.
        let _ = writeln!(out, "{line}");
        failures.read(&line);
    }
    let status = cargo.wait().context("`cargo` was lost")?;
    if status.success() {
        return Ok(());
    }
    eprint!("{failures}");
    bail!("`cargo {}` failed: {status}", args.join(" "));
}

/// What failed tests printed, without the frames of their backtraces.
#[derive(Debug, Default)]
struct Failures {
    tests: Vec<(String, Vec<String>)>,
    reading: bool,
}

impl Failures {
    fn read(&mut self, line: &str) {
        if let Some(name) = line.strip_prefix("---- ").and_then(|l| l.strip_suffix(" ----")) {
            self.tests.push((name.trim_end_matches(" stdout").to_owned(), Vec::new()));
            self.reading = true;
        } else if line == "failures:" {
            self.reading = false;
        } else if let (true, Some((_, lines))) = (self.reading, self.tests.last_mut())
            && !is_frame(line)
            && !line.trim().is_empty()
        {
            lines.push(line.to_owned());
        }
    }
}

/// `  12: crate::function` or `      at file:line`.
fn is_frame(line: &str) -> bool {
    let text = line.trim_start();
    let number = text.split_once(": ").is_some_and(|(n, _)| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    text.len() < line.len() && (number || text.starts_with("at "))
}

impl std::fmt::Display for Failures {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.tests.is_empty() {
            return Ok(());
        }
        writeln!(out, "\n{} failed:", self.tests.len())?;
        for (name, lines) in &self.tests {
            writeln!(out, "\n- {name}")?;
            // The end tells why; the beginning is what the test said on its way.
            let left_out = lines.len().saturating_sub(LINES_MAX);
            if left_out > 0 {
                writeln!(out, "    ({left_out} lines before these)")?;
            }
            for line in &lines[left_out..] {
                writeln!(out, "    {line}")?;
            }
        }
        writeln!(out)
    }
}

#[cfg(test)]
mod tests {
    use super::Failures;

    #[test]
    fn failed_tests_are_told_without_their_backtraces() {
        let printed = "\
test a::good ... ok
test a::bad ... FAILED

failures:

---- a::bad stdout ----
Error: 18 still running

Stack backtrace:
   0: anyhow::error
             at ./src/lib.rs:1:2

failures:
    a::bad

test result: FAILED. 1 passed; 1 failed
";
        let mut failures = Failures::default();
        printed.lines().for_each(|line| failures.read(line));
        let said = failures.to_string();
        assert!(said.contains("1 failed:") && said.contains("- a::bad\n    Error: 18 still running"), "{said}");
        assert!(!said.contains("lib.rs") && !said.contains("test result"), "{said}");
        assert_eq!(Failures::default().to_string(), "");
    }
}
