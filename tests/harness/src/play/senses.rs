//! Checks for false positives during a scenario, using the probers' counters and logs.

use super::Player;
use crate::network::stands_at;
use crate::timeline::Icon;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Probe counts by result, summed over all probers.
type Probes = BTreeMap<String, u64>;

/// Probe results over an interval.
#[derive(Debug, Default, PartialEq, Eq)]
struct Told {
    good: u64,
    /// Result and count of probes that found a target unhealthy.
    failed: Vec<(String, u64)>,
    /// Skipped or discarded probes. These indicate a busy host or a path not yet measured, and say nothing about the
    /// target.
    left_out: u64,
}

impl Told {
    fn of(probes: &Probes) -> Self {
        let mut told = Self::default();
        for (word, &count) in probes.iter().filter(|(_, n)| **n > 0) {
            match word.as_str() {
                "ok" => told.good += count,
                "still_running" | "voided" | "too_far" => told.left_out += count,
                _ => told.failed.push((word.clone(), count)),
            }
        }
        told
    }

    /// Whether nearly all probes ran and none of them failed.
    fn well(&self) -> bool {
        self.failed.is_empty() && self.good > 20 * self.left_out
    }
}

impl std::fmt::Display for Told {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} probes succeeded, ", self.good)?;
        match self.failed.is_empty() {
            true => write!(out, "none failed")?,
            false => {
                let words: Vec<String> = self.failed.iter().map(|(word, n)| format!("{n} {word}")).collect();
                write!(out, "{} failed", words.join(", "))?;
            }
        }
        match self.left_out {
            0 => Ok(()),
            some => write!(out, ", {some} were skipped"),
        }
    }
}

impl Player<'_> {
    /// Checks that for `time` there is no down verdict, failed probe or lost member.
    pub(super) async fn all_is_well(&mut self, time: Duration) -> anyhow::Result<()> {
        let (before, lost) = (self.probes().await?, self.lost_members()?.len());
        let since = crate::clock::now_ns();
        self.watch(time).await;
        let after = self.probes().await?;
        let diff: Probes = after.iter().map(|(k, n)| (k.clone(), n - before.get(k).copied().unwrap_or(0))).collect();
        let told = Told::of(&diff);
        self.claim(&format!("{told} in {} s", time.as_secs()), told.well());
        let accused = self.cast.feed.accused(since);
        self.claim(&words("nothing is marked unhealthy while everything is up", &accused), accused.is_empty());
        let status = self.cast.server.status().await?;
        let unwell: Vec<String> = status.unwell.iter().map(|u| format!("{} {}", u.what, u.health)).collect();
        self.claim(&words("the server reports nothing as unhealthy", &unwell), unwell.is_empty() && status.alarms.is_empty());
        let now = self.lost_members()?.len() - lost;
        self.claim(&format!("{now} members were reported lost"), now == 0);
        Ok(())
    }

    /// Checks that, since the fault, only the failed locations and members were reported unhealthy.
    pub(super) fn only_the_dead(&mut self) -> anyhow::Result<()> {
        let dead: BTreeSet<String> = self.failing.iter().map(|(_, p)| p.clone()).collect();
        let of_dead = |name: &String| {
            let region = self.cast.topology.region_of(name).map_or(name.as_str(), |r| r.name.as_str());
            dead.iter().any(|p| stands_at(region, p))
        };
        let mut accused = self.cast.feed.accused(self.zero_ns);
        accused.retain(|name| !of_dead(name));
        self.claim(&words("only what failed is marked unhealthy", &accused), accused.is_empty());
        let place = |name: &String| self.cast.topology.vantages.iter().find(|v| v.name == *name).map(|v| &v.place);
        let gone = |name: &String| place(name).is_some_and(|at| dead.iter().any(|p| stands_at(at, p)));
        let lost = self.lost_members()?;
        let living: Vec<String> =
            lost.iter().filter(|(_, who)| !gone(who)).map(|(by, who)| format!("{who} by {by}")).collect();
        self.claim(&words("no live member is reported lost", &living), living.is_empty());
        let told = lost.len() - living.len();
        self.say(Icon::Note, &format!("dead members were reported lost {told} times"));
        Ok(())
    }

    async fn probes(&self) -> anyhow::Result<Probes> {
        let mut all = Probes::new();
        for vantage in &self.cast.topology.vantages {
            let text = self.http.get(format!("http://{}/metrics", vantage.metrics())).send().await?.text().await?;
            for (word, count) in probes_of(&text) {
                *all.entry(word).or_default() += count;
            }
        }
        Ok(all)
    }

    /// Every (observer, lost member) pair in the probers' logs since they started.
    fn lost_members(&self) -> anyhow::Result<Vec<(String, String)>> {
        let mut all = Vec::new();
        for vantage in &self.cast.topology.vantages {
            let text = std::fs::read_to_string(self.cast.paths.log(&format!("prober {}", vantage.name)))?;
            all.extend(lost_in(&text).map(|who| (vantage.name.clone(), who)));
        }
        Ok(all)
    }
}

fn words(held: &str, but: &[String]) -> String {
    if but.is_empty() { held.to_owned() } else { format!("{held}, except {}", but.join(", ")) }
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
    fn what_a_prober_says_is_read() {
        let page = "# HELP x\ntidegate_prober_probes_total{result=\"ok\"} 71\ntidegate_prober_probes_total{result=\"timeout\"} 2\n";
        assert_eq!(probes_of(page).collect::<Vec<_>>(), [("ok".to_owned(), 71), ("timeout".to_owned(), 2)]);
        let log =
            "INFO health_prober::cli: member up name=aws-1\nWARN health_prober::cli: no path to member name=aws-1\n";
        assert_eq!(lost_in(log).collect::<Vec<_>>(), ["aws-1"]);
    }
    #[test]
    fn a_probe_that_was_not_made_accuses_nobody() {
        let told = |words: &[(&str, u64)]| Told::of(&words.iter().map(|(w, n)| ((*w).to_owned(), *n)).collect());
        let late = told(&[("ok", 8_644), ("still_running", 18), ("connect", 0)]);
        assert!(late.well());
        assert_eq!(
            late.to_string(),
            "8644 probes succeeded, none failed, 18 were skipped"
        );
        assert!(!told(&[("ok", 8_644), ("connect", 1)]).well());
        assert!(!told(&[("ok", 100), ("voided", 5)]).well(), "a prober that hardly probes proves nothing");
        assert!(!told(&[]).well());
    }
    #[test]
    fn what_does_not_hold_is_named() {
        assert_eq!(words("all healthy", &[]), "all healthy");
        assert_eq!(words("all healthy", &["a".into(), "b".into()]), "all healthy, except a, b");
    }
}
