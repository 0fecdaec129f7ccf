//! Unit tests of which vantages count towards detection latency, and from when.

use super::FailureOnsets;
use tidegate_domain::*;
use tidegate_planner::health::assigned;

/// Two endpoints in one region; a vantage in each of three others, of three providers.
fn fleet() -> Fleet {
    let name = |n: &str| Name::new(n).unwrap();
    let region = |i: u16| Region {
        name: RegionName::new(&format!("p{i}/r")).unwrap(),
        provider: ProviderIx(i),
        jurisdiction: Jurisdiction::new("DE").unwrap(),
        area: AreaIx(0),
        zone: None,
        capacity: MilliRps(1),
        safe_utilisation: Bps::FULL,
        cost_per_million: PicoDollars(0),
        vantage_only: false,
        is_estimated: false,
        address_ranges: Vec::new(),
    };
    let endpoint = |i: u16| Endpoint {
        name: name(&format!("e{i}")),
        service: ServiceIx(0),
        region: RegionIx(0),
        host: String::new(),
        port: 1,
    };
    let vantage = |i: u16| Vantage { name: name(&format!("v{i}")), region: RegionIx(i), gossip: String::new() };
    Fleet {
        providers: (0..4).map(|i| Provider { name: name(&format!("p{i}")) }).collect(),
        regions: (0..4).map(region).collect(),
        endpoints: (0..2).map(endpoint).collect(),
        vantages: (1..4).map(vantage).collect(),
        ..Fleet::default()
    }
}

/// Adds two regions with one endpoint each to the first provider, and has thirty vantages in the other providers.
fn large() -> Fleet {
    let mut fleet = fleet();
    for i in 1..=2_u16 {
        let (region, endpoint) = (fleet.regions[0].clone(), fleet.endpoints[0].clone());
        let (name, new) = (Name::new(&format!("more{i}")).unwrap(), RegionIx::from(fleet.regions.len()));
        fleet.regions.push(Region { name: RegionName::new(&format!("p0/more{i}")).unwrap(), ..region });
        fleet.endpoints.push(Endpoint { name, region: new, ..endpoint });
    }
    let name = |i: u16| Name::new(&format!("v{i}")).unwrap();
    let vantage = |i: u16| Vantage { name: name(i), region: RegionIx(1 + i % 3), gossip: String::new() };
    fleet.vantages = (0..30).map(vantage).collect();
    fleet
}

fn at(ms: u64) -> Mono {
    Mono(ms * 1_000_000)
}

struct OnsetFixture {
    fleet: Fleet,
    onsets: FailureOnsets,
    newest: Vec<Option<VantageReport>>,
}

impl OnsetFixture {
    fn new(fleet: Fleet) -> Self {
        Self { newest: vec![None; fleet.vantages.len()], fleet, onsets: FailureOnsets::default() }
    }
    /// Applies a report. `prober` holds its incarnation and whether its local health is poor.
    fn report(&mut self, vantage: u16, ms: u64, prober: (u64, bool), targets: impl Into<Vec<TargetState>>) {
        let (incarnation, locally_unhealthy) = prober;
        let local_health = VantageHealth { unreliable: locally_unhealthy, ..VantageHealth::default() };
        let new = VantageReport {
            vantage: VantageIx(vantage),
            incarnation,
            sequence: ms,
            revision: self.fleet.revision,
            arrived: at(ms),
            local_health,
            targets: targets.into(),
            rtt: Vec::new(),
            causes: Vec::new(),
        };
        let slot = &mut self.newest[usize::from(vantage)];
        self.onsets.record(&self.fleet, slot.as_ref(), &new);
        *slot = Some(new);
    }
    /// When vantages in two providers first agreed on Down, given these voters.
    fn agreed(&self, subject: Subject, voters: &[u16]) -> Option<Mono> {
        let vote = |v: &u16| Vote { vantage: VantageIx(*v), kind: VoteKind::Down, age: None };
        let n = u16::try_from(voters.len()).unwrap();
        let verdict = Verdict {
            subject,
            health: Health::Down,
            since: at(0),
            voters: 3,
            eligible: n,
            agreeing: n,
            agreeing_providers: n,
            votes: voters.iter().map(vote).collect(),
        };
        self.onsets.agreed(&self.fleet, &verdict)
    }
}

const ELIGIBLE: (u64, bool) = (1, false);
const FAILING: [TargetState; 2] = [TargetState::Failing; 2];
const HEALTHY: [TargetState; 2] = [TargetState::Ok; 2];
const ENDPOINT: Subject = Subject::Endpoint(EndpointIx(0));

#[test]
fn onset_is_when_the_second_provider_agrees() {
    let mut fixture = OnsetFixture::new(fleet());
    fixture.report(0, 1_000, ELIGIBLE, FAILING);
    assert_eq!(fixture.agreed(ENDPOINT, &[0]), None);
    fixture.report(1, 1_500, ELIGIBLE, FAILING);
    fixture.report(0, 2_000, ELIGIBLE, FAILING);
    fixture.report(2, 2_100, ELIGIBLE, FAILING);
    assert_eq!(fixture.agreed(ENDPOINT, &[0, 1, 2]), Some(at(1_500)));
    assert_eq!(fixture.agreed(ENDPOINT, &[0, 2]), Some(at(2_100)), "a vantage that does not vote does not count");
    // One vantage briefly reports the target healthy.
    fixture.report(1, 2_500, ELIGIBLE, HEALTHY);
    fixture.report(1, 3_000, ELIGIBLE, FAILING);
    assert_eq!(fixture.agreed(ENDPOINT, &[0, 1, 2]), Some(at(2_100)));
}

#[test]
fn onset_resets_after_silence_restart_or_poor_local_health() {
    let cases =
        [("a silence", 60_000, ELIGIBLE), ("a restart", 2_000, (2, false)), ("poor local health", 3_000, ELIGIBLE)];
    for (what, ms, prober) in cases {
        let mut fixture = OnsetFixture::new(fleet());
        fixture.report(0, 1_000, ELIGIBLE, FAILING);
        if what == "poor local health" {
            fixture.report(0, 2_000, (1, true), FAILING);
        }
        fixture.report(0, ms, prober, FAILING);
        fixture.report(1, ms - 10, ELIGIBLE, FAILING);
        assert_eq!(fixture.agreed(ENDPOINT, &[0, 1]), Some(at(ms)), "{what}");
    }
}

#[test]
fn region_onset_is_when_enough_endpoints_fail() {
    let mut fixture = OnsetFixture::new(fleet());
    let half = [TargetState::Failing, TargetState::Ok];
    for v in 0..3 {
        fixture.report(v, 1_000, ELIGIBLE, half);
        fixture.report(v, 3_000, ELIGIBLE, half);
        fixture.report(v, 5_000 + u64::from(v), ELIGIBLE, FAILING);
    }
    assert_eq!(fixture.agreed(ENDPOINT, &[0, 1, 2]), Some(at(1_000)));
    for subject in [Subject::Region(RegionIx(0)), Subject::Provider(ProviderIx(0))] {
        assert_eq!(fixture.agreed(subject, &[0, 1, 2]), Some(at(5_001)), "one of two endpoints was long dead");
    }
}

/// In a large fleet most vantages probe one region of a provider, and that result is their vote on the provider.
#[test]
fn vantage_probing_one_region_votes_on_its_provider() {
    let fleet = large();
    let probes = |v: u16, r: RegionIx| assigned(&fleet, r).contains(&VantageIx(v));
    let once = |v: &u16| [0, 4, 5].into_iter().filter(|r| probes(*v, RegionIx(*r))).count() == 1;
    let voters: Vec<u16> = (0..30).filter(once).collect();
    let mut fixture = OnsetFixture::new(fleet.clone());
    for v in &voters {
        let sees = |e: &Endpoint| if probes(*v, e.region) { TargetState::Failing } else { TargetState::Unseen };
        fixture.report(*v, 1_000 + u64::from(*v), ELIGIBLE, fleet.endpoints.iter().map(sees).collect::<Vec<_>>());
    }
    let second = voters.iter().find(|v| *v % 3 != voters[0] % 3).unwrap();
    assert_eq!(fixture.agreed(Subject::Provider(ProviderIx(0)), &voters), Some(at(1_000 + u64::from(*second))));
}
