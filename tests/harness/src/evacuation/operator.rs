//! The operator: gives the commands through the CLI, and records what Tidegate claims in return.

use super::config::{PLACES, provider};
use super::fleet::{EvacuationFleet, POLL_INTERVAL};
use super::judge::{Claims, Reading};
use super::plan::{COMMAND_AT, Command, Episode};
use crate::clock::{now_ns, ticks};
use crate::deployment::TestDeployment;
use crate::server_api::ApiClient;
use crate::{fleet_dir, lock};
use anyhow::{Context, Result, ensure};
use k8s_openapi::jiff::Timestamp;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tidegate_api::Cells;
use tidegate_api::evacuations::{Evacuations, ItemAction, ItemKind, ItemState, RESIDENCY};
use tidegate_api::residency::{ResidencyReport, ResidencyVerdict};
use tidegate_domain::Permitted;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The endless streams would otherwise hold each drain for the default of five minutes.
const GRACE: &str = "20s";
/// Each report covers about this many seconds up to the present. Short periods make more of them `within`.
const REPORT_SECONDS: i64 = 3;
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The directory of the configuration without the country. The original is in `fleet`.
const NARROWED: &str = "narrowed";

/// Works on one episode. Its clones share the claims and the history.
#[derive(Debug, Clone)]
pub(super) struct Operator {
    place: usize,
    command: Command,
    api: ApiClient,
    program: OsString,
    environment: Vec<(OsString, OsString)>,
    work: PathBuf,
    pub began: Instant,
    pub claims: Arc<Mutex<Claims>>,
    pub history: Arc<Mutex<Vec<String>>>,
}

impl Operator {
    pub(super) fn new(fleet: &EvacuationFleet, episode: &Episode) -> Result<Self> {
        let deployment = &fleet.testbed.tidegate;
        write_narrowed(deployment, PLACES[episode.place].country)?;
        let cli = deployment.paths.cli([deployment.topology.servers[0].api], &deployment.secrets.token_file)?;
        Ok(Self {
            place: episode.place,
            command: episode.command,
            api: deployment.server.clone(),
            program: cli.get_program().to_owned(),
            environment: cli.get_envs().filter_map(|(name, value)| Some((name.into(), value?.into()))).collect(),
            work: deployment.paths.work.clone(),
            began: Instant::now(),
            claims: Arc::default(),
            history: Arc::default(),
        })
    }

    /// Adds a line to the history, unless it repeats the last one.
    pub(super) fn note(&self, text: &str) {
        let mut history = lock(&self.history);
        if history.last().is_none_or(|last| !last.ends_with(text)) {
            history.push(format!("{:7.1} s  {text}", self.began.elapsed().as_secs_f64()));
        }
    }

    /// Gives the command, waits for the evacuation, and keeps asking, until the result is dropped.
    pub(super) fn start(&self) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().evacuate());
        tasks.spawn(self.clone().read_evacuation());
        if self.command.is_narrowing() {
            tasks.spawn(self.clone().read_reports());
            tasks.spawn(self.clone().attest_deletion());
        }
        tasks
    }

    /// The arguments are separated by spaces.
    async fn output(&self, args: &str) -> Result<std::process::Output> {
        let mut command = tokio::process::Command::new(&self.program);
        command.envs(self.environment.iter().cloned()).current_dir(&self.work).kill_on_drop(true);
        Ok(command.args(args.split(' ')).arg("--insecure-plaintext").output().await?)
    }

    /// Runs `tidegate`, notes the result, and fails unless it exits with 0.
    async fn tidegate(&self, args: &str) -> Result<()> {
        let output = self.output(args).await?;
        let error = String::from_utf8_lossy(if output.status.success() { &[] } else { &output.stderr });
        self.note(format!("tidegate {args}: {} {error}", output.status).trim_end());
        ensure!(output.status.success(), "`{args}` failed: {error}");
        Ok(())
    }

    async fn insist(&self, args: &str) {
        while self.tidegate(args).await.is_err() {
            sleep(2 * POLL_INTERVAL).await;
        }
    }

    fn drained_location(&self) -> &'static str {
        if self.command == Command::DrainRegion { PLACES[self.place].region } else { provider(self.place) }
    }

    async fn evacuate(self) {
        let drain = format!("drain {} --grace {GRACE} --reason chaos --wait", self.drained_location());
        let args = match self.command {
            Command::DrainProvider | Command::DrainRegion => drain,
            Command::DrainKeepingDatabases => format!("{drain} --keep-databases"),
            Command::Apply => format!("config apply {NARROWED} --yes --yes-remove --accept-gap --reason chaos"),
            Command::Deny => format!("deny {} --reason chaos", PLACES[self.place].country),
        };
        sleep(COMMAND_AT).await;
        lock(&self.claims).commanded_ns = now_ns();
        self.insist(&args).await;
        if self.command.is_narrowing() {
            lock(&self.claims).in_force_ns.get_or_insert_with(now_ns);
            self.insist(&format!("evacuation show {RESIDENCY} --wait")).await;
        }
        lock(&self.claims).wait_ended_ns = Some(now_ns());
    }

    async fn read_evacuation(self) {
        let mut ticks = ticks(POLL_INTERVAL);
        let mut last_outline = String::new();
        loop {
            ticks.tick().await;
            let was_in_force = lock(&self.claims).in_force_ns.is_some();
            let Ok(all) = self.api.get::<Evacuations>("/v1/evacuations").await else { continue };
            let at_ns = now_ns();
            let mut own =
                all.evacuations.into_iter().filter(|one| (one.id == RESIDENCY) == self.command.is_narrowing());
            let Some(evacuation) = own.next() else { continue };
            // A command can block for as long as a fault lasts, but a listed member shows that it has taken effect.
            let mut present = evacuation.items.iter().filter(|item| item.state != ItemState::Gone);
            if !was_in_force && !present.any(|item| item.kind == ItemKind::DatabaseMember) {
                continue;
            }
            let states = evacuation.items.iter().map(|item| format!("{} {}", item.id, item.state.as_str()));
            let outline = format!("{}: {}", evacuation.result.as_str(), Vec::from_iter(states).join(", "));
            if outline != last_outline {
                self.note(&outline);
                last_outline = outline;
            }
            let mut claims = lock(&self.claims);
            claims.in_force_ns.get_or_insert(at_ns);
            claims.readings.push(Reading { at_ns, evacuation });
        }
    }

    /// Attests the member's copy after it was wiped, and nothing else.
    async fn attest_deletion(self) {
        loop {
            sleep(2 * POLL_INTERVAL).await;
            if let Some(item) = self.wiped_item() {
                // An attempt that fails is in the history, and is repeated.
                let _ = self.tidegate(&format!("evacuation attest {RESIDENCY} {item} --reason wiped")).await;
            }
        }
    }

    /// The ID of the member's item, if its copy is wiped and it waits for an attestation.
    fn wiped_item(&self) -> Option<String> {
        let claims = lock(&self.claims);
        let item =
            claims.readings.last()?.evacuation.items.iter().find(|item| item.kind == ItemKind::DatabaseMember)?;
        let is_attestable = item.state != ItemState::Gone && item.action == Some(ItemAction::Attest);
        (claims.wiped_ns.is_some() && is_attestable).then(|| item.id.clone())
    }

    async fn read_reports(self) {
        let mut ticks = ticks(REPORT_INTERVAL);
        let mut last_verdict = None;
        loop {
            ticks.tick().await;
            // There is none while the server is down.
            let Ok(report) = self.report().await else { continue };
            if last_verdict.replace(report.verdict) != Some(report.verdict) {
                self.note(&format!("the report says {:?}", report.verdict));
            }
            let mut claims = lock(&self.claims);
            claims.reports += 1;
            if report.verdict == ResidencyVerdict::Within {
                claims.within.push(boot_ns(report.from_ms)..boot_ns(report.to_ms));
            }
            claims.last_report = format!("{:?} {:?}", report.violations, report.missing_evidence);
        }
    }

    async fn report(&self) -> Result<ResidencyReport> {
        let from = Timestamp::from_second(Timestamp::now().as_second() - REPORT_SECONDS)?;
        let output = self.output(&format!("report residency --from {from} --to now --format json")).await?;
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Ends the drain, or permits the country again.
    pub(super) async fn undo(&self) -> Result<()> {
        let args = match self.command {
            Command::DrainProvider | Command::DrainRegion | Command::DrainKeepingDatabases => {
                format!("restore {}", self.drained_location())
            }
            Command::Apply => "config apply fleet --yes --accept-gap --at-once".to_owned(),
            Command::Deny => {
                let cells: Cells = self.api.get("/v1/cells").await?;
                format!("deny --lift {}", cells.denies.first().context("the deny is not listed")?.id)
            }
        };
        self.tidegate(&format!("{args} --reason chaos")).await
    }
}

fn write_narrowed(deployment: &TestDeployment, country: &str) -> Result<()> {
    let mut fleet = deployment.fleet.clone();
    if let Permitted::Only(countries) = &mut fleet.classes[0].permitted {
        countries.retain(|permitted| permitted.as_str() != country);
    }
    fleet_dir::write(&deployment.paths.file(NARROWED), &fleet_dir::documents(&fleet, &deployment.policy)?)
}

/// Converts a recent Unix time to the harness's clock.
fn boot_ns(unix_ms: i64) -> u64 {
    now_ns().saturating_add_signed((unix_ms - Timestamp::now().as_millisecond()) * 1_000_000)
}
