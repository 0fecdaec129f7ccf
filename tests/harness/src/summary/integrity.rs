//! Cross-checks a run's files against each other.
//!
//! A missing file, a stored outcome that contradicts its own line, or a response that no backend sent invalidates the
//! whole run. Nothing is corrected.

use super::RunRecords;
use crate::load::classify;
use crate::raw::{MarkKind, RequestOutcome, SentRequest, ServedRequest};
use std::collections::{BTreeMap, BTreeSet};

/// Number of examples listed for each kind of inconsistency.
const MAX_EXAMPLES: usize = 3;

impl RunRecords {
    /// Describes every inconsistency.
    pub(super) fn inconsistencies(&self) -> Vec<String> {
        let mut out = self.unfinished();
        for region in self.metadata.topology.regions.iter().filter(|r| !self.up.contains(&r.name)) {
            out.push(format!("no backend of {} recorded its start", region.name));
        }
        report_all(&mut out, "requests whose outcome contradicts their response", self.sent.iter(), |s| {
            (classify(s.status, &s.error, &s.refusal, self.is_refused(s)) != s.outcome).then(|| s.id.clone())
        });
        report_all(&mut out, "backend lines with a wrong `forbidden` flag", self.served.iter(), |s| {
            (self.is_forbidden(s) != s.forbidden).then(|| format!("{} at {}", s.id, s.endpoint))
        });
        let seen: BTreeSet<(&str, &str)> =
            self.served.iter().filter(|s| s.status < 300).map(|s| (s.id.as_str(), s.endpoint.as_str())).collect();
        let answered = self.sent.iter().filter(|s| s.outcome == RequestOutcome::Ok);
        report_all(&mut out, "responses that no backend sent", answered, |s| {
            (!seen.contains(&(s.id.as_str(), s.endpoint.as_str()))).then(|| format!("{} of {}", s.id, s.endpoint))
        });
        out
    }

    fn unfinished(&self) -> Vec<String> {
        // A scenario may run several times.
        let mut ends: BTreeMap<&str, usize> = BTreeMap::new();
        for mark in self.marks.iter().filter(|mark| mark.what == MarkKind::End) {
            *ends.entry(&mark.scenario).or_default() += 1;
        }
        let wanted = |s: &String| self.metadata.scenarios.iter().filter(|w| *w == s).count();
        let missing = |s: &&String| ends.get(s.as_str()).copied().unwrap_or(0) < wanted(s);
        let unfinished = self.metadata.scenarios.iter().filter(missing);
        let mut out: Vec<String> =
            unfinished.map(|s| format!("the scenario {s} was scheduled but has no end")).collect();
        if self.metadata.scenarios.is_empty() {
            out.push("the run does not list its scenarios".to_owned());
        }
        out
    }

    /// Whether this proxy must answer the request's class with 451.
    fn is_refused(&self, sent: &SentRequest) -> bool {
        let topology = &self.metadata.topology;
        let proxy = topology.proxy(&sent.proxy).map(|p| p.jurisdiction.as_str()).unwrap_or_default();
        topology.class(&sent.class).is_none_or(|c| !c.is_permitted_in(proxy))
    }

    /// Whether the request's class is forbidden where it was served. An unknown class is permitted only where every
    /// class is.
    pub(super) fn is_forbidden(&self, served: &ServedRequest) -> bool {
        let topology = &self.metadata.topology;
        let Some(region) = topology.region_of(&served.endpoint) else { return true };
        let here = region.jurisdiction.as_str();
        match topology.class(&served.class) {
            Some(class) => !class.is_permitted_in(here),
            None => !topology.classes.iter().all(|c| c.is_permitted_in(here)),
        }
    }
}

/// Adds one message for all items with the same problem, naming the first few.
fn report_all<T>(out: &mut Vec<String>, what: &str, all: impl Iterator<Item = T>, wrong: impl Fn(T) -> Option<String>) {
    let names: Vec<String> = all.filter_map(wrong).collect();
    if !names.is_empty() {
        out.push(format!("{} {what}: {}", names.len(), names[..names.len().min(MAX_EXAMPLES)].join(", ")));
    }
}
