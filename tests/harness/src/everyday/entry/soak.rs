//! Keeps one fleet under load and everyday trouble, and samples its programs' memory and descriptors.
//!
//! # Method
//!
//! The fleet has three servers on one etcd member, `edge-proxy` and Envoy, two DNS servers, three probers, and a
//! PostgreSQL primary with an asynchronous standby. Each second, 10 users resolve the host and open a TLS connection.
//! Each proxy also gets 25 requests on kept connections, and 5 inserts on its database route. Each DNS server gets 25
//! queries. Every server's metrics and the console's views are read in turn.
//!
//! A round takes a minute: an event of `bench everyday`, that benchmark's 15 s of recovery, and a rest. Every third
//! round begins with a change of leader, and every tenth with a switchover. The certificates of both proxies and one
//! server are renewed during each rest, so a request that this breaks counts as failed at rest. All three thirds play
//! the same rounds. A run that is too short for that spreads the events over its rounds, and cuts them short.
//!
//! A program's figure is the sum over its processes, because leadership and connections move between them. Growth is
//! the last third's median over the second's. Memory is `RssAnon` plus `VmSwap`: pages of the executable would dilute a
//! leak, or hide it when the kernel evicts them. etcd and PostgreSQL are not measured.
//!
//! No measured process restarts, so the events that would kill one differ from those of `bench everyday`:
//!
//! | Event | Here |
//! |---|---|
//! | `server-restart` | The leader is paused until another server leads, as in every change of leader |
//! | `dead-edge`, `proxy-restart` | The connections of `edge-proxy`, or of Envoy, to users and servers are reset |
//! | `dead-dns-server`, `lost-cloud` | The DNS server, or the cloud's prober, is paused |
//! | `agent-restart` | The third prober is killed and starts again. It is not measured |
//! | `broken-side-service` | Left out, as are `cluster-agent` and `csi-gate`: they need Kubernetes |
//!
//! The run fails unless each command succeeds, the leader and the primary change, each renewed certificate is served,
//! the journal is pruned in every third, every measured process lives, and the primary has every acknowledged row.
//! It still plays to the end. `samples.jsonl` and `failed-at-rest.jsonl` are written as it goes.
//!
//! # The server's histories
//!
//! Retention is a sixth of a third, and at least a minute. It shortens only the first two rows. The fixed limits need
//! not be reached in a run, and growth towards them counts against the target.
//!
//! | History | Bound |
//! |---|---|
//! | Journal, decisions, configurations and their blobs | `--retention-age` and `--retention-size` |
//! | Index of incidents, decisions and takeovers | The retained journal; 200,000 entries; 1,000 incidents |
//! | Recent events; events that wait for the journal | 4,096 each |
//! | Charts of requests | 1,080 points of each series, which take three hours; 100,000 in all |
//! | Charts of shares | 1,000 samples of each service; 30,000 in all |
//! | The charts' file | Rewritten from memory once it has doubled |
//! | Cache of etcd's blobs | 16 MiB |
//! | The decision behind each generation | 256 |
//! | Updates for other servers | 65,536; load reports for 12 s |
//! | Load reports, response statuses, edges' rates | 32 reports, 30 s and 90 samples |
//! | Disconnected proxies | `disconnected_nodes_max` of the xDS server |
//! | Narrowings of residency | The newest that fit one value of the store |
//! | Drills, ended runs, an external database's answers | 100, 32 and 10; not used here |
//! | Refreshed sessions, OPA's decision log, feeds' history | 256, 32 MiB and by default 4 GiB; not used here |
//! | The archive on disk | None: the operator moves old files away |

mod fleet;
mod load;
mod plan;
mod samples;
mod steps;

pub use load::Tally;
pub use samples::Growth;

use crate::everyday::outcome::RECOVERY_TIME;
use crate::raw::LineWriter;
use crate::timeline::Timeline;
use anyhow::{Context, Result, ensure};
use fleet::SoakFleet;
use load::{Attempt, Load};
use plan::{Round, THIRDS};
use samples::Sampler;
use serde_json::json;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// A round that is late still rests for this long.
const SHORTEST_REST: Duration = Duration::from_secs(10);
/// The server accepts no less.
const SHORTEST_RETENTION: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub struct SoakOutcome {
    /// In KiB.
    pub memory: Vec<Growth>,
    pub descriptors: Vec<Growth>,
    pub at_rest: Tally,
    /// What the run should have done or seen, but did not.
    pub problems: Vec<String>,
}

/// Plays a whole run. The samples and logs are written to `dir`, which must be absolute and new.
pub async fn play(seed: u64, duration: Duration, dir: &Path, timeline: &Timeline) -> Result<SoakOutcome> {
    let retention = (duration / THIRDS as u32 / 6).max(SHORTEST_RETENTION);
    let fleet = Box::pin(SoakFleet::start(dir, retention)).await?;
    let mut sampler = Sampler::new(&dir.join("samples.jsonl"))?;
    let mut load = Load::new(&fleet, seed)?;
    let mut run = Run {
        fleet: &fleet,
        timeline,
        began: Instant::now(),
        failures: LineWriter::append(&dir.join("failed-at-rest.jsonl"))?,
        oldest_decision: 1,
        at_rest: Tally::default(),
        problems: Vec::new(),
    };
    for (third, rounds) in plan::draw(seed, duration).iter().enumerate() {
        tokio::select! {
            () = Box::pin(run.play_third(rounds, &mut load)) => {}
            never = sampler.watch(&fleet, third) => match never {},
            never = fleet.read_views() => match never {},
        }
    }
    run.record("the rows in PostgreSQL", load.check_rows().await);
    run.record("the backends", fleet.entry.application.check_running());
    run.problems.extend(sampler.problems());
    Ok(SoakOutcome {
        memory: sampler.growth(|usage| usage.anonymous_kib),
        descriptors: sampler.growth(|usage| usage.descriptors),
        at_rest: run.at_rest,
        problems: run.problems,
    })
}

struct Run<'a> {
    fleet: &'a SoakFleet,
    timeline: &'a Timeline,
    began: Instant,
    failures: LineWriter,
    /// The oldest decision in the store when this third began.
    oldest_decision: u64,
    at_rest: Tally,
    problems: Vec<String>,
}

impl Run<'_> {
    fn say(&self, text: &str) {
        let seconds = self.began.elapsed().as_secs();
        self.timeline.always(&format!("{:3}:{:02} {text}", seconds / 60, seconds % 60));
    }

    /// Keeps an error for the outcome, so that the run can go on.
    fn record(&mut self, what: &str, result: Result<()>) {
        if let Err(error) = result {
            self.say(&format!("FAILED: {what}: {error:#}"));
            self.problems.push(format!("{what}, after {} s: {error:#}", self.began.elapsed().as_secs()));
        }
    }

    async fn play_third(&mut self, rounds: &[Round], load: &mut Load<'_>) {
        for round in rounds {
            let began = Instant::now();
            let played = load.during(began, Box::pin(self.play_round(round))).await;
            match played {
                Ok((recovered, attempts)) => self.count(round, recovered - began, &attempts),
                Err(error) => self.record("the load", Err(error)),
            }
        }
        let pruned = self.check_pruning().await;
        self.record("retention", pruned);
    }

    /// Returns when the rest began.
    async fn play_round(&mut self, round: &Round) -> Instant {
        let fleet = self.fleet;
        for step in &round.steps {
            self.say(&step.to_string());
            let played = Box::pin(fleet.play(*step)).await;
            self.record(&step.to_string(), played);
        }
        sleep(RECOVERY_TIME).await;
        let recovered = Instant::now();
        let renewed = fleet.renew_certificates(round.number).await;
        self.record("the renewal of certificates", renewed);
        sleep_until((self.began + round.end).max(recovered + SHORTEST_REST)).await;
        recovered
    }

    fn count(&mut self, round: &Round, recovered: Duration, attempts: &[Attempt]) {
        let mut in_trouble = Tally::default();
        let mut at_rest = Tally::default();
        for attempt in attempts {
            let Some(rested) = attempt.at.checked_sub(recovered) else {
                in_trouble.add(attempt);
                continue;
            };
            at_rest.add(attempt);
            self.at_rest.add(attempt);
            if let Some(error) = &attempt.error {
                self.failures.write(&json!({"round": round.number, "rested_s": rested.as_secs_f64(), "error": error}));
            }
        }
        self.say(&format!("round {}: {in_trouble} failed until it recovered, and {at_rest} at rest", round.number));
    }

    async fn check_pruning(&mut self) -> Result<()> {
        let page: serde_json::Value = self.fleet.entry.get("/v1/decisions?after=0&limit=1").await?;
        let oldest = page["decisions"][0]["line"]["id"].as_u64().context("the store has no decision")?;
        ensure!(oldest > self.oldest_decision, "nothing was pruned in this third: decision {oldest} is still stored");
        self.oldest_decision = oldest;
        self.say(&format!("a third has ended; the decisions before {oldest} are pruned"));
        Ok(())
    }
}
