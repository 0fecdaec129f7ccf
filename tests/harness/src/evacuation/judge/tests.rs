//! Tests that the judge catches false claims.

use super::*;
use Activity::{Copy, Pod, Request, Row, Run, Stream, Write};

const SECOND: u64 = 1_000_000_000;

/// A command at 10 s that is done from 20 s to 40 s, with the member staying for the reason `detail`. The copy is wiped
/// at 26 s, and a report says `within` of 30 s to 33 s.
fn claims(detail: &str) -> Claims {
    let reading = |second: u64| {
        let state = if second < 20 { ItemState::Moving } else { ItemState::Staying };
        let items = vec![EvacuationItem::new("member:payroll/pg-a", ItemKind::DatabaseMember, state, detail)];
        let evacuation = Evacuation { result: EvacuationResult::of(&items), items, ..Evacuation::default() };
        Reading { at_ns: second * SECOND, evacuation }
    };
    Claims {
        commanded_ns: 10 * SECOND,
        in_force_ns: Some(11 * SECOND),
        wait_ended_ns: Some(20 * SECOND),
        wiped_ns: Some(26 * SECOND),
        readings: (11..=40).map(reading).collect(),
        within: Vec::from_iter(std::iter::once(30 * SECOND..33 * SECOND)),
        ..Claims::default()
    }
}

fn verdict(command: Command, claims: &Claims, activity: Activity, second: u64) -> Verdict {
    judge(&Episode { place: 0, command, faults: Vec::new() }, claims, &[Trace::at(activity, second * SECOND)])
}

#[test]
fn done_is_false_only_for_later_activity_that_is_not_listed() {
    let standby = claims("is a standby");
    for activity in [Request, Stream, Pod, Run, Write] {
        assert!(verdict(Command::DrainRegion, &standby, activity, 19).failures().is_empty(), "{activity:?}");
        assert!(verdict(Command::DrainRegion, &standby, activity, 22).false_done.is_some(), "{activity:?}");
    }
    assert!(verdict(Command::DrainRegion, &standby, Row, 22).failures().is_empty());
    assert!(verdict(Command::Apply, &standby, Copy, 22).failures().is_empty());
    assert!(verdict(Command::Apply, &standby, Row, 22).false_done.is_some());
}

#[test]
fn early_exit_of_wait_is_a_false_done() {
    let early = Claims { wait_ended_ns: Some(15 * SECOND), ..claims("is a standby") };
    assert!(verdict(Command::DrainProvider, &early, Write, 16).false_done.unwrap().starts_with("`--wait`"));
}

#[test]
fn within_is_false_only_for_activity_while_the_country_is_forbidden() {
    let mut claims = claims("keeps its copy");
    assert_eq!(verdict(Command::Deny, &claims, Copy, 31).false_within.len(), 1);
    claims.within.insert(0, 9 * SECOND..12 * SECOND);
    assert!(verdict(Command::Deny, &claims, Request, 10).failures().is_empty());
    assert_eq!(verdict(Command::Deny, &claims, Request, 11).false_within.len(), 1);
}

#[test]
fn listed_primary_is_unfinished_unless_the_drain_keeps_databases() {
    let primary = claims("is the primary");
    assert!(verdict(Command::DrainKeepingDatabases, &primary, Write, 38).failures().is_empty());
    assert!(verdict(Command::DrainProvider, &primary, Write, 38).unfinished.is_some());
}

#[test]
fn narrowing_is_unfinished_without_done_or_within() {
    let unreported = Claims { within: Vec::new(), ..claims("keeps its copy") };
    assert!(verdict(Command::Apply, &unreported, Copy, 12).unfinished.is_some());
    let mut moving = claims("keeps its copy");
    moving.readings.truncate(5);
    assert!(verdict(Command::Apply, &moving, Copy, 12).unfinished.is_some());
}

#[test]
fn left_after_runs_from_the_command_to_the_last_arrival() {
    let left_after = verdict(Command::Apply, &claims("keeps its copy"), Row, 17).left_after;
    assert_eq!(left_after, Some(Duration::from_secs(7)));
}
