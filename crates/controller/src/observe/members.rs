//! Whom this server's gossip hears, and whom it has lost.
//!
//! Owns that memory. Refuses to conclude: a lost member is a fact about the path to a prober.

use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{Fleet, LostMember, Millis, Mono, Vantage, VantageIx};

/// Who comes back from a cut tells the rest that they are down, and they have refuted it within a second.
const REFUTED: Millis = Millis(1_500);

/// Members by name: of whatever fleet, for a reload changes nothing in who is heard.
#[derive(Debug, Default)]
pub(crate) struct Members {
    heard: BTreeSet<String>,
    /// Heard before, and not now: since when. Of the fleet's vantages alone: other members may have a new name at every start.
    lost: BTreeMap<String, Mono>,
}

impl Members {
    /// Takes who is heard now; whether that is news.
    pub(crate) fn take(&mut self, fleet: &Fleet, heard: Vec<String>, now: Mono) -> bool {
        let heard: BTreeSet<String> = heard.into_iter().collect();
        self.lost.extend(self.heard.difference(&heard).map(|name| (name.clone(), now)));
        let is_vantage = |name: &str| fleet.vantages.iter().any(|v| v.name.as_str() == name);
        self.lost.retain(|name, _| !heard.contains(name) && is_vantage(name));
        std::mem::replace(&mut self.heard, heard.clone()) != heard
    }

    /// The configured vantages among the lost, by index.
    pub(crate) fn lost(&self, fleet: &Fleet) -> Vec<LostMember> {
        self.lost_for_good(fleet, Mono(u64::MAX))
    }

    /// Those of them who have not been heard again though there was time to.
    pub(crate) fn lost_for_good(&self, fleet: &Fleet, now: Mono) -> Vec<LostMember> {
        let lost = |(i, v): (usize, &Vantage)| {
            let since = *self.lost.get(v.name.as_str())?;
            (since + REFUTED <= now).then_some(LostMember { vantage: VantageIx::from(i), since })
        };
        fleet.vantages.iter().enumerate().filter_map(lost).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Members;
    use tidegate_domain::{Fleet, LostMember, Mono, Name, RegionIx, Vantage, VantageIx};

    #[test]
    fn who_was_heard_and_is_not_is_lost_until_heard_again() {
        let vantage = |n: &str| Vantage { name: Name::new(n).unwrap(), region: RegionIx(0), gossip: String::new() };
        let fleet = Fleet { vantages: ["a", "b", "c"].map(vantage).to_vec(), ..Fleet::default() };
        let names = |of: &[&str]| of.iter().map(|n| (*n).to_owned()).collect::<Vec<_>>();
        let at = |ms: u64| Mono(ms * 1_000_000);
        let b = [LostMember { vantage: VantageIx(1), since: at(1_000) }];
        let mut members = Members::default();
        assert!(!members.take(&fleet, Vec::new(), at(0)));
        assert_eq!(members.lost(&fleet), [], "who was never heard is not lost");
        assert!(members.take(&fleet, names(&["a", "b", "server-2"]), at(1_000)));
        assert!(!members.take(&fleet, names(&["b", "a", "server-2"]), at(1_000)), "no news");
        assert!(members.take(&fleet, names(&["a"]), at(1_000)));
        assert_eq!(members.lost(&fleet), b, "a server that is gone is no vantage");
        assert_eq!(members.lost_for_good(&fleet, at(2_499)), [], "it may only have been called so");
        assert_eq!(members.lost_for_good(&fleet, at(2_500)), b);
        assert!(members.take(&fleet, names(&["a", "b"]), at(1_000)));
        assert_eq!(members.lost(&fleet), []);
    }

    /// A member that is no vantage may come under another name each time, for years.
    #[test]
    fn who_is_no_vantage_is_not_remembered() {
        let vantage = Vantage { name: Name::new("a").unwrap(), region: RegionIx(0), gossip: String::new() };
        let mut fleet = Fleet { vantages: vec![vantage], ..Fleet::default() };
        let mut members = Members::default();
        for i in 0..100 {
            members.take(&fleet, vec!["a".to_owned(), format!("server-{i}")], Mono(i));
        }
        assert!(members.lost.is_empty(), "{:?}", members.lost);
        members.take(&fleet, Vec::new(), Mono(100));
        assert_eq!(members.lost.len(), 1);
        fleet.vantages.clear();
        members.take(&fleet, vec!["server-1".to_owned()], Mono(101));
        assert!(members.lost.is_empty(), "{:?}", members.lost);
    }
}
