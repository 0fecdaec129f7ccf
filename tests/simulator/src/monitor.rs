//! Compares the system's output with ground truth: false or late verdicts, false member downs, and the invariants at
//! every step. It only observes and never affects the run.

mod findings;

use crate::apis::ApiChecker;
use crate::check::paced::PacingChecker;
use crate::check::undo::UndoChecker;
use crate::check::{self, Evidence, PublicationStamp};
use crate::detection::{Detection, LAG, RecentFlag, after_or_never};
use crate::edges::RequestHistory;
use crate::faults::{self, FaultTarget, PlannedFault, impairs};
use crate::findings::Findings;
use crate::leadership::LeadershipChecker;
use crate::outcomes::OutcomeCheckers;
use crate::prober;
use crate::recovery::RecoveryChecker;
use crate::scenario::{Expect, FaultKind, Scenario};
use crate::traffic_reduction::{ReductionChecker, carried};
use crate::units::{MILLI, Nanos, SECOND, Share, moment};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tidegate_controller::{IncomingReport, IncomingSweep};
use tidegate_domain::{
    CutOffProber, EndpointIx, Fleet, Health, Millis, Mono, Plan, ProviderIx, RegionIx, Revision, ServiceIx, Subject,
    TargetState, VantageReport, Verdict,
};

/// Maximum delay between making a verdict and reporting it, during which its decision is written.
const REPORTED_WITHIN: Millis = Millis(100);
/// The same with a networked store, where the control loop re-evaluates after two seconds without an answer.
const REPORTED_WITHIN_SHARED: Millis = Millis(2_500);
/// Maximum number of violation messages recorded.
const VIOLATIONS_MAX: usize = 20;

/// Ground truth for one endpoint.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Truth {
    /// Unhealthy in any way.
    pub(crate) bad: RecentFlag,
    /// Worse than gray: not serving, or half of its requests fail or time out.
    pub(crate) dead: RecentFlag,
}

/// Selects one of an endpoint's ground-truth conditions.
type Condition = fn(&Truth) -> RecentFlag;

/// An outage that must be detected.
#[derive(Debug, Clone)]
pub(crate) struct Outage {
    target: FaultTarget,
    from: Nanos,
    to: Nanos,
    /// Whether a verdict is expected. Probers see nothing if only real requests fail.
    expects_verdict: bool,
    pub(crate) verdict: Option<Nanos>,
    pub(crate) moved: Option<Nanos>,
    /// Time before the weight was removed during which no server could act or see the outage.
    unserved: Nanos,
}

/// A killed prober, and who has noticed.
#[derive(Debug, Clone)]
pub(crate) struct Death {
    pub(crate) process: usize,
    pub(crate) from: Nanos,
    pub(crate) to: Nanos,
    /// The members without faults during this time, all of which must notice.
    by: Vec<usize>,
    pub(crate) seen: BTreeMap<usize, Nanos>,
}

/// One server's inputs and reported verdicts.
#[derive(Debug, Default)]
pub(crate) struct ServerRecord {
    pub(crate) verdicts: BTreeMap<Subject, Health>,
    /// The verdicts that were checked last.
    pub(crate) checked: Option<Arc<Vec<Verdict>>>,
    /// The probers that it considers cut off.
    pub(crate) cut_off: Vec<CutOffProber>,
    /// The latest report per vantage, and an undo log of the reports they replaced, newest last.
    reports: Vec<Option<VantageReport>>,
    undo: VecDeque<(Mono, usize, Option<VantageReport>)>,
    /// By vantage: the states that its sweep has reported, by target.
    swept: BTreeMap<usize, Vec<TargetState>>,
}

#[derive(Debug, Default)]
pub(crate) struct Monitor {
    expect: Expect,
    /// Moves and verdicts before this time count as startup.
    settled: Nanos,
    pub(crate) end: Nanos,
    pub(crate) truth: Vec<Truth>,
    /// Per process, the time until which it does not count as healthy.
    pub(crate) unhealthy_until: Vec<Nanos>,
    /// Each server's record and region.
    pub(crate) servers: Vec<ServerRecord>,
    regions: Vec<RegionIx>,
    pub(crate) terms: LeadershipChecker,
    /// The plans that edges use, with several servers.
    pub(crate) in_use: Vec<Arc<Plan>>,
    /// Whether any location or path has had a fault.
    touched: bool,
    pub(crate) plan: Option<Arc<Plan>>,
    pub(crate) reductions: ReductionChecker,
    pub(crate) apis: ApiChecker,
    pub(crate) findings: Findings,
    pub(crate) recovery: RecoveryChecker,
    pub(crate) requests: RequestHistory,
    pub(crate) published: Option<PublicationStamp>,
    pub(crate) paced: PacingChecker,
    pub(crate) undo: UndoChecker,
    pub(crate) outcomes: OutcomeCheckers,
    pub(crate) losses: Vec<Outage>,
    pub(crate) deaths: Vec<Death>,
    /// When each partition healed, and when membership converged.
    pub(crate) heals: Vec<(Nanos, Option<Nanos>)>,
    pub(crate) verdicts: u64,
    pub(crate) false_at_start: u64,
    pub(crate) false_verdicts: u64,
    pub(crate) false_region_verdicts: u64,
    /// The false verdicts that persisted long after a repair, including those milder than Down.
    pub(crate) outlived: u64,
    pub(crate) false_member_downs: u64,
    /// Down verdicts on endpoints that were only gray. Not counted as false.
    pub(crate) gray_downs: u64,
    /// Down verdicts of any kind.
    pub(crate) downs: u64,
    pub(crate) moves: u64,
    /// Moves made before any location had a fault.
    pub(crate) needless: u64,
    pub(crate) violations: Vec<String>,
    /// Violations beyond [`VIOLATIONS_MAX`].
    pub(crate) unlisted_violations: u64,
}

/// The outage that a fault causes, if any, in a run that lasts until `end`.
fn loss(f: &PlannedFault, end: Nanos) -> Option<Outage> {
    let fails_requests = f.fault.what == FaultKind::Lies && f.fault.share.0 >= Share::ALL / 2;
    let lost = f.target.is_location() && (fails_requests || f.fault.what.is_outage());
    let (target, from, to, expects_verdict) = (f.target, f.begins, f.ends.min(end), f.fault.what != FaultKind::Lies);
    lost.then_some(Outage { target, from, to, expects_verdict, verdict: None, moved: None, unserved: 0 })
}

impl Monitor {
    /// `servers` gives each server's region.
    pub(crate) fn new(scenario: &Scenario, fleet: &Fleet, servers: &[RegionIx], all: &[PlannedFault]) -> Self {
        let end = scenario.spec.lasts.0;
        let settled = scenario.spec.settles.map_or(faults::SETTLE, |s| s.0);
        let members = fleet.vantages.len() + if scenario.spec.gossip_only { 0 } else { servers.len() };
        let dead = |f: &&PlannedFault| matches!((f.fault.what, f.target), (FaultKind::Crash, FaultTarget::Vantage(_)));
        let death = |f: &PlannedFault| {
            let process = if let FaultTarget::Vantage(v) = f.target { v.at() } else { 0 };
            let to = if f.ends > f.begins { f.ends } else { end };
            let recovered_at = |other: &PlannedFault| if other.ends > other.begins { other.ends + LAG } else { end };
            let touched = |p: usize| {
                all.iter().any(|other| {
                    impairs(other, fleet, servers, p) && other.begins <= to && recovered_at(other) >= f.begins
                })
            };
            let by = (0..members).filter(|p| !touched(*p)).collect();
            Death { process, from: f.begins, to, by, seen: BTreeMap::new() }
        };
        let record = |_| ServerRecord { reports: vec![None; fleet.vantages.len()], ..ServerRecord::default() };
        Self {
            expect: scenario.spec.expect.clone(),
            settled,
            end,
            truth: vec![Truth::default(); fleet.endpoints.len()],
            unhealthy_until: vec![0; fleet.vantages.len() + servers.len()],
            servers: servers.iter().map(record).collect(),
            regions: servers.to_vec(),
            reductions: ReductionChecker::new(all, end),
            apis: ApiChecker::new(fleet, all, end),
            findings: Findings::new(fleet, servers.len()),
            recovery: RecoveryChecker::new(fleet, servers.len(), settled, end),
            outcomes: OutcomeCheckers::new(fleet, &scenario.spec.expect, settled),
            losses: all.iter().filter_map(|f| loss(f, end)).collect(),
            deaths: all.iter().filter(dead).map(death).collect(),
            ..Self::default()
        }
    }

    /// Registers the outage of a fault whose target was resolved at run time.
    pub(crate) fn lose(&mut self, planned: &PlannedFault) {
        self.losses.extend(loss(planned, self.end));
    }

    /// Records an invariant violation.
    pub(crate) fn violation(&mut self, at: Nanos, what: &str) {
        if self.violations.len() < VIOLATIONS_MAX {
            self.violations.push(format!("{}: {what}", moment(at)));
        } else {
            self.unlisted_violations += 1;
        }
    }

    /// Records the result of an invariant check.
    pub(crate) fn check(&mut self, at: Nanos, result: Result<(), String>) {
        if let Err(violation) = result {
            self.violation(at, &violation);
        }
    }

    /// Updates the ground truth after faults began or ended.
    pub(crate) fn truth(&mut self, now: Nanos, fleet: &Fleet, all: &[PlannedFault]) {
        let frozen =
            all.iter().any(|f| f.active && f.fault.what == FaultKind::Stall && faults::times_out(f.fault.delay.0));
        for (e, truth) in self.truth.iter_mut().enumerate() {
            let endpoint = EndpointIx::from(e);
            let degraded = |f: &PlannedFault| {
                let is_hit = f.fault.what.is_degradation() && f.target.has_endpoint(fleet, endpoint);
                f.active && (f.fault.what == FaultKind::Follows || is_hit)
            };
            let down = faults::is_down(all, fleet, endpoint);
            let half = |f: &PlannedFault| match f.fault.what {
                FaultKind::Slow => degraded(f) && faults::is_hanging(f.fault.times),
                _ => degraded(f) && f.fault.share.0 >= Share::ALL / 2,
            };
            truth.bad.set(down || all.iter().any(degraded), now);
            truth.dead.set(down || frozen || all.iter().any(half), now);
        }
        let affects_network = |f: &PlannedFault| {
            matches!(f.fault.what, FaultKind::Cut | FaultKind::Split | FaultKind::Path | FaultKind::Api)
        };
        self.recovery.faults_changed(fleet, &self.regions, (all, self.plan.as_deref()), now);
        self.touched |= self.truth.iter().any(|t| t.bad.active) || all.iter().any(|f| f.active && affects_network(f));
        if let Some(plan) = self.plan.clone() {
            self.reductions.observe(fleet, &plan, now);
        }
        for (process, until) in self.unhealthy_until.iter_mut().enumerate() {
            let until_of = |f: &PlannedFault| {
                let over = if f.ends > f.begins { f.ends } else { Nanos::MAX / 2 };
                (f.begins <= now && impairs(f, fleet, &self.regions, process)).then_some(over + LAG)
            };
            *until = all.iter().filter_map(until_of).fold(*until, Nanos::max);
        }
    }

    pub(crate) fn region_was(&self, fleet: &Fleet, region: RegionIx, now: Nanos, condition: Condition) -> bool {
        let endpoints: Vec<usize> =
            (0..fleet.endpoints.len()).filter(|e| fleet.endpoints[*e].region == region).collect();
        let bad = endpoints.iter().filter(|e| condition(&self.truth[**e]).was(now)).count();
        !endpoints.is_empty() && bad * 10 >= endpoints.len() * 6
    }

    /// Whether 60 % of a service's endpoints in the region are unhealthy in any way, or recently were.
    pub(crate) fn service_was_bad(&self, fleet: &Fleet, service: ServiceIx, region: RegionIx, now: Nanos) -> bool {
        let own = fleet.endpoints.iter().zip(&self.truth).filter(|(e, _)| (e.service, e.region) == (service, region));
        own.clone().filter(|(_, truth)| truth.bad.was(now) || truth.dead.was(now)).count() * 10 >= own.count() * 6
    }

    fn provider_was(&self, fleet: &Fleet, provider: ProviderIx, now: Nanos, condition: Condition) -> bool {
        let serving: BTreeSet<RegionIx> =
            fleet.endpoints.iter().map(|e| e.region).filter(|r| fleet.provider_of(*r) == provider).collect();
        let bad = serving.iter().filter(|r| self.region_was(fleet, **r, now, condition)).count();
        bad >= 2 || (bad > 0 && bad == serving.len())
    }

    /// Whether the subject, or its region or provider, is or recently was in `condition`.
    fn is_true(&self, fleet: &Fleet, subject: Subject, now: Nanos, condition: Condition) -> bool {
        let region = |r: RegionIx| {
            self.region_was(fleet, r, now, condition) || self.provider_was(fleet, fleet.provider_of(r), now, condition)
        };
        match subject {
            Subject::Provider(p) => self.provider_was(fleet, p, now, condition),
            Subject::Region(r) => region(r),
            Subject::Endpoint(e) => condition(&self.truth[e.at()]).was(now) || region(fleet.endpoints[e.at()].region),
        }
    }

    fn reported_within(&self) -> Millis {
        if self.servers.len() > 1 { REPORTED_WITHIN_SHARED } else { REPORTED_WITHIN }
    }

    /// Resets a server's record when it restarts.
    pub(crate) fn server_started(&mut self, server: usize) {
        if let Some(record) = self.servers.get_mut(server) {
            *record = ServerRecord { reports: vec![None; record.reports.len()], ..ServerRecord::default() };
        }
    }

    /// Records a report that reached a server.
    pub(crate) fn reported(&mut self, fleet: &Fleet, server: usize, report: &IncomingReport, arrived: Mono) {
        let Some(v) = fleet.vantages.iter().position(|v| v.name.as_str() == report.vantage) else { return };
        let revision = if report.revision == fleet.revision.short() { fleet.revision } else { Revision::default() };
        let mut new = VantageReport {
            vantage: v.into(),
            incarnation: report.incarnation,
            sequence: report.sequence,
            revision,
            arrived,
            local_health: report.local_health,
            targets: report.targets.clone(),
            rtt: report.rtt.clone(),
            causes: report.causes.clone(),
        };
        if fleet.probing.has_sweep() {
            new.targets = self.servers[server].swept.get(&v).cloned().unwrap_or_default();
            new.targets.resize(fleet.targets(), TargetState::Unseen);
            for (position, state) in report.targets.iter().enumerate() {
                new.targets[prober::target_at(fleet, position)] = *state;
            }
            for (target, _) in &mut new.causes {
                *target = prober::target_at(fleet, *target as usize) as u32;
            }
        }
        let newer = |held: &VantageReport| (held.incarnation, held.sequence) < (new.incarnation, new.sequence);
        let (within, record) = (self.reported_within(), &mut self.servers[server]);
        if record.reports[v].as_ref().is_none_or(newer) {
            record.undo.push_back((arrived, v, record.reports[v].replace(new)));
        }
        while record.undo.front().is_some_and(|(at, ..)| *at + within < arrived) {
            record.undo.pop_front();
        }
    }

    /// Records results of a sweep that reached a server.
    pub(crate) fn swept(&mut self, fleet: &Fleet, server: usize, update: &IncomingSweep, arrived: Mono) {
        let Some(v) = fleet.vantages.iter().position(|v| v.name.as_str() == update.vantage) else { return };
        let record = &mut self.servers[server];
        let states = record.swept.entry(v).or_default();
        if update.is_complete {
            states.clear();
        }
        states.resize(fleet.targets(), TargetState::Unseen);
        for (endpoint, state, _) in &update.results {
            states[*endpoint as usize] = *state;
        }
        let Some(report) = &mut record.reports[v] else { return };
        record.undo.push_back((arrived, v, Some(report.clone())));
        let gossiped = std::mem::replace(&mut report.targets, states.clone());
        let sample = fleet.probing.sample.iter().map(|endpoint| endpoint.at());
        for target in sample.chain(fleet.endpoints.len()..fleet.targets()) {
            report.targets[target] = gossiped[target];
        }
    }

    /// Checks I15 against the reports the server had when it decided. A verdict that causes a move is only reported
    /// once the move is stored, and reports may arrive or expire in between, so every such moment on the server's clock
    /// is tried.
    fn check_quorum(&self, fleet: &Fleet, server: usize, verdict: &Verdict, at: (Mono, Nanos)) -> Result<(), String> {
        let record = &self.servers[server];
        let (reported, now) = at;
        let failing = self.requests.failing(now);
        let was_impaired = |process: usize| now < self.unhealthy_until[process];
        let was_disconnected = |vantage: usize| was_impaired(vantage) || was_impaired(fleet.vantages.len() + server);
        let check_at = |reports: &[Option<VantageReport>], now: Mono| {
            // A later cycle may have cut off a prober whose vote still counted at this moment.
            let cut_off: Vec<CutOffProber> = record.cut_off.iter().filter(|cut| cut.since <= now).copied().collect();
            let evidence = Evidence { reports, now, failing: &failing, cut_off: &cut_off };
            check::voters::meets_quorum_after_faults(fleet, verdict, evidence, was_disconnected)
        };
        let stale = |r: &VantageReport| Mono((r.arrived + fleet.rules.report_max_age).0 + 1);
        let held = record.reports.iter().chain(record.undo.iter().map(|(_, _, before)| before)).flatten();
        let since = Mono(reported.0.saturating_sub(self.reported_within().0 * MILLI));
        let mut moments: BTreeSet<Mono> = held.map(stale).chain(record.undo.iter().map(|(at, ..)| *at)).collect();
        moments.extend([since, reported]);
        let mut reports = record.reports.clone();
        let mut undo = record.undo.iter().rev().peekable();
        let mut result = Ok(());
        for at in moments.range(since..=reported).rev() {
            result = check_at(&reports, *at);
            while let Some((_, v, before)) = undo.next_if(|(arrived, ..)| result.is_err() && arrived >= at) {
                reports[*v].clone_from(before);
                result = check_at(&reports, *at);
            }
            if result.is_ok() {
                break;
            }
        }
        result
    }

    /// Checks a verdict reported at `at`, and returns whether it is a false Down.
    pub(crate) fn verdict(&mut self, fleet: &Fleet, server: usize, verdict: &Verdict, at: (Mono, Nanos)) -> bool {
        let (_, now) = at;
        self.verdicts += 1;
        self.check(now, self.check_quorum(fleet, server, verdict, at));
        if verdict.health != Health::Down {
            return false;
        }
        self.downs += 1;
        for loss in self.losses.iter_mut().filter(|l| l.verdict.is_none() && (l.from..=l.to).contains(&now)) {
            let found = match (loss.target, verdict.subject) {
                (FaultTarget::Provider(p), Subject::Provider(q)) => p == q,
                (FaultTarget::Region(r), Subject::Region(q)) => r == q,
                (FaultTarget::Region(r), Subject::Provider(q)) => fleet.provider_of(r) == q,
                (FaultTarget::Service(..), Subject::Endpoint(e)) => loss.target.has_endpoint(fleet, e),
                _ => false,
            };
            loss.verdict = found.then_some(now);
        }
        self.is_false(fleet, verdict.subject, now)
    }

    /// Counts and returns whether a Down verdict is on a subject that is not down.
    fn is_false(&mut self, fleet: &Fleet, subject: Subject, now: Nanos) -> bool {
        if self.is_true(fleet, subject, now, |t| t.dead) {
            return false;
        }
        let gray = self.is_true(fleet, subject, now, |t| t.bad);
        let endpoint = if let Subject::Endpoint(e) = subject { Some(e) } else { None };
        // Near a 50 % error rate, the edges may see more than half fail.
        let edges_see_failures = endpoint.is_some_and(|e| {
            let (spec, failing) = (&fleet.endpoints[e.at()], self.requests.failing(now));
            [None, Some(e)].iter().any(|part| failing.contains(&(spec.service, spec.region, *part)))
        });
        if gray && edges_see_failures {
            return false;
        }
        match endpoint {
            _ if now < self.settled => self.false_at_start += 1,
            Some(_) if gray => self.gray_downs += 1,
            _ => self.count_false(subject),
        }
        true
    }

    pub(crate) fn count_false(&mut self, subject: Subject) {
        self.false_verdicts += 1;
        self.false_region_verdicts += u64::from(!matches!(subject, Subject::Endpoint(_)));
    }

    pub(crate) fn plan(&mut self, fleet: &Fleet, plan: &Arc<Plan>, now: Nanos) {
        let weights = |p: &Plan| p.splits.iter().map(|s| (s.serving, s.weights.clone())).collect::<Vec<_>>();
        if let Some(before) = self.plan.clone() {
            self.check(now, check::routes_stay(fleet, &before, plan));
            let moves = u64::from(now >= self.settled && weights(&before) != weights(plan));
            self.moves += moves;
            self.needless += if self.touched { 0 } else { moves };
        }
        self.outcomes.published(fleet, self.plan.as_deref(), plan, now);
        self.plan = Some(Arc::clone(plan));
        self.reductions.observe(fleet, plan, now);
        self.mark_moved(fleet, now);
    }

    /// Excludes time in which no server could act from the outages' reaction times.
    pub(crate) fn exclude_leaderless_time(&mut self, idle: Nanos, now: Nanos) {
        for loss in self.losses.iter_mut().filter(|l| l.moved.is_none() && (l.from..=l.to).contains(&now)) {
            loss.unserved += idle.min(now - loss.from);
        }
    }

    /// Marks outages that no longer have any weight; with several servers, at every edge.
    pub(crate) fn mark_moved(&mut self, fleet: &Fleet, now: Nanos) {
        let plans = if self.in_use.is_empty() { self.plan.as_slice() } else { self.in_use.as_slice() };
        let carries = |target: FaultTarget| plans.iter().any(|plan| carried(fleet, plan, target, None) > 0);
        if plans.is_empty() {
            return;
        }
        for loss in self.losses.iter_mut().filter(|l| l.moved.is_none() && (l.from..=l.to).contains(&now)) {
            loss.moved = (!carries(loss.target)).then_some(now);
        }
    }

    /// Each outage's duration and time to its verdict.
    pub(crate) fn losses(&self) -> Vec<Detection> {
        let detection = |outage: &Outage| Detection::between(outage.from, outage.to, outage.verdict);
        self.losses.iter().filter(|outage| outage.expects_verdict).map(detection).collect()
    }

    /// Each outage's duration and time until it carried no traffic.
    pub(crate) fn evacuations(&self) -> Vec<Detection> {
        self.losses.iter().map(|outage| Detection::between(outage.from, outage.to, outage.moved)).collect()
    }

    /// For each partition, the remaining run time after it healed and the time to converge.
    pub(crate) fn healed(&self) -> Vec<Detection> {
        self.heals.iter().map(|(healed, converged)| Detection::between(*healed, self.end, *converged)).collect()
    }

    /// For each killed prober, how long it was dead and the time until every fault-free member noticed.
    pub(crate) fn deaths(&self) -> Vec<Detection> {
        let detection = |d: &Death| {
            let seen: Option<Vec<Nanos>> = d.by.iter().map(|p| d.seen.get(p).map(|at| at - d.from)).collect();
            Detection { lasted: d.to.saturating_sub(d.from), found: seen.and_then(|s| s.into_iter().max()) }
        };
        self.deaths.iter().filter(|d| !d.by.is_empty()).map(detection).collect()
    }

    /// Messages for the expectations that were not met.
    pub(crate) fn unmet(&self, fleet: &Fleet, renewals: u64) -> Vec<String> {
        let expect = &self.expect;
        let mut out = Vec::new();
        let mut most = |limit: Option<u64>, got: u64, what: &str| {
            if let Some(limit) = limit.filter(|l| got > *l) {
                out.push(format!("{got} {what}, expected at most {limit}"));
            }
        };
        let too_gray = self.gray_downs.saturating_sub(expect.gray_downs.unwrap_or(0));
        let outlived = format!("false verdicts, {} of them long after the repair", self.outlived);
        let what = if self.outlived > 0 { &outlived } else { "false Down verdicts" };
        most(expect.false_verdicts, self.false_verdicts + too_gray, what);
        most(expect.false_region_verdicts, self.false_region_verdicts, "false verdicts on regions or providers");
        most(expect.false_findings, self.findings.wrong, "false findings of paths, gossip or probers");
        most(expect.downs, self.downs, "Down verdicts");
        most(expect.false_member_downs, self.false_member_downs, "healthy members declared down by healthy ones");
        most(expect.renewals, renewals, "rejoins under a new generation");
        most(expect.moves, self.moves, "moves");
        most(expect.needless_moves, self.needless, "moves before any location had a fault");
        out.extend(self.late_reactions(fleet));
        out.extend(self.outcomes.unmet(fleet, self.end));
        if let Some(limit) = expect.member_down_within {
            let observed = self.deaths.iter().filter(|d| !d.by.is_empty());
            for (death, _) in observed.zip(self.deaths()).filter(|(_, detection)| detection.is_late(limit.0)) {
                let (name, at) = (&fleet.vantages[death.process].name, death.from / SECOND);
                let ms = limit.0 / MILLI;
                out.push(format!("`{name}`, killed at {at} s, was not down within {ms} ms for every member"));
            }
        }
        out.extend(expect.leader_within.iter().flat_map(|limit| self.terms.unmet(limit.0)));
        out.extend(self.reductions.unmet(fleet, expect));
        out.extend(self.apis.unmet(fleet, expect));
        out.extend(self.recovery.unmet(fleet, expect));
        if let Some(limit) = expect.converged_within {
            for ((healed, _), detection) in self.heals.iter().zip(self.healed()).filter(|(_, d)| d.is_late(limit.0)) {
                let after = after_or_never(detection.found);
                let (at, ms) = (healed / SECOND, limit.0 / MILLI);
                out.push(format!("healed at {at} s, membership converged {after}, expected within {ms} ms"));
            }
        }
        out
    }

    /// Messages for the losses whose verdict or weight removal came too late.
    fn late_reactions(&self, fleet: &Fleet) -> Vec<String> {
        let expect = &self.expect;
        let mut out = Vec::new();
        for loss in &self.losses {
            let mut late = |limit: Option<Nanos>, got: Option<Nanos>, what: &str| {
                let detection = Detection::between(loss.from, loss.to, got);
                if let Some(limit) = limit.filter(|limit| detection.is_late(*limit)) {
                    let (name, at, ms) = (loss.target.name(fleet), loss.from / SECOND, limit / MILLI);
                    let after = after_or_never(detection.found);
                    out.push(format!("{name}, lost at {at} s: {what} {after}, expected within {ms} ms"));
                }
            };
            late(expect.verdict_within.map(|l| l.0).filter(|_| loss.expects_verdict), loss.verdict, "its verdict came");
            let served = loss.moved.map(|at| at - loss.unserved);
            // Weight that was never removed is only late if a server could act for that long during the outage.
            let had_time =
                |limit: &Nanos| served.is_some() || loss.to.saturating_sub(loss.from + loss.unserved) >= *limit;
            let what = "counting only time with an active server, its weight was removed";
            late(expect.moved_within.map(|l| l.0).filter(had_time), served, what);
        }
        out
    }
}

#[cfg(test)]
mod tests;
