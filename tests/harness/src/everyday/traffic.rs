//! The requests of an episode. They follow from its seed alone, so every side gets the same ones.
//!
//! [`Traffic::Realistic`] is a healthy application whose requests often look like a fault: some are slow, some fail
//! wherever they go, and both come in bursts. Each request carries its own behaviour, which any backend then shows.

use super::episode::{Episode, EventKind, Traffic};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::time::Duration;

pub(super) const READ_PATH: &str = "/";
const WRITE_PATH: &str = "/orders";
pub(super) const BROKEN_PATH: &str = "/broken";
/// The first segments of paths, the most popular first.
const PAGES: [&str; 12] = [
    "products",
    "categories",
    "articles",
    "reviews",
    "brands",
    "profiles",
    "invoices",
    "shipments",
    "stores",
    "offers",
    "lists",
    "tickets",
];
const FORMS: [&str; 4] = ["basket", "orders", "comments", "settings"];
const OTHER_SECTIONS: [&str; 7] = ["", "reports", "search", "poll", "uploads", "callback", "confirm"];

const PLAIN_WRITE_PERCENT: u32 = 20;
const SURGE_FACTOR: u32 = 3;
/// The user of [`EventKind::BrokenPage`] reloads it this many times at once, and then pauses.
const RELOADS: usize = 3;
const RELOAD_PAUSE_S: u64 = 4;
/// The share of realistic requests that get a 500 from any backend.
const RARE_ERRORS: f64 = 0.002;
/// The mean time between two bursts.
const BURST_INTERVAL_S: u32 = 20;
const POLLING_USERS: u32 = 5;
const LONGEST_POLL: Duration = Duration::from_secs(25);
/// A browser takes this long to poll again.
const POLL_GAP: Duration = Duration::from_millis(250);
const HISTORY_REQUESTS: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Page,
    Form,
    Report,
    Search,
    Poll,
    Upload,
    Callback,
    OneTimeLink,
    UnknownPath,
    BrokenPage,
}

impl RequestKind {
    pub(super) fn is_write(self) -> bool {
        matches!(self, Self::Form | Self::Upload)
    }

    /// Whether its user expects to wait.
    pub(super) fn is_slow(self) -> bool {
        matches!(self, Self::Report | Self::Search | Self::Poll | Self::Upload)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ClientRequest {
    pub kind: RequestKind,
    /// When it was due, since the clients began.
    pub at: Duration,
    pub path: String,
    /// The owner of its session cookie.
    pub user: Option<u32>,
    /// How long an upload takes to send, or any other request to answer, on a healthy backend.
    pub duration: Duration,
    /// How long it stops its whole backend, as a garbage collection does.
    pub pause: Duration,
    /// Whether every backend answers it with 500.
    pub is_error: bool,
    /// `None` without a complete response.
    pub status: Option<u16>,
    /// When it got its response or failed, since the clients began. `None` while it is open.
    pub ended: Option<Duration>,
}

impl ClientRequest {
    /// A quick request without a session, which has not been sent.
    pub(super) fn plain(kind: RequestKind, at: Duration) -> Self {
        let path = match kind {
            RequestKind::Form => WRITE_PATH,
            RequestKind::BrokenPage => BROKEN_PATH,
            _ => READ_PATH,
        };
        Self {
            kind,
            at,
            path: path.to_owned(),
            user: None,
            duration: Duration::ZERO,
            pause: Duration::ZERO,
            is_error: kind == RequestKind::BrokenPage,
            status: None,
            ended: None,
        }
    }

    /// A request that fails wherever it goes is left out, because no proxy can make it succeed.
    pub(super) fn has_failed(&self) -> bool {
        let can_succeed = !self.is_error && self.kind != RequestKind::UnknownPath;
        can_succeed && self.ended.is_some() && self.status != Some(200)
    }

    /// A plain request that ended at once.
    #[cfg(test)]
    pub(super) fn answered(kind: RequestKind, second: u64, status: Option<u16>) -> Self {
        let at = Duration::from_secs(second);
        Self { status, ended: Some(at), ..Self::plain(kind, at) }
    }
}

/// Whether the application has a handler that works for this path.
pub(super) fn is_served(path: &str) -> bool {
    let section = path.split('/').nth(1).unwrap_or_default();
    PAGES.contains(&section) || FORMS.contains(&section) || OTHER_SECTIONS.contains(&section)
}

/// The episode's requests in the order of their times, without end.
pub(super) fn schedule(episode: Episode) -> impl Iterator<Item = ClientRequest> + Send {
    let mut schedule = Schedule {
        healthy: Generator::new(&episode, Stream::Healthy),
        of_events: Generator::new(&episode, Stream::Events),
        episode,
        next_poll: Duration::ZERO,
        pending: Vec::new(),
    };
    (0..).flat_map(move |second| schedule.requests_in(second))
}

/// Quick requests that stand for the time before the episode. Plain traffic has none.
pub(super) fn history(episode: &Episode) -> Vec<ClientRequest> {
    if episode.traffic == Traffic::Plain {
        return Vec::new();
    }
    let mut generator = Generator::new(episode, Stream::History);
    let requests = std::iter::repeat_with(|| generator.ordinary(Duration::ZERO));
    requests.filter(|request| request.duration.is_zero()).take(HISTORY_REQUESTS).collect()
}

struct Schedule {
    episode: Episode,
    healthy: Generator,
    of_events: Generator,
    next_poll: Duration,
    /// Requests that are drawn but not yet due. A burst lasts several seconds.
    pending: Vec<ClientRequest>,
}

impl Schedule {
    fn requests_in(&mut self, second: u64) -> Vec<ClientRequest> {
        let start = Duration::from_secs(second);
        let end = start + Duration::from_secs(1);
        self.pending.extend((0..self.episode.rate).map(|_| self.healthy.ordinary(start)));
        if self.episode.traffic != Traffic::Plain {
            self.add_polls(end);
            if self.healthy.rng.random_ratio(1, BURST_INTERVAL_S) {
                self.pending.extend(self.healthy.burst(start));
            }
        }
        self.add_events(start);
        let mut due: Vec<ClientRequest> = self.pending.extract_if(.., |request| request.at < end).collect();
        due.sort_by_key(|request| request.at);
        due
    }

    /// The users share a chat, so a message ends all their polls at once.
    fn add_polls(&mut self, end: Duration) {
        while self.next_poll < end {
            let has_message = self.healthy.rng.random_ratio(1, 2);
            let duration = if has_message { self.healthy.millis(500..10_000) } else { LONGEST_POLL };
            for user in 0..POLLING_USERS {
                let poll = self.healthy.request(RequestKind::Poll, self.next_poll, user);
                self.pending.push(ClientRequest { duration, ..poll });
            }
            self.next_poll += duration + POLL_GAP;
        }
    }

    fn add_events(&mut self, start: Duration) {
        let is_active = |kind| self.episode.event(kind).is_some_and(|event| event.covers(start));
        if is_active(EventKind::Surge) {
            let added = self.episode.rate * (SURGE_FACTOR - 1);
            self.pending.extend((0..added).map(|_| self.of_events.ordinary(start)));
        }
        if is_active(EventKind::BrokenPage) && start.as_secs().is_multiple_of(RELOAD_PAUSE_S) {
            self.pending.extend(vec![ClientRequest::plain(RequestKind::BrokenPage, start); RELOADS]);
        }
    }
}

/// Each has its own random numbers, so that an event leaves the healthy requests as they are.
#[derive(Clone, Copy)]
enum Stream {
    Healthy,
    Events,
    History,
}

struct Generator {
    rng: StdRng,
    traffic: Traffic,
    users: u32,
    last_user: u32,
}

impl Generator {
    fn new(episode: &Episode, stream: Stream) -> Self {
        let rng = StdRng::seed_from_u64(episode.seed ^ ((stream as u64 + 1) << 56));
        Self { rng, traffic: episode.traffic, users: 20 + 5 * episode.rate, last_user: 0 }
    }

    /// A request at a random moment of the second from `start`.
    fn ordinary(&mut self, start: Duration) -> ClientRequest {
        let at = start + self.millis(0..1_000);
        let Traffic::Realistic { write_percent } = self.traffic else {
            let is_write = self.rng.random_ratio(PLAIN_WRITE_PERCENT, 100);
            return ClientRequest::plain(if is_write { RequestKind::Form } else { RequestKind::Page }, at);
        };
        // A user often sends several requests in a row.
        if self.rng.random_ratio(1, 2) {
            self.last_user = self.any_user();
        }
        let kind = if self.rng.random_ratio(write_percent, 100) { self.write_kind() } else { self.read_kind() };
        self.request(kind, at, self.last_user)
    }

    fn write_kind(&mut self) -> RequestKind {
        if self.rng.random_ratio(2, 100) { RequestKind::Upload } else { RequestKind::Form }
    }

    fn read_kind(&mut self) -> RequestKind {
        match self.rng.random_range(0..1_000_u32) {
            0..10 => RequestKind::Report,
            10..50 => RequestKind::Search,
            50..55 => RequestKind::Callback,
            55..60 => RequestKind::OneTimeLink,
            60..70 => RequestKind::BrokenPage,
            70..100 => RequestKind::UnknownPath,
            _ => RequestKind::Page,
        }
    }

    fn request(&mut self, kind: RequestKind, at: Duration, user: u32) -> ClientRequest {
        let is_rare_error = kind != RequestKind::UnknownPath && self.rng.random_bool(RARE_ERRORS);
        ClientRequest {
            path: self.path(kind),
            user: Some(user),
            duration: self.duration(kind),
            is_error: is_rare_error || kind == RequestKind::BrokenPage,
            ..ClientRequest::plain(kind, at)
        }
    }

    fn path(&mut self, kind: RequestKind) -> String {
        let id: u32 = self.rng.random_range(1..100_000);
        let token: u128 = self.rng.random();
        match kind {
            RequestKind::Page => format!("/{}/{id}", self.popular(&PAGES)),
            RequestKind::Form => format!("/{}/{id}", self.popular(&FORMS)),
            RequestKind::Report => format!("/reports/{id}"),
            RequestKind::Search => format!("/search?q={}", self.word()),
            RequestKind::Poll => format!("/poll?after={id}"),
            RequestKind::Upload => format!("/uploads/{token:032x}"),
            RequestKind::Callback => format!("/callback?code={token:032x}"),
            RequestKind::OneTimeLink => format!("/confirm/{token:032x}"),
            RequestKind::UnknownPath => format!("/{}.php", self.word()),
            RequestKind::BrokenPage => BROKEN_PATH.to_owned(),
        }
    }

    fn duration(&mut self, kind: RequestKind) -> Duration {
        let per_mille: u32 = self.rng.random_range(0..1_000);
        match (kind, per_mille) {
            (RequestKind::Report, _) => self.millis(2_000..20_000),
            (RequestKind::Upload, _) => self.millis(3_000..20_000),
            (RequestKind::Callback, _) => self.millis(300..2_000),
            (RequestKind::Search, 0..30) => self.slow_search(),
            (RequestKind::Page | RequestKind::Form, 0) => self.millis(1_000..3_000),
            (RequestKind::Page | RequestKind::Form, 1..6) => Duration::from_millis(300),
            _ => Duration::ZERO,
        }
    }

    fn slow_search(&mut self) -> Duration {
        self.millis(1_000..8_000)
    }

    /// Requests that look like a fault and are none.
    fn burst(&mut self, start: Duration) -> Vec<ClientRequest> {
        match self.rng.random_range(0..6_u32) {
            0 => self.crowd(RequestKind::Report, start),
            1 => self.crowd(RequestKind::Upload, start),
            2 => {
                let searches = self.crowd(RequestKind::Search, start).into_iter();
                searches.map(|search| ClientRequest { duration: self.slow_search(), ..search }).collect()
            }
            3 => self.errors_of_one_user(RequestKind::BrokenPage, start, 10, Duration::from_millis(500)),
            4 => self.errors_of_one_user(RequestKind::Form, start, 15, Duration::from_millis(250)),
            _ => {
                let user = self.any_user();
                vec![ClientRequest { pause: self.millis(200..800), ..self.request(RequestKind::Page, start, user) }]
            }
        }
    }

    /// Several users send the same kind of request within a second.
    fn crowd(&mut self, kind: RequestKind, start: Duration) -> Vec<ClientRequest> {
        let count: u32 = self.rng.random_range(3..=6);
        let request = |_| {
            let at = start + self.millis(0..1_000);
            let user = self.any_user();
            self.request(kind, at, user)
        };
        (0..count).map(request).collect()
    }

    fn errors_of_one_user(
        &mut self,
        kind: RequestKind,
        start: Duration,
        most: u32,
        interval: Duration,
    ) -> Vec<ClientRequest> {
        let user = self.any_user();
        let count: u32 = self.rng.random_range(3..=most);
        (0..count).map(|i| ClientRequest { is_error: true, ..self.request(kind, start + interval * i, user) }).collect()
    }

    fn any_user(&mut self) -> u32 {
        self.rng.random_range(0..self.users)
    }

    /// The chance of a name falls roughly in proportion to its rank.
    fn popular(&mut self, names: &[&'static str]) -> &'static str {
        let rank = (names.len() as f64 + 1.0).powf(self.rng.random::<f64>()) as usize;
        names[rank.min(names.len()) - 1]
    }

    fn word(&mut self) -> String {
        (0..7).map(|_| char::from(self.rng.random_range(b'a'..=b'z'))).collect()
    }

    fn millis(&mut self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(range))
    }
}

#[cfg(test)]
mod tests {
    use super::super::episode::Event;
    use super::*;

    fn requests(write_percent: u32, events: &[Event]) -> Vec<ClientRequest> {
        let traffic = Traffic::Realistic { write_percent };
        let episode = Episode { rate: 50, traffic, events: events.to_vec(), ..Episode::draw(0) };
        schedule(episode).take_while(|request| request.at.as_secs() < 60).collect()
    }

    #[test]
    fn realistic_requests_are_in_order_and_have_a_handler_unless_they_must_fail() {
        let requests = requests(20, &[]);
        assert!(requests.is_sorted_by_key(|request| request.at));
        for request in &requests {
            let path = request.path.split('?').next().unwrap();
            let has_handler = !matches!(request.kind, RequestKind::UnknownPath | RequestKind::BrokenPage);
            assert_eq!(is_served(path), has_handler, "{request:?}");
            assert!(!is_served(&format!("/api{path}")), "a wrong rewrite must break {path}");
        }
    }

    #[test]
    fn writes_have_their_share() {
        for percent in [4, 25] {
            let requests = requests(percent, &[]);
            let writes = requests.iter().filter(|request| request.kind.is_write()).count();
            let share = writes as f64 * 100.0 / requests.len() as f64;
            assert!((share - f64::from(percent)).abs() < 3.0, "{share} for {percent}");
        }
    }

    #[test]
    fn surge_only_adds_to_the_healthy_requests() {
        let healthy = requests(20, &[]);
        let surging = requests(20, &[Event { kind: EventKind::Surge, start_s: 10, seconds: 2 }]);
        assert_eq!(surging.len(), healthy.len() + 200);
        assert_eq!(surging.last(), healthy.last());
    }

    #[test]
    fn request_that_fails_anywhere_or_is_still_open_has_not_failed() {
        let failed = ClientRequest::answered(RequestKind::Page, 0, Some(500));
        assert!(failed.has_failed());
        assert!(!ClientRequest { is_error: true, ..failed }.has_failed());
        assert!(!ClientRequest::answered(RequestKind::UnknownPath, 0, Some(404)).has_failed());
        assert!(!ClientRequest::plain(RequestKind::Poll, Duration::ZERO).has_failed());
    }
}
