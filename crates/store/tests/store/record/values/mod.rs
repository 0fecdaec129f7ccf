//! Arbitrary values of every record, drawn from a string of bytes: proptest shrinks the bytes.
//!
//! Retired fields are still drawn, so that the values after them stay those of the golden files.

mod cost;
mod database;
mod edge;
mod event;
mod kubernetes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidegate_domain::*;
use tidegate_store::Batch;
use tidegate_store::record::*;

pub(crate) struct Draw(std::vec::IntoIter<u8>);

/// A source that draws from `bytes`.
pub(crate) fn draw(bytes: &[u8]) -> Draw {
    let owned: Vec<u8> = bytes.into();
    Draw(owned.into_iter())
}

type Maker<T> = fn(&mut Draw) -> T;

impl Draw {
    /// Returns zero once the bytes run out, so that generation always terminates.
    fn byte(&mut self) -> u8 {
        self.0.next().unwrap_or(0)
    }
    pub(crate) fn below(&mut self, n: u8) -> u8 {
        self.byte() % n
    }
    fn bit(&mut self) -> bool {
        self.byte() & 1 == 1
    }
    fn u16(&mut self) -> u16 {
        u16::from_be_bytes([self.byte(), self.byte()])
    }
    fn u32(&mut self) -> u32 {
        u32::from_be_bytes([self.byte(), self.byte(), self.byte(), self.byte()])
    }
    /// Usually a small number, and sometimes a large one or `u64::MAX`.
    pub(crate) fn u64(&mut self) -> u64 {
        match self.below(8) {
            0 => u64::MAX,
            1 => u64::from(self.u32()) << 32 | u64::from(self.u32()),
            _ => u64::from(self.u16()),
        }
    }
    fn i64(&mut self) -> i64 {
        let value = self.u64() as i64;
        if self.bit() { value.wrapping_neg() } else { value }
    }
    fn money(&mut self) -> PicoDollars {
        PicoDollars(i128::from(self.i64()) * i128::from(self.i64()))
    }
    fn bytes32(&mut self) -> [u8; 32] {
        [self.byte(); 32]
    }
    fn text(&mut self) -> String {
        ["", "x", "two words", "ä€𝄞", "line\nline\0"][usize::from(self.below(5))].to_owned()
    }
    pub(crate) fn name(&mut self) -> Name {
        Name::new(&format!("n{}", self.u16())).unwrap()
    }
    fn region_name(&mut self) -> RegionName {
        RegionName { provider: self.name(), region: self.name() }
    }
    fn country(&mut self) -> Jurisdiction {
        Jurisdiction::new(["DE", "US", "NL", "SG"][usize::from(self.below(4))]).unwrap()
    }
    fn bps(&mut self) -> Bps {
        Bps::clamped(u64::from(self.u16()))
    }
    fn wall(&mut self) -> Wall {
        Wall(self.i64())
    }
    fn mono(&mut self) -> Mono {
        Mono(self.u64())
    }
    fn millis(&mut self) -> Millis {
        Millis(self.u64())
    }
    fn list<T>(&mut self, make: Maker<T>) -> Vec<T> {
        (0..self.below(4)).map(|_| make(self)).collect()
    }
    fn some<T>(&mut self, make: Maker<T>) -> Option<T> {
        self.bit().then(|| make(self))
    }
    fn causes(&mut self) -> Vec<(u32, ProbeFailure)> {
        let codes = [1, 2, 3, 4, 5, 6, 7, 100, 503, 999];
        let one = |at| Some((at, ProbeFailure::from_code(codes[usize::from(self.below(10))])?));
        (0..3).filter_map(one).collect()
    }
    fn health(&mut self) -> Health {
        [Health::Healthy, Health::Degraded, Health::Down, Health::Unknown][usize::from(self.below(4))]
    }
    fn kind(&mut self) -> MoveKind {
        MoveKind::ALL[usize::from(self.below(3))]
    }
    fn class(&mut self) -> ClassIx {
        ClassIx(self.u32())
    }
    fn group(&mut self) -> GroupIx {
        GroupIx(self.u16())
    }
    fn region(&mut self) -> RegionIx {
        RegionIx(self.u16())
    }
    fn endpoint(&mut self) -> EndpointIx {
        EndpointIx(self.u32())
    }
    fn rings(&mut self) -> Vec<Vec<RegionIx>> {
        self.list(|d| d.list(Draw::region))
    }
    fn check(&mut self) -> HealthCheck {
        HealthCheck {
            kind: match self.byte() {
                byte if byte & 1 == 1 => CheckKind::Tcp,
                byte if byte & 2 == 2 => {
                    CheckKind::Grpc { service: self.text(), tls: self.bit(), host: self.some(Draw::text) }
                }
                _ => CheckKind::Http { path: self.text(), tls: self.bit(), host: self.some(Draw::text) },
            },
            interval: self.millis(),
            timeout: self.millis(),
            unhealthy_after: self.byte(),
            healthy_after: self.byte(),
            user_path: None,
            options: CheckOptions::default(),
        }
    }
    pub(crate) fn service(&mut self) -> Service {
        Service {
            name: self.name(),
            listener: Listener {
                name: self.name(),
                address: self.text(),
                port: self.u16(),
                settings: Default::default(),
            },
            domains: self.list(Draw::text),
            routes: self.list(|d| Route {
                prefix: d.text(),
                timeout: d.millis(),
                per_try_timeout: d.millis(),
                retries: d.byte(),
                options: Default::default(),
            }),
            classes: self.list(Draw::class),
            unmatched: self.some(Draw::class),
            accepted_gaps: Vec::new(),
            upstream: Default::default(),
            jwt: None,
            check: self.check(),
        }
    }
    fn residency_class(&mut self) -> Class {
        let mut only: BTreeSet<_> = self.list(Draw::country).into_iter().collect();
        only.insert(self.country());
        Class {
            name: self.name(),
            service: ServiceIx(self.u32()),
            permitted: if self.bit() { Permitted::Anywhere } else { Permitted::Only(only) },
            matched_by: if self.bit() {
                ClassMatch::Host(self.text())
            } else {
                ClassMatch::Header { name: self.text(), value: self.text() }
            },
            client_can_set: self.bit(),
            priority: self.byte(),
            demand: self.list(|d| Demand { group: d.group(), load: MilliRps(d.u64()) }),
            provider_share_max: self.bps(),
            migration_cost: self.money(),
            rate_limit: None,
        }
    }
    pub(crate) fn fleet(&mut self) -> Fleet {
        Fleet {
            economics: None,
            revision: Revision(self.bytes32()),
            providers: self.list(|d| Provider { name: d.name() }),
            areas: self.list(|d| Area { name: d.name(), rings: d.list(|d| d.list(|d| AreaIx(d.u16()))) }),
            regions: self.list(|d| Region {
                name: d.region_name(),
                provider: ProviderIx(d.u16()),
                jurisdiction: d.country(),
                area: AreaIx(d.u16()),
                zone: d.some(Draw::name),
                capacity: MilliRps(d.u64()),
                safe_utilisation: d.bps(),
                cost_per_million: d.money(),
                vantage_only: d.bit(),
                is_estimated: false,
                address_ranges: Vec::new(),
            }),
            services: self.list(Draw::service),
            classes: self.list(Draw::residency_class),
            endpoints: self.list(|d| Endpoint {
                name: d.name(),
                service: ServiceIx(d.u32()),
                region: d.region(),
                host: d.text(),
                port: d.u16(),
            }),
            vantages: self.list(|d| Vantage { name: d.name(), region: d.region(), gossip: d.text() }),
            references: self.list(|d| ReferenceHost { name: d.name(), address: d.text(), network: d.name() }),
            groups: self.list(|d| ClientGroup { name: d.name(), area: AreaIx(d.u16()), jurisdiction: d.country() }),
            rules: SafetyRules {
                mode: Mode::Full,
                min_serving_regions: self.u16(),
                share_cap: self.bps(),
                settle: self.millis(),
                min_dwell: self.millis(),
                report_max_age: self.millis(),
                mass_failure_window: self.millis(),
                unknown_alarm: self.millis(),
                up_after: self.millis(),
                economic_margin: self.bps(),
                freeze: self.list(|d| FreezeWindow { from: d.wall(), until: d.wall(), reason: d.text() }),
            },
            apis: self.list(|d| ProviderApi {
                provider: ProviderIx(d.u16()),
                host: d.text(),
                port: d.u16(),
                check: d.check(),
            }),
            kubernetes: Default::default(),
            ingress: Ingress::default(),
            sidecars: Vec::new(),
            control_plane: None,
            access: None,
            cells: Vec::new(),
            local_cell: None,
            probing: Default::default(),
        }
    }
    pub(crate) fn cell_input(&mut self) -> CycleInput {
        let cells = self.list(|d| Cell {
            name: d.name(),
            groups: d.list(Draw::name),
            regions: d.list(Draw::region),
            servers: d.list(Draw::text),
        });
        let fleet = Fleet { cells, local_cell: self.some(Draw::name), ..Fleet::default() }.into();
        let cell = self.some(|d| CellView { quotas: d.list(|d| MilliRps(d.u64())), places_workers: d.bit() });
        CycleInput { fleet, view: Observations { cell, ..Observations::default() }, ..self.input() }
    }
    pub(crate) fn cell_entry(&mut self) -> Entry {
        let kind = EventKind::CellChanged { message: self.text() };
        let event = Event { subject: Principal(self.text()), reason: self.text(), decision: None, kind };
        Entry::following(&ChainLink::default(), self.wall(), EntryBody::Event(event))
    }
    pub(crate) fn mask(&mut self) -> PolicyMask {
        let answer: Maker<_> =
            |d| ((d.class(), d.country(), d.kind()), PolicyAnswer { allow: d.bit(), reason: d.text() });
        let bundle = self.bytes32();
        let answers: BTreeMap<_, _> = self.list(answer).into_iter().collect();
        PolicyMask { bundle, answers, ..PolicyMask::default() }
    }
    fn scope(&mut self) -> Scope {
        if self.bit() { Scope::Provider(ProviderIx(self.u16())) } else { Scope::Region(self.region()) }
    }
    fn switch(&mut self) -> AutomationSwitch {
        match self.bit() {
            true => AutomationSwitch::On,
            false => AutomationSwitch::Paused {
                reason: self.text(),
                by: Principal(self.text()),
                until: self.some(Draw::wall),
            },
        }
    }
    pub(crate) fn intents(&mut self) -> Intents {
        Intents {
            drains: self.list(|d| Drain {
                id: d.u64(),
                scope: d.scope(),
                service: d.some(|d| ServiceIx(d.u32())),
                until: d.some(Draw::wall),
                grace: d.millis(),
                break_glass: false,
                drill: false,
                moves_databases: false,
                reason: d.text(),
                by: Principal(d.text()),
                at: d.wall(),
            }),
            restores: self.list(|d| Restore {
                scope: d.scope(),
                service: d.some(|d| ServiceIx(d.u32())),
                at: d.wall(),
            }),
            automation: Automation { safety: self.switch(), economic: self.switch() },
            ramps_paused: self.bit(),
            ramps_aborted_until: self.some(Draw::wall),
            api_overrides: self.list(|d| ApiOverride {
                provider: ProviderIx(d.u16()),
                impaired: d.bit(),
                reason: d.text(),
                by: Principal(d.text()),
                until: d.wall(),
            }),
        }
    }
    fn target(&mut self) -> TargetState {
        [TargetState::Unseen, TargetState::Ok, TargetState::Slow, TargetState::Failing][usize::from(self.below(4))]
    }
    pub(crate) fn view(&mut self) -> Observations {
        Observations {
            reports: self.list(|d| {
                d.some(|d| VantageReport {
                    vantage: VantageIx(d.u16()),
                    incarnation: d.u64(),
                    sequence: d.u64(),
                    revision: Revision(d.bytes32()),
                    arrived: d.mono(),
                    local_health: VantageHealth {
                        references_reached: d.byte(),
                        reference_networks: d.byte(),
                        unreliable: d.bit(),
                    },
                    targets: d.list(Draw::target),
                    rtt: d.list(|d| RttClass(d.byte())),
                    causes: d.causes(),
                })
            }),
            measured_demand: self.list(|d| (d.class(), d.group(), MilliRps(d.u64()))),
            measured_load: Vec::new(),
            traffic: self.list(Draw::traffic),
            endpoints: self.list(|d| EndpointTraffic { endpoint: d.endpoint(), traffic: d.traffic() }),
            cost: CostEvaluation::default(),
            needed_outliers: Vec::new(),
            signals: Vec::new(),
            moved_primaries: Vec::new(),
            cell: None,
            held_receivers: self.list(Draw::region),
            entries: Default::default(),
            intents: self.intents(),
            wall: self.wall(),
            lost_members: self.list(|d| LostMember { vantage: VantageIx(d.u16()), since: d.mono() }),
            pods: Default::default(),
        }
    }
    pub(crate) fn plan(&mut self) -> Plan {
        Plan {
            fleet: Revision(self.bytes32()),
            splits: self.list(|d| ClassSplit {
                class: d.class(),
                group: d.group(),
                serving: match d.below(3) {
                    0 => Serving::WrongJurisdiction,
                    1 => Serving::NoRegion,
                    _ => Serving::Routed { shed: d.bps() },
                },
                weights: d.list(|d| Weight { region: d.region(), share: d.bps() }),
                spill: d.rings(),
            }),
            excluded_endpoints: self.list(Draw::endpoint),
            measured_shed: Vec::new(),
            down_backends: Vec::new(),
            replicas: Vec::new(),
            dns: DnsPlan::default(),
        }
    }
    fn impaired_api(&mut self) -> ApiImpairment {
        ApiImpairment {
            provider: ProviderIx(self.u16()),
            since: self.mono(),
            cause: match self.bit() {
                true => ApiCause::Override { by: self.text(), reason: self.text() },
                false => ApiCause::Probed {
                    healthy_since: self.some(Draw::mono),
                    failing: self.u16(),
                    eligible: self.u16(),
                    voters: self.u16(),
                },
            },
        }
    }
    pub(crate) fn state(&mut self) -> PlannerState {
        PlannerState {
            endpoints: self.list(|d| EndpointHealth {
                health: d.health(),
                since: d.mono(),
                healthy_since: d.some(Draw::mono),
                recoveries: 0,
            }),
            regions: self.list(|d| (d.health(), d.mono())),
            providers: self.list(|d| (d.health(), d.mono())),
            recent_downs: self.list(|d| (d.endpoint(), d.mono())),
            plan: self.some(Draw::plan),
            before_downs: self.list(|d| WeightSnapshot { at: d.mono(), plan: d.plan() }),
            ramps: self.list(|d| Ramp {
                class: d.class(),
                group: d.group(),
                kind: d.kind(),
                started: d.mono(),
                stepped: d.mono(),
                phase: if d.bit() { RampPhase::Settling } else { RampPhase::Held },
                pid: PidState::default(),
            }),
            moved: self.list(|d| d.some(Draw::mono)),
            returning: self.list(Draw::region),
            forced: self.list(|d| d.some(Draw::mono)),
            displaced: self.list(Draw::displaced),
            cut_off: self.list(|d| CutOffProber {
                vantage: VantageIx(d.u16()),
                since: d.mono(),
                cause: match d.bit() {
                    true => CutOffCause::References { reached: d.byte() },
                    false => CutOffCause::Contradicted {
                        failing: d.u32(),
                        targets: d.u32(),
                        providers: d.u16(),
                        others: d.u16(),
                    },
                },
                healthy_since: d.some(Draw::mono),
            }),
            paths: self.list(|d| PathFailure {
                service: None,
                recoveries: 0,
                from: if d.bit() { PathFrom::Group(d.group()) } else { PathFrom::Provider(ProviderIx(d.u16())) },
                to: d.region(),
                since: d.mono(),
                healthy_since: d.some(Draw::mono),
                failing: d.u16(),
                near: d.u16(),
                healthy: d.u16(),
                elsewhere: d.u16(),
            }),
            passive_failures: self.list(Draw::passive_failure),
            outliers: self.list(|d| Outlier { endpoint: d.endpoint(), failure: d.passive_failure() }),
            apis: self.list(Draw::impaired_api),
            partition: self.some(|d| Partition { since: d.mono(), lost: d.list(|d| VantageIx(d.u16())) }),
            suspected_paths: self.list(|d| SuspectedPath {
                from: if d.bit() { PathFrom::Group(d.group()) } else { PathFrom::Provider(ProviderIx(d.u16())) },
                to: d.region(),
                since: d.mono(),
            }),
            low_visibility: self.list(|d| LowVisibility { provider: ProviderIx(d.u16()), until: d.some(Draw::mono) }),
            diversions: self.list(Draw::diversion),
            followed_failures: self.list(Draw::followed),
            ..PlannerState::default()
        }
    }
    fn traffic(&mut self) -> TrafficStats {
        let traffic = TrafficStats {
            service: ServiceIx(self.u32()),
            region: self.region(),
            group: self.group(),
            edges: self.u32(),
            degraded: self.u32(),
            failing: self.u32(),
            verdicts: 0,
            succeeding: self.u32(),
            issued: self.u64(),
            errors: self.u64(),
        };
        let _retired = (self.u32(), self.u64(), self.millis(), self.millis());
        traffic
    }
    fn passive_failure(&mut self) -> PassiveFailure {
        let failure = PassiveFailure {
            service: ServiceIx(self.u32()),
            region: self.region(),
            health: self.health(),
            since: self.mono(),
            last_seen: self.mono(),
            relapses: self.byte(),
            affected: self.u32(),
            edges: self.u32(),
            rate: self.bps(),
        };
        let _retired = self.some(|d| (d.millis(), d.millis()));
        failure
    }
    fn diversion(&mut self) -> Diversion {
        Diversion {
            service: ServiceIx(self.u32()),
            from: self.region(),
            to: self.region(),
            since: self.mono(),
            at: self.mono(),
            baseline: self.bps(),
        }
    }
    fn followed(&mut self) -> FollowedFailure {
        let followed = FollowedFailure {
            service: ServiceIx(self.u32()),
            from: self.region(),
            to: self.region(),
            since: self.mono(),
            until: self.mono(),
            origin_rate: self.bps(),
            rate: self.bps(),
        };
        let _retired = self.bit();
        followed
    }
    fn displaced(&mut self) -> DisplacedShare {
        DisplacedShare { class: self.class(), group: self.group(), region: self.region(), share: self.bps() }
    }
    fn subject(&mut self) -> Subject {
        match self.below(3) {
            0 => Subject::Endpoint(self.endpoint()),
            1 => Subject::Region(self.region()),
            _ => Subject::Provider(ProviderIx(self.u16())),
        }
    }
    pub(crate) fn verdict(&mut self) -> Verdict {
        use VoteKind::*;
        Verdict {
            subject: self.subject(),
            health: self.health(),
            since: self.mono(),
            voters: self.u16(),
            eligible: self.u16(),
            agreeing: self.u16(),
            agreeing_providers: self.u16(),
            votes: self.list(|d| Vote {
                vantage: VantageIx(d.u16()),
                kind: [Up, Slow, Down, Unseen, Stale, CutOff, Unreliable, OtherRevision][usize::from(d.below(8))],
                age: d.some(Draw::millis),
            }),
        }
    }
    pub(crate) fn reason(&mut self) -> Reason {
        match self.below(27) {
            0 => Reason::Chosen,
            1 => Reason::NotPermitted { jurisdiction: self.country() },
            2 => Reason::DeniedByPolicy { kind: self.kind(), reason: self.text() },
            3 => Reason::Unfit { subject: self.subject(), health: self.health() },
            4 => Reason::Recovering { left: self.millis() },
            5 => Reason::Drained { id: self.u64() },
            6 => Reason::NoEndpoint,
            7 => Reason::Full { limit: MilliRps(self.u64()) },
            8 => Reason::FartherRing { ring: self.u16() },
            9 => Reason::MoreExpensive,
            10 => Reason::ProviderShare { max: self.bps() },
            11 => Reason::ShareCap { cap: self.bps(), left: self.millis() },
            12 => Reason::DwellTime { left: self.millis() },
            13 => Reason::Frozen { reason: self.text() },
            14 => Reason::AutomationPaused { kind: self.kind() },
            15 => Reason::RampHeld,
            16 => Reason::BelowMargin { margin: self.bps() },
            17 => Reason::MassFailureHold,
            18 => Reason::AllDownHeld,
            19 => Reason::SafetyFirst,
            20 => Reason::Unsettled { left: self.millis() },
            25 => Reason::FailureFollowed { from: self.region(), to: self.region() },
            22 => Reason::RequestErrors { affected: self.u32(), edges: self.u32(), rate: self.bps() },
            21 => Reason::Unreachable {
                failing: self.u16(),
                near: self.u16(),
                healthy: self.u16(),
                elsewhere: self.u16(),
            },
            23 => Reason::ApiImpaired { provider: ProviderIx(self.u16()) },
            24 => {
                Reason::Slow { affected: self.u32(), edges: self.u32(), mean: self.millis(), baseline: self.millis() }
            }
            _ => Reason::Assertion { rule: self.text() },
        }
    }
    pub(crate) fn report(&mut self) -> CycleReport {
        CycleReport {
            splits: self.list(|d| SplitReport {
                class: d.class(),
                group: d.group(),
                regions: d.list(|d| RegionReport {
                    region: d.region(),
                    disposition: match d.below(3) {
                        0 => Disposition::Idle,
                        1 => Disposition::Excluded,
                        _ => Disposition::Carries(d.bps()),
                    },
                    reasons: d.list(Draw::reason).into(),
                }),
                waits: d.list(Draw::reason),
            }),
            moves: self.list(|d| Move {
                class: d.class(),
                group: d.group(),
                kind: d.kind(),
                share: d.bps(),
                cause: d.reason(),
            }),
            alarms: self.list(|d| match d.below(10) {
                0 => Alarm::AllDown { class: d.class() },
                1 => Alarm::NoRegion { class: d.class() },
                2 => Alarm::MassFailureHold { service: ServiceIx(d.u32()) },
                3 => Alarm::Shedding { class: d.class(), group: d.group(), shed: d.bps() },
                4 => Alarm::LongUnknown { region: d.region() },
                5 => Alarm::CutOff { vantage: VantageIx(d.u16()) },
                6 => Alarm::ApiImpaired { provider: ProviderIx(d.u16()) },
                7 => Alarm::Partition,
                8 => Alarm::FailureFollowed { service: ServiceIx(d.u32()) },
                _ => Alarm::PlanRefused { violation: d.text() },
            }),
            pools: Vec::new(),
            name_waits: Vec::new(),
        }
    }
    pub(crate) fn input(&mut self) -> CycleInput {
        let (fleet, mask) = (Arc::new(self.fleet()), Arc::new(self.mask()));
        CycleInput { fleet, mask, state: self.state(), view: self.view(), now: self.mono() }
    }
    pub(crate) fn input_parts(&mut self) -> InputParts {
        let (fleet, mask) = (BlobHash(self.bytes32()), BlobHash(self.bytes32()));
        InputParts { fleet, mask, state: self.state(), view: self.view(), now: self.mono() }
    }
    pub(crate) fn output(&mut self) -> CycleOutput {
        CycleOutput {
            state: self.state(),
            verdicts: self.list(Draw::verdict),
            edge_verdicts: Vec::new(),
            report: self.report(),
            wake: self.some(Draw::mono),
        }
    }
    pub(crate) fn decision(&mut self) -> Decision {
        Decision {
            id: self.u64(),
            at: self.wall(),
            generation: self.u64(),
            term: self.u64(),
            parent_generation: self.u64(),
            input: BlobHash(self.bytes32()),
            input_range: (self.u64(), self.u64()),
            fleet: Revision(self.bytes32()),
            policy: self.bytes32(),
            planner_version: self.text(),
            seed: self.u64(),
            output_hash: self.bytes32(),
            moves: self.list(|d| MoveSummary {
                class: d.text(),
                group: d.name(),
                kind: d.kind(),
                share: d.bps(),
                why: d.text(),
            }),
            summary: self.text(),
        }
    }
    pub(crate) fn committed(&mut self) -> CommittedPlan {
        CommittedPlan {
            generation: self.u64(),
            term: self.u64(),
            fleet: Revision(self.bytes32()),
            decision: self.u64(),
            plan: self.plan(),
            fleet_blob: BlobHash(self.bytes32()),
            returning: self.list(Draw::region),
            displaced: self.list(Draw::displaced),
            ramps: self.list(|d| CommittedRamp { class: d.class(), group: d.group(), kind: d.kind() }),
        }
    }
    pub(crate) fn body(&mut self) -> EntryBody {
        if self.bit() {
            EntryBody::Decision(self.decision())
        } else {
            EntryBody::Event(Event {
                subject: Principal(self.text()),
                reason: self.text(),
                kind: self.event(),
                decision: self.some(Draw::u64),
            })
        }
    }
    pub(crate) fn entry(&mut self) -> Entry {
        Entry { sequence: self.u64(), at: self.wall(), previous_hash: self.bytes32(), body: self.body() }
    }
    pub(crate) fn row(&mut self) -> Row {
        Row {
            value: self.list(Draw::byte),
            created: self.u64(),
            modified: self.u64(),
            version: self.u64(),
            lease: self.some(Draw::u64),
        }
    }
    pub(crate) fn batch(&mut self) -> Batch {
        Batch { revision: self.u64(), changes: self.list(|d| (d.text(), d.some(Draw::row))) }
    }
    pub(crate) fn leader_row(&mut self) -> LeaderRow {
        LeaderRow {
            term: self.u64(),
            heartbeat: self.u64(),
            name: self.text(),
            api: self.text(),
            stepping_down: self.bit(),
        }
    }
    fn stage(&mut self) -> RolloutStage {
        RolloutStage::ALL[usize::from(self.below(4))]
    }
    pub(crate) fn rollout(&mut self) -> Rollout {
        Rollout {
            id: self.u64(),
            at: self.wall(),
            by: Principal(self.text()),
            reason: self.text(),
            from: Revision(self.bytes32()),
            to: Revision(self.bytes32()),
            documents: BlobHash(self.bytes32()),
            changes: self.list(Draw::text),
            edge: self.text(),
            group: self.text(),
            decision: self.u64(),
            sequence: self.u64(),
            plan: self.some(|d| BlobHash(d.bytes32())),
            stage: self.stage(),
            why: self.text(),
            ended: self.some(Draw::wall),
        }
    }
    pub(crate) fn lease(&mut self) -> LeaseRow {
        LeaseRow { id: self.u64(), ttl: self.millis() }
    }
    pub(crate) fn named(&mut self) -> NamedIntents {
        NamedIntents {
            drains: self.list(|d| NamedDrain {
                id: d.u64(),
                location: d.location(),
                service: d.some(Draw::name),
                until: d.some(Draw::wall),
                grace: d.millis(),
                break_glass: false,
                drill: false,
                moves_databases: false,
                reason: d.text(),
                by: Principal(d.text()),
                at: d.wall(),
            }),
            restores: self.list(|d| NamedRestore { location: d.location(), service: d.some(Draw::name), at: d.wall() }),
            automation: Automation { safety: self.switch(), economic: self.switch() },
            ramps_paused: self.bit(),
            ramps_aborted_until: self.some(Draw::wall),
            api_overrides: self.list(|d| NamedApiOverride {
                provider: d.name(),
                impaired: d.bit(),
                reason: d.text(),
                by: Principal(d.text()),
                until: d.wall(),
            }),
        }
    }
}
