//! Which server drives, of several on one store: the one whose beat is seen.
//!
//! Owns the beat, how long a silence is long enough, when a driver yields, and the change of hands. Refuses to compare clocks: a
//! silence is measured by this process alone, from the moment when it saw the driver's row change last. That two drive at once does no
//! harm: every write compares the term and the end of the journal, and each change of hands writes both anew.

use crate::observe::reports::Reports;
use crate::protocol::effect::{Claim, Denial, DenialKind, Effect, Identity};
use crate::protocol::input::{Led, Loaded, Now, StoreState, Stored};
use crate::state::schedule::Schedule;
use crate::storage::outbox::Outbox;
use tidegate_domain::{Millis, Mono};
use tidegate_store::record::Driver;

/// The driver writes its row so often.
const BEAT: Millis = Millis(500);
/// Who has not seen it change for so long may take over: two beats were lost, and the third is late.
const SILENCE: Millis = Millis(1_500);
/// Who hears too few probers leaves it to others for so much longer.
const DEAF: Millis = Millis(250);
/// And after so long it is gone for whoever asks: where another one could take over, it has done so by then.
const GONE: Millis = Millis(5_000);
/// A beat that got no answer is followed by the next after so long: twice the silence. It may have been kept all the same, and whoever
/// beat on would look alive for as long as it hears nothing. So the others have the time to take over.
const OVERDUE: Millis = Millis(2 * SILENCE.0);
/// A wish to take over that got no answer is sent again after so long: reading all that stands may take its time.
const READING: Millis = Millis(10_000);

/// A prober says something each second: who has missed two of these is not heard.
const QUIET: Millis = Millis(2_000);

/// The part of this server.
#[derive(Debug, Default)]
enum Part {
    /// The only server of its store.
    #[default]
    Alone,
    /// Another one drives, or nobody does yet.
    Follows {
        me: Identity,
        seen: Seen,
        /// It does not ask to take over before.
        again: Mono,
        /// A wish to take over got no answer: it may have been granted.
        doubts: bool,
    },
    /// This one drives.
    Drives {
        me: Identity,
        next: Mono,
        asked: Option<Asked>,
        /// One that has just taken over is given time to hear the probers: until then it does not yield.
        listens: Mono,
        /// Its last beat said that it hears too few of them.
        yields: bool,
        /// Its last beat got no answer.
        unanswered: bool,
    },
}

/// A question to the store under way.
#[derive(Debug, Clone, Copy)]
struct Asked {
    number: u64,
    at: Mono,
}
impl Asked {
    /// Whether it still keeps the next one back.
    fn waits(asked: Option<Self>, now: Now) -> bool {
        asked.is_some_and(|a| now.mono.since(a.at) < OVERDUE)
    }
}

/// The driver's row as it was seen last.
#[derive(Debug, Default)]
struct Seen {
    /// The store's revision that wrote it; 0: there is none. None: it was not looked at yet.
    revision: Option<u64>,
    driver: Option<Driver>,
    /// When it changed last, as far as this process knows.
    at: Mono,
}
impl Seen {
    /// Who drives while `me` follows. A row outlives its server: one that has long been silent is nobody. So is one that names `me`: it
    /// came of a wish without an answer, or of an earlier life.
    fn driver(&self, me: &Identity, now: Mono) -> Option<&Driver> {
        self.driver.as_ref().filter(|_| now.since(self.at) < GONE && !self.names(me))
    }
    fn names(&self, me: &Identity) -> bool {
        self.driver.as_ref().is_some_and(|driver| (&driver.name, &driver.api) == (&me.name, &me.api))
    }
    /// From when on nobody is waited for. One whose wish was granted without a word knows that the row is its own; after an earlier life
    /// it might be that of another server, which was given the same name by mistake.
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
    /// Whether this server drives.
    part: Part,
    pub(crate) term: u64,
    /// The highest term that this server has seen, whoever had it: the store may forget it.
    term_seen: u64,
    /// Another server has the store: nothing is decided any more.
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

    /// Where to go instead, for a person who asks one that follows; where nobody drives, why.
    pub(crate) fn not_here(&self, store: &StoreState, now: Now) -> Option<Denial> {
        let Part::Follows { me, seen, .. } = &self.part else { return None };
        if let Some(Driver { name, api, .. }) = seen.driver(me, now.mono) {
            let (why, lift) = (format!("this server follows; {name} drives"), format!("ask {api}"));
            return Some(Denial { elsewhere: Some(api.clone()), ..Denial::new(DenialKind::Follows, why, lift) });
        }
        let (why, lift) = match store {
            StoreState::Well | StoreState::Full { .. } => {
                ("no server drives now".to_owned(), "one takes over within seconds: try again")
            }
            StoreState::Unavailable { words } => (
                format!("this server sees nobody drive, for its store does not answer: {words}"),
                "bring the store back (`tidegate explain runbook store-away`), or ask a server that reaches it",
            ),
            StoreState::Older { words } => {
                (format!("no server drives: {words}"), "`tidegate explain runbook restore` says how it goes on")
            }
        };
        Some(Denial::new(DenialKind::Follows, why, lift))
    }

    /// Whether half of the fleet's probers have said anything lately.
    fn hears_probers(reports: &Reports, now: Now) -> bool {
        let lately = reports.newest.iter().flatten().filter(|r| r.arrived + QUIET >= now.mono);
        lately.count() * 2 >= reports.newest.len()
    }

    /// What the part asks for now: a beat, or to take over. A driver that no longer hears its probers sees no outage: its beats say so,
    /// and one that does hear them takes over. Where nobody does, it goes on.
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
                // This one too may be kept without an answer, and would have whoever waits for a silence begin anew.
                let (me, yields) = (me.clone(), std::mem::replace(unanswered, true) || *yields);
                let row = self.row(&me, yields, schedule);
                out.push(Effect::Beat { number, row });
            }
        }
    }

    /// When [`Self::play_part`] has something to do though nothing happens.
    pub(crate) fn part_due(&self) -> Option<Mono> {
        let after = |asked: &Option<Asked>, due: Mono| asked.map_or(due, |a| (a.at + OVERDUE).max(due));
        match &self.part {
            Part::Alone => None,
            Part::Follows { seen: Seen { revision: None, .. }, .. } => None,
            Part::Follows { me, seen, again, doubts } => Some(seen.silent_at(me, *doubts).max(*again)),
            Part::Drives { next, asked, .. } => Some(after(asked, *next)),
        }
    }

    /// The driver's row was read or has changed. Its revision may be a lower one: a store that was emptied or restored counts anew.
    pub(crate) fn heard_driver(&mut self, revision: u64, driver: Option<Driver>, now: Now) {
        self.observe_term(driver.as_ref().map_or(0, |driver| driver.term));
        if let Part::Follows { seen, .. } = &mut self.part
            && seen.revision != Some(revision)
        {
            *seen = Seen { revision: Some(revision), driver, at: now.mono };
        }
    }

    /// The answer to a wish to take over.
    pub(crate) fn led(&mut self, answer: Led, generation: u64, now: Now) -> Option<Takeover> {
        let Part::Follows { me, seen, again, doubts } = &mut self.part else { return None };
        match answer {
            Led::Taken { term, loaded }
                if seen.driver.as_ref().is_some_and(|d| d.term > term)
                    || loaded.committed.as_ref().is_some_and(|c| c.generation < generation) =>
            {
                // It stood still between the taking and now: another drives by now, and has told more.
                *again = now.mono + BEAT;
            }
            Led::Taken { term, loaded } => {
                let me = std::mem::take(me);
                let (who, listens) = (me.name.clone(), now.mono + QUIET);
                // Whoever drives serves no trial that another one led: it is taken back below.
                self.part = Part::Drives { me, next: now.mono, asked: None, listens, yields: false, unanswered: false };
                return Some(Takeover { who, term, loaded });
            }
            // Somebody else's beat, or a change of hands, came first: the row will be seen.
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
