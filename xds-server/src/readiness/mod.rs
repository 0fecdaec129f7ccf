//! Keeps the fleet's readiness current, for the API, the metrics and the alerts.
//!
//! A round has two steps. Planning the losses takes a planning cycle for each, so its result is reused. Checking the
//! plans against the evidence is cheaper, and is repeated every second. Both run off the control loop and the I/O
//! threads, and each rests for a multiple of the time that it took, so that a large fleet cannot keep a core busy.
//!
//! A server plans the losses again when the plan or a verdict changes, and otherwise every five seconds. In a large
//! fleet it does both less often, so that planning takes about a twentieth of a core and checking a tenth. An item's
//! age includes that delay.
//!
//! Every server does this from its own evidence. Only the leader knows the databases, so `tidegate readiness` and the
//! alerts use its answer.

mod problems;

pub(crate) use problems::{certificate_problems, loss_problems};

use crate::runtime::{clock, lock};
use arc_swap::ArcSwapOption;
use nix::time::{ClockId, clock_gettime};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tidegate_api::{ItemKind, LossReadiness, Protection, Readiness, ReadinessItem};
use tidegate_controller::{Denial, Model};
use tidegate_domain::{Millis, Mono, RegionIx};
use tidegate_readiness::traffic::unplanned_item;
use tidegate_readiness::{Evidence, Grace, Loss, PlannedLoss, assess, assess_each, plan_losses, single_losses};
use tokio::task::spawn_blocking;

/// Interval between the background rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// While only measurements change, the background rounds plan no more often than this.
const PLAN_INTERVAL: Millis = Millis(5_000);
/// Plans are reused for this multiple of the processor time that they took.
const PLAN_REST_FACTOR: u64 = 20;
/// Results are reused for this multiple of the processor time that checking took.
const CHECK_REST_FACTOR: u64 = 10;
/// Both rests are this many times as long in a fleet with a sweep, whose control loop needs most of the idle budget.
const SWEEP_REST_FACTOR: u64 = 3;
/// A step that costs less needs no rest, so the answers about a small fleet are always fresh.
const NEGLIGIBLE_COST: Duration = Duration::from_millis(10);
/// A request waits this long for a round. The CLI tries another server after 3 s.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// An older result proves nothing.
const RESULT_AGE_MAX: Millis = Millis(30_000);
const NO_PLAN: &str = "no plan is committed for the current configuration yet";
const STILL_PLANNING: &str = "the losses are still being planned; try again in a few seconds";

/// The rest of the server, as far as readiness depends on it.
pub(crate) trait EvidenceSource: Send + Sync {
    fn latest_model(&self) -> Option<Arc<Model>>;
    /// The regions that have members of databases.
    fn database_regions(&self, model: &Model) -> Vec<RegionIx>;
    /// Everything that this server knows about `losses`. It must not block.
    fn evidence(&self, model: &Model, losses: &[Loss<'_>], now: Mono) -> Evidence;
    /// The end of the last complete drill of `location`, in Unix milliseconds.
    fn last_drilled(&self, location: &str) -> Option<i64>;
    /// Describes a drill that errors ended and that concerns `location`, unless it has been completed since.
    fn failed_drill(&self, location: &str) -> Option<String>;
}

/// Adds what drills have shown. A failed one is stored, so it outlasts the errors that any server remembers.
fn add_drills(loss: &mut LossReadiness, source: &dyn EvidenceSource) {
    loss.last_drilled_ms = source.last_drilled(&loss.location);
    if let Some(reason) = source.failed_drill(&loss.location) {
        loss.items.push(ReadinessItem::unverified(ItemKind::Receivers, format!("drill of {}", loss.location), reason));
        loss.items.sort_by_key(|item| item.kind);
        loss.protection = Protection::of(&loss.items);
    }
}

/// The reason for a round.
#[derive(Debug, Clone, Copy)]
enum Trigger {
    Timer,
    /// An operator may have just changed something, and must see its effect.
    Request,
}

/// The planned losses of one snapshot.
struct Plans {
    model: Arc<Model>,
    /// Empty if `model` has no plan.
    losses: Vec<PlannedLoss>,
    made_at: Mono,
    rest_until: Mono,
}

impl Plans {
    fn new(model: Arc<Model>, database_regions: &[RegionIx]) -> Self {
        let started = processor_time();
        let losses = plan_losses(&model, database_regions, clock::now());
        let rest = rest_since(started, rest_factor(&model, PLAN_REST_FACTOR));
        let made_at = clock::mono();
        Self { model, losses, made_at, rest_until: made_at + rest }
    }

    fn needs_renewal(&self, model: &Model, trigger: Trigger, now: Mono) -> bool {
        let has_rested = now >= self.rest_until;
        let is_due = now.since(self.made_at) >= PLAN_INTERVAL;
        match trigger {
            // Verdicts and plans change all through a failover. If they ended the rest too, a console that polls would
            // keep a core busy just then.
            Trigger::Request => has_rested || !same_settings(&self.model, model),
            Trigger::Timer => has_rested && (is_due || !plans_alike(&self.model, model)),
        }
    }
}

/// Whether two snapshots have the same configuration, drains and pauses, and both or neither have a plan for them.
fn same_settings(old: &Model, new: &Model) -> bool {
    let planned_revision = |model: &Model| model.plan.as_ref().map(|plan| plan.fleet);
    old.fleet.revision == new.fleet.revision
        && old.intents == new.intents
        && planned_revision(old) == planned_revision(new)
}

/// Whether two snapshots differ at most in their measurements.
fn plans_alike(old: &Model, new: &Model) -> bool {
    let healths = |model: &Model| {
        let edges = model.edge_verdicts.iter().map(|verdict| verdict.health);
        Vec::from_iter(model.verdicts.iter().map(|verdict| verdict.health).chain(edges))
    };
    same_settings(old, new)
        && old.generation == new.generation
        && old.alarms == new.alarms
        && healths(old) == healths(new)
}

/// The result of a round.
struct Assessment {
    plans: Arc<Plans>,
    readiness: Arc<Readiness>,
    made_at: Mono,
    rest_until: Mono,
}

/// The latest readiness, and what it takes to renew it.
#[derive(Default)]
pub(crate) struct Assessor {
    /// The lock admits one round at a time.
    plans: Arc<tokio::sync::Mutex<Option<Arc<Plans>>>>,
    grace: Mutex<Grace>,
    latest: ArcSwapOption<Assessment>,
}

impl Assessor {
    /// Runs the background rounds. Never returns.
    pub(crate) async fn run(self: Arc<Self>, source: Arc<dyn EvidenceSource>) {
        loop {
            self.round(&*source, Trigger::Timer).await;
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    /// The result of the last round. It has no losses before the first, or if it is too old.
    pub(crate) fn latest(&self) -> Arc<Readiness> {
        match self.latest.load_full() {
            Some(latest) if clock::mono().since(latest.made_at) <= RESULT_AGE_MAX => Arc::clone(&latest.readiness),
            Some(_) | None => readiness_of(Vec::new()),
        }
    }

    /// The readiness of the latest snapshot. If that takes too long to find out, every loss is unverified.
    pub(crate) async fn current(&self, source: &dyn EvidenceSource) -> Arc<Readiness> {
        if let Ok(Some(readiness)) = tokio::time::timeout(WAIT_MAX, self.round(source, Trigger::Request)).await {
            return readiness;
        }
        let Some(model) = source.latest_model() else { return readiness_of(Vec::new()) };
        if self.latest.load_full().is_some_and(|latest| plans_alike(&latest.plans.model, &model)) {
            return self.latest();
        }
        readiness_of(unplanned_losses(source, &model, STILL_PLANNING))
    }

    /// The readiness for losing all of `lose` at the same time. Blocks for a planning cycle.
    pub(crate) fn assess_loss(
        &self,
        source: &dyn EvidenceSource,
        model: &Model,
        lose: &[String],
    ) -> Result<LossReadiness, Denial> {
        let Some(planned) = PlannedLoss::new(model, lose, clock::now())? else {
            return Ok(unplanned(lose.join(", "), NO_PLAN));
        };
        let now = clock::mono();
        let evidence = source.evidence(model, &[planned.loss()], now);
        let mut assessed = assess(&planned.loss(), &evidence, now);
        add_drills(&mut assessed, source);
        // Only single losses are followed over time. The failures of any other would always look recent.
        if self.latest().losses.iter().any(|followed| followed.location == assessed.location) {
            let mut grace = lock(&self.grace).clone();
            grace.apply(std::slice::from_mut(&mut assessed), &evidence, now);
        }
        Ok(assessed)
    }

    /// Renews whatever is due, and returns the result. `None` before the store is loaded, or if a step panicked.
    async fn round(&self, source: &dyn EvidenceSource, trigger: Trigger) -> Option<Arc<Readiness>> {
        let mut slot = Arc::clone(&self.plans).lock_owned().await;
        let model = source.latest_model()?;
        if slot.as_ref().is_none_or(|plans| plans.needs_renewal(&model, trigger, clock::mono())) {
            let regions = source.database_regions(&model);
            // The work keeps the lock and stores its result, even if the request stops waiting.
            let plan = move || {
                *slot = Some(Arc::new(Plans::new(model, &regions)));
                slot
            };
            slot = spawn_blocking(plan).await.ok()?;
        }
        let plans = Arc::clone(slot.as_ref()?);
        if let Some(latest) = self.latest.load_full()
            && Arc::ptr_eq(&latest.plans, &plans)
            && clock::mono() < latest.rest_until
        {
            return Some(Arc::clone(&latest.readiness));
        }
        let assessment = self.check(source, plans).await?;
        let readiness = Arc::clone(&assessment.readiness);
        self.latest.store(Some(Arc::new(assessment)));
        Some(readiness)
    }

    /// Checks the plans against the newest evidence.
    async fn check(&self, source: &dyn EvidenceSource, plans: Arc<Plans>) -> Option<Assessment> {
        // The indexes in the evidence must be those of the plans' fleet.
        let latest = source.latest_model()?;
        let is_same_fleet = latest.fleet.revision == plans.model.fleet.revision;
        let model = if is_same_fleet { latest } else { Arc::clone(&plans.model) };
        let now = clock::mono();
        if plans.losses.is_empty() {
            let readiness = readiness_of(unplanned_losses(source, &model, NO_PLAN));
            return Some(Assessment { plans, readiness, made_at: now, rest_until: now });
        }
        let started = processor_time();
        let mut evidence = source.evidence(&model, &Vec::from_iter(plans.losses.iter().map(PlannedLoss::loss)), now);
        evidence.traffic.planned_at = Some(plans.model.cycled);
        let factor = rest_factor(&model, CHECK_REST_FACTOR);
        let gathering_rest = rest_since(started, factor);

        let for_work = Arc::clone(&plans);
        let work = move || Checked::new(&for_work.losses, evidence, now, factor);
        let Checked { mut losses, evidence, rest } = spawn_blocking(work).await.ok()?;
        lock(&self.grace).apply(&mut losses, &evidence, now);
        for loss in &mut losses {
            add_drills(loss, source);
        }
        let rest_until = clock::mono() + gathering_rest + rest;
        Some(Assessment { plans, readiness: readiness_of(losses), made_at: now, rest_until })
    }
}

/// The losses as the evidence shows them, before the grace periods are applied.
struct Checked {
    losses: Vec<LossReadiness>,
    evidence: Evidence,
    rest: Millis,
}

impl Checked {
    fn new(planned: &[PlannedLoss], evidence: Evidence, now: Mono, factor: u64) -> Self {
        let started = processor_time();
        let losses = assess_each(planned, &evidence, now);
        Self { losses, evidence, rest: rest_since(started, factor) }
    }
}

fn readiness_of(losses: Vec<LossReadiness>) -> Arc<Readiness> {
    Arc::new(Readiness { api_version: tidegate_api::VERSION.to_owned(), losses })
}

fn unplanned_losses(source: &dyn EvidenceSource, model: &Model, reason: &str) -> Vec<LossReadiness> {
    let subjects = single_losses(&model.fleet, &source.database_regions(model));
    let loss = |subject| {
        let location = model.fleet.subject_name(subject);
        let last_drilled_ms = source.last_drilled(&location);
        LossReadiness { last_drilled_ms, ..unplanned(location, reason) }
    };
    subjects.into_iter().map(loss).collect()
}

fn unplanned(location: String, reason: &str) -> LossReadiness {
    let items = vec![unplanned_item(reason)];
    LossReadiness {
        location,
        protection: Protection::Unverified,
        items,
        last_drilled_ms: None,
        accepted_gaps: Vec::new(),
    }
}

/// The processor time of this thread. By elapsed time, one delay on a busy host would stop the rounds for many seconds.
pub(crate) fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}

fn rest_factor(model: &Model, factor: u64) -> u64 {
    if model.fleet.probing.has_sweep() { factor * SWEEP_REST_FACTOR } else { factor }
}

fn rest_since(started: Duration, factor: u64) -> Millis {
    let spent = processor_time().saturating_sub(started);
    if spent < NEGLIGIBLE_COST {
        return Millis(0);
    }
    Millis(u64::try_from(spent.as_millis()).unwrap_or(u64::MAX).saturating_mul(factor))
}
