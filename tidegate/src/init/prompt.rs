//! Asks questions on the terminal until each has a valid answer.

use crate::failure::Failure;
use crate::output::{resolve, stderr};
use std::io::{BufRead, IsTerminal};

/// The source of answers. Without one, every question takes its default.
pub(super) struct Prompt(Option<Box<dyn BufRead>>);

impl Prompt {
    pub(super) fn new(take_defaults: bool) -> Result<Self, Failure> {
        let stdin = std::io::stdin();
        if take_defaults {
            Ok(Self(None))
        } else if stdin.is_terminal() {
            Ok(Self::reading(stdin.lock()))
        } else {
            let what = "cannot ask questions without a terminal; nothing was written";
            Err(Failure::usage(what, "pass --yes to take the defaults, and flags to change them"))
        }
    }

    pub(super) fn reading(input: impl BufRead + 'static) -> Self {
        Self(Some(Box::new(input)))
    }

    /// `flag` is the way to answer without a terminal.
    pub(super) fn ask<T>(
        &mut self,
        question: &str,
        default: Option<&str>,
        flag: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, Failure> {
        let Some(input) = &mut self.0 else {
            let parsed = default.ok_or_else(|| "there is no default".to_owned()).and_then(parse);
            let unanswered = |why| format!("{question}: {why}; nothing was written");
            return parsed.map_err(|why| Failure::usage(unanswered(why), format!("pass {flag}")));
        };
        let shown = default.map(|default| format!(" [{default}]")).unwrap_or_default();
        loop {
            stderr(&resolve(&format!("{question}{shown}: ")));
            let mut line = Vec::new();
            let bytes_read = input.read_until(b'\n', &mut line).unwrap_or(0);
            if bytes_read == 0 {
                stderr("\n");
                let what = "the input ended before the last answer; nothing was written";
                return Err(Failure::usage(what, "run it again, or pass --yes to take the defaults"));
            }
            let line = String::from_utf8_lossy(&line);
            let typed = line.trim();
            let answer = if typed.is_empty() { default } else { Some(typed) };
            match answer.map(&parse) {
                Some(Ok(value)) => return Ok(value),
                Some(Err(why)) => eprintln!("  {why}"),
                None => eprintln!("  this question has no default"),
            }
        }
    }
}
