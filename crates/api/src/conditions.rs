//! The one form in which a subsystem reports that something is wrong, or that it was checked and is not.
//!
//! `status`, `check`, `problems` and the alerts are views of the current conditions. The catalogue decides in which of
//! them a [`Kind`] appears, and under which name.

mod catalogue;
mod entry;

pub use catalogue::Kind;
pub use entry::{Alert, Check, Entry};

use crate::read::CheckLine;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The check of a database that its owner promotes. The usual name says that a failover would work, which Tidegate
/// cannot check there.
pub const EXTERNAL_DATABASE_CHECK: &str = "external databases have one writer";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    pub kind: Kind,
    /// Labels such as `region`. Empty if it concerns the server or the whole fleet.
    pub subject: BTreeMap<&'static str, String>,
    pub state: State,
    /// The observation, as operators read it.
    pub evidence: String,
    /// The remedy that `check` shows, if the source knows one.
    pub fix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Only `check` shows it.
    Ok,
    Warning,
    /// It makes `check` fail.
    Failed,
}

impl State {
    /// The grade of a check in JSON.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
        }
    }

    /// This state if there is a problem, and otherwise `Ok`.
    #[must_use]
    pub fn when(self, has_problem: bool) -> Self {
        if has_problem { self } else { Self::Ok }
    }
}

impl Condition {
    #[must_use]
    pub fn new(kind: Kind, state: State, evidence: impl Into<String>) -> Self {
        Self { kind, subject: BTreeMap::new(), state, evidence: evidence.into(), fix: String::new() }
    }

    #[must_use]
    pub fn ok(kind: Kind, evidence: impl Into<String>) -> Self {
        Self::new(kind, State::Ok, evidence)
    }

    #[must_use]
    pub fn warning(kind: Kind, evidence: impl Into<String>) -> Self {
        Self::new(kind, State::Warning, evidence)
    }

    #[must_use]
    pub fn failed(kind: Kind, evidence: impl Into<String>) -> Self {
        Self::new(kind, State::Failed, evidence)
    }

    #[must_use]
    pub fn about(mut self, label: &'static str, name: impl Display) -> Self {
        self.subject.insert(label, name.to_string());
        self
    }

    /// Sets the remedy, unless nothing is wrong.
    #[must_use]
    pub fn with_fix(mut self, fix: impl Into<String>) -> Self {
        if self.is_active() {
            self.fix = fix.into();
        }
        self
    }

    #[must_use]
    pub fn is_active(&self) -> bool {
        self.state != State::Ok
    }

    /// Its line in `check`, if its kind has one.
    #[must_use]
    pub fn check_line(&self) -> Option<CheckLine> {
        let check = self.kind.entry().check?;
        let is_external = self.subject.get("engine").is_some_and(|engine| engine == crate::databases::EXTERNAL_ENGINE);
        Some(CheckLine {
            name: if is_external { EXTERNAL_DATABASE_CHECK } else { check.name }.to_owned(),
            grade: self.state.as_str().to_owned(),
            found: self.evidence.clone(),
            hint: self.fix.clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_runbook() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/runbooks");
        for kind in Kind::ALL {
            assert!(folder.join(format!("{}.md", kind.entry().runbook)).is_file(), "{kind:?}");
        }
    }

    #[test]
    fn released_checks_and_alerts_keep_their_names() {
        let mut names = vec![EXTERNAL_DATABASE_CHECK];
        for entry in Kind::ALL.iter().map(|kind| kind.entry()) {
            names.extend(entry.check.map(|check| check.name));
            names.extend(entry.alert.map(|alert| alert.name));
        }
        for released in include_str!("conditions/names-0.3.0.txt").lines() {
            assert!(names.contains(&released), "{released}");
        }
    }
}
