//! The plan linter: derives from the input alone what a valid plan looks like, and reports every violation.
//!
//! It is the last check before a plan is authorised, and deliberately shares no code with the planner so that a bug
//! there cannot hide here. From the cycle's output it trusts only the verdicts, the findings and the mass-failure
//! alarms; it verifies all-down alarms.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tidegate_domain::{
    Alarm, Backends, Bps, ClassIx, ClassSplit, CycleInput, CycleOutput, EndpointHealth, EndpointIx, Fleet, GroupIx,
    Health, Mono, Move, MoveKind, Plan, PlannerState, RegionIx, ServiceIx, Serving, TargetState, WeightSnapshot,
};

mod detours;
mod dns;
mod followers;
mod limits;
mod measured;
mod paces;
mod pods;
mod single_cluster;

/// The rule that a plan violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LintRule {
    /// The plan is malformed: wrong revision, missing splits, or weights that do not sum to 10,000.
    Shape,
    /// I6: weight, spill or a DNS answer outside the permitted set.
    Permitted,
    /// I6: weight, gain or spill that policy denies.
    Policy,
    /// Weight on a region that is Down, or that the clients cannot reach.
    Down,
    /// I8: a region above its limit.
    Limit,
    /// A class is shed although there is headroom, or before a lower-priority class.
    ShedOrder,
    /// A drained region gains weight.
    Drain,
    /// I9: a paced step above the share cap or before the settle time.
    ShareCap,
    /// I9: a return from a detour that is too early or too large, or follows no short fault.
    Detour,
    /// I10: an economic move within the dwell time.
    Residency,
    /// E1, E2, I13: an economic move of a cost-managed class without enough fresh evidence.
    Evidence,
    /// I16: a paced move in a freeze window, or while its automation is paused.
    Frozen,
    /// I9: a paced move changes the share of a provider whose API is impaired.
    Api,
    /// I9: too few serving regions after a paced move.
    Assertion,
    /// A change without a reported move, or a safety move without a cause.
    Unexplained,
    /// An excluded endpoint that is not Down, an outlier, drained, evicted or without a follower, or that has no live
    /// sibling.
    Endpoints,
    /// I17: pods are removed that serve traffic, are below a minimum, or cannot be observed.
    ScaleDown,
    /// I21: an application with local data is sent to two clusters, or leaves one that can serve it.
    LocalData,
}

/// One rule violation in a plan.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    pub rule: LintRule,
    /// The affected split, if any.
    pub split: Option<(ClassIx, GroupIx)>,
    /// The affected region, if any.
    pub region: Option<RegionIx>,
    /// A description that names the affected objects.
    pub message: String,
}
impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.message)
    }
}

/// Checks the output of a cycle against its input, and returns all violations.
#[must_use]
pub fn check(input: &CycleInput, output: &CycleOutput) -> Vec<Violation> {
    let Some(plan) = &output.state.plan else {
        let message = "there is no plan".to_owned();
        return vec![Violation { rule: LintRule::Shape, split: None, region: None, message }];
    };
    let mut lint = Lint::new(input, output, plan);
    if !lint.shape() {
        return lint.violations;
    }
    lint.splits();
    limits::check(&mut lint);
    measured::check(&mut lint);
    paces::check(&mut lint);
    lint.endpoints();
    dns::check(&mut lint, output);
    lint.violations.sort();
    lint.violations.dedup();
    lint.violations
}

/// Endpoints of one service in one region.
#[derive(Debug, Clone, Copy, Default)]
struct Site {
    total: u32,
    down: u32,
    unknown: u32,
    healthy: u32,
    /// Down, but recovering.
    recovering: u32,
}

impl Site {
    /// The living and total endpoints, or equal numbers if none or all are lost. Recovering ones count as living.
    fn fraction(self) -> (u128, u128) {
        let living = self.total - self.down + self.recovering;
        if living == 0 || living >= self.total { (1, 1) } else { (living.into(), self.total.into()) }
    }
    /// How much of its region's limit a split uses here. `part` is the product of its served and weighted basis points.
    fn usage(self, demand: u128, part: u128) -> u128 {
        match self.fraction() {
            (1, 1) => demand * part,
            (living, total) => demand * 10_000 * total / living * part / 10_000,
        }
    }
}

struct Lint<'a> {
    input: &'a CycleInput,
    fleet: &'a Fleet,
    plan: &'a Plan,
    moves: BTreeMap<(ClassIx, GroupIx), &'a Move>,
    backends: Backends,
    /// Endpoints of idle pools, according to the cycle.
    idle: BTreeSet<usize>,
    /// Backend × region.
    sites: Vec<Site>,
    /// Backend × region.
    drained: Vec<bool>,
    /// The drained locations whose drain records a break-glass.
    break_glass: BTreeSet<(ServiceIx, RegionIx)>,
    /// Class × jurisdiction: whether policy allows each kind of move.
    policy: Vec<[bool; 3]>,
    /// Class × jurisdiction: whether the configuration permits it.
    permitted: Vec<bool>,
    /// By service: the indexes of its endpoints. Computed on first use.
    service_endpoints: OnceCell<Vec<Vec<usize>>>,
    /// The splits with a running economic ramp.
    economic_ramps: BTreeSet<(ClassIx, GroupIx)>,
    jurisdictions: usize,
    jurisdiction_of: Vec<usize>,
    held_services: BTreeSet<ServiceIx>,
    /// The classes with an all-down alarm that is justified.
    all_down: BTreeSet<ClassIx>,
    /// Regions that a group's clients cannot reach, according to the cycle: for one service, or for all.
    cut: BTreeSet<(GroupIx, RegionIx, Option<ServiceIx>)>,
    /// Those of `cut` whose probes pass again.
    recovering_cuts: BTreeSet<(GroupIx, RegionIx, Option<ServiceIx>)>,
    /// By provider: its API is impaired, according to the cycle.
    frozen: Vec<bool>,
    /// Regions whose own verdict is Down or Unknown.
    down_or_unknown: Vec<bool>,
    /// Endpoints that respond but are ejected as outliers, according to the cycle.
    ejected: BTreeSet<EndpointIx>,
    /// The cycle's state, of which only the findings are read.
    found: &'a PlannerState,
    /// The endpoint verdicts that the plan is based on.
    health: &'a [EndpointHealth],
    paused: bool,
    violations: Vec<Violation>,
}

impl<'a> Lint<'a> {
    fn new(input: &'a CycleInput, output: &'a CycleOutput, plan: &'a Plan) -> Self {
        let fleet = &input.fleet;
        let mut held_services = BTreeSet::new();
        let mut all_down = BTreeSet::new();
        for alarm in &output.report.alarms {
            match alarm {
                Alarm::MassFailureHold { service } => {
                    held_services.insert(*service);
                }
                Alarm::AllDown { class } => {
                    all_down.insert(*class);
                }
                Alarm::NoRegion { .. }
                | Alarm::Shedding { .. }
                | Alarm::LongUnknown { .. }
                | Alarm::CutOff { .. }
                | Alarm::ApiImpaired { .. }
                | Alarm::Partition
                | Alarm::FailureFollowed { .. }
                | Alarm::ClusterUnreachable { .. }
                | Alarm::Workload { .. }
                | Alarm::EdgeDown { .. }
                | Alarm::NameFailsOpen { .. }
                | Alarm::NameForbidden { .. }
                | Alarm::PlanRefused { .. } => {}
            }
        }
        let paused = !input.view.intents.automation.safety.is_on(input.view.wall);
        let backends = Backends::of(fleet);
        let idle = fleet.kubernetes.pools.iter().zip(&output.state.pools).filter(|(_, state)| state.idle);
        let is_down_or_unknown = |(health, _): &(Health, _)| matches!(health, Health::Down | Health::Unknown);
        let economic_ramps = input.state.ramps.iter().filter(|ramp| ramp.kind == MoveKind::Economic);
        let recovering_paths = output.state.paths.iter().filter(|path| path.healthy_since.is_some());
        let mut lint = Self {
            input,
            fleet,
            plan,
            moves: output.report.moves.iter().map(|m| ((m.class, m.group), m)).collect(),
            sites: vec![Site::default(); backends.count() * fleet.regions.len()],
            drained: vec![false; backends.count() * fleet.regions.len()],
            backends,
            idle: idle.filter_map(|(pool, _)| Some(pool.endpoint?.at())).collect(),
            break_glass: BTreeSet::new(),
            policy: Vec::new(),
            permitted: Vec::new(),
            service_endpoints: OnceCell::new(),
            economic_ramps: economic_ramps.map(|ramp| (ramp.class, ramp.group)).collect(),
            jurisdictions: 0,
            jurisdiction_of: Vec::new(),
            held_services,
            all_down: BTreeSet::new(),
            cut: output.state.paths.iter().filter_map(cut_of).collect(),
            recovering_cuts: recovering_paths.filter_map(cut_of).collect(),
            frozen: (0..fleet.providers.len()).map(|p| is_frozen(input, output, p)).collect(),
            down_or_unknown: output.state.regions.iter().map(is_down_or_unknown).collect(),
            ejected: output.state.outliers.iter().filter(|o| o.is_ejected()).map(|o| o.endpoint).collect(),
            found: &output.state,
            health: &output.state.endpoints,
            paused,
            violations: Vec::new(),
        };
        lint.count_endpoints(output);
        lint.read_drains();
        lint.read_policy();
        single_cluster::check(&mut lint);
        lint.all_down = lint.verify_all_down(all_down);
        lint
    }

    fn count_endpoints(&mut self, output: &CycleOutput) {
        let state = &output.state;
        let idle = &self.idle;
        let backends = &self.backends;
        let members = |of_idle: bool| backends.members(self.fleet).filter(move |(i, ..)| idle.contains(i) == of_idle);
        let absent = pods::without_volumes(self.input);
        let swept = crate::health::swept_flags(self.fleet);
        let is_down = |verdict: Option<&(Health, Mono)>| verdict.is_some_and(|(health, _)| *health == Health::Down);
        let mut down_regions = Vec::with_capacity(self.fleet.regions.len());
        for (index, region) in self.fleet.regions.iter().enumerate() {
            down_regions.push(is_down(state.regions.get(index)) || is_down(state.providers.get(region.provider.at())));
        }
        for (i, e, backend) in members(false).chain(members(true).take(idle.len())) {
            let site = &mut self.sites[backend * self.fleet.regions.len() + e.region.at()];
            if (site.total > 0 && idle.contains(&i)) || absent.contains(&i) {
                continue;
            }
            let evicted = self.input.view.is_withdrawn(i.into());
            let forced_down = evicted || down_regions[e.region.at()];
            let own = state.endpoints.get(i).map_or(Health::Unknown, |h| h.health);
            site.total += 1;
            let ejected = own == Health::Degraded && self.plan.excluded_endpoints.binary_search(&i.into()).is_ok();
            let down = forced_down || own == Health::Down;
            site.down += u32::from(down || ejected);
            site.recovering +=
                u32::from(down && !evicted && state.endpoints.get(i).is_some_and(|h| h.healthy_since.is_some()));
            let is_unswept = own == Health::Unknown && swept[i] && awaits_sweep(self.input, output, i.into());
            site.unknown += u32::from(!forced_down && own == Health::Unknown && !is_unswept);
            site.healthy += u32::from(!forced_down && (own == Health::Healthy || is_unswept));
        }
    }

    fn read_drains(&mut self) {
        let n = self.fleet.regions.len();
        for d in &self.input.view.intents.drains {
            if d.until.is_some_and(|u| u <= self.input.view.wall) {
                continue;
            }
            for at in 0..self.drained.len() {
                let service = self.backends.service(at / n);
                let placement = self.backends.placement(at / n);
                let region = at % n;
                let inside = match d.scope {
                    tidegate_domain::Scope::Provider(p) => self.fleet.regions[region].provider == p,
                    tidegate_domain::Scope::Region(r) => r.at() == region,
                    tidegate_domain::Scope::Endpoint(_) | tidegate_domain::Scope::Edge(_) => false,
                };
                let is_skipped = placement.is_some_and(|p| d.skips(self.fleet, &self.input.view.pods, p));
                let covered = inside && d.applies_to(self.fleet, service) && !is_skipped;
                self.drained[at] |= covered;
                if covered && d.break_glass {
                    self.break_glass.insert((service, region.into()));
                }
            }
        }
    }

    fn read_policy(&mut self) {
        let mut jurisdictions: Vec<_> = self.fleet.regions.iter().map(|r| r.jurisdiction).collect();
        jurisdictions.sort();
        jurisdictions.dedup();
        self.jurisdictions = jurisdictions.len();
        self.policy = vec![[false; 3]; self.fleet.classes.len() * jurisdictions.len()];
        for ((class, jurisdiction, kind), answer) in &self.input.mask.answers {
            if class.at() < self.fleet.classes.len()
                && let Ok(l) = jurisdictions.binary_search(jurisdiction)
            {
                self.policy[class.at() * jurisdictions.len() + l][*kind as usize] = answer.allow;
            }
        }
        for class in &self.fleet.classes {
            self.permitted.extend(jurisdictions.iter().map(|jurisdiction| class.permitted.contains(*jurisdiction)));
        }
        let find = |r: &tidegate_domain::Region| jurisdictions.iter().position(|l| *l == r.jurisdiction).unwrap_or(0);
        self.jurisdiction_of = self.fleet.regions.iter().map(find).collect();
        // A deny that keeps a shared follower out of a country keeps all of its leaders out.
        let fleet = self.fleet;
        for (index, pool) in fleet.pools().filter(|(_, pool)| fleet.has_serving_leader(pool)) {
            let follower = fleet.placement_of(index);
            let region = fleet.cluster_of(index).region;
            if follower.classes.iter().all(|class| fleet.permits(*class, region)) {
                continue;
            }
            let pools = follower.leaders().iter().filter_map(|leader| fleet.pool_in(leader.placement, pool.cluster));
            let serving = pools.filter(|pool| fleet.kubernetes.pools[pool.at()].endpoint.is_some());
            for class in serving.flat_map(|pool| &fleet.placement_of(pool).classes) {
                self.policy[class.at() * self.jurisdictions + self.jurisdiction_of[region.at()]] = [false; 3];
            }
        }
    }

    fn permits(&self, class: ClassIx, region: RegionIx) -> bool {
        self.permitted[class.at() * self.jurisdictions + self.jurisdiction_of[region.at()]]
    }
    /// The indexes of the service's endpoints.
    fn endpoints_of(&self, service: ServiceIx) -> &[usize] {
        let by_service = self.service_endpoints.get_or_init(|| {
            let mut by_service = vec![Vec::new(); self.fleet.services.len()];
            for (index, endpoint) in self.fleet.endpoints.iter().enumerate() {
                by_service[endpoint.service.at()].push(index);
            }
            by_service
        });
        &by_service[service.at()]
    }
    fn allowed(&self, class: ClassIx, region: RegionIx, kind: MoveKind) -> bool {
        self.policy[class.at() * self.jurisdictions + self.jurisdiction_of[region.at()]][kind as usize]
    }
    fn allowed_at_all(&self, class: ClassIx, region: RegionIx) -> bool {
        self.policy[class.at() * self.jurisdictions + self.jurisdiction_of[region.at()]] != [false; 3]
    }
    fn service(&self, class: ClassIx) -> ServiceIx {
        self.fleet.classes[class.at()].service
    }
    fn site(&self, class: ClassIx, region: RegionIx) -> Site {
        self.sites[self.backends.of_class(class) * self.fleet.regions.len() + region.at()]
    }
    fn is_drained(&self, class: ClassIx, region: RegionIx) -> bool {
        self.drained[self.backends.of_class(class) * self.fleet.regions.len() + region.at()]
    }
    /// Whether verdicts on the class's service are currently not acted on.
    fn is_held(&self, class: ClassIx) -> bool {
        self.paused || self.held_services.contains(&self.service(class))
    }
    /// Whether a mass-failure hold returns the split to its weights from before the first Down. No region of the class may
    /// be known to be alive then.
    fn is_undone(&self, s: &ClassSplit) -> bool {
        let is_earlier = |snapshot: &WeightSnapshot| {
            let Some(earlier) = snapshot.plan.split(s.class, s.group) else { return false };
            s.weights.iter().all(|weight| earlier.share(weight.region) > Bps::ZERO)
        };
        !self.paused
            && self.held_services.contains(&self.service(s.class))
            && self.input.state.before_downs.iter().any(is_earlier)
            && self.has_no_live_region(s.class)
    }
    /// Whether the region is alive but unreachable for the split's clients, and they can reach another live region.
    fn is_cut(&self, s: &ClassSplit, region: RegionIx) -> bool {
        if self.recovers_in_use(s, region) {
            return false;
        }
        // A workload passes its probes even while its followers are missing or still start.
        self.is_cut_beside(s, region, |other| !followers::lacks_part(self, s.class, other))
    }
    /// Whether the split has not left the region, and the probes that called it unreachable pass again.
    fn recovers_in_use(&self, s: &ClassSplit, region: RegionIx) -> bool {
        let recovers = |only| self.recovering_cuts.contains(&(s.group, region, only));
        let is_in_use = || self.old(s).is_some_and(|old| old.weights.iter().any(|weight| weight.region == region));
        (recovers(None) || recovers(Some(self.service(s.class)))) && is_in_use()
    }
    /// Like [`Self::is_cut`], but the other region may lack a follower. The split then may leave, but need not.
    fn may_be_cut(&self, s: &ClassSplit, region: RegionIx) -> bool {
        self.is_cut_beside(s, region, |_| true)
    }
    fn is_cut_beside(&self, s: &ClassSplit, region: RegionIx, is_alternative: impl Fn(RegionIx) -> bool) -> bool {
        let alive = |r: RegionIx| {
            let site = self.site(s.class, r);
            let living = site.total - site.down;
            living > 0 && 2 * site.unknown <= living
        };
        let usable = |r: RegionIx| self.is_candidate(s.class, r) && !self.is_drained(s.class, r);
        let is_cut = |r| [None, Some(self.service(s.class))].iter().any(|only| self.cut.contains(&(s.group, r, *only)));
        let reached = |r: RegionIx| usable(r) && alive(r) && !is_cut(r) && is_alternative(r);
        let site = self.site(s.class, region);
        is_cut(region)
            && site.down < site.total
            && !self.is_held(s.class)
            && (0..self.fleet.regions.len()).map(RegionIx::from).any(reached)
    }
    /// Whether configuration, policy and endpoints allow the class to have weight in the region.
    fn is_candidate(&self, class: ClassIx, region: RegionIx) -> bool {
        self.permits(class, region)
            && !self.fleet.regions[region.at()].vantage_only
            && self.site(class, region).total > 0
            && self.allowed_at_all(class, region)
    }
    /// Keeps the `alarmed` classes for which no permitted, undrained region is known to be alive, or that are only just
    /// recovering.
    fn verify_all_down(&self, mut alarmed: BTreeSet<ClassIx>) -> BTreeSet<ClassIx> {
        alarmed.retain(|class| class.at() < self.fleet.classes.len());
        let mut weighted: BTreeMap<ClassIx, BTreeSet<RegionIx>> = BTreeMap::new();
        for s in self.input.state.plan.iter().flat_map(|p| &p.splits).filter(|s| alarmed.contains(&s.class)) {
            weighted.entry(s.class).or_default().extend(s.weights.iter().map(|w| w.region));
        }
        let is_recovering = |class: ClassIx| weighted.get(&class).is_some_and(|own| self.is_recovering(class, own));
        alarmed.retain(|class| self.is_lost(*class) || is_recovering(*class));
        alarmed
    }
    fn is_all_down(&self, class: ClassIx) -> bool {
        self.all_down.contains(&class)
    }
    fn is_lost(&self, class: ClassIx) -> bool {
        let regions = || (0..self.fleet.regions.len()).map(RegionIx::from).filter(|r| self.is_candidate(class, *r));
        // If the regions are merely Unknown, the weights stay anyway, so no exemption is needed.
        let gone = |r: RegionIx| self.site(class, r).down == self.site(class, r).total || self.is_drained(class, r);
        regions().any(gone) && self.has_no_live_region(class)
    }
    /// Whether every region that the class may use is Down, Unknown or drained.
    fn has_no_live_region(&self, class: ClassIx) -> bool {
        let mut regions = (0..self.fleet.regions.len()).map(RegionIx::from).filter(|r| self.is_candidate(class, *r));
        regions.all(|r| {
            let site = self.site(class, r);
            let unknown =
                2 * site.unknown > site.total - site.down || self.down_or_unknown.get(r.at()).is_none_or(|d| *d);
            self.is_drained(class, r) || unknown || site.down == site.total
        })
    }
    /// Whether the class is recovering from all-down: the active plan has weight on a region that was and still is
    /// Down, and the first recovered endpoint has served for less than twice `SafetyRules::up_after`. `weighted` has
    /// the class's regions in the active plan.
    fn is_recovering(&self, class: ClassIx, weighted: &BTreeSet<RegionIx>) -> bool {
        let mut since = None;
        let mut still_down = BTreeSet::new();
        for &i in self.endpoints_of(self.service(class)) {
            let e = &self.fleet.endpoints[i];
            let was = self.input.state.endpoints.get(i).map(|h| h.health);
            let site = self.site(class, e.region);
            if was == Some(Health::Down) && site.down == site.total && weighted.contains(&e.region) {
                still_down.insert(e.region);
            }
            let serves = self.health.get(i).filter(|h| matches!(h.health, Health::Healthy | Health::Degraded));
            if self.is_candidate(class, e.region) && !self.is_drained(class, e.region) && site.down < site.total {
                since = since.into_iter().chain(serves.map(|h| h.since)).min();
            }
        }
        let limit = tidegate_domain::Millis(2 * self.fleet.rules.up_after.0);
        !still_down.is_empty() && since.is_some_and(|s| s + limit > self.input.now)
    }
    fn old(&self, s: &ClassSplit) -> Option<&'a ClassSplit> {
        self.input.state.plan.as_ref()?.split(s.class, s.group).filter(|o| !o.weights.is_empty())
    }
    fn report(&mut self, rule: LintRule, s: Option<&ClassSplit>, region: Option<RegionIx>, message: &str) {
        let fleet = self.fleet;
        let split = s.map(|s| format!("{} for {}: ", fleet.class_name(s.class), fleet.groups[s.group.at()].name));
        let region_prefix = region.and_then(|r| fleet.regions.get(r.at())).map(|r| format!("{}: ", r.name));
        let message = format!("{}{}{message}", split.unwrap_or_default(), region_prefix.unwrap_or_default());
        self.violations.push(Violation { rule, split: s.map(|s| (s.class, s.group)), region, message });
    }

    /// Checks that the plan is well-formed enough for the other checks.
    fn shape(&mut self) -> bool {
        let fleet = self.fleet;
        let plan = self.plan;
        if plan.fleet != fleet.revision {
            self.report(LintRule::Shape, None, None, "the plan is for another fleet revision");
        }
        let pairs = (0..fleet.classes.len()).flat_map(|c| (0..fleet.groups.len()).map(move |g| (c, g)));
        if !plan.splits.iter().map(|s| (s.class.at(), s.group.at())).eq(pairs) {
            let message = "the plan does not have exactly one split per class and group, in order";
            self.report(LintRule::Shape, None, None, message);
        }
        for s in &plan.splits {
            let sum: u32 = s.weights.iter().map(|w| u32::from(w.share.get())).sum();
            let sorted = s.weights.windows(2).all(|w| w[0].region < w[1].region);
            let complete = match s.serving {
                Serving::Routed { .. } => sum == 10_000,
                Serving::WrongJurisdiction | Serving::NoRegion => s.weights.is_empty() && s.spill.is_empty(),
            };
            let mut named_regions = s.weights.iter().map(|w| &w.region).chain(s.spill.iter().flatten());
            let known = named_regions.all(|r| r.at() < fleet.regions.len());
            if !complete || !sorted || !known || s.weights.iter().any(|w| w.share == Bps::ZERO) {
                let message = format!("weights sum to {sum} basis points, or are unsorted, zero or of unknown regions");
                let split = Some((s.class, s.group));
                self.violations.push(Violation { rule: LintRule::Shape, split, region: None, message });
            }
        }
        self.violations.is_empty()
    }

    fn splits(&mut self) {
        for s in &self.plan.splits {
            let is_permitted = self.fleet.permits_group(s.class, s.group);
            let is_refused = s.serving == Serving::WrongJurisdiction;
            if is_permitted == is_refused {
                let message = "the serving mode does not match the group's jurisdiction";
                self.report(LintRule::Permitted, Some(s), None, message);
            }
            let regions = (0..self.fleet.regions.len()).map(RegionIx::from);
            if s.serving == Serving::NoRegion && regions.into_iter().any(|r| self.is_candidate(s.class, r)) {
                self.report(LintRule::Shape, Some(s), None, "is refused although there is a permitted region");
            }
            for w in &s.weights {
                self.weight(s, w.region);
            }
            self.spill(s);
        }
    }

    fn spill(&mut self, s: &ClassSplit) {
        let backend = self.backends.of_class(s.class);
        let regions = self.fleet.regions.len();
        let sites = &self.sites[backend * regions..(backend + 1) * regions];
        let drained = &self.drained[backend * regions..(backend + 1) * regions];
        let mut violations = Vec::new();
        for region in s.spill.iter().flatten().copied() {
            let open = self.permits(s.class, region) && sites[region.at()].total > 0;
            if !open || drained[region.at()] || s.share(region) > Bps::ZERO {
                violations.push((LintRule::Permitted, region, "may not be in the spill order"));
            }
            if !self.allowed(s.class, region, MoveKind::Safety) {
                violations.push((LintRule::Policy, region, "policy denies the spill"));
            }
        }
        for (rule, region, message) in violations {
            self.report(rule, Some(s), Some(region), message);
        }
    }

    fn weight(&mut self, s: &ClassSplit, region: RegionIx) {
        let site = self.site(s.class, region);
        if !self.permits(s.class, region) || self.fleet.regions[region.at()].vantage_only {
            self.report(LintRule::Permitted, Some(s), Some(region), "is outside the permitted set");
        } else if site.total == 0 {
            self.report(LintRule::Shape, Some(s), Some(region), "has no endpoint of the service");
        } else if !self.allowed_at_all(s.class, region) {
            self.report(LintRule::Policy, Some(s), Some(region), "policy denies it");
        }
        let old = self.old(s);
        let all_down = self.is_all_down(s.class);
        // One basis point is allowed for rounding.
        let gains = demand_share(Some(s), region) > demand_share(old, region) + 1;
        let is_down = site.down == site.total && site.total > 0;
        if is_down && !all_down && (gains || !self.is_held(s.class)) && !self.is_undone(s) {
            self.report(LintRule::Down, Some(s), Some(region), "is Down but has weight");
        }
        if !all_down && self.is_cut(s, region) {
            self.report(LintRule::Down, Some(s), Some(region), "is unreachable from this group but has weight");
        }
        if !gains {
            return;
        }
        let kind = self.moves.get(&(s.class, s.group)).map_or(MoveKind::Safety, |m| m.kind);
        let first = old.is_none() && self.allowed_at_all(s.class, region);
        let excused = first || all_down;
        if !excused && !self.allowed(s.class, region, kind) {
            self.report(LintRule::Policy, Some(s), Some(region), "policy denies the move there");
        }
        let has_alternative = s.weights.iter().any(|w| !self.is_drained(s.class, w.region));
        if self.is_drained(s.class, region) && (has_alternative || !all_down) {
            self.report(LintRule::Drain, Some(s), Some(region), "is drained but gains weight");
        }
    }

    fn endpoints(&mut self) {
        let before: BTreeSet<&EndpointIx> = self.input.state.plan.iter().flat_map(|p| &p.excluded_endpoints).collect();
        let mut has_sibling = BTreeSet::new();
        if !self.plan.excluded_endpoints.is_empty() {
            let members = || self.backends.members(self.fleet).filter(|(i, ..)| !self.idle.contains(i));
            let out: BTreeSet<usize> = self.plan.excluded_endpoints.iter().map(|e| e.at()).collect();
            // By site: it has an endpoint that is not excluded.
            let mut remains = vec![false; self.sites.len()];
            let mut excluded = Vec::new();
            for (i, e, backend) in members() {
                let site = backend * self.fleet.regions.len() + e.region.at();
                if out.contains(&i) {
                    excluded.push((i, site));
                } else {
                    remains[site] = true;
                }
            }
            has_sibling.extend(excluded.into_iter().filter(|(_, site)| remains[*site]).map(|(i, _)| i));
        }
        for e in &self.plan.excluded_endpoints {
            let Some(endpoint) = self.fleet.endpoints.get(e.at()) else {
                return self.report(LintRule::Endpoints, None, None, "an unknown endpoint is left out");
            };

            let own = self.health.get(e.at()).map_or(Health::Unknown, |h| h.health);
            let was_excluded = before.contains(e);
            let worse = own == Health::Degraded && self.ejected.contains(e);
            let unhealthy = own == Health::Down || worse || (own == Health::Unknown && was_excluded);
            let caused = unhealthy || self.input.view.is_withdrawn(*e) || followers::is_incomplete(self, e.at());
            if !caused || !has_sibling.contains(&e.at()) {
                self.report(LintRule::Endpoints, None, Some(endpoint.region), "an endpoint is left out without cause");
            }
        }
    }
}

/// Whether an Unknown swept endpoint counts as healthy: its region is alive, and no verdict, exclusion or report
/// speaks against it.
fn awaits_sweep(input: &CycleInput, output: &CycleOutput, endpoint: EndpointIx) -> bool {
    let state = &output.state;
    let region = state.regions.get(input.fleet.endpoints[endpoint.at()].region.at());
    let verdict = state.endpoints.get(endpoint.at()).copied().unwrap_or_default();
    let mut seen = input.view.reports.iter().flatten().filter_map(|report| report.targets.get(endpoint.at()));
    matches!(region, Some((Health::Healthy | Health::Degraded, _)))
        && (verdict.healthy_since.is_some() || verdict == EndpointHealth::default())
        && state.recent_downs.binary_search_by_key(&endpoint, |(down, _)| *down).is_err()
        && input.state.plan.as_ref().is_none_or(|plan| plan.excluded_endpoints.binary_search(&endpoint).is_err())
        && seen.all(|target| matches!(target, TargetState::Unseen | TargetState::Ok))
}

fn cut_of(path: &tidegate_domain::PathFailure) -> Option<(GroupIx, RegionIx, Option<ServiceIx>)> {
    match path.from {
        tidegate_domain::PathFrom::Group(g) => Some((g, path.to, path.service)),
        tidegate_domain::PathFrom::Provider(_) => None,
    }
}

/// Share of the *demand* on a region in basis points, rounded down: weights apply to what is not shed.
fn demand_share(s: Option<&ClassSplit>, region: RegionIx) -> u32 {
    s.map_or(0, |s| u32::from(s.share(region).get()) * (10_000 - shed(s)) / 10_000)
}

fn shed(s: &ClassSplit) -> u32 {
    match s.serving {
        Serving::Routed { shed } => u32::from(shed.get()),
        Serving::WrongJurisdiction | Serving::NoRegion => 0,
    }
}

/// Whether the provider's API is impaired, by operator override or, without one, according to the cycle.
fn is_frozen(input: &CycleInput, output: &CycleOutput, provider: usize) -> bool {
    let view = &input.view;
    let overridden = view.intents.api_overrides.iter().find(|w| w.provider.at() == provider && w.until > view.wall);
    overridden.map_or_else(|| output.state.apis.iter().any(|a| a.provider.at() == provider), |w| w.impaired)
}
