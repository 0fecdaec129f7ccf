//! Tests of database status and member eligibility.

use crate::databases::inputs::coordinator_input;
use crate::databases::render::line;
use crate::databases::risks::{outage, risks};
use crate::databases::routes::tests::{self as three_clouds, B, C, load, record};
use crate::databases::what_if::what_if;
use anyhow::{Context, Result};
use tidegate_config::Database;
use tidegate_domain::*;
use tidegate_failover::DatabaseSnapshot;
use tidegate_failover::core::{AgentStatus, PostgresState, ReplicaStatus};
use tidegate_failover::wire::MemberAudit;

fn database() -> Database {
    let member = |number: u8, region: &str| {
        format!(
            "    - {{ name: pg-{number}, number: {number}, region: {region}, agent: \"http://127.0.0.1:1\", writer: \"a:1\", replication: \"a:2\" }}\n"
        )
    };
    let members = member(0, "aws/eu-central-1") + &member(1, "aws/us-east-1") + &member(2, "aws/nowhere");
    let head = "apiVersion: tidegate/v1\nkind: Database\nname: payroll\n";
    load(&format!("{head}spec:\n  writesWaitFor: 1\n  class: payroll/eu\n  members:\n{members}"))
}

impl super::Databases {
    /// Lists one database as configured, without coordinating it.
    pub(crate) fn configure_example(&self) {
        crate::runtime::lock(&self.configured).push(std::sync::Arc::new(database()));
    }
}

/// A database that is blocked by `why`, in which only the standby pg-1 responds.
fn blocked_snapshot(why: FailoverBlocker) -> DatabaseSnapshot {
    let [a, b, c] = [0, 1, 2].map(MemberId);
    let position = WalPosition { timeline: 1, lsn: Lsn(0x300_0148) };
    let stamp = EpochStamp { incarnation: Incarnation(1), epoch: Epoch(4) };
    let members: MemberSet = [a, b, c].into_iter().collect();
    let record = DatabaseRecord {
        stamp,
        membership: DatabaseMembership { members, acknowledged: MemberSet::only(a), ..DatabaseMembership::default() },
        sample: Some(PrimarySample { position, system_id: 7, taken_at: Wall(10_000) }),
        sync: SyncMode::default(),
        ..record(FailoverPhase::Blocked(why))
    };
    let (received, heartbeat) = (Some(Lsn(9)), Some(Wall(9_000)));
    let replica =
        ReplicaStatus { system_id: 7, timeline: 1, received, replayed: None, heartbeat, may_be_old_copy: false };
    let postgres = PostgresState::Standby(replica);
    let answer =
        AgentStatus { sent_at: Mono(0), received_at: Mono(0), seen: stamp, promised: false, leased: false, postgres };
    DatabaseSnapshot {
        record: Some(record),
        alive: Some(Wall(10_500)),
        members: [(b, (Health::Healthy, Some(answer)))].into(),
        ..DatabaseSnapshot::default()
    }
}

#[test]
fn switchover_that_waits_for_its_old_primary_names_it() -> Result<()> {
    let waiting_for = |member| {
        let silent = MemberSet::only(MemberId(member));
        blocked_snapshot(FailoverBlocker::TooFewPositions { read: 0, needed: 1, silent })
    };
    let why = "the old primary pg-0 has not reported where its WAL ends";
    assert_eq!(line(&database(), &waiting_for(0)).blockers[0].why, why);
    assert!(outage(&database(), &waiting_for(0)).context("an alarm")?.ends_with(why));
    assert!(line(&database(), &waiting_for(1)).blockers[0].why.starts_with("0 standbys have reported"));
    Ok(())
}

#[test]
fn blocked_database_lists_every_blocker_and_remedy() -> Result<()> {
    let [a, b] = [0, 1].map(MemberId);
    let unhealthy = CandidateRejection::Unhealthy(Health::Down);
    let against_b = vec![CandidateRejection::Unresponsive, CandidateRejection::CapacityUnknown];
    let snapshot = blocked_snapshot(FailoverBlocker::NoCandidate(vec![(a, vec![unhealthy]), (b, against_b)]));
    let alarm = outage(&database(), &snapshot).context("an alarm")?;
    assert!(alarm.starts_with("database payroll is BLOCKED and not accepting writes: pg-0 is down;"), "{alarm}");
    let status = line(&database(), &snapshot);
    assert_eq!((status.phase.as_str(), status.epoch, status.primary.as_deref()), ("blocked", 4, Some("pg-0")));
    let reasons: Vec<_> =
        status.blockers.iter().map(|o| (o.member.as_deref(), o.why.as_str(), o.remedy.as_str())).collect();
    assert_eq!(reasons[0], (Some("pg-0"), "is down", "its agent answers"));
    assert_eq!((reasons[1].0, reasons[2].0, reasons.len()), (Some("pg-1"), Some("pg-1"), 3));
    assert_eq!(status.remedies, ["pg-0: its agent answers"]);
    let standby = &status.members[1];
    assert_eq!((standby.runs.as_str(), standby.lag_ms, standby.counted), ("standby", Some(1500), false));
    assert_eq!(standby.position.as_deref(), Some("0/9 on timeline 1"));
    assert_eq!((status.members[2].runs.as_str(), status.members[2].last_seen_ms), ("unheard", None));
    let page = crate::databases::metrics::page(&[line(&database(), &snapshot)])?;
    assert!(page.contains("tidegate_databases_down 1"), "{page}");
    assert!(page.contains("tidegate_databases_lag_seconds{database=\"payroll\",member=\"pg-1\"} 1.5"), "{page}");

    let record = snapshot.record.clone().map(|record| DatabaseRecord { phase: FailoverPhase::Steady, ..record });
    let snapshot = DatabaseSnapshot { record, outlook: vec![(b, vec![unhealthy])], ..snapshot };
    assert_eq!(outage(&database(), &snapshot), None);
    let risks = risks(&database(), &snapshot).join("; ");
    assert!(risks.starts_with("no standby could be promoted; synchronous replication is not in force"), "{risks}");
    Ok(())
}

#[test]
fn standby_without_a_copy_of_a_failover_slot_is_reported() {
    let audit = |slots: &str| MemberAudit {
        settings: [(MemberAudit::FAILOVER_SLOTS.to_owned(), slots.to_owned())].into(),
        ..MemberAudit::default()
    };
    let audits = [(MemberId(0), audit("cdc etl")), (B, audit("etl cdc")), (C, audit("etl"))].into();
    let warnings = line(&three_clouds::database(), &DatabaseSnapshot { audits, ..steady_snapshot(&[]) }).warnings;
    assert!(
        matches!(&warnings[..], [only] if only.starts_with("pg-2 has no usable copy of replication slot cdc yet")),
        "{warnings:?}"
    );
}

/// A steady database with a quorum of 1, in which PostgreSQL is stopped on the given standbys.
fn steady_snapshot(stopped: &[MemberId]) -> DatabaseSnapshot {
    let record = record(FailoverPhase::Steady);
    let (seen, postgres) = (record.stamp, PostgresState::Stopped);
    let answer = AgentStatus { sent_at: Mono(0), received_at: Mono(0), seen, promised: false, leased: false, postgres };
    let rejections = |id| if stopped.contains(&id) { vec![CandidateRejection::NoPosition] } else { Vec::new() };
    DatabaseSnapshot {
        record: Some(record),
        members: stopped.iter().map(|id| (*id, (Health::Healthy, Some(answer)))).collect(),
        outlook: vec![(B, rejections(B)), (C, rejections(C))],
        ..DatabaseSnapshot::default()
    }
}

#[test]
fn loss_is_not_covered_by_a_stopped_or_lagging_standby() {
    let lag = CandidateRejection::Lagging { lag: Millis(60_000), limit: Millis(10_000), bytes: 1 };
    let lagging = DatabaseSnapshot { outlook: vec![(B, Vec::new()), (C, vec![lag])], ..steady_snapshot(&[]) };
    let stopped = steady_snapshot(&[C]);
    for (snapshot, lost, covered, expected) in [
        (&lagging, "gcp", true, "keeps its primary pg-0"),
        (&lagging, "azure", false, "keeps its primary pg-0, but writes would wait"),
        (&stopped, "azure", false, "keeps its primary pg-0, but writes would wait"),
        (&lagging, "aws", false, "pg-1 would be promoted, but writes would wait"),
        (&stopped, "aws", false, "would be BLOCKED"),
    ] {
        let outcome = what_if(&three_clouds::database(), snapshot, &[lost.to_owned()]);
        assert!(outcome.is_ok() == covered && format!("{outcome:?}").contains(expected), "{lost}: {outcome:?}");
    }
}

#[test]
fn status_reports_an_outage_when_all_synchronous_standbys_are_stopped() {
    assert_eq!(line(&database(), &steady_snapshot(&[C])).outage, None);
    let status = line(&database(), &steady_snapshot(&[B, C]));
    assert!(status.outage.is_some_and(|outage| outage.starts_with("writes to database payroll are waiting")));
}

#[test]
fn fleet_determines_member_eligibility_and_health() -> Result<()> {
    let (mut database, fleet) = (database(), crate::tests::example()?.fleet);
    let answers = fleet.regions.iter().flat_map(|region| {
        let allow = |class| ((ClassIx::from(class), region.jurisdiction, MoveKind::Safety), true);
        (0..fleet.classes.len()).map(allow)
    });
    let answers = answers.map(|(key, allow)| (key, PolicyAnswer { allow, reason: String::new() })).collect();
    let mask = PolicyMask { answers, ..PolicyMask::default() };
    let verdict = |subject, health| Verdict {
        subject,
        health,
        since: Mono(0),
        voters: 8,
        eligible: 8,
        agreeing: 8,
        agreeing_providers: 4,
        votes: Vec::new(),
    };
    let mut verdicts: Vec<Verdict> =
        (0..fleet.regions.len()).map(|i| verdict(Subject::Region(RegionIx::from(i)), Health::Healthy)).collect();
    let members = |database: &Database, mask: &PolicyMask, verdicts: &[Verdict]| -> Vec<(bool, Health)> {
        let members = coordinator_input(database, &fleet, mask, verdicts).members;
        members.iter().map(|member| (member.permitted, member.health)).collect()
    };
    let (healthy, unknown) = (Health::Healthy, Health::Unknown);
    assert_eq!(members(&database, &mask, &verdicts), [(true, healthy), (false, healthy), (false, unknown)]);
    assert!(!members(&database, &PolicyMask::default(), &verdicts)[0].0, "policy did not answer");
    // A down provider makes its regions down.
    let region = fleet.region(&RegionName::new("aws/eu-central-1")?).context("a region")?;
    verdicts.push(verdict(Subject::Provider(fleet.provider_of(region)), Health::Down));
    assert_eq!(members(&database, &mask, &verdicts)[0], (true, Health::Down));
    database.class = Some("payroll/none".to_owned());
    assert!(members(&database, &mask, &verdicts).iter().all(|(permitted, _)| !permitted));
    Ok(())
}

#[test]
fn every_reason_has_its_runbook() {
    let pages: Vec<&str> = include_str!("render.rs").split('"').filter(|word| word.starts_with("blocked-")).collect();
    assert!(pages.len() >= 10, "{pages:?}");
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/runbooks");
    for page in pages {
        assert!(folder.join(page).with_extension("md").is_file(), "{page}");
    }
}
