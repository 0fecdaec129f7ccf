//! The view of conditions for Alertmanagers.

use std::collections::BTreeMap;
use tidegate_api::conditions::Condition;

/// The identity of an alert.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Name of the rule.
    pub rule: &'static str,
    pub labels: BTreeMap<&'static str, String>,
}

/// The alerts that the server sends, each with its message.
#[must_use]
pub fn active_alerts(conditions: &[Condition]) -> BTreeMap<Key, String> {
    let mut messages: BTreeMap<Key, Vec<&str>> = BTreeMap::new();
    for condition in conditions.iter().filter(|condition| condition.is_active()) {
        let Some(alert) = condition.kind.entry().alert.filter(|alert| alert.is_sent) else { continue };
        let labels = if alert.is_per_subject { condition.subject.clone() } else { BTreeMap::new() };
        messages.entry(Key { rule: alert.name, labels }).or_default().push(&condition.evidence);
    }
    messages.into_iter().map(|(key, all)| (key, all.join("; "))).collect()
}
