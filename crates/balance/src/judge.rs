//! Turns the results of one service's requests into verdicts on endpoints and regions.

use crate::request::{Access, Attempt, Failure, Kind, Place, Request};
use crate::rules::Rules;
use crate::score::{Conviction, Score};
use crate::usual::{POINTS_MAX, Usual};
use crate::witnesses::{Answered, RecentFailures, Witness};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a place is failing at. Each has a score of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aspect {
    Connections,
    Reads,
    Writes,
}

impl Aspect {
    const ALL: [Self; 3] = [Self::Connections, Self::Reads, Self::Writes];

    fn of(access: Access) -> Self {
        match access {
            Access::Read => Self::Reads,
            Access::Write => Self::Writes,
        }
    }

    /// The aspects that a request's answer shows to work.
    fn tested_by(access: Access) -> [Self; 2] {
        [Self::Connections, Self::of(access)]
    }

    /// The aspects whose verdicts keep a request away. A write cannot be repeated, so it avoids failing reads too.
    fn avoided_by(access: Access) -> &'static [Self] {
        match access {
            Access::Read => &[Self::Connections, Self::Reads],
            Access::Write => &Self::ALL,
        }
    }
}

/// Why a request should avoid a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verdict {
    pub aspect: Aspect,
    /// Its latest result was an answer. An overloaded place is like that, and is better than a broken one.
    pub has_answered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Endpoint(u64),
    Region(u64),
}

impl Subject {
    fn both(place: Place) -> [Self; 2] {
        [Self::Endpoint(place.endpoint), Self::Region(place.region)]
    }
}

#[derive(Debug, Default)]
struct Record {
    /// By [`Aspect`].
    scores: [Score; 3],
    /// When the newest read that was answered, however late, had been sent.
    heard: Option<Duration>,
}

impl Record {
    fn score(&self, aspect: Aspect) -> &Score {
        &self.scores[aspect as usize]
    }

    fn score_mut(&mut self, aspect: Aspect) -> &mut Score {
        &mut self.scores[aspect as usize]
    }

    fn verdicts(&self) -> [Option<Verdict>; 3] {
        Aspect::ALL.map(|aspect| Some(Verdict { aspect, has_answered: self.score(aspect).conviction()?.has_answered }))
    }
}

#[derive(Debug, Default)]
pub struct Judge {
    usual: Usual,
    /// By [`Access`].
    answered: [Answered; 2],
    recent_failures: RecentFailures,
    records: BTreeMap<Subject, Record>,
    /// The subjects that have a verdict.
    failing: BTreeSet<Subject>,
    version: u64,
}

impl Judge {
    /// Changes whenever the result of [`Self::verdict`] may have changed for any place.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    #[must_use]
    pub fn has_verdicts(&self) -> bool {
        !self.failing.is_empty()
    }

    /// The worst verdict on the endpoint or its region that concerns such a request.
    #[must_use]
    pub fn verdict(&self, place: Place, access: Access) -> Option<Verdict> {
        let convictions = self.convictions(place, access);
        let verdicts =
            convictions.map(|(aspect, conviction)| Verdict { aspect, has_answered: conviction.has_answered });
        verdicts.min_by_key(|verdict| verdict.has_answered)
    }

    /// How long a request of this kind may wait for its response's headers before it is overdue.
    #[must_use]
    pub fn deadline(&self, kind: Kind) -> Option<Duration> {
        self.usual.deadline(kind)
    }

    /// Whether requests of this kind fail so often that another attempt would fail too.
    #[must_use]
    pub fn usually_fails(&self, kind: Kind) -> bool {
        self.usual.points_for_failing(kind) == 0
    }

    /// Whether requests of this kind have hardly ever failed, unless a place was at fault.
    #[must_use]
    pub fn rarely_fails(&self, kind: Kind) -> bool {
        self.usual.points_for_failing(kind) == POINTS_MAX
    }

    /// Whether the latest failures are those of one client or one kind, and so say nothing about a place.
    #[must_use]
    pub fn are_failures_isolated(&self, now: Duration) -> bool {
        self.recent_failures.are_isolated(&self.answered, now)
    }

    /// Whether the endpoint has answered a read that was sent after this attempt, and so does not hang.
    #[must_use]
    pub fn has_answered_since(&self, attempt: &Attempt) -> bool {
        let record = self.records.get(&Subject::Endpoint(attempt.place.endpoint));
        record.and_then(|record| record.heard).is_some_and(|later| later > attempt.sent)
    }

    /// Records a response whose headers came after `waited`, before the attempt was found overdue.
    pub fn answered(&mut self, attempt: &Attempt, waited: Duration, now: Duration) {
        let Attempt { request, place, sent, .. } = *attempt;
        let [endpoint, region] = Subject::both(place);
        let tested = Aspect::tested_by(request.access);
        let mut dismissed = Vec::new();
        let was_clean = self.update(endpoint, |record| {
            let was_clean = tested.iter().all(|aspect| record.score(*aspect).is_clean());
            for aspect in tested {
                dismissed.extend(record.score_mut(aspect).credit(sent, now));
            }
            hear(record, attempt);
            was_clean
        });
        self.update(region, |record| {
            for aspect in tested {
                record.score_mut(aspect).credit(sent, now);
                // A region with an endpoint that works is not at fault, whatever its other endpoints do.
                if was_clean {
                    record.score_mut(aspect).close(now);
                }
            }
        });
        // Failures are learned only now. A fault that ends in a verdict must not become the norm.
        for witness in dismissed.iter().filter(|witness| witness.failure == Failure::Broken) {
            self.usual.learn_failure(witness.attempt.request.kind);
        }
        self.usual.learn_wait(request.kind, waited);
        self.answered[request.access as usize].push(request);
    }

    /// Records a response to an attempt that was overdue.
    pub fn answered_late(&mut self, attempt: &Attempt, waited: Duration) {
        self.update(Subject::Endpoint(attempt.place.endpoint), |record| hear(record, attempt));
        self.gave_up(attempt, waited);
    }

    /// Records that an overdue attempt is no longer awaited. Unless a fault held it up, its kind can take that long.
    pub fn gave_up(&mut self, attempt: &Attempt, waited: Duration) {
        let records = Subject::both(attempt.place).into_iter().filter_map(|subject| self.records.get(&subject));
        let was_failing = records.flat_map(|record| &record.scores).any(|score| score.was_failing_since(attempt.sent));
        if attempt.is_last_resort || !was_failing {
            self.usual.learn_wait(attempt.request.kind, waited);
        }
    }

    /// Records a failure. Call it at most once for an attempt.
    pub fn failed(&mut self, attempt: &Attempt, failure: Failure, rules: &Rules, now: Duration) {
        let Request { kind, access, .. } = attempt.request;
        self.recent_failures.push(attempt.request, failure, now);
        let points = match failure {
            Failure::Refused | Failure::Declared => POINTS_MAX,
            Failure::Broken => self.usual.points_for_failing(kind),
            Failure::Overdue => self.usual.points_for_lateness(kind),
        };
        if failure == Failure::Broken && (points == 0 || attempt.is_last_resort) {
            self.usual.learn_failure(kind);
        }
        if points == 0 {
            return;
        }
        let witness = Witness { attempt: *attempt, failure, points };
        let aspect = if failure == Failure::Refused { Aspect::Connections } else { Aspect::of(access) };
        let [endpoint, region] = Subject::both(attempt.place);
        for (subject, rules) in [(endpoint, rules), (region, &rules.for_regions())] {
            let is_independent = self.is_independent(subject, aspect, &witness, rules);
            self.update(subject, |record| record.score_mut(aspect).accuse(witness, is_independent, rules, now));
        }
    }

    /// Each endpoint counts once against its region, so that one bad endpoint does not convict its siblings.
    fn is_independent(&self, subject: Subject, aspect: Aspect, witness: &Witness, rules: &Rules) -> bool {
        let earlier = self.records.get(&subject).map_or(&[][..], |record| record.score(aspect).witnesses());
        let is_region = matches!(subject, Subject::Region(_));
        let is_repeat = is_region && earlier.iter().any(|other| other.attempt.place == witness.attempt.place);
        !is_repeat && self.answered[witness.attempt.request.access as usize].admits(witness, earlier, rules)
    }

    /// Whether [`Self::begin_trial`] could succeed for any place.
    #[must_use]
    pub fn has_due_trial(&self, now: Duration) -> bool {
        let scores = self.failing.iter().flat_map(|subject| &self.records[subject].scores);
        scores.filter_map(Score::conviction).any(|conviction| conviction.trial_at <= now)
    }

    /// Whether `request` should go to the failing `place`, to find out if it has recovered.
    pub fn begin_trial(&mut self, request: &Request, place: Place, rules: &Rules, now: Duration) -> bool {
        let tested = Aspect::tested_by(request.access);
        let is_due =
            |(aspect, conviction): (Aspect, Conviction)| tested.contains(&aspect) && conviction.trial_at <= now;
        let is_trial = self.verdict(place, request.access).is_some()
            && self.convictions(place, request.access).all(is_due)
            && self.usual.suits_a_trial(request.kind);
        if !is_trial {
            return false;
        }
        for subject in Subject::both(place) {
            for aspect in tested {
                self.update(subject, |record| record.score_mut(aspect).begin_trial(rules, now));
            }
        }
        true
    }

    /// Ends the verdicts that no trial has renewed.
    pub fn expire(&mut self, now: Duration) {
        for subject in self.failing.clone() {
            self.update(subject, |record| record.scores.iter_mut().for_each(|score| score.expire(now)));
        }
    }

    /// Forgets the places that have `left` the plan, apart from regions of `remaining` ones. A place that the plan brings
    /// back has passed its health checks, and starts afresh.
    pub fn forget(&mut self, left: &[Place], remaining: impl IntoIterator<Item = Place>) {
        let kept: BTreeSet<u64> = remaining.into_iter().map(|place| place.region).collect();
        let endpoints = left.iter().map(|place| Subject::Endpoint(place.endpoint));
        let regions =
            left.iter().filter(|place| !kept.contains(&place.region)).map(|place| Subject::Region(place.region));
        for subject in endpoints.chain(regions) {
            self.records.remove(&subject);
            self.version += u64::from(self.failing.remove(&subject));
        }
    }

    fn convictions(&self, place: Place, access: Access) -> impl Iterator<Item = (Aspect, Conviction)> {
        let failing = Subject::both(place).into_iter().filter(|subject| self.failing.contains(subject));
        failing.flat_map(move |subject| {
            let record = &self.records[&subject];
            Aspect::avoided_by(access).iter().filter_map(|aspect| Some((*aspect, record.score(*aspect).conviction()?)))
        })
    }

    /// Changes a record, and keeps `failing` and `version` current.
    fn update<T>(&mut self, subject: Subject, change: impl FnOnce(&mut Record) -> T) -> T {
        let record = self.records.entry(subject).or_default();
        let before = record.verdicts();
        let result = change(record);
        let after = record.verdicts();
        if after != before {
            self.version += 1;
            if after.iter().any(Option::is_some) {
                self.failing.insert(subject);
            } else {
                self.failing.remove(&subject);
            }
        }
        result
    }
}

fn hear(record: &mut Record, attempt: &Attempt) {
    if attempt.request.access == Access::Read {
        record.heard = record.heard.max(Some(attempt.sent));
    }
}
