//! Computes result rows from a run's raw files. The demo and `verify-run` share this computation.
//!
//! The only inputs are the marks, the recorded topology, and the records of the generator, backends, server,
//! subscribers and proxies. They are cross-checked against each other in `integrity`.

mod cells;
mod cost;
mod degraded;
mod demo_tls;
mod integrity;
mod reached;
mod rollout;
mod servers;
mod span;

use crate::backend::BASELINE_PROXY;
use crate::clock::ms_between;
use crate::expect;
use crate::raw::{
    AttemptsLine, BackendLine, DomainCheck, LoadLine, Mark, MarkKind, ReceivedResponse, RequestOutcome, SentRequest,
    ServedRequest, ServerLine, Traffic, read_lines,
};
use crate::run_metadata::{CONTROL_SUFFIX, RUN_FILE, RunMetadata};
use crate::schema::{DemoJson, LastFailed, Measures, ProxyCount, ScenarioRow};
use span::ScenarioSpan;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

/// Measurement window after a fault.
const WINDOW_NS: u64 = 10_000_000_000;
/// A GET slower than this counts as late.
const LATE_NS: u64 = 200_000_000;
/// Width of the windows in which a region's load is checked against its limit.
const LIMIT_WINDOW_NS: u64 = 1_000_000_000;
/// Window before the fault, and before the end of a scenario, in which an endpoint's traffic is counted.
const ACTIVITY_WINDOW_NS: u64 = 5_000_000_000;
/// Minimum number of requests in that window for later silence to be significant.
const MIN_ACTIVE_REQUESTS: u64 = 10;

/// All records of one run.
#[derive(Debug, Clone, Default)]
pub struct RunRecords {
    metadata: RunMetadata,
    marks: Vec<Mark>,
    sent: Vec<SentRequest>,
    /// The proxy and the end time of each long-lived stream.
    streams: Vec<(String, u64)>,
    /// The proxy, the time and the number of skipped requests of each stall of the load generator.
    stalls: Vec<(String, u64, u64)>,
    served: Vec<ServedRequest>,
    tries: Vec<AttemptsLine>,
    server_lines: Vec<ServerLine>,
    received: Vec<ReceivedResponse>,
    traffic: Vec<Traffic>,
    domain_checks: Vec<DomainCheck>,
    /// Regions whose backends recorded their start.
    up: BTreeSet<String>,
    /// The last recorded number of health checks at each endpoint that requires mTLS.
    mtls_health_checks: BTreeMap<String, u64>,
    /// Database results, for a scenario that has both a database and proxies.
    database: Option<ScenarioRow>,
}

impl RunRecords {
    /// Reads a run's directory.
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        let metadata =
            std::fs::read(dir.join(RUN_FILE)).map_err(|e| anyhow::anyhow!("{}: {e}", dir.join(RUN_FILE).display()))?;
        let metadata: RunMetadata = serde_json::from_slice(&metadata)?;
        anyhow::ensure!(metadata.version == 2, "{RUN_FILE} has version {}, this program reads 2", metadata.version);
        let mut run = Self {
            metadata,
            marks: read_lines(&dir.join("marks.jsonl"))?,
            database: crate::databases::scenarios::outcome::row(dir, crate::scenarios::cost::PAYROLL)?,
            ..Self::default()
        };
        let mut names: Vec<_> = std::fs::read_dir(dir)?.filter_map(|e| e.ok().map(|e| e.path())).collect();
        // With `--stay` the files still grow. The generator's come first, so that no response lacks its backend's line.
        names.sort_by_key(|path| {
            (!path.file_name().is_some_and(|n| n.to_string_lossy().starts_with("load")), path.clone())
        });
        for path in names {
            let name = path.file_name().map(|n| n.to_string_lossy().into_owned()).unwrap_or_default();
            if !name.ends_with(".jsonl") {
                continue;
            }
            if name.starts_with("load") {
                run.take_load(read_lines(&path)?);
            } else if name.starts_with("backend-") {
                for line in read_lines(&path)? {
                    match line {
                        BackendLine::Request(s) => run.served.push(s),
                        BackendLine::Started { region, .. } => drop(run.up.insert(region)),
                        BackendLine::Accepted { endpoint, health, mtls: true, .. } => {
                            run.mtls_health_checks.insert(endpoint, health);
                        }
                        BackendLine::Accepted { .. } | BackendLine::Streamed { .. } => {}
                    }
                }
            } else if name.starts_with("proxies") {
                run.tries.extend(read_lines::<AttemptsLine>(&path)?);
            } else if name.starts_with("server") {
                run.server_lines.extend(read_lines::<ServerLine>(&path)?);
            } else if name.starts_with("subscribers") {
                run.received.extend(read_lines::<ReceivedResponse>(&path)?);
            } else if name.starts_with("traffic") {
                run.traffic.extend(read_lines::<Traffic>(&path)?);
            } else if name.starts_with("names") {
                run.domain_checks.extend(read_lines::<DomainCheck>(&path)?);
            }
        }
        run.sent.sort_by_key(|s| s.t_sched_ns);
        run.served.sort_by_key(|s| s.t_ns);
        run.tries.sort_by_key(|t| t.t_ns);
        Ok(run)
    }
    fn take_load(&mut self, lines: Vec<LoadLine>) {
        for line in lines {
            match line {
                LoadLine::Request(sent) => self.sent.push(sent),
                LoadLine::Stream { proxy, t_end_ns, .. } => self.streams.push((proxy, t_end_ns)),
                LoadLine::Stalled { proxy, t_ns, left_out } => self.stalls.push((proxy, t_ns, left_out)),
            }
        }
    }
    pub fn summarise(&self) -> DemoJson {
        let mut scenarios: Vec<ScenarioRow> = Vec::new();
        for scenario in self.scenarios() {
            let row = self.row(&scenario);
            let main_name = scenario.name.strip_suffix(CONTROL_SUFFIX);
            if let Some(main) = main_name.and_then(|name| scenarios.iter_mut().rev().find(|row| row.name == name)) {
                merge_control(main, row);
                continue;
            }
            scenarios.push(row);
        }
        for row in &mut scenarios {
            expect::evaluate(row);
        }
        let inconsistencies = self.inconsistencies();
        DemoJson {
            ok: inconsistencies.is_empty()
                && scenarios.iter().all(|s| s.violations.is_empty() && s.inconclusive.is_empty()),
            envoy_version: self.metadata.envoy_version.clone(),
            network: self.metadata.topology.network.clone(),
            scenarios,
            inconsistencies,
        }
    }

    fn scenarios(&self) -> Vec<ScenarioSpan> {
        let mut out: Vec<ScenarioSpan> = Vec::new();
        for mark in &self.marks {
            if mark.what == MarkKind::Begin {
                out.push(ScenarioSpan::begun(mark));
                continue;
            }
            if let Some(span) = out.iter_mut().rev().find(|s| s.name == mark.scenario) {
                span.apply_mark(mark);
            }
        }
        out.iter_mut().for_each(|span| span.apply_server_lines(&self.server_lines, &self.metadata));
        let mut next = None;
        for span in out.iter_mut().rev() {
            span.next = next;
            next = Some(span.span().0);
        }
        out
    }

    fn row(&self, scenario: &ScenarioSpan) -> ScenarioRow {
        let has_baseline = self.metadata.proxies.iter().any(|p| p == BASELINE_PROXY);
        let mut violations: Vec<String> = scenario.violations.clone();
        violations.extend(self.database.iter().flat_map(|row| row.violations.clone()));
        if scenario.end.is_none() {
            violations.push("the scenario did not run to completion".to_owned());
        }
        ScenarioRow {
            name: scenario.name.clone(),
            measures: self.measures(scenario, |p| p != BASELINE_PROXY),
            baseline: has_baseline.then(|| self.measures(scenario, |p| p == BASELINE_PROXY)),
            skipped: scenario.skipped.clone(),
            violations,
            starved_ms: scenario.starved_ms.max(self.generator_delay_ms(scenario)),
            inconclusive: scenario.failed_checks.clone(),
        }
    }

    /// A lower bound on how long the load generator waited for a CPU, if it had to skip requests.
    fn generator_delay_ms(&self, scenario: &ScenarioSpan) -> Option<u64> {
        let during = scenario.begin..scenario.span().1;
        let stalls = |proxy: &String| self.stalls.iter().filter(|(p, t, _)| p == proxy && during.contains(t)).count();
        let most = self.metadata.proxies.iter().map(stalls).max()? as u64;
        // That scenario pauses the generator once on purpose.
        let unplanned = most.saturating_sub(u64::from(scenario.name == "machine-stall"));
        (unplanned > 0).then(|| unplanned * crate::load::STALL.as_millis() as u64)
    }

    fn measures(&self, scenario: &ScenarioSpan, includes: impl Fn(&str) -> bool + Copy) -> Measures {
        let (from, to) = scenario.span();
        let is_baseline = includes(BASELINE_PROXY);
        let mut m = Measures::default();
        self.count_sent(&mut m, scenario, includes);
        self.count_high(&mut m, scenario, includes);
        // Requests in flight at the fault are attributed to the fault.
        m.server_dead_alone = scenario.dead_alone().map(|(a, b)| {
            self.count_requests(includes, |s| {
                s.t_sched_ns >= a && s.t_sched_ns < b && (s.t_done_ns < b || scenario.fault.is_none())
            })
        });
        m.server_dead_and_fault = scenario.dead_and_fault().map(|(a, b)| {
            let killed = scenario.server_killed.unwrap_or(a);
            self.count_requests(includes, |s| s.t_sched_ns >= killed && s.t_sched_ns < b && s.t_done_ns >= a)
        });
        m.failed_in_flight = self.count_requests(includes, |s| scenario.in_flight_at_fault(s)).failed;
        if !is_baseline {
            m.fault_to_verdict_ms = scenario.verdict.map(|at| ms_between(from, at));
            m.fault_to_all_acked_ms = scenario.all_acked.map(|at| ms_between(from, at));
            (m.servers, m.rollout) = (self.servers(scenario), self.rollout(scenario));
            m.over_limit_ms = self.over_limit_ms(scenario);
            (m.cost, m.storm) = (self.cost(scenario), self.storm(scenario));
            m.database = self.database.as_ref().and_then(|row| row.measures.database.clone());
            (m.tls, m.grpc) = (self.tls(), self.grpc(scenario));
            m.lost_outside_outages = self.lost_outside_outages(scenario);
            // Cells have no common leader.
            m.servers.take_if(|_| m.lost_outside_outages.is_some());
            m.forbidden_requests += self.served_against_marks(scenario);
            m.reached_drained = self.reached_drained(scenario);
            m.empty_or_older = self.empty_or_older(scenario);
            m.idle_forbidden_s = self.idle_forbidden_s(scenario);
        }

        m.degraded = self.degraded(scenario, includes, !is_baseline);
        m.endpoints_not_back = self.endpoints_not_back(scenario, includes);
        self.count_served(&mut m, from, to, includes);
        self.count_attempts(&mut m, scenario, includes);
        let within = |t: u64| (from..=to).contains(&t);
        m.streams_ended = self.streams.iter().filter(|(p, t)| includes(p) && within(*t)).count() as u64;
        m.left_out = self.stalls.iter().filter(|(p, t, _)| includes(p) && within(*t)).map(|(_, _, n)| n).sum();
        m
    }

    fn count_sent(&self, m: &mut Measures, scenario: &ScenarioSpan, includes: impl Fn(&str) -> bool) {
        let (from, _) = scenario.span();
        let mut last = LastFailed::default();
        for name in self.metadata.proxies.iter().filter(|p| includes(p)) {
            // A proxy that ran without failures reports 0; one that did not run reports null.
            *last_of(&mut last, name) = Some(0);
        }
        for sent in self.sent.iter().filter(|s| includes(&s.proxy) && scenario.contains(s)) {
            m.requests += 1;
            let count: &mut ProxyCount = m.by_proxy.entry(sent.proxy.clone()).or_default();
            count.requests += 1;
            let get = sent.method == "GET";
            // Rates cover only permitted requests, since a 451 cannot fail.
            let early = sent.t_sched_ns < from + WINDOW_NS && sent.outcome != RequestOutcome::Refused451;
            let failed = sent.outcome == RequestOutcome::Failed;
            m.requests_10s += u64::from(early);
            m.failed_10s += u64::from(early && failed);
            match sent.outcome {
                RequestOutcome::Failed => {
                    count.failed += 1;
                    let slot = last_of(&mut last, &sent.proxy);
                    *slot = (*slot).max(Some(ms_between(from, sent.t_sched_ns)));
                }
                RequestOutcome::Shed => {
                    count.shed += 1;
                    m.shed += 1;
                }
                RequestOutcome::Refused451 => m.refused_451 += 1,
                RequestOutcome::Ok => m.forbidden_requests += u64::from(self.answered_from_forbidden(sent)),
            }
            m.failed_post += u64::from(failed && !get);
            count.answerable += u64::from(sent.outcome != RequestOutcome::Refused451);
            count.answerable_get_10s += u64::from(get && early);
            count.failed_get_10s += u64::from(failed && get && early);
            if get {
                let late = sent.t_done_ns.saturating_sub(sent.t_sched_ns) > LATE_NS;
                m.failed_get += u64::from(failed);
                m.over_200ms_get += u64::from(late);
                m.get_10s += u64::from(early);
                m.failed_get_10s += u64::from(early && failed);
                m.over_200ms_get_10s += u64::from(early && late);
                count.over_200ms_get_10s += u64::from(early && late);
            }
        }
        m.fault_to_last_failed_request_ms = last;
    }

    /// Counts failed and shed requests of the highest class.
    fn count_high(&self, m: &mut Measures, scenario: &ScenarioSpan, includes: impl Fn(&str) -> bool) {
        for sent in self.sent.iter().filter(|s| includes(&s.proxy) && scenario.contains(s)) {
            if self.metadata.topology.class(&sent.class).is_none_or(|c| c.priority != 0) {
                continue;
            }
            let lost = match sent.outcome {
                RequestOutcome::Failed if sent.method == "GET" => &mut m.failed_high_get,
                RequestOutcome::Failed => &mut m.failed_high_post,
                RequestOutcome::Shed => &mut m.shed_high,
                RequestOutcome::Ok | RequestOutcome::Refused451 => continue,
            };
            *lost += 1;
            m.failed_high += 1;
            let late = scenario.all_acked.is_some_and(|acked| sent.t_sched_ns > acked);
            m.failed_high_after_ack += u64::from(late && sent.outcome == RequestOutcome::Failed);
        }
    }

    /// Counts the requests scheduled in one part of a scenario.
    fn count_requests(&self, includes: impl Fn(&str) -> bool, within: impl Fn(&SentRequest) -> bool) -> ProxyCount {
        let mut out = ProxyCount::default();
        for sent in self.sent.iter().filter(|s| includes(&s.proxy) && within(s)) {
            out.requests += 1;
            out.failed += u64::from(sent.outcome == RequestOutcome::Failed);
            out.shed += u64::from(sent.outcome == RequestOutcome::Shed);
        }
        out
    }

    /// Counts endpoints that carried load at the fault but none at the end, meaning they were ejected permanently.
    /// Endpoints with too little traffic to tell are ignored.
    fn endpoints_not_back(&self, scenario: &ScenarioSpan, includes: impl Fn(&str) -> bool) -> u64 {
        let (fault, to) = scenario.span();
        let served = |from: u64, to: u64| {
            let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
            for s in self.served.iter().filter(|s| includes(&s.proxy) && (from..to).contains(&s.t_ns)) {
                *counts.entry(&s.endpoint).or_default() += 1;
            }
            counts
        };
        let before = served(fault.saturating_sub(ACTIVITY_WINDOW_NS).max(scenario.begin), fault);
        let after = served(to.saturating_sub(ACTIVITY_WINDOW_NS).max(fault), to);
        before.iter().filter(|(e, n)| **n >= MIN_ACTIVE_REQUESTS && !after.contains_key(*e)).count() as u64
    }

    /// Whether the response came from a region, or through a proxy, that is forbidden for the class.
    fn answered_from_forbidden(&self, sent: &SentRequest) -> bool {
        let topology = &self.metadata.topology;
        let Some(class) = topology.class(&sent.class) else { return true };
        let region = topology.region_of(&sent.endpoint).map(|r| r.jurisdiction.as_str());
        let proxy = topology.proxy(&sent.proxy).map(|p| p.jurisdiction.as_str());
        !region.is_some_and(|j| class.is_permitted_in(j)) || !proxy.is_some_and(|j| class.is_permitted_in(j))
    }

    fn count_served(&self, m: &mut Measures, from: u64, to: u64, includes: impl Fn(&str) -> bool) {
        let mut executed: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for served in self.served.iter().filter(|s| includes(&s.proxy)) {
            if served.method == "POST" && served.status < 300 {
                let seen = executed.entry(&served.id).or_insert((served.t_ns, 0));
                seen.1 += 1;
            }
            m.forbidden_requests += u64::from(self.is_forbidden(served) && (from..to).contains(&served.t_ns));
        }
        m.double_posts = executed.values().filter(|(t, n)| *n > 1 && (from..to).contains(t)).count() as u64;
    }

    /// Total length of the windows in which a region received more than its limit, allowing 5% plus three requests for
    /// rounding.
    ///
    /// Requests are counted at their scheduled time. After a host stall the backlog arrives at once, which is not
    /// caused by the weights.
    fn over_limit_ms(&self, scenario: &ScenarioSpan) -> u64 {
        let (from, to) = scenario.span();
        let topology = &self.metadata.topology;
        let due: HashMap<&str, u64> = self.sent.iter().map(|s| (s.id.as_str(), s.t_sched_ns)).collect();
        let mut counts: BTreeMap<(&str, u64), u64> = BTreeMap::new();
        for served in self.served.iter().filter(|s| s.proxy != BASELINE_PROXY && (from..to).contains(&s.t_ns)) {
            if let Some(region) = topology.region_of(&served.endpoint) {
                let at = due.get(served.id.as_str()).copied().unwrap_or(served.t_ns);
                // Requests scheduled before the scenario do not count towards its first second.
                let Some(since) = at.checked_sub(from) else { continue };
                *counts.entry((&region.name, since / LIMIT_WINDOW_NS)).or_default() += 1;
            }
        }
        let mut over: BTreeSet<u64> = BTreeSet::new();
        for ((region, window), n) in counts {
            let limit = topology.regions.iter().find(|r| r.name == region).map_or(0, |r| r.safe_milli_rps);
            let at = from + window * LIMIT_WINDOW_NS;
            let limit = limit * scenario.limit_percent(at) / 100_000;
            if n > limit + limit / 20 + 3 && scenario.limits_apply(at) {
                over.insert(window);
            }
        }
        over.len() as u64 * LIMIT_WINDOW_NS / 1_000_000
    }
}

/// Merges a control run into its scenario: its forbidden requests become a measurement, and its violations fail the
/// scenario.
fn merge_control(main: &mut ScenarioRow, control: ScenarioRow) {
    main.measures.control_forbidden_requests = Some(control.measures.forbidden_requests);
    main.violations.extend(control.violations.into_iter().map(|b| format!("control run: {b}")));
    main.inconclusive.extend(control.inconclusive.into_iter().map(|b| format!("control run: {b}")));
    main.starved_ms = main.starved_ms.max(control.starved_ms);
    let twice = control.measures.double_posts;
    if twice > 0 {
        main.violations.push(format!("control run: {twice} POSTs were executed twice"));
    }
}

fn last_of<'a>(last: &'a mut LastFailed, proxy: &str) -> &'a mut Option<i64> {
    if proxy.starts_with("edge") { &mut last.edge } else { &mut last.envoy }
}

#[cfg(test)]
mod tests;
