//! Leader election among servers that share a store: heartbeats, timeouts, stepping down and takeover.
//!
//! Clocks are never compared. Each process measures silence from when it last saw the leader row change. Two
//! simultaneous leaders are harmless, because every write checks the term and the journal end, and every takeover
//! rewrites both.

use crate::observe::reports::Reports;
use crate::protocol::effect::{Claim, Denial, DenialKind, Effect, Identity};
use crate::protocol::input::{Led, Loaded, Now, StoreState, Stored};
use crate::state::schedule::Schedule;
use crate::storage::outbox::Outbox;
use tidegate_domain::{Millis, Mono};
use tidegate_store::record::Driver;

/// Interval between the leader's heartbeats.
const BEAT: Millis = Millis(500);
/// A follower may take over after this much silence: two heartbeats lost and the third late.
const SILENCE: Millis = Millis(1_500);
/// Extra election delay for a server that receives reports from too few probers.
const DEAF: Millis = Millis(250);
/// A leader silent for this long is reported as absent. Any server that could take over has done so by then.
const GONE: Millis = Millis(5_000);
/// Delay before the next heartbeat after an unanswered one: twice the election timeout. The write may still have
/// landed, so a leader that kept sending would look alive while it gets no responses. The pause lets another server
/// take over.
const OVERDUE: Millis = Millis(2 * SILENCE.0);
/// Retry delay for an unanswered takeover attempt. Reading all persisted state can be slow.
const READING: Millis = Millis(10_000);

/// A prober reports every second, and counts as silent after missing two reports.
const QUIET: Millis = Millis(2_000);

/// This server's role in the election.
#[derive(Debug, Default)]
enum Part {
    /// The only server of its store.
    #[default]
    Alone,
    /// Another server is the leader, or there is none yet.
    Follows {
        me: Identity,
        seen: Seen,
        /// Earliest time of the next takeover attempt.
        again: Mono,
        /// A takeover attempt went unanswered and may have succeeded.
        doubts: bool,
    },
    /// This server is the leader.
    Drives {
        me: Identity,
        next: Mono,
        asked: Option<Asked>,
        /// A new leader does not step down before this time, so that prober reports can reach it.
        listens: Mono,
        /// Its last heartbeat said that it receives reports from too few probers.
        yields: bool,
        /// Its last heartbeat went unanswered.
        unanswered: bool,
    },
}

/// A heartbeat in flight.
#[derive(Debug, Clone, Copy)]
struct Asked {
    number: u64,
    at: Mono,
}
impl Asked {
    /// Whether it still delays the next heartbeat.
    fn waits(asked: Option<Self>, now: Now) -> bool {
        asked.is_some_and(|a| now.mono.since(a.at) < OVERDUE)
    }
}

/// The leader row as last seen.
#[derive(Debug, Default)]
struct Seen {
    /// The revision that wrote it, or 0 if there is no row. `None` until it is first read.
    revision: Option<u64>,
    driver: Option<Driver>,
    /// When this process last saw it change.
    at: Mono,
}
impl Seen {
    /// Returns the leader as seen by the follower `me`. Rows outlive their servers, so a long-silent row is ignored. So
    /// is one that names `me`, left by an unanswered takeover or a previous incarnation.
    fn driver(&self, me: &Identity, now: Mono) -> Option<&Driver> {
        self.driver.as_ref().filter(|_| now.since(self.at) < GONE && !self.names(me))
    }
    fn names(&self, me: &Identity) -> bool {
        self.driver.as_ref().is_some_and(|driver| (&driver.name, &driver.api) == (&me.name, &me.api))
    }
    /// When the election timeout ends. After an unanswered takeover, a row that names `me` is known to be ours. After a
    /// restart it could belong to another server that was given the same name by mistake.
    fn silent_at(&self, me: &Identity, doubts: bool) -> Mono {
        if self.revision == Some(0) || (doubts && self.names(me)) { self.at } else { self.at + SILENCE }
    }
}

/// An election that this server has won.
#[derive(Debug)]
pub(crate) struct Takeover {
    /// This server's name.
    pub(crate) who: String,
    pub(crate) term: u64,
    pub(crate) loaded: Box<Loaded>,
}

/// This server's role and term.
#[derive(Debug, Default)]
pub(crate) struct Election {
    /// This server's role in leader election.
    part: Part,
    pub(crate) term: u64,
    /// The highest term seen from any server. Tracked here because the store may lose it.
    term_seen: u64,
    /// Set when another server has taken over the store. No further decisions are made.
    pub(crate) stopped: bool,
}

impl Election {
    /// Starts as a follower.
    pub(crate) fn among(me: Identity) -> Self {
        Self { part: Part::Follows { me, seen: Seen::default(), again: Mono(0), doubts: false }, ..Self::default() }
    }

    /// Whether this is the only server of its store.
    pub(crate) fn is_alone(&self) -> bool {
        matches!(self.part, Part::Alone)
    }

    /// Whether this server is the leader, or the only server.
    pub(crate) fn drives(&self) -> bool {
        !matches!(self.part, Part::Follows { .. })
    }

    /// The leader as of the last cycle.
    pub(crate) fn driver(&self, schedule: &Schedule) -> Option<Driver> {
        match &self.part {
            Part::Follows { me, seen, .. } => seen.driver(me, schedule.cycled).cloned(),
            Part::Drives { me, yields, .. } => Some(self.row(me, *yields, schedule)),
            Part::Alone => None,
        }
    }

    fn row(&self, Identity { name, api }: &Identity, yields: bool, schedule: &Schedule) -> Driver {
        Driver { term: self.term, beat: schedule.cycles, name: name.clone(), api: api.clone(), yields }
    }

    /// On a follower, returns a denial that redirects to the leader or explains why there is none.
    pub(crate) fn not_here(&self, store: &StoreState, now: Now) -> Option<Denial> {
        let Part::Follows { me, seen, .. } = &self.part else { return None };
        if let Some(Driver { name, api, .. }) = seen.driver(me, now.mono) {
            let (why, lift) = (format!("this server is a follower; {name} is the leader"), format!("ask {api}"));
            return Some(Denial { elsewhere: Some(api.clone()), ..Denial::new(DenialKind::Follows, why, lift) });
        }
        let (why, lift) = match store {
            StoreState::Well | StoreState::Full { .. } => {
                ("no server is the leader now".to_owned(), "one takes over within seconds: try again")
            }
            StoreState::Unavailable { words } => (
                format!("this server sees no leader, because its store does not answer: {words}"),
                "bring the store back (`tidegate explain runbook store-away`), or ask a server that reaches it",
            ),
            StoreState::Older { words } => {
                (format!("no server is the leader: {words}"), "`tidegate explain runbook restore` explains how to recover")
            }
        };
        Some(Denial::new(DenialKind::Follows, why, lift))
    }

    /// Whether at least half of the fleet's probers have reported recently.
    fn hears_probers(reports: &Reports, now: Now) -> bool {
        let lately = reports.newest.iter().flatten().filter(|r| r.arrived + QUIET >= now.mono);
        lately.count() * 2 >= reports.newest.len()
    }

    /// Sends a heartbeat or attempts a takeover if one is due. A leader cut off from its probers cannot see outages, so
    /// its heartbeats offer to step down and a server that receives their reports takes over. If there is none, it
    /// stays the leader.
    pub(crate) fn play_part(&mut self, reports: &Reports, schedule: &Schedule, out: &mut Outbox, now: Now) {
        let (number, hears) = (out.number(), Self::hears_probers(reports, now));
        match &mut self.part {
            Part::Alone => {}
            Part::Follows { me, seen, again, doubts } => {
                let Some(revision) = seen.revision else { return };
                let silent = seen.silent_at(me, *doubts) <= now.mono;
                let yields = hears && seen.driver.as_ref().is_some_and(|d| d.yields);
                if *again > now.mono || !(silent || yields) {
                    return;
                }
                let others = seen.at + SILENCE + DEAF;
                if !hears && revision > 0 && now.mono < others {
                    *again = others;
                    return;
                }
                *again = now.mono + READING;
                let seen = Claim { row: silent.then_some(revision), above: self.term_seen };
                out.push(Effect::Lead { seen, me: me.clone() });
            }
            Part::Drives { me, next, asked, listens, yields, unanswered } => {
                if Asked::waits(*asked, now) || *next > now.mono {
                    return;
                }
                *next = now.mono + BEAT;
                *asked = Some(Asked { number, at: now.mono });
                *yields = !hears && *listens <= now.mono;
                // Offer to step down after an unanswered heartbeat, since this one too could land unanswered and reset
                // the followers' timeouts.
                let (me, yields) = (me.clone(), std::mem::replace(unanswered, true) || *yields);
                let row = self.row(&me, yields, schedule);
                out.push(Effect::Beat { number, row });
            }
        }
    }

    /// When [`Self::play_part`] next has work if no input arrives.
    pub(crate) fn part_due(&self) -> Option<Mono> {
        let after = |asked: &Option<Asked>, due: Mono| asked.map_or(due, |a| (a.at + OVERDUE).max(due));
        match &self.part {
            Part::Alone => None,
            Part::Follows { seen: Seen { revision: None, .. }, .. } => None,
            Part::Follows { me, seen, again, doubts } => Some(seen.silent_at(me, *doubts).max(*again)),
            Part::Drives { next, asked, .. } => Some(after(asked, *next)),
        }
    }

    /// Handles a read or change of the leader row. The revision may go down, because a wiped or restored store restarts
    /// its count.
    pub(crate) fn heard_driver(&mut self, revision: u64, driver: Option<Driver>, now: Now) {
        self.observe_term(driver.as_ref().map_or(0, |driver| driver.term));
        if let Part::Follows { seen, .. } = &mut self.part
            && seen.revision != Some(revision)
        {
            *seen = Seen { revision: Some(revision), driver, at: now.mono };
        }
    }

    /// Handles the result of a takeover attempt.
    pub(crate) fn led(&mut self, answer: Led, generation: u64, now: Now) -> Option<Takeover> {
        let Part::Follows { me, seen, again, doubts } = &mut self.part else { return None };
        match answer {
            Led::Taken { term, loaded }
                if seen.driver.as_ref().is_some_and(|d| d.term > term)
                    || loaded.committed.as_ref().is_some_and(|c| c.generation < generation) =>
            {
                // This server stalled after taking the term, and another leader has since moved on.
                *again = now.mono + BEAT;
            }
            Led::Taken { term, loaded } => {
                let me = std::mem::take(me);
                let (who, listens) = (me.name.clone(), now.mono + QUIET);
                // Become the leader first, so that another server's canary is not served. It is rolled back below.
                self.part = Part::Drives { me, next: now.mono, asked: None, listens, yields: false, unanswered: false };
                return Some(Takeover { who, term, loaded });
            }
            // Another server's heartbeat or takeover came first, and its row will arrive.
            Led::Refused => *again = now.mono + BEAT,
            Led::Unavailable { .. } => (*again, *doubts) = (now.mono + BEAT, true),
        }
        None
    }

    /// Takes the store's answer to a heartbeat. Returns false if this server is not the leader, and the answer is stale.
    pub(crate) fn beaten(&mut self, number: u64, answer: &Stored) -> bool {
        let Part::Drives { asked, next, unanswered, .. } = &mut self.part else { return false };
        *unanswered &= matches!(answer, Stored::Unavailable { .. });
        if let Some(beat) = asked.take_if(|a| a.number == number)
            && matches!(answer, Stored::Unavailable { .. })
        {
            *next = (beat.at + OVERDUE).max(*next);
        }
        true
    }

    /// Becomes a follower. Returns false if this server was not the leader.
    pub(crate) fn step_down(&mut self, now: Now) -> bool {
        let Part::Drives { me, .. } = &mut self.part else { return false };
        let me = std::mem::take(me);
        let seen = Seen { revision: None, driver: None, at: now.mono };
        self.part = Part::Follows { me, seen, again: now.mono, doubts: false };
        true
    }

    /// Records a term that some server has held.
    pub(crate) fn observe_term(&mut self, term: u64) {
        self.term_seen = self.term_seen.max(term);
    }
}
