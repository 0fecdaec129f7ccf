//! `bench everyday`: plays a round of seeded episodes through Tidegate and HAProxy.
//!
//! In the rounds with seeds 23000 and 24000, these requests failed through HAProxy, `edge-proxy` and Envoy of 0.4.0. An
//! episode with two events counts for both. The gains in blips, surges and deploys mostly belong to the other event.
//!
//! | Failed requests in episodes with | Episodes | HAProxy | `edge-proxy` | Envoy |
//! |---|---|---|---|---|
//! | A dependency that fails everywhere | 6 | 5,679 | 5,360 | 5,367 |
//! | A hung backend | 5 | 2,580 | 928 | 922 |
//! | A blip in every cloud | 4 | 2,485 | 1,705 | 1,887 |
//! | A lost or hung cloud | 9 | 1,390 | 273 | 451 |
//! | An edge that reaches no backend | 5 | 857 | 855 | 842 |
//! | A wrong or expired certificate | 4 | 542 | 195 | 203 |
//! | A surge | 6 | 192 | 20 | 34 |
//! | A rolling deploy | 6 | 168 | 3 | 3 |
//! | A restart of the proxy | 2 | 159 | 154 | 159 |
//! | A bad configuration | 1 | 155 | 14 | 29 |
//! | Failing writes | 3 | 73 | 85 | 88 |
//!
//! The first round misses a target with seed 23027, and the second meets all. At 200 requests/s, an episode needs an
//! optimised build and two idle cores.
//!
//! Tidegate is worse than the baseline in some episodes:
//!
//! - While both edges of a name are broken, it keeps users on the one that worked last, and the baseline on the first.
//!   The side whose edge recovers later loses up to a TTL more, as with seeds 7027 and 9011.
//! - Probers must see twice that an edge reaches no backend, while the baseline acts on one failed check. Users whose
//!   answer is renewed in between lose a TTL more. That is the likely cause with seed 23027.
//! - If one backend hangs while all others answer 503, Envoy ends up sending it every request. With seed 11014, requests
//!   then failed for about 2 s longer.
//!
//! Some causes go unnamed: a proxy that stalls, a cloud that dies while every health check fails, a surge just after
//! the server restarts, a proxy that restarts with it, and a bad configuration whose canary another event ends.
//!
//! Every fourth seed has a DNS name, and faults of edges, certificates and DNS servers. Its baseline is gdnsd, which
//! checks the application's page through each HAProxy, without TLS. All sides' cached answers expire together. A side
//! that detects a fault just after they are renewed loses a whole TTL more than one that detects it just before.
//!
//! HAProxy's side does not undo a bad configuration before the operator does.
//!
//! An episode has a fleet that `init` wrote, 1 to 200 requests/s, and one or two events. Each proxy has its own
//! backends. An episode is worse than the baseline if it has more failures by over five requests and one second's
//! traffic, also when replayed. It has not recovered if requests fail 15 s after the events. A move is needless during
//! a healthy deploy. Only `wrong-cause` and `right-cause` read Tidegate's problems.
//!
//! `amplification` counts requests per GET at backends that all answer 503. Envoy has no budget for quick errors alone,
//! and fewer retries would expose a cloud's death.

use super::{BenchOptions, BenchRunner, host_info, load_average, percent, row};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use std::path::Path;
use tidegate_harness::everyday::{Episode, EventKind, Fault, FleetKind, Outcome, Proxy, play};

const AMPLIFICATION: &str = "amplification";
/// How many seeds are searched for episodes that have everything that `--only` names.
const SEARCHED_SEEDS: u64 = 1_000_000;

/// The values of `--only`.
pub(super) fn parts() -> Vec<String> {
    let fleets = FleetKind::value_variants().iter().map(ToString::to_string);
    let events = EventKind::value_variants().iter().map(ToString::to_string);
    fleets.chain(events).chain([AMPLIFICATION.to_owned()]).collect()
}

struct PlayedEpisode {
    first: Outcome,
    /// Present if Tidegate was worse than the baseline at first.
    replay: Option<Outcome>,
}

impl PlayedEpisode {
    fn plays(&self) -> impl Iterator<Item = &Outcome> {
        std::iter::once(&self.first).chain(&self.replay)
    }

    /// Being worse counts only if it happens again. Any other fault counts at once.
    fn has_fault(&self, fault: Fault) -> bool {
        Proxy::OF_TIDEGATE.into_iter().any(|proxy| match fault {
            Fault::WorseThanBaseline => self.plays().all(|outcome| outcome.has_fault(proxy, fault)),
            Fault::NotRecovered | Fault::NeedlessMove | Fault::Forbidden | Fault::UnseenHarm => {
                self.plays().any(|outcome| outcome.has_fault(proxy, fault))
            }
        })
    }
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let first_seed = options.chaos.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let episodes = select(first_seed, options)?;
    let has_pods = episodes.iter().any(|episode| episode.fleet.has_pods());
    ensure!(
        !has_pods || nix::unistd::geteuid().is_root(),
        "pods' addresses need root: run as root, or add `--only two-clouds`"
    );
    let fresh_dir = std::env::temp_dir().join(format!("tidegate-everyday-{}", tidegate_harness::random_hex(4)));
    let dir = options.runs_dir.clone().unwrap_or(fresh_dir);
    runner.machine = Some(host_info(load_average(), "loopback"));
    runner.timeline.always(&format!("To resume this round, add: --seed {first_seed} --runs-dir {}", dir.display()));
    runner.timeline.always("To replay an episode: cargo xtask bench everyday --runs 1 --seed SEED");

    let mut round = Vec::new();
    for episode in &episodes {
        let first = play_or_resume(runner, episode, &dir.join(episode.seed.to_string())).await?;
        let mut played = PlayedEpisode { first, replay: None };
        if played.has_fault(Fault::WorseThanBaseline) {
            played.replay = Some(play_or_resume(runner, episode, &dir.join(format!("{}-replay", episode.seed))).await?);
        }
        round.push(played);
    }
    let mut rows = fault_rows(&round);
    rows.extend(cause_rows(&round));
    rows.extend(failed_ratio_rows(&round));
    if options.includes(AMPLIFICATION) && episodes.len() != 1 {
        let outcome = play_or_resume(runner, &Episode::for_amplification(), &dir.join(AMPLIFICATION)).await?;
        rows.extend(amplification_rows(&outcome));
    }
    Ok(rows)
}

/// The first episodes from `first_seed` on that have the fleet and all the events that `--only` names.
fn select(first_seed: u64, options: &BenchOptions) -> Result<Vec<Episode>> {
    if options.parts == [AMPLIFICATION] {
        return Ok(Vec::new());
    }
    ensure!(options.runs() > 0, "--runs must be at least 1");
    let drawn = (0..SEARCHED_SEEDS).map(|offset| Episode::draw(first_seed.wrapping_add(offset)));
    let wanted = drawn.filter(|episode| options.parts.iter().all(|part| has_part(episode, part)));
    let episodes: Vec<Episode> = wanted.take(options.runs() as usize).collect();
    ensure!(
        !episodes.is_empty(),
        "no episode has all of {}: name at most one fleet and two events that can overlap",
        options.parts.join(", ")
    );
    Ok(episodes)
}

fn has_part(episode: &Episode, part: &str) -> bool {
    episode.fleet.to_string() == part || episode.events.iter().any(|event| event.kind.to_string() == part)
}

async fn play_or_resume(runner: &BenchRunner, episode: &Episode, dir: &Path) -> Result<Outcome> {
    let file = dir.join("outcome.json");
    let saved = std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice::<Outcome>(&bytes).ok());
    if let Some(outcome) = saved.filter(|outcome| outcome.episode == *episode) {
        runner.timeline.always(&format!("(not played again) {outcome}"));
        return Ok(outcome);
    }
    // An interrupted episode leaves its files behind, so each attempt has a directory of its own.
    let outcome =
        play(episode, &dir.join(tidegate_harness::random_hex(2))).await.with_context(|| episode.to_string())?;
    tidegate_harness::raw::write_json(Some(&file), &outcome)?;
    runner.timeline.always(&outcome.to_string());
    Ok(outcome)
}

/// A row is left out if no episode could have shown its fault.
fn fault_rows(round: &[PlayedEpisode]) -> Vec<BenchRow> {
    let mut rows = Vec::new();
    for fault in [Fault::WorseThanBaseline, Fault::NotRecovered, Fault::NeedlessMove] {
        let samples = round.iter().filter(|played| fault != Fault::NeedlessMove || played.first.is_routine()).count();
        let count = round.iter().filter(|played| played.has_fault(fault)).count();
        rows.push(row(fault.row_id().to_owned(), vec![count as f64], "episodes", None).with_samples(samples));
    }
    let outcomes = round.iter().flat_map(PlayedEpisode::plays);
    let sides: Vec<_> = outcomes.flat_map(|outcome| Proxy::OF_TIDEGATE.map(|proxy| outcome.side(proxy))).collect();
    let forbidden: usize = sides.iter().map(|side| side.forbidden).sum();
    let requests = sides.iter().map(|side| side.requests).sum();
    rows.push(
        row(Fault::Forbidden.row_id().to_owned(), vec![forbidden as f64], "requests", None).with_samples(requests),
    );
    rows.retain(|row| row.samples > 0);
    rows
}

/// A wrong cause counts in a replay too. The share is of first plays, and is left out if none was harmful.
fn cause_rows(round: &[PlayedEpisode]) -> Vec<BenchRow> {
    let wrong = round.iter().filter(|played| played.plays().any(|outcome| !outcome.wrong_causes().is_empty())).count();
    let harmful: Vec<&Outcome> = round.iter().map(|played| &played.first).filter(|first| first.is_harmful()).collect();
    let named = harmful.iter().filter(|outcome| outcome.is_cause_named()).count();
    let share = percent(named as u64, harmful.len() as u64);
    let mut rows = vec![
        row("wrong-cause".to_owned(), vec![wrong as f64], "episodes", None).with_samples(round.len()),
        row("right-cause".to_owned(), vec![share], "%", None).with_samples(harmful.len()),
    ];
    rows.retain(|row| row.samples > 0);
    rows
}

/// An episode with two events counts for both kinds.
fn failed_ratio_rows(round: &[PlayedEpisode]) -> Vec<BenchRow> {
    let all: Vec<&Outcome> = round.iter().map(|played| &played.first).collect();
    let mut rows = Vec::new();
    for proxy in Proxy::OF_TIDEGATE {
        rows.push(failed_row(format!("failed-ratio.{proxy}"), proxy, &all));
        for kind in EventKind::value_variants() {
            let of_kind: Vec<&Outcome> =
                all.iter().copied().filter(|outcome| outcome.episode.event(*kind).is_some()).collect();
            rows.push(failed_row(format!("failed-ratio.{proxy}.{kind}"), proxy, &of_kind));
        }
    }
    rows.retain(|row| row.samples > 0);
    rows
}

fn failed_row(id: String, proxy: Proxy, outcomes: &[&Outcome]) -> BenchRow {
    let ours: usize = outcomes.iter().map(|outcome| outcome.side(proxy).failed).sum();
    let baseline: usize = outcomes.iter().map(|outcome| outcome.side(Proxy::Haproxy).failed).sum();
    against_haproxy(row(id, vec![ours as f64], "requests", Some(baseline as f64)).with_samples(outcomes.len()))
}

fn amplification_rows(outcome: &Outcome) -> [BenchRow; 2] {
    Proxy::OF_TIDEGATE.map(|proxy| {
        let samples = Vec::from_iter(outcome.side(proxy).amplification);
        against_haproxy(row(
            format!("{AMPLIFICATION}.{proxy}"),
            samples,
            "x",
            outcome.side(Proxy::Haproxy).amplification,
        ))
    })
}

fn against_haproxy(row: BenchRow) -> BenchRow {
    BenchRow { peer: Some(Proxy::Haproxy.to_string()), ..row }
}
