//! Carries the start of each outage across a restart.
//!
//! Verdicts are not stored, so a restarted server finds a dead region anew and would report it as down for seconds. If
//! the same subject was in the same state when the previous process last saved, the earlier start applies.

use serde::{Deserialize, Serialize};
use tidegate_api::UnhealthySubject;
use tidegate_domain::Wall;

/// After a longer time without a server, the subject may well have recovered and failed again.
const DOWNTIME_MAX_MS: i64 = 600_000;
/// Time after the start in which probers reconnect and the verdict returns. A later verdict is a new outage.
const REDETECTION_MS: i64 = 60_000;
/// Maximum outages that are saved. The list has providers and regions first.
const OUTAGES_MAX: usize = 100;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Onset {
    what: String,
    health: String,
    since_ms: i64,
}

/// The outages at one time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedOutages {
    at_ms: i64,
    outages: Vec<Onset>,
}

impl SavedOutages {
    pub fn is_empty(&self) -> bool {
        self.outages.is_empty()
    }
}

/// The outages from before this process started.
#[derive(Debug)]
pub struct EarlierOutages {
    started: Wall,
    saved: SavedOutages,
}

impl EarlierOutages {
    pub fn new(started: Wall) -> Self {
        Self { started, saved: SavedOutages::default() }
    }

    pub fn restore(&mut self, saved: SavedOutages) {
        let downtime_ms = self.started.0.saturating_sub(saved.at_ms);
        if (0..=DOWNTIME_MAX_MS).contains(&downtime_ms) {
            self.saved = saved;
        }
    }

    /// The duration of an outage that this process has known for `for_ms`.
    pub fn duration_ms(&self, what: &str, health: &str, for_ms: u64, now: Wall) -> u64 {
        let detected_ms = now.0.saturating_sub_unsigned(for_ms);
        if detected_ms > self.started.0.saturating_add(REDETECTION_MS) {
            return for_ms;
        }
        let earlier = self.saved.outages.iter().find(|onset| onset.what == what && onset.health == health);
        let earlier_ms = earlier.and_then(|onset| u64::try_from(now.0.saturating_sub(onset.since_ms)).ok());
        for_ms.max(earlier_ms.unwrap_or(0))
    }

    /// The record to save. The durations in `current` must have been corrected.
    pub fn to_save(&self, current: &[UnhealthySubject], now: Wall) -> SavedOutages {
        let onset = |subject: &UnhealthySubject| Onset {
            what: subject.what.clone(),
            health: subject.health.clone(),
            since_ms: now.0.saturating_sub_unsigned(subject.for_ms),
        };
        let mut outages: Vec<Onset> = current.iter().take(OUTAGES_MAX).map(onset).collect();
        // A server that restarts again before its verdicts have returned must not lose the earlier outages.
        if now.0 <= self.started.0.saturating_add(REDETECTION_MS) {
            for earlier in &self.saved.outages {
                let is_listed = outages.iter().any(|own| own.what == earlier.what && own.health == earlier.health);
                if !is_listed && outages.len() < OUTAGES_MAX {
                    outages.push(earlier.clone());
                }
            }
        }
        SavedOutages { at_ms: now.0, outages }
    }
}
