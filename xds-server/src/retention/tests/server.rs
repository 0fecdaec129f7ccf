//! A server in virtual time: the production controller and retention worker on any store, with healthy probers.

use crate::retention::garbage::GRACE;
use crate::retention::worker::{Step, Worker};
use crate::retention::{Flags, Retention, state};
use anyhow::{Context, Result, anyhow, ensure};
use std::path::Path;
use std::sync::Arc;
use tidegate_controller::{
    Candidate, Controller, Effect, IncomingReport, Input, Now, OperatorCommand, ReloadCommand, RolloutMode, Ticket,
    history, persist,
};
use tidegate_domain::{EndpointIx, Millis, Mono, RttClass, TargetState, VantageHealth, Wall};
use tidegate_store::Store;
use tidegate_store::record::{read_input, replay};

/// The example fleet, with one price set to `cents` to make a distinct revision. Revision 35 takes several blobs.
pub(super) fn revision(cents: u32) -> Result<Candidate> {
    let padding = format!(
        "# {}
",
        "x".repeat(1_000)
    )
    .repeat(if cents == 35 { 600 } else { 0 });
    let price = format!(
        "Million: $0.{cents} }}
{padding}"
    );
    let priced = |(name, text): (String, String)| {
        (
            name,
            text.replace(
                "Million: $0.34 }
",
                &price,
            ),
        )
    };
    let documents = tidegate_config::example_payroll().into_iter().map(priced).collect();
    let loaded = tidegate_config::load_documents(documents).map_err(|errors| anyhow!("{errors}"))?;
    crate::start::candidate(loaded, &prometheus::IntCounter::new("unused", "unused")?).map_err(|e| anyhow!("{e:?}"))
}

pub(super) fn limit(bytes: u64) -> Flags {
    Flags { retention_size: Some(bytes), ..Flags::default() }
}

/// Steps a worker until it is idle, also after garbage became due. Returns the last step.
pub(super) fn settle(worker: &mut Worker, term: Option<u64>, now: &mut Now) -> Step {
    let mut idle = 0;
    loop {
        let step = worker.step(term, *now);
        idle = if step.progressed { 0 } else { idle + 1 };
        match idle {
            0 => {}
            1 => now.mono = now.mono + GRACE,
            _ => return step,
        }
    }
}

pub(super) struct Server {
    pub(super) store: Arc<dyn Store>,
    pub(super) retention: Arc<Retention>,
    worker: Worker,
    pub(super) now: Now,
    controller: Controller,
    reports: u64,
}

impl Server {
    pub(super) fn start(store: Arc<dyn Store>, archive: &Path, flags: Flags) -> Result<Self> {
        Self::start_with(revision(34)?, store, archive, flags)
    }

    /// Starts with a fleet whose decisions are stored as deltas. All its endpoints are in the sample.
    pub(super) fn start_with_deltas(store: Arc<dyn Store>, archive: &Path) -> Result<Self> {
        let mut candidate = revision(34)?;
        let fleet = Arc::make_mut(&mut candidate.fleet);
        fleet.probing.sample = (0..fleet.endpoints.len()).map(EndpointIx::from).collect();
        Self::start_with(candidate, store, archive, Flags::default())
    }

    fn start_with(candidate: Candidate, store: Arc<dyn Store>, archive: &Path, flags: Flags) -> Result<Self> {
        crate::retention::initialise(&*store)?;
        let retention = Arc::new(Retention::new(archive.to_owned()));
        let worker = Worker::new("one", Arc::clone(&store), Arc::clone(&retention), flags);
        let now = Now { mono: Mono(1_000_000_000_000), wall: Wall(1_800_000_000_000) };
        let loaded = persist::load(&*store, candidate, "test")?;
        let mut server = Self { store, retention, worker, now, controller: Controller::new(), reports: 0 };
        server.process(vec![Input::Loaded(Box::new(loaded))])?;
        server.report(TargetState::Ok)?;
        Ok(server)
    }

    pub(super) fn pass(&mut self, time: Millis) {
        self.now = Now { mono: self.now.mono + time, wall: self.now.wall + time };
    }

    fn process(&mut self, mut inputs: Vec<Input>) -> Result<()> {
        while !inputs.is_empty() {
            let mut effects: Vec<Effect> = inputs.drain(..).flat_map(|i| self.controller.handle(i, self.now)).collect();
            effects.extend(self.controller.step(self.now));
            for effect in effects {
                if let Effect::Persist { number, end_revision, puts, blobs, safety, term } = effect {
                    let _pinned = self.retention.pins.pin(&blobs);
                    let answer = persist::write(&*self.store, end_revision, puts, &blobs, safety, term);
                    inputs.push(Input::Stored { number, answer });
                } else if let Effect::ReadHead { number } = effect {
                    inputs.push(Input::Head { number, head: persist::head(&*self.store)? });
                } else if let Effect::Reply { answer, .. } = effect {
                    answer.map_err(|denial| anyhow!("{denial:?}"))?;
                }
            }
        }
        Ok(())
    }

    /// Every prober reports the first endpoint in this state, and all others as healthy.
    fn report(&mut self, first: TargetState) -> Result<()> {
        let fleet = self.controller.model().context("a snapshot")?.fleet;
        let mut targets = vec![TargetState::Ok; fleet.endpoints.len()];
        targets[0] = first;
        self.reports += 1;
        let reports = fleet.vantages.iter().map(|vantage| {
            Input::Report(IncomingReport {
                is_signed: false,
                vantage: vantage.name.to_string(),
                incarnation: 1,
                sequence: self.reports,
                revision: fleet.revision.short(),
                local_health: VantageHealth { references_reached: 3, reference_networks: 3, unreliable: false },
                targets: targets.clone(),
                rtt: vec![RttClass(4); targets.len()],
                causes: Vec::new(),
            })
        });
        self.process(reports.collect())
    }

    /// The first endpoint is down for half of `period`, and up for the other half.
    pub(super) fn flap(&mut self, period: Millis) -> Result<()> {
        let (half, last) = (period.0 / 2, 1_000);
        for (state, time) in [(TargetState::Failing, half), (TargetState::Ok, half - last), (TargetState::Ok, last)] {
            self.report(state)?;
            self.pass(Millis(time));
        }
        Ok(())
    }

    /// Flaps slowly enough that every flap changes the plan.
    pub(super) fn flaps(&mut self, count: usize) -> Result<()> {
        (0..count).try_for_each(|_| self.flap(Millis(4 * Millis::HOUR.0)))
    }

    pub(super) fn apply(&mut self, cents: u32) -> Result<()> {
        let (candidate, from) = (revision(cents)?, self.controller.model().context("a snapshot")?.fleet.revision);
        let reload = ReloadCommand { candidate, from, mode: RolloutMode::All, ..ReloadCommand::default() };
        let (by, reason, command) = ("anna".to_owned(), "a test".to_owned(), OperatorCommand::Reload(Box::new(reload)));
        self.process(vec![Input::Command { ticket: Ticket(1), by, reason, command }])
    }

    fn term(&self) -> Option<u64> {
        self.controller.model().map(|model| model.term)
    }

    pub(super) fn step(&mut self) -> Step {
        self.worker.step(self.term(), self.now)
    }

    pub(super) fn settle(&mut self) -> Step {
        let term = self.term();
        settle(&mut self.worker, term, &mut self.now)
    }

    /// The sequence of the last pruned entry.
    pub(super) fn cut(&self) -> Result<u64> {
        Ok(state::cut(&*self.store)?.link.sequence)
    }

    pub(super) fn verify(&self) -> Result<u64> {
        verify(&*self.store, &self.retention, true)
    }
}

/// Checks that a server can start on the store, that the whole chain verifies, and that every decision's input and
/// every rollout's documents can be read. Returns the number of decisions.
pub(super) fn verify(store: &dyn Store, retention: &Retention, replays: bool) -> Result<u64> {
    let last = persist::load(store, Candidate::default(), "test")?.decision.context("the current decision")?.id;
    persist::documents(store)?.context("the configuration")?;
    for rollout in persist::rollouts(store)? {
        persist::documents_of(store, rollout.documents)?;
    }
    let (mut next, mut checked) = (Some(0), 0);
    while let Some(after) = next {
        let page = retention.verified_page(store, after, 1_000)?;
        ensure!(page.chain_error.is_none(), "{:?}", page.chain_error);
        (next, checked) = (page.next, checked + page.entries.len() as u64);
    }
    ensure!(checked == history::end(store)?.sequence, "only {checked} entries were read");
    // A long history is sampled.
    for id in (1..=last).rev().step_by(1 + last as usize / 200) {
        let (decision, blobs) = retention.decision(store, id)?.with_context(|| format!("decision {id}"))?;
        if replays {
            ensure!(replay(&decision, blobs, tidegate_planner::VERSION, tidegate_planner::cycle)?.same, "{id} differs");
        } else {
            read_input(decision.input, blobs)?;
        }
    }
    Ok(last)
}

/// The size of all keys, values and blobs, measured without the retention code.
pub(super) fn stored_bytes(store: &dyn Store) -> Result<u64> {
    let snapshot = store.snapshot()?;
    let mut bytes: usize = store.range("")?.1.iter().map(|(key, row)| key.len() + row.value.len()).sum();
    let mut after = None;
    loop {
        let blobs = snapshot.blobs(after, 1_000)?;
        let Some((last, _)) = blobs.last() else { return Ok(bytes as u64) };
        after = Some(*last);
        bytes += blobs.iter().map(|(_, blob)| blob.len()).sum::<usize>();
    }
}
