//! The verdict on a member: whether it is lost, or how its place is.

use tidegate_domain::{Health, Millis};

/// So many questions in a row must have been left unanswered.
const QUESTIONS: u32 = 2;
/// And for so long there was no sign of life. A primary renews its lease twice within it.
const SILENCE: Millis = Millis(1000);
/// The same where a primary's answers and renewals end together: then one renewal that is half its interval late is enough.
const SUDDEN: Millis = Millis(750);
/// A PostgreSQL that has crashed may start again in its place within this.
const RESTART: Millis = Millis(2500);

/// What whoever drives has seen of one member itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signs {
    /// The record says that it serves.
    pub serves: bool,
    /// Questions that its agent has left unanswered since it answered last.
    pub unanswered: u32,
    /// Since its last sign of life: an answer of its agent, or a renewal of its lease. Only time in which there could have been one counts.
    pub silent: Millis,
    /// Its last renewal came while questions went unanswered: it has been out of reach and alive.
    pub out_of_reach: bool,
    /// So long after its last renewal its agent said that it holds no lease; zero if it holds one.
    pub unleased: Millis,
}

/// A member that gives no sign of life is down, and so is a primary whose agent lives and comes by no lease. Else a primary is well, however its place looks from outside: a failover would end
/// what serves. Any other member is as well as its place.
#[must_use]
pub fn verdict(place: Health, signs: Signs) -> Health {
    let enough = if signs.serves && !signs.out_of_reach { SUDDEN } else { SILENCE };
    match signs {
        Signs { unanswered, silent, .. } if unanswered >= QUESTIONS && silent >= enough => Health::Down,
        Signs { serves: true, unleased, .. } if unleased >= RESTART => Health::Down,
        Signs { serves: true, .. } => Health::Healthy,
        Signs { serves: false, .. } => place,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_alone_loses_a_primary_and_the_place_any_other() {
        let signs = |serves, unanswered, silent| Signs {
            serves,
            unanswered,
            silent: Millis(silent),
            out_of_reach: true,
            unleased: Millis(0),
        };
        for place in [Health::Healthy, Health::Degraded, Health::Down, Health::Unknown] {
            assert_eq!(verdict(place, signs(true, 0, 60_000)), Health::Healthy, "nobody asked");
            assert_eq!(verdict(place, signs(true, 9, 999)), Health::Healthy, "it renews its lease");
            assert_eq!(verdict(place, signs(true, 1, 1500)), Health::Healthy, "one question may be lost");
            assert_eq!(verdict(place, signs(true, 2, 1500)), Health::Down);
            assert_eq!(verdict(place, signs(false, 2, 1500)), Health::Down);
            assert_eq!(verdict(place, signs(false, 0, 0)), place);
            let sudden = |unanswered, ms| Signs { out_of_reach: false, ..signs(true, unanswered, ms) };
            assert_eq!(verdict(place, sudden(2, 749)), Health::Healthy);
            assert_eq!(verdict(place, sudden(2, 750)), Health::Down);
            assert_eq!(verdict(place, sudden(1, 2500)), Health::Healthy, "a pause costs one question");
            let gray = |serves, ms| Signs { unleased: Millis(ms), ..signs(serves, 0, 0) };
            assert_eq!(verdict(place, gray(true, 2499)), Health::Healthy, "it may start again");
            assert_eq!(verdict(place, gray(true, 2500)), Health::Down);
            assert_eq!(verdict(place, gray(false, 2500)), place, "a standby needs no lease");
        }
    }
}
