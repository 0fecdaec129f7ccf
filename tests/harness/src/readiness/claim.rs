//! Plays one case: breaks its prerequisite, reads the prediction, loses the cloud, and compares.

use super::cases::Case;
use super::config::FleetKind;
use super::faults::Fault;
use super::fleet::{POLL_INTERVAL, ReadinessFleet, TIMEOUT};
use super::loss::LossMode;
use super::prediction::Prediction;
use crate::wait::until_every;
use anyhow::Result;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};
use tidegate_api::Protection;
use tokio::sync::Mutex;

/// The wait for `status` lasts this much longer than its target, so that a miss is reported with its value.
const NOTICE_MARGIN: Duration = Duration::from_secs(30);
/// Longer than the grace periods of the faults that may leave no evidence.
const RELAPSE_WATCH: Duration = Duration::from_secs(12);
/// Time allowed for a failover that was not promised. Its result is shown, but no check depends on it.
const UNPROMISED_FAILOVER: Duration = Duration::from_secs(15);

/// What was predicted in one case, and what happened.
#[derive(Debug)]
pub struct Outcome {
    pub case: Case,
    seed: u64,
    /// From the fault until `status` showed it. `None` if it did not, or had nothing to show.
    pub noticed: Option<Duration>,
    /// Read just before the loss.
    prediction: Prediction,
    mode: LossMode,
    /// The time that the failover took, or what was still wrong at the end.
    failover: Result<Duration, String>,
    /// The checks that failed.
    pub problems: Vec<String>,
    /// The fleet's state and logs, if a check failed.
    diagnostics: String,
}

impl Outcome {
    pub fn was_protected(&self) -> bool {
        self.prediction.protection == Protection::Protected
    }

    pub fn has_failed_over(&self) -> bool {
        self.failover.is_ok()
    }
}

/// One line if all checks passed. Otherwise also the prediction's items with their evidence, and the logs.
impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.case.name, self.prediction.protection.name())?;
        if let Some(noticed) = self.noticed {
            write!(out, ", noticed after {:.1} s", noticed.as_secs_f64())?;
        }
        let mode = if self.mode == LossMode::Killed { "killed" } else { "frozen" };
        match &self.failover {
            Ok(time) => write!(out, "; with the cloud {mode}, it failed over in {:.1} s", time.as_secs_f64())?,
            Err(error) => write!(out, "; with the cloud {mode}, it did not fail over ({error})")?,
        }
        let is_late = self.noticed.is_some_and(|noticed| noticed > self.case.notice_time());
        if self.problems.is_empty() && !is_late {
            return Ok(());
        }
        for problem in &self.problems {
            write!(out, "\n! {problem}")?;
        }
        write!(out, "\nBefore the loss, {}{}", self.prediction, self.diagnostics)?;
        write!(out, "Play it again: cargo xtask bench readiness --only {} --seed {}", self.case.name, self.seed)
    }
}

/// Plays `case` on a new fleet, with raw files in `runs`. The seed decides when the fault begins and how the cloud
/// fails. An error means that the case could not be played.
pub async fn play(case: &Case, seed: u64, runs: &Path) -> Result<Outcome> {
    // SeaweedFS keeps sockets at fixed paths in /tmp, so a second server would take over those of the first.
    static S3_SERVER: Mutex<()> = Mutex::const_new(());
    let _s3_server = if case.fleet == FleetKind::Volumes { Some(S3_SERVER.lock().await) } else { None };
    let mut fleet = ReadinessFleet::start(case.fleet, runs).await?;
    match play_on(&mut fleet, case, seed).await {
        Ok(outcome) => Ok(outcome),
        Err(error) => Err(error.context(fleet.diagnostics().await)),
    }
}

async fn play_on(fleet: &mut ReadinessFleet, case: &Case, seed: u64) -> Result<Outcome> {
    // The name is mixed in so that the cases of one seed differ, and each is the same alone as among the others.
    let mixed = case.name.bytes().fold(seed, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
    let mut random = StdRng::seed_from_u64(mixed);
    let delay = Duration::from_millis(random.random_range(0..2_000));
    let mode = if random.random_bool(0.5) { LossMode::Killed } else { LossMode::Frozen };

    let mut problems = Vec::new();
    until_every(POLL_INTERVAL, "the cloud serves", TIMEOUT, || fleet.check_lost_cloud_serves()).await?;
    // A model that never said "protected" would pass every other check.
    if let Err(error) = fleet.await_protected(TIMEOUT).await {
        problems.push(format!("{error:#}"));
    }
    tokio::time::sleep(delay).await;

    fleet.inject(case.fault).await?;
    let noticed = match await_notice(fleet, case).await {
        Ok(noticed) => noticed,
        Err(error) => {
            problems.push(format!("{error:#}"));
            None
        }
    };
    let prediction = final_prediction(fleet).await?;
    let is_promised = prediction.protection == Protection::Protected;
    if !case.breaks_prerequisite() && prediction.protection == Protection::Unprotected {
        problems.push("false alarm: the failover does not need what is broken".to_owned());
    }

    fleet.lose_cloud(mode).await?;
    let lost = Instant::now();
    let limit = if is_promised || !case.breaks_prerequisite() { TIMEOUT } else { UNPROMISED_FAILOVER };
    let failover = until_every(POLL_INTERVAL, "the failover", limit, || fleet.check_failed_over()).await;
    let failover = failover.map(|()| lost.elapsed()).map_err(|error| format!("{error:#}"));
    if is_promised && failover.is_err() {
        problems.push("the loss was called protected, and its failover failed".to_owned());
    } else if !case.breaks_prerequisite() && failover.is_err() {
        problems.push("the failover failed, although nothing that it needs was broken".to_owned());
    }
    let diagnostics = if problems.is_empty() { String::new() } else { fleet.diagnostics().await };
    Ok(Outcome { case: *case, seed, noticed, prediction, mode, failover, problems, diagnostics })
}

/// "Unverified" may be only a grace period, after which a model could forget the dead part and say "protected" again.
/// The loss is played at that moment, if it comes.
async fn final_prediction(fleet: &ReadinessFleet) -> Result<Prediction> {
    let is_decided = |prediction: &Prediction| prediction.protection != Protection::Unverified;
    match fleet.await_prediction("the grace period ends", RELAPSE_WATCH, is_decided).await {
        Ok(prediction) => Ok(prediction),
        Err(_) => fleet.await_prediction("a server answers", TIMEOUT, |_| true).await,
    }
}

/// Returns the time until `status` showed the fault. A harmless fault gets the time in which a harmful one would show.
async fn await_notice(fleet: &ReadinessFleet, case: &Case) -> Result<Option<Duration>> {
    if !case.breaks_prerequisite() {
        // The fleet with volumes is never protected, so only the end of the grace periods shows a false alarm there.
        if case.fleet == FleetKind::Volumes {
            tokio::time::sleep(RELAPSE_WATCH).await;
        } else if case.fault != Fault::Nothing {
            tokio::time::sleep(case.notice_time()).await;
        }
        return Ok(None);
    }
    let broken = Instant::now();
    let what = format!("`status` shows {} because of {:?}", case.shows.name(), case.kinds);
    let is_shown = |prediction: &Prediction| prediction.shows(case.shows, case.kinds);
    fleet.await_prediction(&what, case.notice_time() + NOTICE_MARGIN, is_shown).await?;
    Ok(Some(broken.elapsed()))
}
