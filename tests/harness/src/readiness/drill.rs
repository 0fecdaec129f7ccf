//! A drill under real traffic, with Kubernetes and PostgreSQL: the row `drill-failed`, and the demo's scenario `drill`.
//!
//! What the drill did is read from the clusters, the database and the clients, and not from its own report.
//!
//! AWS and GCP each have a Kubernetes control plane with fake nodes, and a PostgreSQL member. AWS has all traffic and
//! the primary, and GCP has one standby pod. Clients send 20 requests a second and write rows throughout.
//!
//! - GCP's cluster gets an admission rule that refuses updates of the Deployment. This step passes if the loss of AWS
//!   becomes unprotected, and protected again once the rule is gone.
//! - `tidegate drill aws --for 30s --databases`. This step passes if traffic, pods and the primary move, AWS keeps its
//!   pods, traffic returns, and no request or acknowledged row is lost.
//! - The drill's report and a residency report are signed. This step passes if `tidegate report verify` accepts both.
//! - A country in the signed residency report is changed. This step passes if it refuses the report.
//! - A file in a copy of the archive is cut in half. This step passes if the offline report says that the archive is
//!   damaged.
//! - GCP's node is labelled with a region in the US. This step passes if the report lists it as a violation.

mod reports;

use super::LOST;
use super::config::{FleetKind, PODS};
use super::faults::{Fault, REFUSE_UPDATES};
use super::fleet::{POLL_INTERVAL, ReadinessFleet, TIMEOUT};
use super::prediction::Prediction;
use crate::clock::{ms_between, now_ns};
use crate::raw::{RequestOutcome, SentRequest, write_json};
use crate::schema::ScenarioRow;
use crate::timeline::{Icon, Timeline};
use crate::wait::until_every;
use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use std::path::Path;
use std::time::Duration;
use tidegate_api::{DrillPhase, DrillReport, Drills, ItemKind, Protection};

/// Also the scenario's subdirectory of a run.
pub(crate) const DRILL: &str = "drill";
const OUTCOME_FILE: &str = "outcome.json";
const DRILL_COMMAND: &str = "drill aws --for 30s --databases --reason rehearsal";
/// The exit code of `tidegate readiness` for an unprotected loss, and of a report that finds a violation.
const EXIT_FINDING: i32 = 6;
const EXIT_DRY_RUN: i32 = 3;
/// Requests are still counted for this long after the traffic has returned, so that one which hangs has timed out.
const RETURN_TIME: Duration = Duration::from_secs(6);

/// What the clients saw during a drill.
#[derive(Debug)]
pub struct DrillMeasures {
    pub requests: usize,
    pub unserved: Vec<SentRequest>,
    /// The longest time between two acknowledged writes.
    pub write_pause_ms: i64,
}

/// A fleet whose commands are narrated.
struct DrillRun<'a> {
    fleet: ReadinessFleet,
    timeline: &'a Timeline,
}

/// Drills a healthy fleet once, with raw files in `runs`.
pub async fn measure(runs: &Path, timeline: &Timeline) -> Result<DrillMeasures> {
    let run = DrillRun { fleet: ReadinessFleet::start(FleetKind::Drill, runs).await?, timeline };
    let drilled = async {
        run.await_ready().await?;
        run.drill().await
    };
    match drilled.await {
        Ok(measures) => Ok(measures),
        Err(error) => Err(error.context(run.explain().await)),
    }
}

/// Runs the demo's scenario, and writes its result into `runs`.
pub(crate) async fn run_scenario(runs: &Path, timeline: &Timeline) -> Result<()> {
    timeline.title(DRILL, "A broken standby is reported and repaired, AWS is drilled, and the reports are verified");
    if let Some(reason) = FleetKind::Drill.unsupported()? {
        anyhow::bail!("`{DRILL}` cannot run here: {reason}");
    }
    timeline.note("starting two real Kubernetes control planes with fake nodes, and PostgreSQL in AWS and GCP");
    let dir = runs.join(DRILL);
    let mut run = DrillRun { fleet: ReadinessFleet::start(FleetKind::Drill, &dir).await?, timeline };
    let mut row = ScenarioRow { name: DRILL.to_owned(), ..ScenarioRow::default() };
    if let Err(error) = run.scenario(&mut row).await {
        timeline.log(Icon::Failed, &format!("{error:#}\n{}", run.explain().await));
        row.violations.push(format!("{error:#}"));
    }
    row.violations.extend(run.fleet.deployment.unexpected_exits(&[]));
    write_json(Some(&dir.join(OUTCOME_FILE)), &row)
}

/// The scenario's result, if the run in `runs` included it.
pub(crate) fn row(runs: &Path) -> Result<Option<ScenarioRow>> {
    let path = runs.join(DRILL).join(OUTCOME_FILE);
    if !path.exists() {
        return Ok(None);
    }
    serde_json::from_slice(&std::fs::read(&path)?).with_context(|| path.display().to_string())
}

impl DrillRun<'_> {
    async fn scenario(&mut self, row: &mut ScenarioRow) -> Result<()> {
        self.await_ready().await?;
        let began = Timestamp::from_second(Timestamp::now().as_second())?;
        self.show("readiness aws", 0).await?;
        self.break_and_repair_standby().await?;

        let measured = self.drill().await?;
        row.measures.requests = measured.requests as u64;
        for request in &measured.unserved {
            match (request.outcome, request.method.as_str()) {
                (RequestOutcome::Shed, _) => row.measures.shed += 1,
                (_, "GET") => row.measures.failed_get += 1,
                _ => row.measures.failed_post += 1,
            }
        }
        if !measured.unserved.is_empty() {
            row.violations.push(format!("{} requests were not served during the drill", measured.unserved.len()));
        }
        self.check_reports(began).await
    }

    async fn await_ready(&self) -> Result<()> {
        until_every(POLL_INTERVAL, "the cloud serves", TIMEOUT, || self.fleet.check_lost_cloud_serves()).await?;
        self.fleet.await_protected(TIMEOUT).await
    }

    async fn break_and_repair_standby(&mut self) -> Result<()> {
        self.fleet.inject(Fault::Apply(REFUSE_UPDATES)).await?;
        self.timeline.zero(now_ns());
        self.timeline.log(Icon::Fault, "the standby cluster gets an admission rule that would refuse its scale-up");
        let is_shown = |prediction: &Prediction| prediction.shows(Protection::Unprotected, &[ItemKind::Capacity]);
        self.fleet.await_prediction("the broken standby is reported", TIMEOUT, is_shown).await?;
        self.timeline.log(Icon::Seen, "the loss of AWS is unprotected, although every request is still served");
        self.show("readiness aws", EXIT_FINDING).await?;

        let repair = "delete validatingadmissionpolicybinding image-policy";
        self.timeline.log(Icon::Act, &format!("kubectl {repair}"));
        self.fleet.kubectl(repair).await?;
        self.fleet.await_protected(TIMEOUT).await?;
        self.timeline.log(Icon::Passed, "the loss of AWS is protected again");
        Ok(())
    }

    async fn drill(&self) -> Result<DrillMeasures> {
        // An alarm can outlast the repair of its cause, and a drill is refused until it has ended.
        let dry_run = format!("{DRILL_COMMAND} --dry-run");
        until_every(Duration::from_secs(1), "the drill is accepted", TIMEOUT, || async {
            let output = self.fleet.tidegate(&dry_run).await?;
            ensure!(output.code == Some(EXIT_DRY_RUN), "{}", output.printed());
            Ok(())
        })
        .await?;
        let began_ns = now_ns();
        self.timeline.zero(began_ns);
        tokio::try_join!(self.show(DRILL_COMMAND, 0), self.await_evacuation())?;
        let report = self.last_drill().await?;
        ensure!(report.completed_at_ms().is_some(), "the drill did not run to its end: {report:?}");
        until_every(POLL_INTERVAL, "the traffic returns", TIMEOUT, || self.fleet.check_lost_cloud_serves()).await?;
        self.timeline.log(Icon::Moved, "traffic is back in AWS");
        tokio::time::sleep(RETURN_TIME).await;

        let loaded = self.fleet.database()?;
        loaded.database.steady().await?;
        // The pause of a switchover is known only once a later write has been acknowledged.
        loaded.load.run_for(Duration::ZERO).await?;
        let lost = loaded.load.lost(&loaded.database.writer().await?).await?;
        ensure!(lost.is_empty(), "{} acknowledged rows were lost", lost.len());
        let mut acks = loaded.load.acks();
        acks.retain(|ack| ack.acked_ns >= began_ns);
        let pauses = acks.windows(2).map(|pair| ms_between(pair[0].acked_ns, pair[1].acked_ns));
        let write_pause_ms = pauses.max().context("no write was acknowledged")?;

        let mut sent = self.fleet.requests()?;
        sent.retain(|request| request.t_sched_ns >= began_ns);
        let requests = sent.len();
        sent.retain(|request| request.outcome != RequestOutcome::Ok);
        for request in sent.iter().take(10) {
            self.timeline.log_at(request.t_sched_ns, Icon::Failed, &format!("{request:?}"));
        }
        let icon = if sent.is_empty() { Icon::Passed } else { Icon::Failed };
        let writes = format!("writes paused for at most {write_pause_ms} ms, and no row was lost");
        self.timeline.log(icon, &format!("{} of {requests} requests were not served; {writes}", sent.len()));
        Ok(DrillMeasures { requests, unserved: sent, write_pause_ms })
    }

    /// Waits until the newest drill's report is final.
    async fn last_drill(&self) -> Result<DrillReport> {
        until_every(POLL_INTERVAL, "the drill finishes", TIMEOUT, || async {
            let listed: Drills = self.fleet.deployment.server.get("/v1/drills").await?;
            let newest = listed.drills.into_iter().next().context("no drill is listed")?;
            ensure!(newest.phase == DrillPhase::Finished, "{newest:?}");
            Ok(newest)
        })
        .await
    }

    async fn await_evacuation(&self) -> Result<()> {
        let what = format!("traffic, pods and the primary leave {LOST}");
        until_every(POLL_INTERVAL, &what, TIMEOUT, || self.fleet.check_failed_over()).await?;
        let (_, kept) = self.fleet.clusters[0].replicas().await?;
        ensure!(kept >= PODS, "the drill left only {kept} of {PODS} pods in {LOST}");
        self.timeline.log(Icon::Moved, &format!("GCP has all traffic and the primary; AWS keeps its {kept} pods"));
        Ok(())
    }

    /// Prints a command of `tidegate` and its output, and requires the exit code `expected`. Returns its standard output.
    async fn show(&self, args: &str, expected: i32) -> Result<String> {
        self.timeline.log(Icon::Act, &format!("tidegate {args}"));
        let output = self.fleet.tidegate(args).await?;
        let code = output.code;
        ensure!(
            code == Some(expected),
            "the command `{args}` exited with {code:?}, not {expected}:\n{}",
            output.printed()
        );
        self.timeline.block(&output.printed());
        Ok(output.stdout)
    }

    /// The prediction's items and the logs, to explain a failure.
    async fn explain(&self) -> String {
        let prediction = self.fleet.prediction().await;
        let prediction = prediction.map_or_else(|error| format!("{error:#}\n"), |prediction| prediction.to_string());
        format!("{prediction}{}", self.fleet.diagnostics().await)
    }
}
