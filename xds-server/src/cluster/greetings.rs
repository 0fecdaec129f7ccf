//! What probers say of themselves: the version of their program, and how their clock stands against this server's.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tidegate_api::MemberLine;
use tidegate_api::present::Present;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};
use tidegate_proto::v1::{Greeted, Greeting};

/// A greeting counts for so long: one comes every half minute.
const GOOD: Millis = Millis(100_000);

/// The probers that have greeted this server lately.
#[derive(Debug, Default)]
pub struct Greetings(Mutex<BTreeMap<String, (Mono, Present)>>);

impl Greetings {
    /// A vantage greets; that the fleet has it is for the caller to know.
    pub fn hear(&self, greeting: Greeting, now: Now) -> Greeted {
        let Greeting { vantage, version, ahead_ms, error_ms } = greeting;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (at, _)| now.mono.since(*at) < GOOD);
        // The first of two greetings has measured nothing yet.
        let before = all.get(&vantage).and_then(|(_, before)| before.ahead);
        let ahead = ahead_ms.map(|ahead| (ahead, error_ms)).or(before);
        all.insert(vantage.clone(), (now.mono, Present { name: vantage, version, ahead }));
        Greeted { wall_ms: now.wall.0 }
    }

    /// Who has greeted lately.
    #[must_use]
    pub fn present(&self, now: Mono) -> Vec<Present> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().filter(|(at, _)| now.since(*at) < GOOD).map(|(_, present)| present.clone()).collect()
    }

    /// Puts what they said to the lines of members.
    pub fn fill(&self, members: &mut [MemberLine], now: Mono) {
        for said in self.present(now) {
            if let Some(line) = members.iter_mut().find(|line| line.name == said.name) {
                line.version = said.version;
                line.ahead_ms = said.ahead.map(|(ahead, _)| ahead);
                line.ahead_error_ms = said.ahead.map_or(0, |(_, error)| error);
            }
        }
    }
}
