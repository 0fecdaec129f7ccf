//! The stages of a configuration that one edge tries first, as one table.
//!
//! Owns what may follow what, and the sentence for it. Refuses to know why a word was said: that is `rollout`'s.

use tidegate_domain::RolloutStage::{self, Back, Taken, Trying, Watched};

/// What is said of a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Word {
    /// The edge holds all of it.
    Took,
    /// It cannot be made into what edges read.
    Untold,
    /// The edge refused a part of it.
    Refused,
    /// The edge has not answered in time.
    Silent,
    /// The edge is no longer connected.
    Left,
    /// More of its requests fail, or far fewer come through.
    Worse,
    /// They fared as before for one settle time.
    Well,
    /// Another plan had to be published.
    Overtaken,
    /// A person does not want it any more.
    Withdrawn,
    /// On its way to all it did not pass, or was not recorded.
    Declined,
    /// Whoever led it drives no longer.
    Orphaned,
}
impl Word {
    /// Every one.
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

/// One row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    /// Before.
    pub from: RolloutStage,
    /// What was said.
    pub word: Word,
    /// After.
    pub to: RolloutStage,
    /// For people.
    pub sentence: &'static str,
}

const fn step(from: RolloutStage, word: Word, to: RolloutStage, sentence: &'static str) -> Step {
    Step { from, word, to, sentence }
}

const REFUSED: &str = "the edge refused it";
const LEFT: &str = "the edge went away";
const OVERTAKEN: &str = "what all edges are told had to change meanwhile";
const WITHDRAWN: &str = "it was taken back on request";
const ORPHANED: &str = "the server that led it ended, or another one drives now";

/// All that can happen. What does not stand here changes nothing.
pub const STEPS: [Step; 16] = [
    step(Trying, Word::Took, Watched, "the edge has taken it, and its requests are watched"),
    step(Trying, Word::Untold, Back, "it cannot be made into what edges read"),
    step(Trying, Word::Refused, Back, REFUSED),
    step(Trying, Word::Silent, Back, "the edge did not take it in time"),
    step(Trying, Word::Left, Back, LEFT),
    step(Trying, Word::Overtaken, Back, OVERTAKEN),
    step(Trying, Word::Withdrawn, Back, WITHDRAWN),
    step(Trying, Word::Orphaned, Back, ORPHANED),
    // An edge may find out later that it cannot do what it has taken.
    step(Watched, Word::Refused, Back, REFUSED),
    step(Watched, Word::Left, Back, LEFT),
    step(Watched, Word::Worse, Back, "the edge's requests fare worse"),
    step(Watched, Word::Overtaken, Back, OVERTAKEN),
    step(Watched, Word::Withdrawn, Back, WITHDRAWN),
    step(Watched, Word::Orphaned, Back, ORPHANED),
    step(Watched, Word::Declined, Back, "it was refused on its way to all edges"),
    step(Watched, Word::Well, Taken, "the edge's requests fared as before, and all edges take it"),
];

/// What follows on `word`; none: nothing.
#[must_use]
pub fn next(from: RolloutStage, word: Word) -> Option<Step> {
    STEPS.into_iter().find(|s| (s.from, s.word) == (from, word))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The table as people read it. Change it on purpose alone.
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
                assert!(rows.len() <= 1, "{from:?} {word:?} has two answers");
                assert_eq!(next(from, word).as_ref(), rows.first().copied());
                assert!(rows.iter().all(|s| s.to > from), "{from:?} {word:?} leads nowhere new");
                assert!(from.is_trial() || rows.is_empty(), "{from:?} is an end");
            }
            let ways_back = STEPS.iter().filter(|s| s.from == from && s.to == Back).count();
            assert_eq!(from.is_trial(), ways_back > 0, "{from:?} must have a way back");
        }
        // Nothing but good health gives it to all.
        let taken: Vec<_> = STEPS.iter().filter(|s| s.to == Taken).map(|s| (s.from, s.word)).collect();
        assert_eq!(taken, [(Watched, Word::Well)]);
    }
}
