//! `bench everyday`: plays a round of seeded episodes through `edge-proxy`, Envoy and a tuned HAProxy.
//!
//! # Episodes
//!
//! An episode has a fleet that `init` wrote, 1 to 200 requests/s, and up to two events. The proxies play it at the same
//! time, with the same requests and with backends of their own. A round has eight episodes for each of five rates:
//!
//! - one without a fault;
//! - three with a fault behind a passing health check: 500s, failing writes (4% or 25% of the traffic), and a hang;
//! - one with cut bodies or a healthy deploy;
//! - two with any other events;
//! - one with a DNS name, at up to 15 requests/s, and faults of edges, certificates and DNS servers.
//!
//! Users have sessions. They request a dozen pages, forms, slow reports, searches, long polls, uploads, callbacks,
//! one-time links, unknown paths and a broken page, sometimes in bursts. A request that fails wherever it goes is no
//! failure of a proxy. Unless the fleet has a DNS name, each proxy first serves 1,000 quick requests that do not count.
//!
//! HAProxy marks a server down for errors in a row, and overflows to the standby by open requests. Both limits are set
//! in hindsight, one above the healthy traffic's peak. Behind a DNS name, gdnsd checks a page through each HAProxy,
//! which fails that check while its own certificate is invalid. All sides' cached answers expire together.
//!
//! `--only final-1` and `--only final-2` play the rounds whose results are published. Tune nothing on their seeds.
//!
//! # Rows
//!
//! A failure is *avoidable* unless no permitted backend could serve the request, the only proxy was dead, or a fault
//! began while a write was under way. A ratio divides the avoidable failures by HAProxy's, or by one if it had none. It
//! is calculated for each rate at which either had any, and then averaged. Ratios leave out DNS names.
//!
//! | Row | Meaning |
//! |---|---|
//! | `healthy-detours` | Requests that left the preferred cloud or ran twice, and moves of weights, without a fault |
//! | `avoidable-ratio` | The ratio for all events but cut bodies and surges |
//! | `hidden-errors-ratio`, `hang-ratio` | The ratios for 500s behind a passing check, and for hangs alone |
//! | `movable-ratio` | `avoidable-ratio` without Kubernetes, whose application has local data and so takes no detour |
//! | `unseen-harm` | Episodes in which `status` said `ok` after over 5% of requests failed in each 5 s of 15 |
//! | `worse-than-baseline` | Episodes with more failures than HAProxy, by over five requests and one second's traffic |
//! | `better.*`, `equal.*`, `worse.*` | Episodes with events, by the same measure |
//! | `not-recovered` | Episodes in which requests fail 15 s after the events |
//! | `needless-moves` | Healthy deploys during which traffic left the preferred cloud |
//! | `forbidden` | Requests in a forbidden country, and repeated POSTs |
//! | `wrong-cause` | Episodes with an origin that is true of no event, nor of the application's own 500s |
//! | `right-cause` | Harmful episodes in which a problem named the cause while requests failed through any proxy |
//! | `avoidable.*` | Avoidable failures by event, where an episode counts for each of its events, and with a DNS name |
//! | `amplification.*` | Requests per GET at backends that all answer 503, with one quick page and one form |
//!
//! `healthy-detours` and the ratios are those of `edge-proxy`, unless the id ends in another proxy's name.
//!
//! # Weaknesses
//!
//! - A ratio has few episodes at each rate, and at 1 request/s few failures. Its counts are printed below the table.
//! - There is one proxy for each fleet or edge, and no distance between clouds.
//! - The floor ignores capacity, so every failure in a surge is avoidable.
//! - Slow requests that are still open at the end of an episode are not judged.
//! - A passing check resets HAProxy's count of errors, and three restore a server. Slower checks would help it with
//!   hidden errors, and delay it in other faults. Nobody undoes its bad configuration before the operator does.
//! - Behind a DNS name, a side that detects a fault just after the answers are renewed loses a whole TTL more than one
//!   that detects it just before. While both edges are broken, the same holds for their recovery.
//! - Many kinds of event have the application as their origin, so that answer is often right.
//! - Envoy has no retry budget for quick errors alone, and fewer retries would expose a cloud's death.
//! - At 200 requests/s, an episode needs an optimised build and two idle cores.

mod rows;

use super::{BenchOptions, BenchRunner, host_info, load_average};
use crate::schema::BenchRow;
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use std::path::Path;
use tidegate_harness::everyday::{Episode, EventKind, FleetKind, Outcome, play};

const AMPLIFICATION: &str = "amplification";
const NO_FAULT: &str = "no-fault";
/// They were fixed before any of their episodes was played.
const FINAL_ROUNDS: [FinalRound; 2] =
    [FinalRound { name: "final-1", first_seed: 880_000 }, FinalRound { name: "final-2", first_seed: 880_040 }];
/// How many seeds are searched for episodes that have everything that `--only` names.
const SEARCHED_SEEDS: u64 = 1_000_000;

struct FinalRound {
    name: &'static str,
    first_seed: u64,
}

/// The values of `--only`.
pub(super) fn parts() -> Vec<String> {
    let fleets = FleetKind::value_variants().iter().map(ToString::to_string);
    let events = EventKind::value_variants().iter().map(ToString::to_string);
    let others = [NO_FAULT, AMPLIFICATION].into_iter().chain(FINAL_ROUNDS.map(|round| round.name));
    fleets.chain(events).chain(others.map(str::to_owned)).collect()
}

pub(super) async fn run(runner: &mut BenchRunner, options: &BenchOptions) -> Result<Vec<BenchRow>> {
    let options = &expand_final_round(options)?;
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
        round.push(play_or_resume(runner, episode, &dir.join(episode.seed.to_string())).await?);
    }
    let mut rows = rows::of_round(&round);
    if options.includes(AMPLIFICATION) && episodes.len() != 1 {
        let outcome = play_or_resume(runner, &Episode::for_amplification(), &dir.join(AMPLIFICATION)).await?;
        rows.extend(rows::of_amplification(&outcome));
    }
    Ok(rows)
}

/// Replaces the name of a final round with its seed.
fn expand_final_round(options: &BenchOptions) -> Result<BenchOptions> {
    let mut options = options.clone();
    if let Some(round) = FINAL_ROUNDS.iter().find(|round| options.parts.iter().any(|part| part == round.name)) {
        let has_own_seed = options.chaos.seed.is_none_or(|seed| seed == round.first_seed);
        ensure!(
            options.parts.len() == 1 && options.runs.is_none() && has_own_seed,
            "`--only {}` fixes the episodes: remove `--seed`, `--runs` and any other `--only`",
            round.name
        );
        options.parts.clear();
        options.chaos.seed = Some(round.first_seed);
    }
    Ok(options)
}

/// The first episodes from `first_seed` on that have the fleet and all the events that `--only` names.
fn select(first_seed: u64, options: &BenchOptions) -> Result<Vec<Episode>> {
    if options.parts == [AMPLIFICATION] {
        return Ok(Vec::new());
    }
    let runs = options.runs.map_or(Episode::ROUND, u64::from);
    ensure!(runs > 0, "--runs must be at least 1");
    let drawn = (0..SEARCHED_SEEDS).map(|offset| Episode::draw(first_seed.wrapping_add(offset)));
    let wanted = drawn.filter(|episode| options.parts.iter().all(|part| has_part(episode, part)));
    let episodes: Vec<Episode> = wanted.take(runs as usize).collect();
    ensure!(
        !episodes.is_empty(),
        "no episode has all of {}: name at most one fleet and two events that can overlap",
        options.parts.join(", ")
    );
    Ok(episodes)
}

fn has_part(episode: &Episode, part: &str) -> bool {
    let has_event = episode.events.iter().any(|event| event.kind.to_string() == part);
    has_event || episode.fleet.to_string() == part || (part == NO_FAULT && episode.events.is_empty())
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
