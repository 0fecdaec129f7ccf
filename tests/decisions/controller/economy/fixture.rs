//! Test fixture with a controller, a market and a clock that advances a minute at a time. Every decision is replayed
//! from its record.

use crate::economy::support::*;
use crate::world::{command_input, vantage_report};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_controller::policy::Bundle;
use tidegate_controller::*;
use tidegate_domain::*;
use tidegate_store::record::{BlobHash, EntryBody, decode_entry, replay};

pub(crate) const AWS: RegionIx = RegionIx(0);
pub(crate) const AZURE: RegionIx = RegionIx(1);
pub(crate) const GCP: RegionIx = RegionIx(2);
pub(crate) const BELGIUM: RegionIx = RegionIx(3);
/// 2026-12-01T00:00:00Z.
pub(crate) const START: Wall = Wall(1_796_083_200_000);

pub(crate) fn cents(cents: u64) -> PicoDollars {
    PicoDollars::DOLLAR.mul_div(cents, 100)
}

/// Services of one instance each that start in AWS and are forbidden in Belgium. A region fits eight, and a move costs
/// $2.
pub(crate) fn fleet(services: usize) -> Fleet {
    let mut builder = three_areas()
        .region("aws/eu-central-1", "DE", "europe", 1_000, 100)
        .region("azure/westeurope", "NL", "europe", 1_000, 110)
        .region("gcp/europe-west4", "NL", "europe", 1_000, 120)
        .region("gcp/europe-west1", "BE", "europe", 1_000, 130)
        .outside("north/frankfurt", "DE", "europe")
        .outside("south/munich", "DE", "europe")
        .group("edge-de", "DE", "europe")
        .vantage("north-1", "north/frankfurt")
        .vantage("south-1", "south/munich");
    for s in 0..services {
        let service = builder.service(&format!("s{s}")).class("eu", only(&["DE", "NL"]), 0, &[("edge-de", 100)]);
        builder = service.endpoints_everywhere(5);
    }
    let mut fleet = builder.build();
    fleet.classes.iter_mut().for_each(|c| c.migration_cost = cents(200));
    let pool = |region| InstancePool {
        region,
        list_price: cents(300),
        spot_share: Bps::FULL,
        spare: Bps::ZERO,
        watts: 1_000,
        carbon: Some(0),
    };
    fleet.economics = Some(Economics {
        pools: [AWS, AZURE, GCP, BELGIUM].map(pool).into(),
        workloads: (0..services).map(|c| Workload::compute_only(c.into(), rps(100))).collect(),
        ..Economics::default()
    });
    fleet
}

pub(crate) fn economics_mut(fleet: &mut Fleet) -> &mut Economics {
    fleet.economics.as_mut().unwrap()
}

fn bundle(economics: Option<&str>) -> Arc<Bundle> {
    let mut policy = vec![("residency.rego".to_owned(), tidegate_config::DEFAULT_POLICY.to_owned())];
    policy.extend(economics.map(|rules| ("economics.rego".to_owned(), format!("package tidegate.economics\n{rules}"))));
    Arc::new(Bundle::compile(policy).unwrap())
}

/// One step of a move, as its decision replays.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) second: u64,
    pub(crate) made: Move,
    /// Whether it is the first step of its ramp.
    pub(crate) begins: bool,
}

#[derive(Default)]
pub(crate) struct EconomyFixture {
    pub(crate) fleet: Arc<Fleet>,
    pub(crate) controller: Controller,
    pub(crate) start: Wall,
    pub(crate) second: u64,
    /// Spot price in cents by region. 0 means that its feed is silent.
    pub(crate) spot: [u64; 4],
    pub(crate) available: [bool; 4],
    pub(crate) rtt: [u8; 4],
    pub(crate) dead: Vec<RegionIx>,
    /// The first `gone` endpoints are dead.
    pub(crate) gone: usize,
    pub(crate) unseen: Vec<RegionIx>,
    candidate: Candidate,
    pub(crate) steps: Vec<Step>,
    pub(crate) plans: Vec<Arc<Plan>>,
    /// The last decision's input.
    pub(crate) input: Option<CycleInput>,
    /// The reasons to stay in every recorded input.
    pub(crate) recorded_stays: Vec<StayReason>,
    blobs: BTreeMap<BlobHash, Vec<u8>>,
}

impl EconomyFixture {
    pub(crate) fn new(fleet: Fleet, spot: [u64; 4]) -> Self {
        Self::with_policy(fleet, spot, None)
    }
    pub(crate) fn with_policy(fleet: Fleet, spot: [u64; 4], economics: Option<&str>) -> Self {
        let fleet = Arc::new(fleet);
        let candidate = Candidate { fleet: Arc::clone(&fleet), bundle: bundle(economics), sources: Vec::new() };
        let loaded = LoadedState::empty(candidate.clone(), "");
        let mut fixture =
            Self { fleet, candidate, start: START, spot, available: [true; 4], rtt: [4; 4], ..Self::default() };
        fixture.send(Input::Loaded(Box::new(loaded)));
        fixture
    }
    pub(crate) fn now(&self) -> Now {
        Now { mono: at(self.second * 1_000), wall: self.start + Millis(self.second * 1_000) }
    }
    pub(crate) fn send(&mut self, input: Input) {
        let effects = self.controller.handle(input, self.now());
        self.act(effects);
    }
    /// Feeds a reading that is fresh for five minutes.
    pub(crate) fn read(&mut self, fact: FeedFact) {
        let at = self.now().wall;
        let reading = FeedReading { fact, at, available_at: at, fresh_until: at + Millis(300_000) };
        self.send(Input::Readings(vec![reading.arrive(at).unwrap()]));
    }
    pub(crate) fn quote(&mut self, region: RegionIx, value: FeedValue) {
        self.read(FeedFact::Region(self.fleet.regions[region.at()].name.clone(), value));
    }
    pub(crate) fn evict(&mut self, region: RegionIx, which: std::ops::Range<usize>) {
        for e in &endpoints_in(&self.fleet, region)[which] {
            self.read(FeedFact::Eviction { endpoint: self.fleet.endpoints[e.at()].name.to_string() });
        }
    }
    pub(crate) fn command(&mut self, command: OperatorCommand) {
        self.send(command_input(self.second, command));
    }
    /// Stored state that holds only the input of a decision.
    pub(crate) fn loaded_with(&self, input: CycleInput) -> Box<LoadedState> {
        let decision_input = Some(Box::new(input));
        Box::new(LoadedState { decision_input, ..LoadedState::empty(self.candidate.clone(), "") })
    }
    pub(crate) fn reload_with_policy(&mut self, economics: Option<&str>) {
        self.candidate.bundle = bundle(economics);
        self.reload();
    }
    /// Reloads the same fleet under another revision.
    pub(crate) fn reload(&mut self) {
        let (from, fleet) =
            (self.fleet.revision, Arc::new(Fleet { revision: Revision([2; 32]), ..(*self.fleet).clone() }));
        let candidate = Candidate { fleet: Arc::clone(&fleet), ..self.candidate.clone() };
        let reload = ReloadCommand { candidate, from, accept_gap: true, ..ReloadCommand::default() };
        self.command(OperatorCommand::Reload(Box::new(reload)));
        self.advance(1);
        assert_eq!(self.model().fleet, fleet);
        self.fleet = fleet;
    }
    pub(crate) fn minutes(&mut self, minutes: u64) {
        (0..minutes).for_each(|_| self.advance(60));
    }
    pub(crate) fn advance(&mut self, seconds: u64) {
        self.second += seconds;
        for r in 0..4 {
            if self.spot[r] > 0 {
                self.quote(r.into(), FeedValue::Spot(cents(self.spot[r])));
                self.quote(r.into(), FeedValue::Available(self.available[r]));
            }
        }
        let fleet = Arc::clone(&self.fleet);
        for vantage in 0..fleet.vantages.len() {
            let sees = |e: &Endpoint| {
                if self.dead.contains(&e.region) || fleet.endpoints[..self.gone].contains(e) {
                    TargetState::Failing
                } else if self.unseen.contains(&e.region) {
                    TargetState::Unseen
                } else {
                    TargetState::Ok
                }
            };
            let report = vantage_report(&fleet, vantage, self.second, fleet.endpoints.iter().map(sees).collect());
            let rtt = fleet.endpoints.iter().map(|e| RttClass(self.rtt[e.region.at()])).collect();
            self.send(Input::Report(IncomingReport { rtt, ..report }));
        }
        let effects = self.controller.step(self.now());
        self.act(effects);
        let model = self.model();
        assert_eq!(model.refused, 0, "the linter refused a plan at {} s: {:?}", self.second, model.alarms);
    }
    fn act(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Persist { number, puts, blobs, .. } => {
                    self.blobs.extend(blobs);
                    let entries = puts.iter().filter(|(key, _)| key.starts_with(keys::JOURNAL));
                    entries.for_each(|(_, entry)| self.audit(entry));
                    self.send(Input::Stored { number, answer: WriteResult::Done { revision: number } });
                }
                Effect::Publish { plan, .. } => self.plans.push(plan),
                _ => {}
            }
        }
    }
    fn audit(&mut self, entry: &[u8]) {
        let EntryBody::Decision(decision) = decode_entry(entry).unwrap().body else { return };
        let blob = |hash| self.blobs.get(&hash).cloned();
        let again = replay(&decision, blob, tidegate_planner::VERSION, tidegate_planner::cycle).unwrap();
        assert!(again.same, "decision {} does not replay", decision.id);
        let input = tidegate_store::record::read_input(decision.input, blob).unwrap();
        for made in again.output.report.moves {
            let begins =
                !input.state.ramps.iter().any(|r| (r.class, r.group, r.kind) == (made.class, made.group, made.kind));
            self.steps.push(Step { second: self.second, made, begins });
        }
        self.recorded_stays.extend(input.view.cost.decisions.iter().filter_map(|decision| decision.stay.clone()));
        self.input = Some(input);
    }

    pub(crate) fn model(&self) -> Model {
        self.controller.model().unwrap()
    }
    /// A split's shares by region, in per cent.
    pub(crate) fn shares(&self, split: usize) -> [u16; 4] {
        [AWS, AZURE, GCP, BELGIUM].map(|r| (self.plans.last().unwrap().splits[split].share(r).get() + 50) / 100)
    }
    /// The minutes in which economic moves began.
    pub(crate) fn moves(&self) -> Vec<u64> {
        self.steps.iter().filter(|s| s.begins && s.made.kind == MoveKind::Economic).map(|s| s.second / 60).collect()
    }
    #[track_caller]
    pub(crate) fn waits_for(&self, fragment: &str) {
        let waits = self.model().waits();
        assert!(waits.iter().any(|w| w.contains(fragment)), "`{fragment}` is not in {waits:#?}");
    }
    pub(crate) fn totals(&self) -> CostTotals {
        self.controller.economy().cost_state.accounts[0].totals
    }
}
