//! Sample member and verdict responses that cover every case, rendered from domain values.

use tidegate_api::{Members, ServerLine, Verdicts, render};
use tidegate_domain::*;
use tidegate_planner::why;

const NOW: Mono = Mono(100_000_000_000);
const SINCE: Mono = Mono(39_000_000_000);

fn example() -> Fleet {
    tidegate_config::load_documents(tidegate_config::example_payroll()).expect("the example is valid").fleet
}

fn report(fleet: &Fleet, vantage: usize, references_reached: u8) -> VantageReport {
    VantageReport {
        vantage: VantageIx::from(vantage),
        incarnation: 1,
        sequence: 7,
        revision: fleet.revision,
        arrived: Mono(99_750_000_000),
        local_health: VantageHealth { references_reached, reference_networks: references_reached, unreliable: false },
        targets: vec![TargetState::Ok, TargetState::Failing, TargetState::Slow, TargetState::Failing],
        rtt: Vec::new(),
        causes: Vec::new(),
    }
}

/// Members that are alive, suspect, down and never seen, plus servers and an unconfigured member.
pub(crate) fn members() -> Members {
    let fleet = example();
    let name = |v: usize| fleet.vantages[v].name.as_str();
    let gossip_members = [(name(0), false), (name(1), true), ("gate-1", false)];
    let reports = [Some(report(&fleet, 0, 3)), Some(report(&fleet, 1, 1)), Some(report(&fleet, 2, 3))];
    let state = |v: usize| match v {
        0 => None,
        1 => Some("it reaches 1 of 3 references".to_owned()),
        2 => Some("its report is older than 3 s".to_owned()),
        _ => Some("it has not reported yet".to_owned()),
    };
    let mut members = Members { servers: servers(), ..render::members(&fleet, &gossip_members, &reports, state, NOW) };
    // The other probers have not sent a handshake yet.
    let greeted = &mut members.members[0];
    (greeted.version, greeted.ahead_ms, greeted.ahead_error_ms) = ("0.1.0".to_owned(), Some(13), 2);
    members
}

/// The queried server, a follower with another version and clock skew, an unreachable server and a dead one.
fn servers() -> Vec<ServerLine> {
    let server = |number: u32, version: &str, state: &str, why_not: &str, ahead_ms: Option<i64>| ServerLine {
        name: format!("server-{number}"),
        api: format!("http://10.0.{number}.5:8400"),
        version: version.to_owned(),
        is_leader: number == 1,
        state: state.to_owned(),
        why_not: why_not.to_owned(),
        edges: if state == "alive" { 12 } else { 0 },
        generation: 7,
        diverged_ms: 0,
        ahead_ms,
        ahead_error_ms: if number == 2 { 9 } else { 0 },
    };
    vec![
        server(1, "0.1.0", "alive", "", Some(0)),
        server(2, "0.2.0", "alive", "", Some(-812)),
        server(3, "0.1.0", "unheard", "tcp connect error", None),
        server(4, "0.0.9", "silent", "it has not signed the roster in the store for 5 s", None),
    ]
}

/// Verdicts of every health and subject kind, with one vote of every kind.
fn all_verdicts() -> Vec<Verdict> {
    use VoteKind::{CutOff, Down, OtherRevision, Slow, Stale, Unreliable, Unseen, Up, UserPath};
    let kinds = [Up, Slow, Down, Unseen, Stale, CutOff, Unreliable, OtherRevision, UserPath];
    let vote = |(v, kind): (usize, VoteKind)| {
        // The exhaustive match is a reminder to add new kinds to the list above.
        let age = match kind {
            Up | Slow | UserPath | Down | Unseen | CutOff | Unreliable | OtherRevision => Some(Millis(250)),
            Stale | VoteKind::Isolated => None,
        };
        // There are more kinds than vantages, so the first vantage votes twice.
        Vote { vantage: VantageIx::from(v % 8), kind, age }
    };
    let votes: Vec<Vote> = kinds.into_iter().enumerate().map(vote).collect();
    let verdict = |subject, health, votes: &[Vote]| Verdict {
        subject,
        health,
        since: SINCE,
        voters: 8,
        eligible: 4,
        agreeing: 3,
        agreeing_providers: 2,
        votes: votes.to_vec(),
    };
    vec![
        verdict(Subject::Provider(ProviderIx(0)), Health::Down, &votes),
        verdict(Subject::Region(RegionIx(0)), Health::Unknown, &votes[3..5]),
        verdict(Subject::Endpoint(EndpointIx(0)), Health::Degraded, &[votes[1], votes[8]]),
        verdict(Subject::Endpoint(EndpointIx(1)), Health::Healthy, &[]),
    ]
}

fn passive_failure(region: u16, health: Health) -> PassiveFailure {
    let (service, region) = (ServiceIx(0), RegionIx(region));
    let (affected, edges, rate) = (3, 4, Bps::new(1_250).expect("a share"));
    let (since, last_seen) = (SINCE, NOW);
    PassiveFailure { service, region, health, since, last_seen, relapses: 0, affected, edges, rate }
}

/// A state that produces every finding of `why::findings`.
fn all_findings() -> PlannerState {
    let cut = |vantage, cause| CutOffProber { vantage: VantageIx(vantage), since: SINCE, cause, healthy_since: None };
    let path = |from| PathFailure {
        service: None,
        recoveries: 0,
        from,
        to: RegionIx(1),
        since: SINCE,
        healthy_since: None,
        failing: 2,
        near: 2,
        healthy: 4,
        elsewhere: 4,
    };
    let api = |provider, cause| ApiImpairment { provider: ProviderIx(provider), since: SINCE, cause };
    let probed = |healthy_since| ApiCause::Probed { healthy_since, failing: 5, eligible: 6, voters: 6 };
    let overridden = ApiCause::Override { by: "anna".to_owned(), reason: "their status page".to_owned() };
    let followed = FollowedFailure {
        service: ServiceIx(0),
        from: RegionIx(0),
        to: RegionIx(1),
        since: SINCE,
        until: NOW,
        origin_rate: Bps::new(1_250).expect("a share"),
        rate: Bps::new(900).expect("a share"),
    };
    let contradicted = CutOffCause::Contradicted { failing: 9, targets: 10, providers: 2, others: 4 };
    PlannerState {
        cut_off: vec![cut(0, CutOffCause::References { reached: 1 }), cut(1, contradicted)],
        partition: Some(Partition { since: SINCE, lost: vec![VantageIx(2), VantageIx(3)] }),
        apis: vec![api(0, probed(None)), api(1, probed(Some(NOW))), api(2, overridden)],
        paths: vec![path(PathFrom::Group(GroupIx(0))), path(PathFrom::Provider(ProviderIx(2)))],
        passive_failures: vec![passive_failure(0, Health::Down), passive_failure(1, Health::Degraded)],
        followed_failures: vec![followed],
        outliers: vec![Outlier { endpoint: EndpointIx(1), failure: passive_failure(0, Health::Down) }],
        ..PlannerState::default()
    }
}

pub(crate) fn verdicts() -> Verdicts {
    use ProbeFailure::{NoAnswer, NoConnection, NotServing, Protocol, Refused, Status, Tls, Unreachable};
    let fleet = example();
    let causes = [NoAnswer, Status(503), Refused, NoConnection, Unreachable, Tls, Protocol, NotServing];
    let report =
        |(v, cause): (usize, &ProbeFailure)| Some(VantageReport { causes: vec![(0, *cause)], ..report(&fleet, v, 3) });
    let reports: Vec<Option<VantageReport>> = causes.iter().enumerate().map(report).collect();
    render::verdicts(&fleet, &all_verdicts(), &reports, &why::findings(&all_findings(), &fleet), NOW)
}
