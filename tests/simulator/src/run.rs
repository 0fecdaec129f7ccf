//! Runs seeds in parallel and summarises their outcomes. A seed that fails to run is reported as a failure.

use crate::bandwidth::ByteRate;
use crate::coverage;
pub use crate::detection::Detection;
pub use crate::edges::dns::DnsCounts;
pub use crate::outcomes::ReadinessCounts;
use crate::panics::catch_panic;
use crate::scenario::{FleetSource, Scenario};
use crate::units::{MILLI, Nanos, SECOND, moment};
use crate::world::World;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tidegate_controller::Candidate;
use tidegate_controller::policy::Bundle;

/// The result of one seed.
#[derive(Debug, Clone, Default)]
pub struct Outcome {
    pub seed: u64,
    /// SHA-256 over all events in order. Equal for two runs of one seed.
    pub hash: [u8; 32],
    pub events: u64,
    /// Virtual seconds, times processes.
    pub node_seconds: u64,
    /// Scenario faults that began.
    pub faults: u64,
    /// Additional stalls of single processes.
    pub stalls: u64,
    /// Additional host-wide loss bursts that dropped something.
    pub host_bursts: u64,
    /// The same for single links.
    pub link_bursts: u64,
    /// Verdicts checked.
    pub verdicts: u64,
    /// Decisions that replayed to the same bytes.
    pub replayed: u64,
    /// Number of traffic moves.
    pub moves: u64,
    /// Down verdicts on healthy subjects within the first 30 s.
    pub false_at_start: u64,
    /// The same after the first 30 s.
    pub false_verdicts: u64,
    /// Down verdicts on endpoints that were only gray, counted separately.
    pub gray_downs: u64,
    /// False findings about paths, gossip and probers.
    pub false_findings: u64,
    /// Healthy members declared down by healthy ones.
    pub false_member_downs: u64,
    /// Times a gossip member rejoined under a new generation.
    pub renewals: u64,
    /// Location outages and the time to their verdicts.
    pub losses: Vec<Detection>,
    /// Outages that affected traffic, and the time until every split had left.
    pub failovers: Vec<Detection>,
    /// Predictions that were compared with what happened.
    pub predictions: u64,
    /// Time from each degradation or path fault until traffic was reduced.
    pub reductions: Vec<Nanos>,
    /// Provider API outages and the time to detect them.
    pub apis: Vec<Detection>,
    /// With several servers, the leaderless time of each leader change.
    pub leader_changes: Vec<Nanos>,
    /// Writes that reached the store under an old term.
    pub late_writes: u64,
    /// Killed probers and the time until every member knew.
    pub deaths: Vec<Detection>,
    /// Time from the end of a provider's (or its observers') last fault until all of it was declared healthy.
    pub recoveries: Vec<Detection>,
    /// Fault-free time until a location regained the weight it lost.
    pub refilled: Vec<Detection>,
    /// Time from the end of each partition until membership converged. `None` if it never did.
    pub convergences: Vec<Option<Nanos>>,
    /// Members' bandwidth in steady state.
    pub steady: Option<ByteRate>,
    /// The same in the 10 s after the worst loss.
    pub after_loss: Option<ByteRate>,
    /// How often each fault-dependent expectation was exercised, by its key in the file.
    pub exercised: Vec<(&'static str, u64)>,
    pub dns: DnsCounts,
    pub readiness: ReadinessCounts,
    /// Violated invariants and unmet expectations.
    pub broken: Vec<String>,
    /// The trace, if requested.
    pub lines: Vec<String>,
}

impl Outcome {
    /// Faults injected into locations, processes and hosts. Link loss bursts are part of the network model and do not
    /// count.
    #[must_use]
    pub fn injected(&self) -> u64 {
        self.faults + self.stalls + self.host_bursts
    }
}

/// Loads a scenario's fleet and compiles its policy.
pub fn fleet(scenario: &Scenario) -> Result<Candidate> {
    let loaded = match &scenario.spec.fleet {
        Some(FleetSource::Directory(dir)) => tidegate_config::load_dir(&scenario.folder.join(dir)),
        Some(FleetSource::Generated(size)) => {
            let documents = size.documents().with_context(|| format!("`{}`: spec.fleet", scenario.name))?;
            let mut loaded = tidegate_config::load_documents(documents);
            if let Ok(loaded) = &mut loaded {
                size.set_probing(&mut loaded.fleet);
            }
            loaded
        }
        Some(FleetSource::Text(text)) => tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text.clone())]),
        None => tidegate_config::load_documents(tidegate_config::example_payroll()),
    };
    let loaded = loaded.map_err(|errors| anyhow::anyhow!("the fleet of `{}`: {errors}", scenario.name))?;
    let bundle =
        Bundle::compile(loaded.policy).map_err(|e| anyhow::anyhow!("the policy of `{}`: {e}", scenario.name))?;
    Ok(Candidate { fleet: Arc::new(loaded.fleet), bundle: Arc::new(bundle), sources: loaded.sources })
}

/// Runs one seed. A panic or runtime error is reported in the outcome; `Err` means the scenario does not fit its fleet.
pub fn run(scenario: &Scenario, candidate: &Candidate, seed: u64, trace_lines: bool) -> Result<Outcome> {
    let context = || format!("{}: seed {seed}", scenario.file.display());
    let broken = |what: String| Outcome { seed, broken: vec![what], ..Outcome::default() };
    let mut world = match catch_panic(|| World::new(scenario, candidate.clone(), seed, trace_lines)) {
        Ok(world) => world.with_context(context)?,
        Err(panic) => return Ok(broken(format!("0.000 s: {panic}"))),
    };
    Ok(play(scenario, &mut world, seed).unwrap_or_else(|what| {
        let (events, lines) = (world.trace.events, world.trace.lines());
        Outcome { events, lines, ..broken(format!("{}: {what}", moment(world.now))) }
    }))
}

/// Runs a world to its end, or returns the error that stopped it.
fn play(scenario: &Scenario, world: &mut World, seed: u64) -> Result<Outcome, String> {
    let end = scenario.spec.lasts.0;
    catch_panic(|| world.run_until(end).map(|()| outcome(scenario, world, seed)))?.map_err(|error| format!("{error:#}"))
}

/// Collects the outcome of a finished world.
pub(crate) fn outcome(scenario: &Scenario, world: &mut World, seed: u64) -> Outcome {
    let fleet = Arc::clone(&world.fleet);
    let renewals: u64 = world.processes.iter().filter_map(|p| p.node.as_ref()).map(|n| n.counters().rejoins).sum();
    let mut broken = std::mem::take(&mut world.monitor.violations);
    if world.monitor.unlisted_violations > 0 {
        broken.push(format!("and {} more", world.monitor.unlisted_violations));
    }
    broken.extend(world.monitor.unmet(&fleet, renewals));
    let replayed = world.store.replays().unwrap_or_else(|fault| {
        broken.push(format!("{fault:#}"));
        0
    });
    broken.extend(bandwidth_violations(scenario, world));
    let injected = world.faults.iter().filter(|f| f.begins <= scenario.spec.lasts.0).count() as u64;
    let (monitor, bursts) = (&world.monitor, world.network.bursts.as_ref());
    Outcome {
        seed,
        events: world.trace.events,
        node_seconds: world.now / SECOND * world.processes.len() as u64,
        faults: injected,
        stalls: world.stalled,
        host_bursts: bursts.map_or(0, |w| w.host_bursts),
        link_bursts: bursts.map_or(0, |w| w.link_bursts),
        verdicts: monitor.verdicts,
        replayed,
        moves: monitor.moves,
        false_at_start: monitor.false_at_start,
        false_verdicts: monitor.false_verdicts,
        gray_downs: monitor.gray_downs,
        false_findings: monitor.findings.wrong,
        false_member_downs: monitor.false_member_downs,
        renewals,
        losses: monitor.losses(),
        failovers: monitor.outcomes.failover.as_ref().map_or_else(Vec::new, |checker| checker.times(monitor.end)),
        predictions: monitor.outcomes.predictions.as_ref().map_or(0, |checker| checker.compared),
        reductions: monitor.reductions.times(),
        apis: monitor.apis.outages(),
        leader_changes: monitor.terms.changes(),
        late_writes: monitor.terms.late,
        deaths: monitor.deaths(),
        recoveries: monitor.recovery.returns(),
        refilled: monitor.recovery.loads(),
        convergences: monitor.heals.iter().map(|(healed, met)| met.map(|at| at - healed)).collect(),
        steady: world.bytes.steady(),
        after_loss: world.bytes.after_loss(),
        exercised: coverage::exercise_counts(&scenario.spec.expect, monitor, &world.bytes),
        dns: world.dns_counts(),
        readiness: monitor.outcomes.readiness.as_ref().map(|checker| checker.counts).unwrap_or_default(),
        broken,
        hash: world.trace.hash(),
        lines: world.trace.lines(),
    }
}

/// Violations of the bandwidth limits.
fn bandwidth_violations(scenario: &Scenario, world: &World) -> Vec<String> {
    let expect = &scenario.spec.expect;
    let limits = [
        (expect.steady_bytes, world.bytes.steady(), "outside of faults"),
        (expect.loss_bytes, world.bytes.after_loss(), "in the 10 s after a loss"),
    ];
    let over = |(limit, rate, when): (Option<u64>, Option<ByteRate>, &str)| {
        let (limit, most) = (limit?, rate?.most);
        (most > limit).then(|| format!("a member sent {most} B/s {when}, expected at most {limit}"))
    };
    limits.into_iter().filter_map(over).collect()
}

/// An expectation over all seeds that was not met.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AggregateFailure {
    pub what: String,
    /// The worst seed, if one stands out.
    pub worst: Option<u64>,
}

/// Returns the unmet expectations over all seeds, including those that no seed exercised.
#[must_use]
pub fn aggregate_failures(scenario: &Scenario, outcomes: &[Outcome]) -> Vec<AggregateFailure> {
    let expect = &scenario.spec.expect;
    let late = |limit: Option<Nanos>, field: fn(&Outcome) -> &Vec<Detection>, what: &str| {
        let limit = limit?;
        // Faults shorter than the limit need not have been detected.
        let slowest_in =
            |o: &Outcome| field(o).iter().filter(|l| l.lasted >= limit).map(|l| l.found.unwrap_or(Nanos::MAX)).max();
        let each = outcomes.iter().flat_map(field).filter(|l| l.lasted >= limit);
        let mut all: Vec<Nanos> = each.map(|l| l.found.unwrap_or(Nanos::MAX)).collect();
        let n = all.len();
        let p99 = quantile(&mut all, 99).filter(|p99| *p99 > limit)?;
        let ms = |t: Nanos| if t == Nanos::MAX { "never".to_owned() } else { format!("{} ms", t / MILLI) };
        let (slowest, seed) = outcomes.iter().filter_map(|o| Some((slowest_in(o)?, o.seed))).max_by_key(|(t, _)| *t)?;
        let (p99, limit, slowest) = (ms(p99), limit / MILLI, ms(slowest));
        let what = format!(
            "p99 of {n} {what} is {p99}, expected within {limit} ms; the slowest, {slowest}, was in seed {seed}"
        );
        Some(AggregateFailure { what, worst: Some(seed) })
    };
    let verdicts = late(expect.verdict_p99.map(|l| l.0), |o| &o.losses, "losses to their verdicts");
    let all_see = late(expect.all_see_p99.map(|l| l.0), |o| &o.deaths, "killed probers until all members knew");
    let mut exercised: BTreeMap<&str, u64> = BTreeMap::new();
    for (key, times) in outcomes.iter().flat_map(|o| &o.exercised) {
        *exercised.entry(key).or_default() += times;
    }
    let idle = exercised.into_iter().filter(|(_, times)| *times == 0).map(|(key, _)| AggregateFailure {
        what: format!("`{key}` was exercised 0 times: its fault did not happen, or did not last long enough"),
        worst: None,
    });
    verdicts.into_iter().chain(all_see).chain(idle).collect()
}

/// The line that tells the user how to trace a failing seed.
#[must_use]
pub fn rerun_hint(scenario: &str, seed: u64) -> String {
    format!("again: cargo xtask simulate --scenario {scenario} --seeds {seed}..{} --trace", seed + 1)
}

/// Runs these seeds on all cores and returns the outcomes in seed order.
pub fn run_all(scenario: &Scenario, candidate: &Candidate, seeds: &[u64]) -> Result<Vec<Outcome>> {
    on_all_cores(seeds, |seed| run(scenario, candidate, seed, false)).into_iter().collect()
}

/// Runs `play` for each seed in parallel and returns the results in seed order.
pub(crate) fn on_all_cores<T: Send>(seeds: &[u64], play: impl Fn(u64) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let all = Mutex::new(Vec::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcome = play(seed);
                    all.lock().unwrap_or_else(PoisonError::into_inner).push((seed, outcome));
                }
            });
        }
    });
    let mut all = all.into_inner().unwrap_or_else(PoisonError::into_inner);
    all.sort_by_key(|(seed, _)| *seed);
    all.into_iter().map(|(_, outcome)| outcome).collect()
}

/// The `q`-th percentile, 0 to 100. `None` if there are no values.
#[must_use]
pub fn quantile(values: &mut [Nanos], q: usize) -> Option<Nanos> {
    values.sort_unstable();
    let at = (values.len() * q).div_ceil(100).saturating_sub(1);
    values.get(at).copied()
}

/// A readable summary of one scenario.
#[must_use]
pub fn line(name: &str, outcomes: &[Outcome]) -> String {
    let sum = |get: fn(&Outcome) -> u64| outcomes.iter().map(get).sum::<u64>();
    let hours = sum(|o| o.node_seconds) as f64 / 3600.0;
    let broken = outcomes.iter().filter(|o| !o.broken.is_empty()).count();
    let fewest = outcomes.iter().map(Outcome::injected).min().unwrap_or(0);
    let mut out = format!(
        "{name:<22} {:>6} seeds {hours:>8.1} node-h {:>7} verdicts {:>4} false (and {} at the start, {} on gray targets) {:>4} findings false {:>4} member downs false {:>4} renewals {:>6} moves   {}\n    injected: {} scenario faults, {} process stalls, {} host loss bursts, at least {fewest} in each seed; {} link loss bursts",
        outcomes.len(),
        sum(|o| o.verdicts),
        sum(|o| o.false_verdicts),
        sum(|o| o.false_at_start),
        sum(|o| o.gray_downs),
        sum(|o| o.false_findings),
        sum(|o| o.false_member_downs),
        sum(|o| o.renewals),
        sum(|o| o.moves),
        if broken == 0 { "held".to_owned() } else { format!("{broken} seeds BROKEN") },
        sum(|o| o.faults),
        sum(|o| o.stalls),
        sum(|o| o.host_bursts),
        sum(|o| o.link_bursts),
    );
    let found =
        |field: fn(&Outcome) -> &Vec<Detection>| outcomes.iter().flat_map(field).filter_map(|l| l.found).collect();
    times(&mut out, "location outages, until the verdict", found(|o| &o.losses));
    times(&mut out, "outages that affected traffic, until all of it had left", found(|o| &o.failovers));
    let predictions = sum(|o| o.predictions);
    if predictions > 0 {
        out += &format!("\n    {predictions} predictions of a loss compared with what happened");
    }
    let found_all = |field: fn(&Outcome) -> &Vec<Nanos>| outcomes.iter().flat_map(field).copied().collect();
    times(&mut out, "provider repairs, until declared healthy", found(|o| &o.recoveries));
    times(&mut out, "location repairs, until traffic returned", found(|o| &o.refilled));
    let reductions = found_all(|o| &o.reductions);
    times(&mut out, "degraded or unreachable locations, until traffic was reduced", reductions);
    times(&mut out, "API outages, until detected", found(|o| &o.apis));
    times(&mut out, "leader losses, until a new leader", found_all(|o| &o.leader_changes));
    let protected = sum(|o| o.readiness.protected);
    let failed = sum(|o| o.readiness.warned_and_failed);
    let needless = sum(|o| o.readiness.warned_needlessly);
    if protected + failed + needless > 0 {
        out += &format!(
            "\n    losses played: {protected} called protected; of the others, {failed} failed and {needless} did not"
        );
    }
    let answers = sum(|o| o.dns.answers);
    if answers > 0 {
        out += &format!(
            "\n    {answers} DNS answers checked, {} of them by a DNS server's own probes",
            sum(|o| o.dns.by_own_probes)
        );
    }
    times(&mut out, "periods with a dead edge in a name's answers", found_all(|o| &o.dns.dead_edge_periods));
    let late = sum(|o| o.late_writes);
    if late > 0 {
        out += &format!("\n    {late} writes arrived under an old term");
    }
    times(&mut out, "probers killed, until the last member knew", found(|o| &o.deaths));
    let convergences = outcomes.iter().flat_map(|o| o.convergences.iter().flatten()).copied().collect();
    times(&mut out, "partitions healed, until membership converged", convergences);
    let rates = |field: fn(&Outcome) -> Option<ByteRate>| outcomes.iter().filter_map(field).collect::<Vec<_>>();
    byte_rates(&mut out, "sent by a member outside of faults", &rates(|o| o.steady));
    byte_rates(&mut out, "sent by a member in the 10 s after a loss", &rates(|o| o.after_loss));
    out
}

fn times(out: &mut String, what: &str, mut all: Vec<Nanos>) {
    let n = all.len();
    let mut ms = |q| quantile(&mut all, q).map(|t| t / MILLI);
    if let (Some(p50), Some(p99), Some(max)) = (ms(50), ms(99), ms(100)) {
        *out += &format!("\n    {n} {what}: p50 {p50} ms, p99 {p99} ms, max {max} ms");
    }
}

fn byte_rates(out: &mut String, what: &str, all: &[ByteRate]) {
    if let Some(most) = all.iter().map(|p| p.most).max() {
        let mean = all.iter().map(|p| p.mean).sum::<u64>() / all.len() as u64;
        *out += &format!("\n    {what}: {mean} B/s on average, at most {most} B/s");
    }
}
