//! The alerts' metadata. A test keeps the catalogue of conditions and the shipped Prometheus rules in agreement.

use anyhow::{Context, Result};
use serde::Deserialize;
use std::collections::BTreeMap;
use tidegate_api::conditions::Kind;
use tidegate_api::problems::ProblemSeverity;
use tidegate_domain::Millis;
use tidegate_process::duration::parse_millis;

const SHIPPED: &str = include_str!("../../../deploy/prometheus/alerts.yml");

/// An alert's metadata, whether the server or Prometheus sends it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rule {
    pub(crate) severity: String,
    /// The rule's `for` delay.
    pub(crate) delay: Millis,
    pub(crate) description: String,
    pub(crate) runbook: String,
}

#[derive(Deserialize)]
struct File {
    groups: Vec<Group>,
}
#[derive(Deserialize)]
struct Group {
    rules: Vec<Raw>,
}
#[derive(Deserialize)]
struct Raw {
    alert: String,
    #[serde(rename = "for", default)]
    delay: Option<String>,
    labels: Labels,
    annotations: Annotations,
}
#[derive(Deserialize)]
struct Labels {
    severity: String,
}
#[derive(Deserialize)]
struct Annotations {
    description: String,
    runbook: String,
}

/// All shipped rules, keyed by alert name.
pub(crate) fn shipped() -> Result<BTreeMap<String, Rule>> {
    let file: File = tidegate_yaml::from_str(SHIPPED).context("the shipped alert rules")?;
    file.groups.into_iter().flat_map(|group| group.rules).map(rule).collect()
}

/// The rule of each alert in the catalogue. One that Prometheus does not know is sent at once.
pub(crate) fn of_catalogue() -> Result<BTreeMap<String, Rule>> {
    let shipped = shipped()?;
    let mut all = BTreeMap::new();
    for entry in Kind::ALL.iter().map(|kind| kind.entry()) {
        let Some(alert) = entry.alert else { continue };
        let known = shipped.get(alert.name);
        let rule = Rule {
            severity: if entry.severity >= ProblemSeverity::Major { "page" } else { "ticket" }.to_owned(),
            delay: known.map_or(Millis(0), |rule| rule.delay),
            description: known.map_or(entry.title, |rule| &rule.description).to_owned(),
            runbook: format!("docs/runbooks/{}.md", entry.runbook),
        };
        all.insert(alert.name.to_owned(), rule);
    }
    Ok(all)
}

fn rule(raw: Raw) -> Result<(String, Rule)> {
    let delay = match raw.delay.as_deref() {
        Some(text) => Millis(parse_millis(text).with_context(|| raw.alert.clone())?),
        None => Millis(0),
    };
    let Annotations { description, runbook } = raw.annotations;
    Ok((raw.alert, Rule { severity: raw.labels.severity, delay, description, runbook }))
}
