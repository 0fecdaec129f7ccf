//! The timeline of one scenario in a run, built from its marks and the server's records. Verdict and acknowledgement
//! times come only from the server's records.

use super::{LIMIT_WINDOW_NS, RunMetadata};
use crate::raw::{Mark, MarkKind, SentRequest, ServerLine};
use std::collections::BTreeMap;

/// Times of one scenario's events.
#[derive(Debug, Clone, Default)]
pub(super) struct ScenarioSpan {
    pub(super) name: String,
    pub(super) begin: u64,
    pub(super) fault: Option<u64>,
    /// The providers or regions that the fault took down.
    pub(super) dead: Vec<String>,
    /// Failure mode of the failed providers.
    pub(super) failure_mode: Option<String>,
    /// The degraded region.
    pub(super) degraded: Option<String>,
    /// Time at which that region's weight first reached zero.
    pub(super) left: Option<u64>,
    pub(super) verdict: Option<u64>,
    pub(super) proxy_acked: BTreeMap<String, u64>,
    pub(super) all_acked: Option<u64>,
    pub(super) repaired: Option<u64>,
    pub(super) server_killed: Option<u64>,
    pub(super) server_back: Option<u64>,
    pub(super) end: Option<u64>,
    /// Start of the next scenario's measurement.
    pub(super) next: Option<u64>,
    pub(super) skipped: Option<String>,
    /// Failed checks that a starved machine could explain.
    pub(super) failed_checks: Vec<String>,
    /// Failed checks that must hold however slow the machine is.
    pub(super) violations: Vec<String>,
    pub(super) starved_ms: Option<u64>,
    /// Intervals in which load is not checked against the regions' limits.
    unchecked: Vec<(u64, u64)>,
    /// When the regions' limits changed, and to what percentage of the usual ones.
    scaled: Vec<(u64, u64)>,
    /// Times at which an operator applied a configuration.
    pub(super) applied: Vec<u64>,
    /// Time of the last price rise.
    pub(super) spiked: Option<u64>,
    /// Time of each instance's notice. `evicted` has the time of its kill.
    pub(super) noticed: BTreeMap<String, u64>,
    pub(super) evicted: BTreeMap<String, u64>,
    /// Drained providers, with the interval during which each had to stay empty.
    pub(super) emptied: Vec<(String, u64, u64)>,
}

impl ScenarioSpan {
    pub(super) fn begun(mark: &Mark) -> Self {
        Self { name: mark.scenario.clone(), begin: mark.t_ns, ..Self::default() }
    }
    pub(super) fn apply_mark(&mut self, mark: &Mark) {
        let t = mark.t_ns;
        match &mark.what {
            MarkKind::Begin => {}
            MarkKind::Fault { providers } => {
                self.fault.get_or_insert(t);
                self.dead.extend(providers.iter().cloned());
            }
            MarkKind::FailureMode { way } => self.failure_mode = Some(way.clone()),
            MarkKind::Degraded { region } => self.degraded = Some(region.clone()),
            // Informational only: these times are taken from the server's records.
            MarkKind::Verdict | MarkKind::ProxyAcked { .. } | MarkKind::AllAcked { .. } => {}
            // `cells` reads these.
            MarkKind::Outage { .. } | MarkKind::Forbidden { .. } | MarkKind::Permitted { .. } => {}
            MarkKind::Repaired => _ = self.repaired.get_or_insert(t),
            MarkKind::ServerKilled => _ = self.server_killed.get_or_insert(t),
            MarkKind::ServerBack => _ = self.server_back.get_or_insert(t),
            MarkKind::LimitsChecked { checked: false } => self.unchecked.push((t, u64::MAX)),
            MarkKind::LimitsChecked { checked: true } => {
                if let Some(open) = self.unchecked.last_mut() {
                    open.1 = t;
                }
            }
            MarkKind::LimitsScaled { percent } => self.scaled.push((t, *percent)),
            MarkKind::Emptied { provider } => self.emptied.push((provider.clone(), t, u64::MAX)),
            MarkKind::Refilling { provider } => {
                for (_, _, until) in self.emptied.iter_mut().filter(|(p, ..)| p == provider) {
                    *until = t.min(*until);
                }
            }
            MarkKind::Spiked => self.spiked = Some(t),
            MarkKind::Noticed { endpoint } => drop(self.noticed.insert(endpoint.clone(), t)),
            MarkKind::Evicted { endpoint } => drop(self.evicted.insert(endpoint.clone(), t)),
            MarkKind::Applied => self.applied.push(t),
            MarkKind::Claim { held: true, .. } => {}
            MarkKind::Claim { text, held: false } => self.failed_checks.push(text.clone()),
            MarkKind::Violation { text } => self.violations.push(text.clone()),
            MarkKind::Starved { delay_ms } => self.starved_ms = Some(*delay_ms),
            MarkKind::Skipped { why } => self.skipped = Some(why.clone()),
            MarkKind::End => self.end = Some(t),
        }
    }
    /// Extracts from the server's records the time of the last verdict, of the first plan without the failed providers,
    /// and of each acknowledgement.
    pub(super) fn apply_server_lines(&mut self, server_lines: &[ServerLine], metadata: &RunMetadata) {
        self.left = server_lines.iter().find_map(|l| match l {
            ServerLine::Weight { t_ns, region, bps: 0 }
                if Some(region) == self.degraded.as_ref() && self.fault.is_some_and(|fault| *t_ns >= fault) =>
            {
                Some(*t_ns)
            }
            _ => None,
        });
        let (Some(fault), false) = (self.fault, self.dead.is_empty()) else { return };
        let end = self.end.unwrap_or(u64::MAX);
        let on = |provider: &String| {
            server_lines.iter().find_map(|l| match l {
                ServerLine::Verdict { t_ns, provider: p, down: true } if p == provider && *t_ns >= fault => Some(*t_ns),
                _ => None,
            })
        };
        let verdicts: Option<Vec<u64>> = self.dead.iter().map(on).collect();
        self.verdict = verdicts.and_then(|v| v.into_iter().max()).filter(|t| *t <= end);
        let unaffected = |region: &String| !self.dead.iter().any(|p| crate::network::is_within(region, p));
        let planned = server_lines.iter().find_map(|l| match l {
            ServerLine::Plan { t_ns, carries, .. }
                if *t_ns >= fault && !carries.is_empty() && carries.iter().all(unaffected) =>
            {
                Some(*t_ns)
            }
            _ => None,
        });
        let Some(planned) = planned.filter(|t| *t <= end) else { return };
        for line in server_lines {
            let ServerLine::Edges { t_ns, synced, all } = line else { continue };
            if !(planned..=end).contains(t_ns) || self.all_acked.is_some() {
                continue;
            }
            for proxy in synced {
                self.proxy_acked.entry(proxy.clone()).or_insert(*t_ns);
            }
            let ours = metadata.proxies.iter().filter(|p| *p != crate::backend::BASELINE_PROXY);
            if *all >= metadata.subscribers && ours.clone().all(|p| self.proxy_acked.contains_key(p)) {
                self.all_acked = Some(*t_ns);
            }
        }
    }
    /// Whether the request was scheduled in this scenario, after the fault. One still in flight at the next scenario's
    /// fault belongs to that scenario.
    pub(super) fn contains(&self, sent: &SentRequest) -> bool {
        let (from, to) = self.span();
        (from..to).contains(&sent.t_sched_ns) && self.next.is_none_or(|next| sent.t_done_ns < next)
    }
    /// Whether the request was in flight at the fault.
    pub(super) fn in_flight_at_fault(&self, sent: &SentRequest) -> bool {
        let (from, _) = self.span();
        sent.t_sched_ns < from && sent.t_done_ns >= from
    }
    /// From the fault, or the start if there was none, to the end.
    pub(super) fn span(&self) -> (u64, u64) {
        (self.fault.unwrap_or(self.begin), self.end.unwrap_or(u64::MAX))
    }
    /// Time at which this proxy acknowledged the new plan. The baseline never acknowledges, so it uses the time of the
    /// last proxy that did, and both are counted over the same interval.
    pub(super) fn acked_by(&self, proxy: &str) -> Option<u64> {
        if proxy == crate::backend::BASELINE_PROXY {
            return self.proxy_acked.values().max().copied().or(self.all_acked);
        }
        self.proxy_acked.get(proxy).copied()
    }
    /// Interval in which only the server was down.
    pub(super) fn dead_alone(&self) -> Option<(u64, u64)> {
        let killed = self.server_killed?;
        let until = self.fault.or(self.server_back).or(self.end)?;
        (until > killed).then_some((killed, until))
    }
    /// Interval in which the server was down during another fault.
    pub(super) fn dead_and_fault(&self) -> Option<(u64, u64)> {
        let (killed, fault) = (self.server_killed?, self.fault?);
        let until = self.server_back.or(self.end)?;
        (fault >= killed && until > fault).then_some((fault, until))
    }
    /// The regions' limits at the end of the window that starts at `at`, as a percentage of the usual ones.
    pub(super) fn limit_percent(&self, at: u64) -> u64 {
        self.scaled.iter().rfind(|(t, _)| *t < at + LIMIT_WINDOW_NS).map_or(100, |(_, percent)| *percent)
    }
    /// Whether limits are checked at `at`. They apply only while Tidegate's weights govern the load: not in `all-down`,
    /// nor between an outage and the new weights, when the proxies' own ejection spreads it.
    pub(super) fn limits_apply(&self, at: u64) -> bool {
        if !self.dead.is_empty() && self.all_acked.is_some_and(|acked| at < acked) {
            return false;
        }
        if self.degraded.is_some() && self.left.is_none_or(|left| at < left) {
            return false;
        }
        !self.unchecked.iter().any(|(from, to)| (*from..*to).contains(&(at + LIMIT_WINDOW_NS / 2)))
    }
}
