//! Tests when a proxy has confirmed a narrowing or a drain.

use super::*;
use tidegate_domain::Wall;

const PROXY: Connected = Connected {
    name: "e1",
    group: "g",
    is_synced: true,
    keeps_streams: false,
    is_envoy: true,
    is_sidecar: false,
    uptime: None,
};
const HOURS: u64 = 3_600;

/// What every proxy has reported just now.
#[derive(Clone, Copy, Default)]
struct Seen {
    now: Mono,
    has_open_streams: Option<bool>,
    has_shut_down: bool,
}

impl ProxyEvidence for Seen {
    fn streams(&self, _: &str, _: bool) -> Option<(Mono, bool)> {
        self.has_open_streams.map(|is_open| (self.now, is_open))
    }
    fn has_shut_down(&self, _: &str, _: bool) -> bool {
        self.has_shut_down
    }
}

fn at(seconds: u64) -> Now {
    let elapsed = Millis(seconds * 1_000);
    Now { mono: Mono(0) + elapsed, wall: Wall(0) + elapsed }
}

#[derive(Default)]
struct Case {
    watch: ProxyWatch,
    seen: Seen,
    drains: Vec<DrainTraffic>,
}

impl Case {
    /// The state of the narrowings' items after a round.
    fn round(&mut self, streams: &[Connected], seconds: u64) -> Vec<ItemState> {
        let now = at(seconds);
        self.seen.now = now.mono;
        self.watch.begin(now);
        for stream in streams {
            self.watch.observe(*stream, &self.seen, now);
        }
        self.watch.end(&self.drains, &self.seen, now.mono);
        self.watch.narrowing_items().iter().map(|item| item.state).collect()
    }

    fn narrow(&mut self, seconds: u64) {
        self.watch.narrow(&BTreeSet::from(["shop/eu".to_owned()]), at(seconds));
    }

    fn restart(&mut self, seconds: u64) {
        self.watch = ProxyWatch::resume(&self.watch.saved(), at(seconds).mono);
    }
}

#[test]
fn acknowledgement_confirms_nothing_until_the_streams_are_seen_to_end() {
    let mut case = Case::default();
    case.round(&[PROXY], 0);
    case.narrow(1);
    assert_eq!(case.round(&[PROXY], 1), [ItemState::Moving]);
    assert_eq!(case.round(&[PROXY], 700), [ItemState::Unknown], "time is no observation");
    case.seen.has_open_streams = Some(true);
    assert_eq!(case.round(&[PROXY], 701), [ItemState::Moving]);
    case.seen.has_open_streams = Some(false);
    assert_eq!(case.round(&[PROXY], 702), []);
}

#[test]
fn report_of_a_hot_restarted_proxy_confirms_nothing_for_its_parent() {
    let mut case = Case::default();
    case.round(&[PROXY], 0);
    case.narrow(1);
    case.seen.has_open_streams = Some(false);
    let child = Connected { uptime: Some(Millis(1_000)), ..PROXY };
    case.round(&[PROXY, child], 3);
    assert_eq!(case.round(&[PROXY, child], 10), [ItemState::Unknown]);
    assert_eq!(case.round(&[child], 11), []);
}

#[test]
fn proxy_with_own_listeners_confirms_only_by_a_restart_even_if_it_was_first_seen_after_the_narrowing() {
    let old = Connected { keeps_streams: true, uptime: Some(Millis(1_500)), ..PROXY };
    let restarted = Connected { uptime: Some(Millis(1_000)), ..old };
    let mut case = Case::default();
    case.narrow(10);
    assert_eq!(case.round(&[old], 11), [ItemState::Unknown]);
    case.restart(20);
    let reconnected = Connected { uptime: None, ..old };
    assert_eq!(case.round(&[reconnected], 20), [ItemState::Unknown]);
    assert_eq!(case.round(&[reconnected, restarted], 30), [ItemState::Unknown], "the old process still drains");
    assert_eq!(case.round(&[restarted], 31), []);
}

#[test]
fn proxy_that_was_cut_off_before_a_restart_is_unknown_until_it_is_attested() {
    let mut case = Case::default();
    case.round(&[PROXY], 0);
    case.restart(10);
    case.narrow(20);
    assert_eq!(case.round(&[], 24 * HOURS), [ItemState::Unknown]);
    case.watch.attest("proxies:g", None);
    assert_eq!(case.round(&[], 24 * HOURS), []);
    case.narrow(25 * HOURS);
    assert_eq!(case.round(&[], 25 * HOURS), []);
}

#[test]
fn proxy_that_has_been_absent_for_an_hour_is_forgotten() {
    let mut case = Case::default();
    case.round(&[PROXY], 0);
    case.round(&[], HOURS);
    case.narrow(HOURS);
    assert_eq!(case.round(&[], HOURS), []);
}

#[test]
fn drain_lists_a_proxy_that_vanished_before_the_traffic_left_unless_it_shut_down() {
    let started = DrainTraffic { id: 7, group: None, had_left: false, has_left: false };
    let finished = DrainTraffic { had_left: true, has_left: true, ..started.clone() };
    for (streams, has_shut_down, listed) in [(&[][..], false, 1), (&[], true, 0), (&[PROXY], false, 0)] {
        let mut case = Case { drains: vec![started.clone()], ..Case::default() };
        case.round(&[PROXY], 0);
        case.seen.has_shut_down = has_shut_down;
        case.drains = vec![finished.clone()];
        case.round(streams, 1);
        case.restart(2);
        case.round(&[], 2 * HOURS);
        assert_eq!(case.watch.drain_items(&finished).len(), listed, "{streams:?}, {has_shut_down}");
    }
}

#[test]
fn unconfirmed_narrowings_of_the_first_format_are_read() {
    let saved = br#"[["e1",{"classes":["shop/eu"],"at_ms":5}]]"#;
    let mut case = Case { watch: ProxyWatch::resume(saved, Mono(0)), ..Case::default() };
    assert_eq!(case.round(&[], 1), [ItemState::Unknown]);
}
