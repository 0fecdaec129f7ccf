//! The rounds that a seed draws.

use crate::everyday::episode::{Event, EventKind};
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::fmt;
use std::time::Duration;

pub(super) const THIRDS: usize = 3;
const SHORTEST_ROUND_S: u64 = 60;
/// The events of one round share this time.
const EVENTS_S: u64 = 25;
const ROUNDS_PER_LEADER: usize = 3;
const ROUNDS_PER_PRIMARY: usize = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Switchover,
    LeaderChange,
    Event(Event),
}

impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switchover => out.write_str("switchover"),
            Self::LeaderChange => out.write_str("change of leader"),
            Self::Event(event) => write!(out, "{}", event.kind),
        }
    }
}

#[derive(Debug)]
pub(super) struct Round {
    /// From 1.
    pub number: usize,
    pub steps: Vec<Step>,
    /// Since the run began.
    pub end: Duration,
}

/// Hidden faults are left out, because a full run has too few rounds to give each third every kind.
fn kinds() -> Vec<EventKind> {
    let all = EventKind::value_variants().iter().copied();
    all.filter(|kind| *kind != EventKind::BrokenSideService && !kind.is_hidden()).collect()
}

/// The rounds of each third.
pub(super) fn draw(seed: u64, duration: Duration) -> [Vec<Round>; THIRDS] {
    let per_third = ((duration.as_secs() / SHORTEST_ROUND_S) as usize / THIRDS).max(1);
    let total = per_third * THIRDS;
    let events = deal_events(seed, if per_third >= kinds().len() { per_third } else { total });
    let round = |third: usize, position: usize| {
        let index = third * per_third + position;
        let mut steps = Vec::new();
        if position.is_multiple_of(ROUNDS_PER_PRIMARY) {
            steps.push(Step::Switchover);
        }
        if position.is_multiple_of(ROUNDS_PER_LEADER) {
            steps.push(Step::LeaderChange);
        }
        steps.extend_from_slice(&events[index % events.len()]);
        let number = index + 1;
        Round { number, steps, end: duration * number as u32 / total as u32 }
    };
    std::array::from_fn(|third| (0..per_third).map(|position| round(third, position)).collect())
}

/// Deals events until each round has one and each kind is used.
fn deal_events(seed: u64, rounds: usize) -> Vec<Vec<Step>> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut kinds = kinds();
    kinds.shuffle(&mut rng);
    let longest = EVENTS_S / kinds.len().div_ceil(rounds) as u64;
    let mut dealt = vec![Vec::new(); rounds];
    for (index, kind) in kinds.iter().copied().cycle().take(rounds.max(kinds.len())).enumerate() {
        let seconds: u64 = rng.random_range(kind.seconds());
        dealt[index % rounds].push(Step::Event(Event { kind, start_s: 0, seconds: seconds.min(longest) }));
    }
    dealt
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps_of_thirds(minutes: u64) -> [Vec<Step>; THIRDS] {
        let duration = Duration::from_secs(minutes * 60);
        let thirds = draw(7, duration);
        assert_eq!(thirds[2].last().unwrap().end, duration);
        thirds.map(|rounds| rounds.into_iter().flat_map(|round| round.steps).collect())
    }

    #[test]
    fn run_of_any_length_has_every_kind_of_step() {
        for minutes in [4, 10, 45, 90, 200] {
            let steps = steps_of_thirds(minutes).concat();
            assert!(steps.contains(&Step::Switchover) && steps.contains(&Step::LeaderChange));
            for kind in kinds() {
                let is_of_kind = |step: &Step| matches!(step, Step::Event(event) if event.kind == kind);
                assert!(steps.iter().any(is_of_kind), "{kind} in {minutes} minutes");
            }
        }
    }

    #[test]
    fn thirds_of_a_full_run_are_alike() {
        let [first, second, last] = steps_of_thirds(90);
        assert_eq!(first, second);
        assert_eq!(second, last);
    }
}
