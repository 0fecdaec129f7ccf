//! State machine for the set of alerts to send: each fires after its rule's `for` delay and is reported as resolved for
//! a while after it ends.
//!
//! It holds current state rather than a queue, so an Alertmanager that reconnects simply receives the current alerts.

use crate::alerting::rules::Rule;
use serde::Serialize;
use std::collections::BTreeMap;
use tidegate_conditions::alerts::Key;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono, Wall};
use tidegate_process::terminal::escape;

/// How long a resolved alert keeps being sent. Alertmanager resolves an alert itself after 5 min without an update.
const RESOLVED_RETENTION: Millis = Millis(300_000);
/// Maximum alerts sent per rule, oldest first. One extra alert counts the rest.
pub(crate) const MAX_PER_RULE: usize = 50;

/// An alert in Alertmanager's v2 API format. A firing alert has no start or end time, so only Alertmanager's clock
/// matters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Alert {
    pub(crate) labels: BTreeMap<&'static str, String>,
    pub(crate) annotations: BTreeMap<&'static str, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ends_at: Option<String>,
}

impl Alert {
    /// The alert's identity and firing state, without its annotations.
    pub(crate) fn state(&self) -> (&BTreeMap<&'static str, String>, &Option<String>) {
        (&self.labels, &self.ends_at)
    }
}

#[derive(Debug)]
struct TrackedAlert {
    message: String,
    since: Mono,
    ended: Option<Now>,
}

#[derive(Debug)]
pub(crate) struct AlertTracker {
    server: String,
    rules: BTreeMap<String, Rule>,
    tracked: BTreeMap<Key, TrackedAlert>,
}

impl AlertTracker {
    pub(crate) fn new(server: String, rules: BTreeMap<String, Rule>) -> Self {
        Self { server, rules, tracked: BTreeMap::new() }
    }

    fn delay(&self, key: &Key) -> Millis {
        self.rules.get(key.rule).map_or(Millis(0), |rule| rule.delay)
    }

    /// Updates the set of active alerts.
    pub(crate) fn update(&mut self, mut found: BTreeMap<Key, String>, now: Now) {
        let mut tracked = std::mem::take(&mut self.tracked);
        tracked.retain(|key, alert| match (found.remove(key), alert.ended) {
            (Some(message), None) => {
                alert.message = message;
                true
            }
            (Some(message), Some(_)) => {
                // A resolved alert is active again, so its delay starts over.
                *alert = TrackedAlert { message, since: now.mono, ended: None };
                true
            }
            (None, None) => {
                // The alert has just ended. If its delay had not elapsed, it was never sent and needs no resolution.
                let was_sent = now.mono.since(alert.since) >= self.delay(key);
                alert.ended = Some(now);
                was_sent
            }
            (None, Some(ended)) => now.mono.since(ended.mono) < RESOLVED_RETENTION,
        });
        let new = |message| TrackedAlert { message, since: now.mono, ended: None };
        tracked.extend(found.into_iter().map(|(key, message)| (key, new(message))));
        self.tracked = tracked;
    }

    /// The alerts to send to every Alertmanager.
    pub(crate) fn alerts(&self, now: Mono) -> Vec<Alert> {
        let due =
            |(key, alert): &(&Key, &TrackedAlert)| alert.ended.is_some() || now.since(alert.since) >= self.delay(key);
        let mut all: Vec<(&Key, &TrackedAlert)> = self.tracked.iter().filter(due).collect();
        all.sort_by_key(|(key, alert)| (key.rule, alert.ended.is_some(), alert.since));
        let mut alerts = Vec::new();
        for same_rule in all.chunk_by(|(a, _), (b, _)| a.rule == b.rule) {
            let (sent, rest) = same_rule.split_at(same_rule.len().min(MAX_PER_RULE));
            alerts.extend(sent.iter().map(|(key, alert)| self.alert(key, alert)));
            let more = rest.iter().filter(|(_, alert)| alert.ended.is_none()).count();
            if more > 0 {
                let (first_key, _) = sent[0];
                let key = Key { rule: first_key.rule, labels: [("more", "yes".to_owned())].into() };
                let message = format!("{more} more like this; see `tidegate status` and `tidegate verdicts`");
                alerts.push(self.alert(&key, &TrackedAlert { message, since: now, ended: None }));
            }
        }
        alerts
    }

    fn alert(&self, key: &Key, alert: &TrackedAlert) -> Alert {
        let mut labels = key.labels.clone();
        labels.values_mut().for_each(|value| *value = escape(value));
        labels.insert("alertname", key.rule.to_owned());
        labels.insert("server", self.server.clone());
        let mut annotations = BTreeMap::from([("summary", escape(&format!("{}: {}", self.server, alert.message)))]);
        if let Some(Rule { severity, description, runbook, .. }) = self.rules.get(key.rule) {
            labels.insert("severity", severity.clone());
            annotations.extend([("description", description.clone()), ("runbook", runbook.clone())]);
        }
        Alert { labels, annotations, ends_at: alert.ended.map(|ended| date(ended.wall)) }
    }
}

/// Formats a time such as `2026-12-24T03:00:00Z`.
fn date(at: Wall) -> String {
    let whole_seconds_ms = at.0 - at.0.rem_euclid(1_000);
    tidegate_process::timestamp::format_millis(whole_seconds_ms)
}
