//! The state that a failover coordinator keeps between steps: its stage timer, the agents' responses, and signs of
//! life.
//!
//! Decisions are made by [`crate::core::step`]. A coordinator that takes over starts with empty state, so that it
//! measures every wait itself.

use crate::core::{
    Answer, Facts, Limits, MemberFacts, Proxies, Question, Runs, Signs, Standing, Step, Times, Watch, verdict,
};
use std::collections::BTreeMap;
use tidegate_domain::{Health, Incarnation, Jurisdiction, MemberId, MilliRps, Millis, Mono, Record, Sample, Wall};

/// After not reading the record for this long, the coordinator has missed any renewals too, and restarts its wait for
/// one.
const BLIND: Millis = Millis(1000);

/// The facts about a member that do not come from its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    pub id: MemberId,
    /// Its jurisdiction.
    pub place: Jurisdiction,
    /// Whether this data is permitted there.
    pub permitted: bool,
    /// The probers' verdict on its region.
    pub health: Health,
    /// The load that it can serve.
    pub capacity: Option<MilliRps>,
}

/// The coordinator's external inputs, from the configuration, verdicts, proxies and operators.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Known {
    /// The configured members, most preferred first.
    pub members: Vec<Seen>,
    /// The load that the primary was serving.
    pub load: Option<MilliRps>,
    pub proxies: Proxies,
    /// An operator has paused safety moves.
    pub paused: bool,
}

/// An agent's latest response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Heard {
    answer: Answer,
    alive: Option<Wall>,
    /// Since when it has reported a stop under this stamp.
    stopped: Option<Mono>,
    /// When it last reported a running PostgreSQL.
    ran: Option<Mono>,
}

/// The primary's latest sample in the record, and when it was first read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Renewal {
    of: Option<MemberId>,
    said: Option<Sample>,
    read: Mono,
    /// Its agent was not responding at that time.
    out_of_reach: bool,
}

/// The failover coordinator of one database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Driver {
    times: Times,
    limits: Limits,
    /// Silence is measured from this time.
    begun: Mono,
    watch: Option<Watch>,
    heard: BTreeMap<MemberId, Heard>,
    /// Status requests left unanswered since each member's last response.
    unanswered: BTreeMap<MemberId, u32>,
    renewal: Option<Renewal>,
    /// When the record was last read. `awake` is when the current unbroken series of reads began.
    read: Mono,
    awake: Mono,
}

impl Driver {
    /// Creates a coordinator with empty state.
    #[must_use]
    pub fn new(times: Times, limits: Limits, now: Mono) -> Self {
        let (heard, unanswered) = (BTreeMap::new(), BTreeMap::new());
        Self { times, limits, begun: now, watch: None, heard, unanswered, renewal: None, read: now, awake: now }
    }

    /// Notes a record that was just read from or written to the store.
    pub fn read(&mut self, record: &Record, store: Incarnation, now: Mono) {
        let begin = || Watch::begin(record, store, now);
        self.watch = Some(self.watch.map_or_else(begin, |watch| watch.go_on(record, store, now)));
        if now.since(self.read) >= BLIND {
            self.awake = now;
        }
        self.read = now;
        let (of, said) = (record.primary, record.sample);
        if self.renewal.is_some_and(|last| last.of != of) && of.is_some() {
            // These times are by the previous primary's clock, and a dead agent would never retract its own.
            self.heard.values_mut().for_each(|heard| heard.alive = None);
        }
        if self.renewal.is_none_or(|last| (last.of, last.said) != (of, said)) {
            let out_of_reach = of.is_some_and(|primary| self.unanswered.contains_key(&primary));
            self.renewal = Some(Renewal { of, said, read: now, out_of_reach });
        }
    }

    /// Records an agent's response. Responses may arrive out of order; the one to the latest request counts.
    pub fn heard(&mut self, member: MemberId, answer: Answer, alive: Option<Wall>) {
        let newer = self.heard.get(&member).is_none_or(|heard| heard.answer.asked <= answer.asked);
        if newer {
            let before = self.heard.get(&member).filter(|heard| heard.answer.seen == answer.seen);
            let stopped =
                answer.tells_of_a_stop().then(|| before.and_then(|heard| heard.stopped).unwrap_or(answer.heard));
            let ran = (answer.runs != Runs::Nothing).then_some(answer.heard).or(self.ran(member));
            self.heard.insert(member, Heard { answer, alive, stopped, ran });
            self.unanswered.remove(&member);
        }
    }

    /// Records that an agent did not answer a status request.
    pub fn unheard(&mut self, member: MemberId) {
        let unanswered = self.unanswered.entry(member).or_default();
        *unanswered = unanswered.saturating_add(1);
    }

    /// The latest response of this member's agent.
    #[must_use]
    pub fn answer(&self, member: MemberId) -> Option<Answer> {
        self.heard.get(&member).map(|heard| heard.answer)
    }

    /// The latest time at which any agent saw the primary alive, by the primary's own clock.
    #[must_use]
    pub fn alive(&self) -> Option<Wall> {
        self.heard.values().filter_map(|heard| heard.alive).max()
    }

    /// The verdict on a member, given the health of its region.
    #[must_use]
    pub fn health(&self, record: &Record, member: MemberId, place: Health, now: Mono) -> Health {
        let serves = Standing::of(record, record.stamp.incarnation).is_some_and(|s| s.primary == Some(member));
        let renewed = self.renewal.filter(|renewal| serves && renewal.of == Some(member)).map(|renewal| renewal.read);
        let heard = self.answer(member).map(|answer| answer.heard);
        let silent = now.since(self.awake.max(heard.max(renewed).unwrap_or_default()));
        let unanswered = self.unanswered.get(&member).copied().unwrap_or_default();
        let without = self.answer(member).filter(|answer| !answer.leased);
        let unleased = without.map_or(Millis(0), |a| a.asked.since(self.awake.max(renewed.unwrap_or_default())));
        // The old primary has every write. While its agent responds, an unhealthy region only ranks it behind
        // candidates that lose no writes. The same applies if it was declared lost and standbys have every write, since
        // whatever made its commits hang may recur.
        let lost = record.heir.is_none() && record.sync.quorum > 0;
        let place =
            if record.primary == Some(member) && (lost || place != Health::Healthy) { Health::Degraded } else { place };
        let out_of_reach = self.renewal.is_some_and(|renewal| renewal.out_of_reach);
        verdict(place, Signs { serves, unanswered, silent, out_of_reach, unleased })
    }

    /// Computes the next step.
    #[must_use]
    pub fn step(&self, record: &Record, store: Incarnation, known: &Known, now: Mono) -> Step {
        self.ask(record, store, known, now, |question| question.step())
    }

    /// Builds the planner's query from everything known, and passes it to `ask`. Used for operator requests and
    /// outlooks.
    pub fn ask<T>(
        &self,
        record: &Record,
        store: Incarnation,
        known: &Known,
        now: Mono,
        ask: impl FnOnce(Question) -> T,
    ) -> T {
        let members: Vec<MemberFacts> = known.members.iter().map(|seen| self.facts(record, *seen, now)).collect();
        let alive = self.alive();
        let Known { members: _, load, proxies, paused } = known;
        // Without configured proxies, there is nothing to wait for.
        let proxies = if proxies.all == 0 { Proxies { stamp: record.stamp, ..*proxies } } else { *proxies };
        // Break-glass and destroyed members come with an operator request, and apply only to that request.
        let facts = Facts { store, members: &members, load: *load, alive, proxies, glass: None, paused: *paused };
        let watch = self.watch.unwrap_or_else(|| Watch::begin(record, store, now));
        ask(Question::new(record, watch, &facts, &self.times, &self.limits, now))
    }

    fn ran(&self, member: MemberId) -> Option<Mono> {
        self.heard.get(&member)?.ran
    }

    fn facts(&self, record: &Record, seen: Seen, now: Mono) -> MemberFacts {
        let Seen { id, place, permitted, health, capacity } = seen;
        let (answer, health) = (self.answer(id), self.health(record, id, health, now));
        let silent: Millis = now.since(self.ran(id).unwrap_or(self.begun));
        let stopped = self.heard.get(&id).and_then(|heard| heard.stopped);
        MemberFacts { id, place, permitted, health, capacity, silent, destroyed: false, answer, stopped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{Epoch, FencedBy, Members, Phase, Position, Roster, Sample, Stamp, SyncMode};

    const B: MemberId = MemberId(1);
    const STORE: Incarnation = Incarnation(1);

    fn fencing() -> Record {
        let members: Members = [MemberId(0), B].into_iter().collect();
        Record {
            stamp: Stamp { incarnation: STORE, epoch: Epoch(2) },
            phase: Phase::Fencing,
            primary: Some(MemberId(0)),
            tried: Members::NONE,
            roster: Roster { members, acknowledged: members, leaving: Members::NONE },
            sample: Some(Sample { position: Position::default(), system: 7, taken: Wall(0) }),
            sync: SyncMode { quorum: 1, of: Members::only(B) },
            fenced_by: FencedBy::Lease,
            glass: None,
            heir: None,
            choice: None,
            peak_rate: 0,
        }
    }
    fn answer(asked: Mono) -> Answer {
        let seen = Stamp { incarnation: STORE, epoch: Epoch(2) };
        Answer { asked, heard: asked + Millis(1), seen, promised: false, leased: false, runs: Runs::Nothing }
    }

    #[test]
    fn a_lost_primary_that_is_back_comes_last_unless_it_alone_holds_every_write() {
        let driver = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        let old = |record: Record| driver.health(&record, MemberId(0), Health::Healthy, Mono(0));
        assert_eq!(old(fencing()), Health::Degraded);
        assert_eq!(old(Record { sync: SyncMode::default(), ..fencing() }), Health::Healthy);
        assert_eq!(old(Record { heir: Some(B), ..fencing() }), Health::Healthy, "it was not lost");
    }

    #[test]
    fn signs_of_life_end_with_their_primary() {
        let mut driver = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        driver.heard(B, answer(Mono(0)), Some(Wall(300_000)));
        for (primary, alive) in [(MemberId(0), Some(Wall(300_000))), (MemberId(0), Some(Wall(300_000))), (B, None)] {
            driver.read(&Record { primary: Some(primary), ..fencing() }, STORE, Mono(0));
            assert_eq!(driver.alive(), alive);
        }
    }

    #[test]
    fn whoever_takes_over_waits_anew() {
        let (record, known, wait) = (fencing(), Known::default(), Times::DEFAULT.wait());
        let mut driver = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        driver.read(&record, STORE, Mono(0));
        driver.read(&record, STORE, Mono(0) + Millis(3000));
        assert_eq!(driver.step(&record, STORE, &known, Mono(0) + Millis(3000)).wake, Some(Mono(0) + wait));
        let mut other = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        other.read(&record, STORE, Mono(0) + Millis(3000));
        assert_eq!(
            other.step(&record, STORE, &known, Mono(0) + Millis(3001)).wake,
            Some(Mono(0) + Millis(3000) + wait)
        );
    }

    #[test]
    fn the_answer_that_was_asked_for_last_counts() {
        let seen = Seen {
            id: B,
            place: Jurisdiction::new("DE").expect("a country"),
            permitted: true,
            health: Health::Healthy,
            capacity: None,
        };
        let mut driver = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        let now = Mono(0) + Millis(20_000);
        assert_eq!(driver.facts(&fencing(), seen, now).silent, Millis(20_000), "silent since the coordinator started");
        driver.heard(B, answer(now), None);
        driver.heard(B, answer(Mono(5)), None);
        assert_eq!(driver.facts(&fencing(), seen, now).answer, Some(answer(now)));
        driver.heard(B, answer(now + Millis(50)), None);
        assert_eq!(
            driver.facts(&fencing(), seen, now).stopped,
            Some(answer(now).heard),
            "a stop counts from its first report"
        );
        assert_eq!(driver.facts(&fencing(), seen, now).silent, Millis(20_000), "an agent without a running PostgreSQL counts as silent");
        driver.heard(B, Answer { runs: Runs::Primary, ..answer(now + Millis(60)) }, None);
        assert_eq!(driver.facts(&fencing(), seen, now + Millis(70)).silent, Millis(9));
    }

    #[test]
    fn a_primary_is_lost_when_it_neither_answers_nor_renews_while_the_store_is_there() {
        let mut record = Record { phase: Phase::Steady, ..fencing() };
        let primary = MemberId(0);
        let mut driver = Driver::new(Times::DEFAULT, Limits::DEFAULT, Mono(0));
        let mut at = |driver: &mut Driver, ms: u64, renews: bool| {
            if renews {
                let taken = Wall(i64::try_from(ms).expect("small"));
                record.sample = Some(Sample { position: Position::default(), system: 7, taken });
            }
            driver.unheard(primary);
            driver.read(&record, STORE, Mono(0) + Millis(ms));
            driver.health(&record, primary, Health::Unknown, Mono(0) + Millis(ms))
        };
        for ms in (0..6000).step_by(500) {
            assert_eq!(at(&mut driver, ms, true), Health::Healthy, "its agent is unreachable, but it renews its lease");
        }
        assert_eq!(at(&mut driver, 6400, false), Health::Healthy);
        assert_eq!(at(&mut driver, 6500, false), Health::Down);
        // The store was unreachable, so no renewal was possible.
        assert_eq!(at(&mut driver, 19_000, false), Health::Healthy);
        driver.heard(primary, answer(Mono(0) + Millis(19_100)), None);
        assert_eq!(driver.health(&record, primary, Health::Down, Mono(0) + Millis(60_000)), Health::Healthy);
        assert_eq!(
            driver.health(&fencing(), primary, Health::Down, Mono(0) + Millis(60_000)),
            Health::Degraded,
            "it can still hand over"
        );
    }
}
