//! Which server drives, of several on one store: the one whose beat is seen.
//!
//! Owns the beat, how long a silence is long enough, when a driver yields, and the change of hands. Refuses to compare clocks: a
//! silence is measured by this process alone, from the moment when it saw the driver's row change last. That two drive at once does no
//! harm: every write compares the term and the end of the journal, and each change of hands writes both anew.

use crate::controller::Controller;
use crate::protocol::effect::{Claim, Denial, DenialKind, Effect, Identity};
use crate::protocol::input::{Led, Loaded, Now, StoreState, Stored};
use crate::reconcile::committer::Pending;
use tidegate_domain::{Millis, Mono};
use tidegate_store::record::{Driver, EventKind};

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
pub(crate) enum Part {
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
pub(crate) struct Asked {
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
pub(crate) struct Seen {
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

impl Controller {
    /// One of several servers on one store: it follows until it is its turn to drive.
    #[must_use]
    pub fn among(me: Identity) -> Self {
        let mut follower = Self::default();
        follower.part = Part::Follows { me, seen: Seen::default(), again: Mono(0), doubts: false };
        follower.out.journal.abandon();
        follower
    }

    /// Whether this server decides. One that follows serves, senses, and refuses what people ask.
    #[must_use]
    pub fn drives(&self) -> bool {
        !matches!(self.part, Part::Follows { .. })
    }

    /// Who drives, as far as this server knew at its last cycle; none: nobody, or the only server of its store.
    #[must_use]
    pub fn driver(&self) -> Option<Driver> {
        match &self.part {
            Part::Follows { me, seen, .. } => seen.driver(me, self.schedule.cycled).cloned(),
            Part::Drives { me, yields, .. } => Some(self.row(me, *yields)),
            Part::Alone => None,
        }
    }

    fn row(&self, Identity { name, api }: &Identity, yields: bool) -> Driver {
        Driver { term: self.term, beat: self.schedule.cycles, name: name.clone(), api: api.clone(), yields }
    }

    /// Where to go instead, for a person who asks one that follows; where nobody drives, why.
    pub(crate) fn not_here(&self, now: Now) -> Option<Denial> {
        let Part::Follows { me, seen, .. } = &self.part else { return None };
        if let Some(Driver { name, api, .. }) = seen.driver(me, now.mono) {
            let (why, lift) = (format!("this server follows; {name} drives"), format!("ask {api}"));
            return Some(Denial { elsewhere: Some(api.clone()), ..Denial::new(DenialKind::Follows, why, lift) });
        }
        let (why, lift) = match &self.store {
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
    fn hears_probers(&self, now: Now) -> bool {
        let lately = self.observed.reports.newest.iter().flatten().filter(|r| r.arrived + QUIET >= now.mono);
        lately.count() * 2 >= self.observed.reports.newest.len()
    }

    /// What the part asks for now: a beat, or to take over. A driver that no longer hears its probers sees no outage: its beats say so,
    /// and one that does hear them takes over. Where nobody does, it goes on.
    pub(crate) fn play_part(&mut self, now: Now) {
        let (number, hears) = (self.out.number(), self.hears_probers(now));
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
                self.out.push(Effect::Lead { seen, me: me.clone() });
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
                let row = self.row(&me, yields);
                self.out.push(Effect::Beat { number, row });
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
        self.term_seen = self.term_seen.max(driver.as_ref().map_or(0, |driver| driver.term));
        if let Part::Follows { seen, .. } = &mut self.part
            && seen.revision != Some(revision)
        {
            *seen = Seen { revision: Some(revision), driver, at: now.mono };
        }
    }

    /// How the store looks to one that follows; whoever drives knows it by its writes and beats.
    pub(crate) fn looked(&mut self, store: StoreState) {
        if !self.drives() {
            self.store = store;
        }
    }

    /// Another server wrote. Whoever drives knows its own writes, and is told by the store where somebody else's came first.
    pub(crate) fn followed(&mut self, loaded: Loaded, now: Now) {
        let older = loaded.committed.as_ref().is_some_and(|c| c.generation < self.decisions.generation);
        if self.current.live.is_none() || self.drives() || older {
            return;
        }
        self.stand(loaded, now);
        self.schedule.mark();
    }

    /// The answer to a wish to take over.
    pub(crate) fn led(&mut self, answer: Led, now: Now) {
        let Part::Follows { me, seen, again, doubts } = &mut self.part else { return };
        match answer {
            Led::Taken { term, loaded }
                if seen.driver.as_ref().is_some_and(|d| d.term > term)
                    || loaded.committed.as_ref().is_some_and(|c| c.generation < self.decisions.generation) =>
            {
                // It stood still between the taking and now: another drives by now, and has told more.
                *again = now.mono + BEAT;
            }
            Led::Taken { term, loaded } => {
                let (me, bare) = (std::mem::take(me), loaded.committed.is_none());
                let (who, listens) = (me.name.clone(), now.mono + QUIET);
                // Whoever drives serves no trial that another one led: it is taken back below.
                self.part = Part::Drives { me, next: now.mono, asked: None, listens, yields: false, unanswered: false };
                let gone = self.stand(*loaded, now);
                if bare {
                    // An empty store knows nothing of what edges were told: the next cycle writes all of it, and what people asked for.
                    self.decisions.published = None;
                }
                self.take_term(&who, term, &gone, now);
                self.senses.anew = true;
                // What moved last settles anew: nobody saw it meanwhile. A safety move is not held back.
                let all = vec![Some(now.mono); self.current.state.moved.len()];
                let state = std::sync::Arc::make_mut(&mut self.current.state);
                (state.moved, state.forced) = (all.clone(), all);
                self.schedule.mark();
            }
            // Somebody else's beat, or a change of hands, came first: the row will be seen.
            Led::Refused => *again = now.mono + BEAT,
            Led::Unavailable { .. } => (*again, *doubts) = (now.mono + BEAT, true),
        }
    }

    /// The answer to a beat. A driver that has nothing to write learns from it how its store does.
    pub(crate) fn beaten(&mut self, number: u64, answer: &Stored, now: Now) {
        let Part::Drives { asked, next, unanswered, .. } = &mut self.part else { return };
        *unanswered &= matches!(answer, Stored::Unavailable { .. });
        if let Some(beat) = asked.take_if(|a| a.number == number)
            && matches!(answer, Stored::Unavailable { .. })
        {
            *next = (beat.at + OVERDUE).max(*next);
        }
        match answer {
            Stored::Lost => self.step_down(None, now),
            // A write under way, or in doubt, says more.
            _ if self.pending.is_some() => {}
            Stored::Unavailable { words } => self.store = StoreState::Unavailable { words: words.clone() },
            // Beats may come from the reserve of a full store: only a write tells that it has room again.
            Stored::Done { .. } if matches!(self.store, StoreState::Unavailable { .. }) => {
                self.store = StoreState::Well;
            }
            Stored::Done { .. } | Stored::Full { .. } => {}
        }
    }

    /// The journal is this server's from now on.
    pub(crate) fn take_term(&mut self, who: &str, term: u64, gone: &[u64], now: Now) {
        (self.term, self.term_seen) = (term, self.term_seen.max(term));
        self.out.journal.elsewhere = false;
        self.out.note(now, who, "", EventKind::TermTaken { term });
        self.rollouts.take_back_orphan(&mut self.out, now);
        for id in gone {
            let alarm = format!("drain #{id} has ended: the fleet no longer has its place");
            self.out.note(now, "server", "", EventKind::AlarmRaised { alarm });
        }
    }

    /// Another server drives: this one follows from now on, and reads anew what stands.
    pub(crate) fn step_down(&mut self, pending: Option<Pending>, now: Now) {
        let Part::Drives { me, .. } = &mut self.part else { return };
        let me = std::mem::take(me);
        let seen = Seen { revision: None, driver: None, at: now.mono };
        self.part = Part::Follows { me, seen, again: now.mono, doubts: false };
        // What was wrong with its writes is the driver's matter now.
        self.store = StoreState::Well;
        let pending = pending.or_else(|| self.pending.take());
        // Whoever drives now takes it back, and puts that on record.
        self.rollouts.end_trial(&mut self.out, now);
        self.rollouts.forget();
        self.out.journal.abandon();
        let askers = pending.and_then(|p| p.asked).map(|(asker, _)| asker).into_iter();
        let waiting = std::mem::take(&mut self.asks).into_iter().map(|w| w.asker);
        for asker in askers.chain(waiting) {
            let why = "another server has taken over before this was recorded";
            asker.deny(Denial::new(DenialKind::Follows, why, "nothing was changed; ask again"), &mut self.out);
        }
        self.out.push(Effect::Follow);
        self.schedule.mark();
    }
}
