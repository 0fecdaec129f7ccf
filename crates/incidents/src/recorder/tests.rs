//! Tests of the recorder, in rounds of one second.

use super::*;
use tidegate_api::RequestFigures;
use tidegate_api::problems::{AffectedService, Consequence, Reference, ReferenceKind};
use tidegate_domain::Wall;
use tidegate_store::record::IncidentStep::{self, Changed, Continues, Merged, Opened, Recovered};

/// A server with its clock, and the records that it has made.
#[derive(Default)]
struct Server {
    recorder: Recorder,
    second: u32,
    is_follower: bool,
    failing: Vec<ImpactLine>,
    journal: Vec<IncidentRecord>,
}

impl Server {
    fn now(&self) -> Now {
        Now { mono: Mono(0) + Millis(u64::from(self.second) * 1_000), wall: Wall(i64::from(self.second) * 1_000) }
    }

    fn run(&mut self, seconds: u32, problems: &[Problem]) {
        for _ in 0..seconds {
            let now = self.now();
            let round = Round { problems, failing: &self.failing, first_symptom: &|_| None, now };
            let ended = self.recorder.observe(&round);
            if !self.is_follower {
                self.journal.extend(ended);
                self.journal.extend(self.recorder.take_due_records(now));
            }
            self.second += 1;
        }
    }

    /// Becomes the leader after a server whose incident had `record` last.
    fn take_over(&mut self, record: &IncidentRecord) {
        self.is_follower = false;
        let now = self.now();
        self.recorder.take_over(std::slice::from_ref(record), now);
    }

    fn steps(&self) -> Vec<IncidentStep> {
        self.journal.iter().map(|record| record.step).filter(|step| *step != Continues).collect()
    }

    fn ids(&self) -> BTreeSet<&str> {
        self.journal.iter().map(|record| record.id.as_str()).collect()
    }

    fn last(&self) -> &IncidentRecord {
        self.journal.last().unwrap()
    }
}

fn problem(kind: ReferenceKind, name: &str) -> Problem {
    Problem {
        id: name.to_owned(),
        severity: ProblemSeverity::Major,
        title: format!("{name} is down"),
        references: vec![Reference::new(kind, name)],
        ..Problem::default()
    }
}

fn region(name: &str) -> Problem {
    problem(ReferenceKind::Region, name)
}

fn aws() -> Problem {
    let consequence = |kind, name| Consequence { text: String::new(), subject: Some(Reference::new(kind, name)) };
    let consequences =
        vec![consequence(ReferenceKind::Region, "aws/a"), consequence(ReferenceKind::Database, "orders")];
    Problem { consequences, ..problem(ReferenceKind::Provider, "aws") }
}

fn bad_release() -> Problem {
    let mut release = Problem { severity: ProblemSeverity::Critical, ..problem(ReferenceKind::Service, "shop") };
    release.impact.services.push(AffectedService { service: "shop".to_owned(), error_bps: 5_000 });
    release
}

/// Half of 20 requests a second fail.
fn shop_fails() -> Vec<ImpactLine> {
    let figures = RequestFigures { milli_rps: 20_000, success_bps: Some(5_000), ..RequestFigures::default() };
    vec![ImpactLine { name: "shop".to_owned(), state: "failing".to_owned(), figures }]
}

#[test]
fn outage_that_spreads_and_recedes_is_one_incident() {
    let mut server = Server::default();
    server.run(5, &[region("aws/a")]);
    server.run(100, &[aws()]);
    server.run(10, &[region("aws/a"), region("aws/b")]);
    server.run(31, &[]);
    assert_eq!(server.steps(), [Opened, Changed, Changed, Recovered]);
    assert_eq!(server.ids().len(), 1);
    let last = server.last();
    assert_eq!(last.title, "aws is down");
    assert_eq!(last.subjects[0].name, "aws");
    assert_eq!((last.started_ms, last.at_ms), (0, 115_000));
}

#[test]
fn incidents_of_two_regions_merge_when_their_provider_fails() {
    let mut server = Server::default();
    server.run(100, &[region("aws/a"), region("aws/b")]);
    server.run(100, &[aws()]);
    server.run(31, &[]);
    assert_eq!(server.steps(), [Opened, Opened, Merged, Changed, Recovered]);
    let merged = server.journal.iter().find(|record| record.step == Merged).unwrap();
    assert_eq!(merged.merged_into.as_ref(), Some(&server.last().id));
}

#[test]
fn blocked_failover_during_an_outage_is_its_own_incident() {
    let mut server = Server::default();
    server.run(100, &[aws(), problem(ReferenceKind::Database, "orders")]);
    server.run(31, &[aws()]);
    assert_eq!(server.steps(), [Opened, Opened, Recovered]);
    assert_eq!(server.last().title, "orders is down");
}

#[test]
fn blips_warnings_and_paused_automation_are_no_incidents() {
    let mut server = Server::default();
    server.run(2, &[aws()]);
    let warning = Problem { severity: ProblemSeverity::Warning, ..region("gcp/a") };
    let paused = Problem { id: PAUSED_AUTOMATION.to_owned(), ..region("gcp/b") };
    server.run(100, &[warning, paused]);
    assert!(server.journal.is_empty(), "{:?}", server.journal);
}

#[test]
fn cause_that_flaps_for_a_day_is_one_incident_with_few_records() {
    let mut server = Server { failing: shop_fails(), ..Server::default() };
    for _ in 0..86_400 / 20 {
        server.run(10, &[bad_release()]);
        server.run(10, &[]);
    }
    assert_eq!(server.steps(), [Opened]);
    assert!(server.journal.len() < 330, "{}", server.journal.len());
}

#[test]
fn failed_requests_count_only_against_their_cause() {
    let mut server = Server { failing: shop_fails(), ..Server::default() };
    server.run(1, &[]);
    server.run(60, &[bad_release(), problem(ReferenceKind::StoreMember, "etcd-1")]);
    server.run(31, &[]);
    let ended: Vec<&IncidentRecord> = server.journal.iter().filter(|record| record.step == Recovered).collect();
    assert_eq!((ended[0].failures[0].peak_error_bps, ended[0].failures[0].milli_failed), (5_000, 600_000));
    assert!(ended[0].is_critical);
    assert!(ended[1].failures.is_empty() && !ended[1].is_critical);
}

#[test]
fn new_leader_continues_the_incident_and_counts_no_request_twice() {
    let mut old = Server { failing: shop_fails(), ..Server::default() };
    old.run(30, &[bad_release()]);
    let mut new = Server { failing: shop_fails(), is_follower: true, second: 1, ..Server::default() };
    new.run(61, &[bad_release()]);
    new.take_over(old.last());
    new.run(31, &[]);
    assert_eq!(new.steps(), [Recovered]);
    assert_eq!(new.ids(), old.ids());
    assert_eq!(new.last().failures[0].milli_failed, 600_000);
}

#[test]
fn restarted_server_continues_the_incident_from_a_part_of_it() {
    let mut old = Server::default();
    old.run(30, &[aws()]);
    let mut new = Server { is_follower: true, second: 200, ..Server::default() };
    new.run(3, &[region("aws/a")]);
    new.take_over(old.last());
    new.run(5, &[region("aws/a")]);
    new.run(31, &[]);
    assert_eq!(new.ids(), old.ids());
    assert_eq!((new.last().step, new.last().started_ms), (Recovered, 0));
}

#[test]
fn new_leader_does_not_repeat_an_incident_that_has_ended() {
    let mut old = Server::default();
    old.run(10, &[aws()]);
    old.run(31, &[]);
    let mut new = Server { is_follower: true, second: 1, ..Server::default() };
    new.run(15, &[aws()]);
    new.run(26, &[]);
    new.take_over(old.last());
    new.run(60, &[]);
    assert!(new.journal.is_empty(), "{:?}", new.journal);
}

#[test]
fn outage_of_the_store_is_journaled_once_there_is_a_leader_again() {
    let mut server = Server { is_follower: true, ..Server::default() };
    server.run(100, &[Problem { references: Vec::new(), ..region("store") }]);
    server.run(5, &[]);
    server.is_follower = false;
    let now = server.now();
    server.recorder.take_over(&[], now);
    server.run(31, &[]);
    assert_eq!(server.steps(), [Opened, Recovered]);
    assert_eq!((server.last().started_ms, server.last().at_ms), (0, 100_000));
}
