//! The canary rollout's state transition table, with a message for each transition. `rollout` produces the events.

use tidegate_domain::RolloutStage::{self, Back, Taken, Trying, Watched};

/// An event in a canary rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Word {
    /// The edge acknowledged the whole configuration.
    Took,
    /// The configuration cannot be translated to xDS.
    Untold,
    /// The edge rejected part of it.
    Refused,
    /// The edge has not answered in time.
    Silent,
    /// The edge is no longer connected.
    Left,
    /// More of the edge's requests fail, or far fewer succeed.
    Worse,
    /// The edge's requests were no worse than before for one settle time.
    Well,
    /// Another plan had to be published.
    Overtaken,
    /// An operator withdrew it.
    Withdrawn,
    /// Its promotion to all edges was rejected or could not be recorded.
    Declined,
    /// The server that started it is no longer the leader.
    Orphaned,
}
impl Word {
    /// All events.
    pub const ALL: [Self; 11] = [
        Self::Took,
        Self::Untold,
        Self::Refused,
        Self::Silent,
        Self::Left,
        Self::Worse,
        Self::Well,
        Self::Overtaken,
        Self::Withdrawn,
        Self::Declined,
        Self::Orphaned,
    ];
}

/// One transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub from: RolloutStage,
    /// The triggering event.
    pub word: Word,
    pub to: RolloutStage,
    /// Human-readable description.
    pub sentence: &'static str,
}

const fn step(from: RolloutStage, word: Word, to: RolloutStage, sentence: &'static str) -> Step {
    Step { from, word, to, sentence }
}

const REFUSED: &str = "the edge refused it";
const LEFT: &str = "the edge went away";
const OVERTAKEN: &str = "another plan had to be published to all edges meanwhile";
const WITHDRAWN: &str = "it was taken back on request";
const ORPHANED: &str = "the server that started it stopped, or is no longer the leader";

/// All transitions. Any other event is ignored.
pub const STEPS: [Step; 16] = [
    step(Trying, Word::Took, Watched, "the canary is running on the edge"),
    step(Trying, Word::Untold, Back, "it cannot be translated for the edge"),
    step(Trying, Word::Refused, Back, REFUSED),
    step(Trying, Word::Silent, Back, "the edge did not take it in time"),
    step(Trying, Word::Left, Back, LEFT),
    step(Trying, Word::Overtaken, Back, OVERTAKEN),
    step(Trying, Word::Withdrawn, Back, WITHDRAWN),
    step(Trying, Word::Orphaned, Back, ORPHANED),
    // An edge may reject a configuration after acknowledging it.
    step(Watched, Word::Refused, Back, REFUSED),
    step(Watched, Word::Left, Back, LEFT),
    step(Watched, Word::Worse, Back, "the edge's requests got worse"),
    step(Watched, Word::Overtaken, Back, OVERTAKEN),
    step(Watched, Word::Withdrawn, Back, WITHDRAWN),
    step(Watched, Word::Orphaned, Back, ORPHANED),
    step(Watched, Word::Declined, Back, "it was refused on its way to all edges"),
    step(Watched, Word::Well, Taken, "the canary was healthy, and all edges take it"),
];

/// Returns the transition for `word`, if there is one.
#[must_use]
pub fn next(from: RolloutStage, word: Word) -> Option<Step> {
    STEPS.into_iter().find(|s| (s.from, s.word) == (from, word))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares the table with its readable snapshot. Update the snapshot only deliberately.
    #[test]
    fn the_table_is_this() {
        let drawn: String = STEPS
            .iter()
            .map(|s| {
                format!("{:<8} {:<10} {:<12} {}\n", s.from.word(), format!("{:?}", s.word), s.to.word(), s.sentence)
            })
            .collect();
        assert_eq!(drawn, include_str!("stages.txt"), "found:\n{drawn}");
    }

    #[test]
    fn each_word_leads_on_or_back_and_never_out_of_an_end() {
        for from in RolloutStage::ALL {
            for word in Word::ALL {
                let rows: Vec<&Step> = STEPS.iter().filter(|s| (s.from, s.word) == (from, word)).collect();
                assert!(rows.len() <= 1, "{from:?} {word:?} has two transitions");
                assert_eq!(next(from, word).as_ref(), rows.first().copied());
                assert!(rows.iter().all(|s| s.to > from), "{from:?} {word:?} does not advance");
                assert!(from.is_trial() || rows.is_empty(), "{from:?} is terminal");
            }
            let ways_back = STEPS.iter().filter(|s| s.from == from && s.to == Back).count();
            assert_eq!(from.is_trial(), ways_back > 0, "{from:?} must have a rollback");
        }
        // Only a healthy canary is promoted.
        let taken: Vec<_> = STEPS.iter().filter(|s| s.to == Taken).map(|s| (s.from, s.word)).collect();
        assert_eq!(taken, [(Watched, Word::Well)]);
    }
}
