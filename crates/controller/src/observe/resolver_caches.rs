//! Tracks whether resolvers may still give out an answer that the configuration, the policy or a deny has withdrawn.
//!
//! A resolver keeps an answer for its TTL, so a narrowing is in force only one TTL after the DNS servers have it.

use tidegate_domain::{Fleet, Millis, Mono};

#[derive(Debug, Default)]
pub(crate) struct ResolverCaches {
    /// The longest TTL of the withdrawn answers that may be cached. `None` if there are none.
    ttl: Option<Millis>,
    /// When the edges and DNS servers first acknowledged a plan without those answers.
    acknowledged: Option<Mono>,
}

impl ResolverCaches {
    /// Notes the answers that `new` takes away. A server that has just started does not know which were given before,
    /// so it assumes that every name has lost one.
    pub(crate) fn switch_fleet(&mut self, old: Option<&Fleet>, new: &Fleet) {
        let names = old.unwrap_or(new).ingress.names.iter().enumerate();
        let narrowed = names.filter(|(name, _)| old.is_none_or(|old| old.loses_an_edge((*name).into(), new)));
        let Some(ttl) = narrowed.map(|(_, name)| name.ttl).max() else { return };
        self.ttl = self.ttl.max(Some(ttl));
        self.acknowledged = None;
    }

    /// Advances the wait. `is_acknowledged` is whether all edges and DNS servers hold the newest plan.
    pub(crate) fn update(&mut self, is_acknowledged: bool, now: Mono) {
        let Some(ttl) = self.ttl else { return };
        if is_acknowledged {
            self.acknowledged.get_or_insert(now);
        }
        if self.acknowledged.is_some_and(|at| at + ttl <= now) {
            *self = Self::default();
        }
    }

    pub(crate) fn may_hold_withdrawn_answers(&self) -> bool {
        self.ttl.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::fixtures::{at, fleet, fleet_with_name};
    use tidegate_domain::{Deny, Jurisdiction, PolicyMask};

    #[test]
    fn denied_edge_may_be_cached_until_one_ttl_after_the_acknowledgement() {
        let open = fleet_with_name();
        let deny = Deny { country: Jurisdiction::new("NL").unwrap(), scope: None };
        let denied = open.restricted(&PolicyMask::default(), &[deny]);
        let mut caches = ResolverCaches::default();
        caches.switch_fleet(Some(&denied), &open);
        assert!(!caches.may_hold_withdrawn_answers(), "a widening takes no answer away");

        caches.switch_fleet(Some(&open), &denied);
        caches.update(false, at(60_000));
        caches.update(true, at(61_000));
        caches.update(false, at(65_999));
        assert!(caches.may_hold_withdrawn_answers());
        caches.update(false, at(66_000));
        assert!(!caches.may_hold_withdrawn_answers(), "later plans do not restart the wait");
    }

    #[test]
    fn new_server_waits_only_in_a_fleet_with_names() {
        let mut caches = ResolverCaches::default();
        caches.switch_fleet(None, &fleet());
        assert!(!caches.may_hold_withdrawn_answers());
        caches.switch_fleet(None, &fleet_with_name());
        assert!(caches.may_hold_withdrawn_answers());
    }
}
