//! Tracks the version and clock offset that each prober reports in its handshake.

use crate::runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use tidegate_api::MemberLine;
use tidegate_api::skew::ComponentInfo;
use tidegate_controller::Now;
use tidegate_domain::{Millis, Mono};
use tidegate_proto::v1::{HandshakeReply, HandshakeRequest};

/// How long a handshake stays valid. Probers repeat it every 30 s.
const HANDSHAKE_TTL: Millis = Millis(100_000);

/// Probers with a recent handshake.
#[derive(Debug, Default)]
pub struct ProberHandshakes(Mutex<BTreeMap<String, (Mono, ComponentInfo)>>);

impl ProberHandshakes {
    /// Records a handshake. The caller must check that the vantage is in the fleet.
    pub fn record(&self, handshake: HandshakeRequest, now: Now) -> HandshakeReply {
        let HandshakeRequest { vantage, version, ahead_ms, error_ms } = handshake;
        let mut all = lock(&self.0);
        all.retain(|_, (at, _)| now.mono.since(*at) < HANDSHAKE_TTL);
        // A prober sends handshakes in pairs, and only the second carries a clock offset. Keep the old one until then.
        let before = all.get(&vantage).and_then(|(_, before)| before.ahead);
        let ahead = ahead_ms.map(|ahead| (ahead, error_ms)).or(before);
        all.insert(vantage.clone(), (now.mono, ComponentInfo { name: vantage, version, ahead }));
        HandshakeReply { wall_ms: now.wall.0 }
    }

    /// Lists probers with a recent handshake.
    #[must_use]
    pub fn components(&self, now: Mono) -> Vec<ComponentInfo> {
        let all = lock(&self.0);
        all.values().filter(|(at, _)| now.since(*at) < HANDSHAKE_TTL).map(|(_, component)| component.clone()).collect()
    }

    /// Adds the reported versions and clock offsets to `members`.
    pub fn fill(&self, members: &mut [MemberLine], now: Mono) {
        for reported in self.components(now) {
            if let Some(line) = members.iter_mut().find(|line| line.name == reported.name) {
                line.version = reported.version;
                line.ahead_ms = reported.ahead.map(|(ahead, _)| ahead);
                line.ahead_error_ms = reported.ahead.map_or(0, |(_, error)| error);
            }
        }
    }
}
