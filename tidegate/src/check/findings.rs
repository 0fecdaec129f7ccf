//! Collects the problems that one DNS check finds, and turns them into lines of `check`.

use tidegate_api::CheckLine;

/// One line for each problem, because each has its own fix.
#[derive(Debug)]
pub(super) struct Findings {
    check: &'static str,
    /// The host or zone.
    subject: String,
    lines: Vec<CheckLine>,
}

impl Findings {
    pub(super) fn new(check: &'static str, subject: &str) -> Self {
        Self { check, subject: subject.to_owned(), lines: Vec::new() }
    }

    pub(super) fn fail(&mut self, found: &str, hint: &str) {
        self.add("failed", found, hint);
    }

    pub(super) fn warn(&mut self, found: &str, hint: &str) {
        self.add("warning", found, hint);
    }

    fn add(&mut self, grade: &str, found: &str, hint: &str) {
        let line = CheckLine {
            name: self.check.to_owned(),
            grade: grade.to_owned(),
            found: format!("{}: {found}", self.subject),
            hint: hint.to_owned(),
        };
        if !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }

    /// The problems, or else one passing line that states what was seen.
    pub(super) fn or_ok(mut self, seen: &str) -> Vec<CheckLine> {
        if self.lines.is_empty() {
            self.add("ok", seen, "");
        }
        self.lines
    }
}

pub(super) fn joined(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}
