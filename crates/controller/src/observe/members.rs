//! Tracks which gossip members this server can reach and which it has lost.
//!
//! Draws no conclusions: a lost member only says something about the path to that prober.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, LostMember, Millis, Mono, Vantage, VantageIx};

/// A member returning from a partition declares the others down, and they refute that within a second.
const REFUTATION_DELAY: Millis = Millis(1_500);

/// Gossip members, keyed by name because a reload does not change who is reachable.
#[derive(Debug, Default)]
pub(crate) struct Members {
    reachable: BTreeSet<String>,
    /// When each formerly reachable member was lost. Only vantages are tracked, because other members may change name
    /// at every start.
    lost: BTreeMap<String, Mono>,
}

impl Members {
    /// Updates the reachable set and returns whether it changed.
    pub(crate) fn update(&mut self, fleet: &Fleet, reachable: Vec<String>, now: Mono) -> bool {
        let reachable: BTreeSet<String> = reachable.into_iter().collect();
        self.lost.extend(self.reachable.difference(&reachable).map(|name| (name.clone(), now)));
        let is_vantage = |name: &str| fleet.vantages.iter().any(|v| v.name.as_str() == name);
        self.lost.retain(|name, _| !reachable.contains(name) && is_vantage(name));
        let changed = self.reachable != reachable;
        self.reachable = reachable;
        changed
    }

    /// Returns the lost vantages, by index.
    pub(crate) fn lost(&self, fleet: &Fleet) -> Vec<LostMember> {
        let lost_member = |(index, vantage): (usize, &Vantage)| {
            let since = *self.lost.get(vantage.name.as_str())?;
            Some(LostMember { vantage: VantageIx::from(index), since })
        };
        fleet.vantages.iter().enumerate().filter_map(lost_member).collect()
    }

    /// Returns the lost vantages that have had time to refute their loss and have not.
    pub(crate) fn confirmed_lost(&self, fleet: &Fleet, now: Mono) -> Vec<LostMember> {
        let mut lost = self.lost(fleet);
        lost.retain(|member| member.since + REFUTATION_DELAY <= now);
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::Members;
    use tidegate_domain::{Fleet, LostMember, Mono, Name, RegionIx, Vantage, VantageIx};

    #[test]
    fn member_is_lost_until_seen_again() {
        let vantage = |n: &str| Vantage { name: Name::new(n).unwrap(), region: RegionIx(0), gossip: String::new() };
        let fleet = Fleet { vantages: ["a", "b", "c"].map(vantage).to_vec(), ..Fleet::default() };
        let names = |of: &[&str]| of.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let at = |ms: u64| Mono(ms * 1_000_000);
        let b = [LostMember { vantage: VantageIx(1), since: at(1_000) }];
        let mut members = Members::default();
        assert!(!members.update(&fleet, Vec::new(), at(0)));
        assert_eq!(members.lost(&fleet), [], "a member that was never seen is not lost");
        assert!(members.update(&fleet, names(&["a", "b", "server-2"]), at(1_000)));
        assert!(!members.update(&fleet, names(&["b", "a", "server-2"]), at(1_000)), "unchanged");
        assert!(members.update(&fleet, names(&["a"]), at(1_000)));
        assert_eq!(members.lost(&fleet), b, "a lost server is not a vantage");
        assert_eq!(members.confirmed_lost(&fleet, at(2_499)), [], "the loss may still be refuted");
        assert_eq!(members.confirmed_lost(&fleet, at(2_500)), b);
        assert!(members.update(&fleet, names(&["a", "b"]), at(1_000)));
        assert_eq!(members.lost(&fleet), []);
    }

    /// Other members may use a new name at every start, which would leak memory.
    #[test]
    fn lost_non_vantage_members_are_forgotten() {
        let vantage = Vantage { name: Name::new("a").unwrap(), region: RegionIx(0), gossip: String::new() };
        let mut fleet = Fleet { vantages: vec![vantage], ..Fleet::default() };
        let mut members = Members::default();
        for i in 0..100 {
            members.update(&fleet, vec!["a".to_owned(), format!("server-{i}")], Mono(i));
        }
        assert!(members.lost.is_empty(), "{:?}", members.lost);
        members.update(&fleet, Vec::new(), Mono(100));
        assert_eq!(members.lost.len(), 1);
        fleet.vantages.clear();
        members.update(&fleet, vec!["server-1".to_owned()], Mono(101));
        assert!(members.lost.is_empty(), "{:?}", members.lost);
    }
}
