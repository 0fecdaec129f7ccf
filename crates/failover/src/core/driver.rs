//! What the driver of a failover remembers between two steps: since when it has watched, what agents answered, and which signs of life
//! there were.
//!
//! Decides nothing: [`crate::core::step`] does. Whoever takes over begins with an empty one, so that its waits are its own.

use crate::core::{
    Answer, Facts, Limits, MemberFacts, Proxies, Question, Runs, Signs, Standing, Step, Times, Watch, verdict,
};
use std::collections::BTreeMap;
use tidegate_domain::{Health, Incarnation, Jurisdiction, MemberId, MilliRps, Millis, Mono, Record, Sample, Wall};

/// Whoever has not read the record for so long has seen no renewals either, and begins to wait for one anew.
const BLIND: Millis = Millis(1000);

/// What is known of a member without asking its agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seen {
    /// Who.
    pub id: MemberId,
    /// Where it stands.
    pub place: Jurisdiction,
    /// Whether this data may be there.
    pub permitted: bool,
    /// The electorate's verdict on its place.
    pub health: Health,
    /// What it can carry.
    pub capacity: Option<MilliRps>,
}

/// What a driver is told from outside: by the configuration, the verdicts, the proxies and people.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Known {
    /// The members that the configuration names, the most preferred first.
    pub members: Vec<Seen>,
    /// What the primary carried.
    pub load: Option<MilliRps>,
    /// What proxies confirmed.
    pub proxies: Proxies,
    /// People have switched safety moves off.
    pub paused: bool,
}

/// What an agent said, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Heard {
    answer: Answer,
    alive: Option<Wall>,
    /// Since when it has told of a stop under this stamp.
    stopped: Option<Mono>,
    /// When it last told of a PostgreSQL that runs.
    ran: Option<Mono>,
}

/// The newest word of a primary in its record, and when it was read first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Renewal {
    of: Option<MemberId>,
    said: Option<Sample>,
    read: Mono,
    /// Its agent did not answer then.
    out_of_reach: bool,
}

/// One database's driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Driver {
    times: Times,
    limits: Limits,
    /// From here on silence counts.
    begun: Mono,
    watch: Option<Watch>,
    heard: BTreeMap<MemberId, Heard>,
    /// Questions that were left unanswered since the last answer.
    unanswered: BTreeMap<MemberId, u32>,
    renewal: Option<Renewal>,
    /// When the record was read last, and since when without a break.
    read: Mono,
    awake: Mono,
}

impl Driver {
    /// A driver that begins now and knows nothing.
    #[must_use]
    pub fn new(times: Times, limits: Limits, now: Mono) -> Self {
        let (heard, unanswered) = (BTreeMap::new(), BTreeMap::new());
        Self { times, limits, begun: now, watch: None, heard, unanswered, renewal: None, read: now, awake: now }
    }

    /// The store has just given this record, or taken it.
    pub fn read(&mut self, record: &Record, store: Incarnation, now: Mono) {
        let begin = || Watch::begin(record, store, now);
        self.watch = Some(self.watch.map_or_else(begin, |watch| watch.go_on(record, store, now)));
        if now.since(self.read) >= BLIND {
            self.awake = now;
        }
        self.read = now;
        let (of, said) = (record.primary, record.sample);
        if self.renewal.is_some_and(|last| last.of != of) && of.is_some() {
            // They are by the clock of the primary before, and a dead agent would never take its own back.
            self.heard.values_mut().for_each(|heard| heard.alive = None);
        }
        if self.renewal.is_none_or(|last| (last.of, last.said) != (of, said)) {
            let out_of_reach = of.is_some_and(|primary| self.unanswered.contains_key(&primary));
            self.renewal = Some(Renewal { of, said, read: now, out_of_reach });
        }
    }

    /// An agent has answered. Answers may overtake each other: the one that was asked for last counts.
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

    /// An agent has left a question unanswered.
    pub fn unheard(&mut self, member: MemberId) {
        let unanswered = self.unanswered.entry(member).or_default();
        *unanswered = unanswered.saturating_add(1);
    }

    /// What this member's agent answered last.
    #[must_use]
    pub fn answer(&self, member: MemberId) -> Option<Answer> {
        self.heard.get(&member).map(|heard| heard.answer)
    }

    /// The newest sign of life of the primary that any agent has, by the primary's own clock.
    #[must_use]
    pub fn alive(&self) -> Option<Wall> {
        self.heard.values().filter_map(|heard| heard.alive).max()
    }

    /// The verdict on a member whose place is so.
    #[must_use]
    pub fn health(&self, record: &Record, member: MemberId, place: Health, now: Mono) -> Health {
        let serves = Standing::of(record, record.stamp.incarnation).is_some_and(|s| s.primary == Some(member));
        let renewed = self.renewal.filter(|renewal| serves && renewal.of == Some(member)).map(|renewal| renewal.read);
        let heard = self.answer(member).map(|answer| answer.heard);
        let silent = now.since(self.awake.max(heard.max(renewed).unwrap_or_default()));
        let unanswered = self.unanswered.get(&member).copied().unwrap_or_default();
        let without = self.answer(member).filter(|answer| !answer.leased);
        let unleased = without.map_or(Millis(0), |a| a.asked.since(self.awake.max(renewed.unwrap_or_default())));
        // The old primary holds every write. While its agent answers, a place that looks bad only puts it behind those who lose none.
        // So does having been lost, where standbys hold every write too: what made its commits hang may well come back.
        let lost = record.heir.is_none() && record.sync.quorum > 0;
        let place =
            if record.primary == Some(member) && (lost || place != Health::Healthy) { Health::Degraded } else { place };
        let out_of_reach = self.renewal.is_some_and(|renewal| renewal.out_of_reach);
        verdict(place, Signs { serves, unanswered, silent, out_of_reach, unleased })
    }

    /// The next step, or none.
    #[must_use]
    pub fn step(&self, record: &Record, store: Incarnation, known: &Known, now: Mono) -> Step {
        self.ask(record, store, known, now, |question| question.step())
    }

    /// Puts all that is known before the kernel: for a person's wish, or an outlook.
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
        // Where no proxy is configured there is nobody to wait for.
        let proxies = if proxies.all == 0 { Proxies { stamp: record.stamp, ..*proxies } } else { *proxies };
        // A break-glass, and that a member is destroyed, come with a wish and count for it alone.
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
        assert_eq!(driver.facts(&fencing(), seen, now).silent, Millis(20_000), "never heard since it began");
        driver.heard(B, answer(now), None);
        driver.heard(B, answer(Mono(5)), None);
        assert_eq!(driver.facts(&fencing(), seen, now).answer, Some(answer(now)));
        driver.heard(B, answer(now + Millis(50)), None);
        assert_eq!(
            driver.facts(&fencing(), seen, now).stopped,
            Some(answer(now).heard),
            "a stop counts from the first word of it"
        );
        assert_eq!(driver.facts(&fencing(), seen, now).silent, Millis(20_000), "an agent alone holds no write");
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
            assert_eq!(at(&mut driver, ms, true), Health::Healthy, "its agent is out of reach, and it renews");
        }
        assert_eq!(at(&mut driver, 6400, false), Health::Healthy);
        assert_eq!(at(&mut driver, 6500, false), Health::Down);
        // The store was away: nobody could have renewed.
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
