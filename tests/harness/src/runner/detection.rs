//! Checks for false positives during a scenario, using the probers' counters and logs.

use super::ScenarioRunner;
use crate::network::is_within;
use crate::timeline::Icon;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Probe counts by result, summed over all probers.
type Probes = BTreeMap<String, u64>;

/// Probe results over an interval.
#[derive(Debug, Default, PartialEq, Eq)]
struct ProbeTally {
    good: u64,
    /// Result and count of probes that found a target unhealthy.
    failed: Vec<(String, u64)>,
    /// Skipped or discarded probes. These indicate a busy host or a path not yet measured, and say nothing about the
    /// target.
    skipped: u64,
}

impl ProbeTally {
    fn of(probes: &Probes) -> Self {
        let mut tally = Self::default();
        for (outcome, &count) in probes.iter().filter(|(_, n)| **n > 0) {
            match outcome.as_str() {
                "ok" => tally.good += count,
                "still_running" | "voided" | "too_far" => tally.skipped += count,
                _ => tally.failed.push((outcome.clone(), count)),
            }
        }
        tally
    }

    /// Whether nearly all probes ran and none of them failed.
    fn is_healthy(&self) -> bool {
        self.failed.is_empty() && self.good > 20 * self.skipped
    }
}

impl std::fmt::Display for ProbeTally {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} probes succeeded, ", self.good)?;
        let failed: Vec<String> = self.failed.iter().map(|(outcome, count)| format!("{count} {outcome}")).collect();
        write!(out, "{} failed", if failed.is_empty() { "none".to_owned() } else { failed.join(", ") })?;
        match self.skipped {
            0 => Ok(()),
            some => write!(out, ", {some} were skipped"),
        }
    }
}

impl ScenarioRunner<'_> {
    /// Checks that for `time` there is no down verdict, failed probe or lost member.
    pub(super) async fn check_all_healthy(&mut self, time: Duration) -> anyhow::Result<()> {
        let (before, lost) = (self.probes().await?, self.lost_members()?.len());
        let since = crate::clock::now_ns();
        self.watch(time).await;
        let after = self.probes().await?;
        let diff: Probes = after.iter().map(|(k, n)| (k.clone(), n - before.get(k).copied().unwrap_or(0))).collect();
        let tally = ProbeTally::of(&diff);
        self.check(&format!("{tally} in {} s", time.as_secs()), tally.is_healthy());
        let suspects = self.deployment.event_log.unhealthy_since(since);
        self.check_none("nothing is marked unhealthy while everything is up", &suspects);
        let status = self.deployment.server.status().await?;
        let unhealthy: Vec<String> = status.unhealthy.iter().map(|u| format!("{} {}", u.what, u.health)).collect();
        let text = with_exceptions("the server reports nothing as unhealthy", &unhealthy);
        self.check(&text, unhealthy.is_empty() && status.alarms.is_empty());
        let now = self.lost_members()?.len() - lost;
        self.check(&format!("{now} members were reported lost"), now == 0);
        Ok(())
    }

    /// Checks that, since the fault, only the failed locations and members were reported unhealthy.
    pub(super) fn check_no_false_positives(&mut self) -> anyhow::Result<()> {
        let dead: BTreeSet<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let of_dead = |name: &String| {
            let region = self.deployment.topology.region_of(name).map_or(name.as_str(), |r| r.name.as_str());
            dead.iter().any(|p| is_within(region, p))
        };
        let mut suspects = self.deployment.event_log.unhealthy_since(self.zero_ns);
        suspects.retain(|name| !of_dead(name));
        self.check_none("only what failed is marked unhealthy", &suspects);
        let site_of =
            |name: &String| self.deployment.topology.vantages.iter().find(|v| v.name == *name).map(|v| &v.site);
        let gone = |name: &String| site_of(name).is_some_and(|at| dead.iter().any(|p| is_within(at, p)));
        let lost = self.lost_members()?;
        let false_losses: Vec<String> =
            lost.iter().filter(|(_, member)| !gone(member)).map(|(by, member)| format!("{member} by {by}")).collect();
        self.check_none("no live member is reported lost", &false_losses);
        let tally = lost.len() - false_losses.len();
        self.log(Icon::Note, &format!("dead members were reported lost {tally} times"));
        Ok(())
    }

    fn check_none(&self, claim: &str, exceptions: &[String]) {
        self.check(&with_exceptions(claim, exceptions), exceptions.is_empty());
    }

    async fn probes(&self) -> anyhow::Result<Probes> {
        let mut all = Probes::new();
        for vantage in &self.deployment.topology.vantages {
            let text = self.http.get(format!("http://{}/metrics", vantage.metrics())).send().await?.text().await?;
            for (outcome, count) in probes_of(&text) {
                *all.entry(outcome).or_default() += count;
            }
        }
        Ok(all)
    }

    /// Every (observer, lost member) pair in the probers' logs since they started.
    fn lost_members(&self) -> anyhow::Result<Vec<(String, String)>> {
        let mut all = Vec::new();
        for vantage in &self.deployment.topology.vantages {
            let text = std::fs::read_to_string(self.deployment.paths.log(&format!("prober {}", vantage.name)))?;
            all.extend(lost_in(&text).map(|member| (vantage.name.clone(), member)));
        }
        Ok(all)
    }
}

fn with_exceptions(claim: &str, exceptions: &[String]) -> String {
    if exceptions.is_empty() { claim.to_owned() } else { format!("{claim}, except {}", exceptions.join(", ")) }
}

/// Parses probe counts by result from a prober's metrics.
fn probes_of(text: &str) -> impl Iterator<Item = (String, u64)> {
    text.lines().filter_map(|line| {
        let (result, count) = line.strip_prefix("tidegate_prober_probes_total{result=\"")?.split_once("\"} ")?;
        Some((result.to_owned(), count.parse().ok()?))
    })
}

/// Names of the members that a prober's log reports as lost.
fn lost_in(log: &str) -> impl Iterator<Item = String> {
    let lost = log.lines().filter(|l| l.contains("no path to member"));
    lost.filter_map(|l| Some(l.split_once("name=")?.1.split_whitespace().next()?.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_prober_metrics_and_logs() {
        let page = "# HELP x\ntidegate_prober_probes_total{result=\"ok\"} 71\ntidegate_prober_probes_total{result=\"timeout\"} 2\n";
        assert_eq!(probes_of(page).collect::<Vec<_>>(), [("ok".to_owned(), 71), ("timeout".to_owned(), 2)]);
        let log =
            "INFO health_prober::cli: member up name=aws-1\nWARN health_prober::cli: no path to member name=aws-1\n";
        assert_eq!(lost_in(log).collect::<Vec<_>>(), ["aws-1"]);
    }
    #[test]
    fn skipped_probes_are_not_failures() {
        let tally =
            |entries: &[(&str, u64)]| ProbeTally::of(&entries.iter().map(|(w, n)| ((*w).to_owned(), *n)).collect());
        let late = tally(&[("ok", 8_644), ("still_running", 18), ("connect", 0)]);
        assert!(late.is_healthy());
        assert_eq!(late.to_string(), "8644 probes succeeded, none failed, 18 were skipped");
        assert!(!tally(&[("ok", 8_644), ("connect", 1)]).is_healthy());
        assert!(!tally(&[("ok", 100), ("voided", 5)]).is_healthy(), "a prober that hardly probes proves nothing");
        assert!(!tally(&[]).is_healthy());
    }
    #[test]
    fn claim_lists_its_exceptions() {
        assert_eq!(with_exceptions("all healthy", &[]), "all healthy");
        assert_eq!(with_exceptions("all healthy", &["a".into(), "b".into()]), "all healthy, except a, b");
    }
}
