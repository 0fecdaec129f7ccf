//! The properties of a kind of condition.

use crate::problems::{Origin, ProblemSeverity};

#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// The title of its problem. It states the observation, not a guess at the cause.
    pub title: &'static str,
    pub runbook: &'static str,
    /// `Major` pages, if there is an alert.
    pub severity: ProblemSeverity,
    /// Set only if the observation itself shows it.
    pub origin: Option<Origin>,
    pub alert: Option<Alert>,
    pub check: Option<Check>,
    /// `status` lists it under `alarms`.
    pub is_alarm: bool,
    /// It sums up observations that `problems` diagnoses in detail, so it is no problem of its own.
    pub is_summary: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Alert {
    /// A shipped Prometheus rule of this name supplies the delay and the description.
    pub name: &'static str,
    /// Each subject has an alert with its labels. Otherwise one alert lists all conditions.
    pub is_per_subject: bool,
    /// The server sends it to Alertmanagers. Otherwise only Prometheus does.
    pub is_sent: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Check {
    /// The name in JSON, which never changes.
    pub name: &'static str,
    /// The name that operators see.
    pub label: &'static str,
}

pub(super) const fn entry(title: &'static str, runbook: &'static str) -> Entry {
    let severity = ProblemSeverity::Warning;
    Entry { title, runbook, severity, origin: None, alert: None, check: None, is_alarm: false, is_summary: false }
}

impl Entry {
    pub(super) const fn ticket(self, name: &'static str) -> Self {
        Self { alert: Some(Alert { name, is_per_subject: false, is_sent: true }), ..self }
    }

    pub(super) const fn page(self, name: &'static str) -> Self {
        Self { severity: ProblemSeverity::Major, ..self.ticket(name) }
    }

    pub(super) const fn per_subject(mut self) -> Self {
        if let Some(alert) = &mut self.alert {
            alert.is_per_subject = true;
        }
        self
    }

    pub(super) const fn by_prometheus(mut self) -> Self {
        if let Some(alert) = &mut self.alert {
            alert.is_sent = false;
        }
        self
    }

    pub(super) const fn check(self, name: &'static str) -> Self {
        Self { check: Some(Check { name, label: name }), ..self }
    }

    pub(super) const fn shown_as(mut self, label: &'static str) -> Self {
        if let Some(check) = &mut self.check {
            check.label = label;
        }
        self
    }

    pub(super) const fn alarm(self) -> Self {
        Self { is_alarm: true, ..self }
    }

    pub(super) const fn summary(self) -> Self {
        Self { is_summary: true, ..self }
    }

    pub(super) const fn origin(self, origin: Origin) -> Self {
        Self { origin: Some(origin), ..self }
    }
}
