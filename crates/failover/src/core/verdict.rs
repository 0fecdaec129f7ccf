//! The health verdict on a database member, from its liveness and the health of its region.

use tidegate_domain::{Health, Millis};

/// The number of consecutive unanswered status requests before a member can be Down.
const QUESTIONS: u32 = 2;
/// The time without a sign of life that is also required. A primary renews its lease twice within it.
const SILENCE: Millis = Millis(1000);
/// Replaces [`SILENCE`] when a primary's responses and renewals stop together. One renewal that is half an interval
/// late is then enough.
const SUDDEN: Millis = Millis(750);
/// Time allowed for a crashed PostgreSQL to restart in place.
const RESTART: Millis = Millis(2500);

/// The coordinator's own observations of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Signs {
    /// The record says that it is the serving primary.
    pub serves: bool,
    /// Status requests that its agent has not answered since its last response.
    pub unanswered: u32,
    /// Time since its last response or lease renewal. Only counts time in which one could have been observed.
    pub silent: Millis,
    /// Its last renewal arrived while requests went unanswered, so it has been unreachable but alive.
    pub out_of_reach: bool,
    /// How long after its last renewal its agent reported holding no lease. Zero if it holds one.
    pub unleased: Millis,
}

/// A member is Down if it shows no sign of life, as is a primary whose agent is alive but cannot get a lease. Otherwise
/// a primary is Healthy regardless of its region's verdict, since a failover would stop a working database. Any other
/// member has the health of its region.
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
            assert_eq!(verdict(place, signs(true, 0, 60_000)), Health::Healthy, "no request was sent");
            assert_eq!(verdict(place, signs(true, 9, 999)), Health::Healthy, "it renews its lease");
            assert_eq!(verdict(place, signs(true, 1, 1500)), Health::Healthy, "one request may be lost");
            assert_eq!(verdict(place, signs(true, 2, 1500)), Health::Down);
            assert_eq!(verdict(place, signs(false, 2, 1500)), Health::Down);
            assert_eq!(verdict(place, signs(false, 0, 0)), place);
            let sudden = |unanswered, ms| Signs { out_of_reach: false, ..signs(true, unanswered, ms) };
            assert_eq!(verdict(place, sudden(2, 749)), Health::Healthy);
            assert_eq!(verdict(place, sudden(2, 750)), Health::Down);
            assert_eq!(verdict(place, sudden(1, 2500)), Health::Healthy, "a pause loses only one request");
            let gray = |serves, ms| Signs { unleased: Millis(ms), ..signs(serves, 0, 0) };
            assert_eq!(verdict(place, gray(true, 2499)), Health::Healthy, "it may start again");
            assert_eq!(verdict(place, gray(true, 2500)), Health::Down);
            assert_eq!(verdict(place, gray(false, 2500)), place, "a standby needs no lease");
        }
    }
}
