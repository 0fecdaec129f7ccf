//! Tracks the version and clock offset that each prober reports in its handshake.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use tidegate_api::MemberLine;
use tidegate_api::present::Present;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};
use tidegate_proto::v1::{Greeted, Greeting};

/// How long a handshake stays valid. Probers repeat it every 30 s.
const GOOD: Millis = Millis(100_000);

/// Probers with a recent handshake.
#[derive(Debug, Default)]
pub struct Greetings(Mutex<BTreeMap<String, (Mono, Present)>>);

impl Greetings {
    /// Records a handshake. The caller must check that the vantage is in the fleet.
    pub fn hear(&self, greeting: Greeting, now: Now) -> Greeted {
        let Greeting { vantage, version, ahead_ms, error_ms } = greeting;
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (at, _)| now.mono.since(*at) < GOOD);
        // The first of the two handshakes has no measurement yet.
        let before = all.get(&vantage).and_then(|(_, before)| before.ahead);
        let ahead = ahead_ms.map(|ahead| (ahead, error_ms)).or(before);
        all.insert(vantage.clone(), (now.mono, Present { name: vantage, version, ahead }));
        Greeted { wall_ms: now.wall.0 }
    }

    /// Lists probers with a recent handshake.
    #[must_use]
    pub fn present(&self, now: Mono) -> Vec<Present> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.values().filter(|(at, _)| now.since(*at) < GOOD).map(|(_, present)| present.clone()).collect()
    }

    /// Adds the reported versions and clock offsets to `members`.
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
