//! Compares where requests and data can go under two configurations, so that no series of changes widens it unapproved.
//!
//! Each change is compared only with the one before it. That suffices if both sides are described by one rule, and if
//! no limit can disappear unseen. So a class reaches only the countries that are known to be allowed, and the removal
//! of a limit counts as a widening.
//!
//! Each change waits for approval under this condition:
//!
//! - `config apply`, `config reload`, `config rollback`, `bundle approve`: the diff has a `WIDENS` line, or requests
//!   pass to a class that escapes the policy or a deny.
//! - A new region, backup location or client group: it is the fleet's first in a country that an existing class may
//!   then use, and the fleet has its own policy.
//! - Returning to the built-in policy: a class permits a country that the fleet does not use.
//! - Removing a service, class, domain or sidecar port, or taking a workload from its class: it has a residency limit,
//!   because it could be added again without one. Moving a listener counts as removing its domains.
//! - `deny --lift`: always.
//! - `Access`: it turns approval off, adds or changes `oidc`, or gives a group more admin rights.
//!
//! A restart never waits, because a server starts with the committed configuration. Nor does the rollback or withdrawal
//! of a canary, which only returns to the active one.
//!
//! A policy is asked only about the countries that the fleet uses. So with your own policy, every other country counts
//! as closed, and every class counts as limited. With the built-in policy, a region in a new country waits only while a
//! deny covers a class that permits `anywhere`.

use std::collections::BTreeSet;
use tidegate_config::{DEFAULT_POLICY, compare, removed_limits};
use tidegate_controller::policy::Bundle;
use tidegate_domain::{Deny, Fleet, Jurisdiction, Permitted, PolicyMask, RestoreLimits};

/// A fleet in which each class permits exactly the countries that it can reach.
#[derive(Debug)]
pub struct Reach(Fleet);

impl Reach {
    /// `mask` has the answers of `policy` for `fleet`.
    pub fn of(fleet: &Fleet, policy: &Bundle, mask: &PolicyMask, denies: &[Deny]) -> Self {
        let mut fleet = fleet.restricted(mask, denies);
        if is_built_in(policy) {
            return Self(fleet);
        }
        // A policy is asked only about the countries that the fleet uses. Its answer for any other may have changed
        // unseen, so such a country counts as closed until the fleet enters it.
        let asked: BTreeSet<Jurisdiction> = mask.answers.keys().map(|(_, country, _)| *country).collect();
        for class in &mut fleet.classes {
            let open = asked.iter().copied().filter(|country| class.permitted.contains(*country)).collect();
            class.permitted = Permitted::Only(open);
        }
        Self(fleet)
    }

    /// Describes what can reach a further country in `new`, or could after another change.
    pub fn widenings_in(&self, new: &Self) -> Vec<String> {
        let Self(old) = self;
        let Self(new) = new;
        // If only the policy changes, no request gets another class, and the classes have the same indexes.
        let mut pairs = old.classes.iter().zip(&new.classes);
        if old.revision == new.revision && pairs.all(|(before, after)| after.permitted.is_within(&before.permitted)) {
            return Vec::new();
        }
        [removed_limits(old, new), compare(old, new).widenings].concat()
    }
}

/// The built-in policy allows whatever a class permits, so its answers are known for every country.
fn is_built_in(policy: &Bundle) -> bool {
    let rules: Vec<_> = policy.files().iter().filter(|(name, _)| name != RestoreLimits::FILE).collect();
    matches!(rules[..], [(_, text)] if text.as_str() == DEFAULT_POLICY)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Edit = (&'static str, &'static str);

    /// Added to the example, which has nothing in France.
    const ADDITIONS: &str = "\
apiVersion: tidegate/v1
kind: Cluster
name: nl
spec: { region: gcp/europe-west4, podsMax: 100 }
";
    const WORKLOAD: Edit = (
        "podsMax: 100 }\n",
        "podsMax: 100 }\n---\napiVersion: tidegate/v1\nkind: Placement\nname: payroll/eu\nspec:\n  \
         target: { namespace: pay, deployment: ledger, service: api }\n  perPod: 10 rps\n  scaledBy: tidegate\n",
    );
    const WORKLOAD_OF_OPEN: Edit = ("name: payroll/eu\n", "name: payroll/open\n");
    const POLICY_DENIES_FRANCE: Edit = (
        "permitted if input.permitted.anywhere",
        "permitted if {\n\tinput.permitted.anywhere\n\tinput.place.jurisdiction != \"FR\"\n}",
    );
    const POLICY_DENIES_BRAZIL_INSTEAD: Edit = ("!= \"FR\"", "!= \"BR\"");
    const POLICY_DENIES_BELGIUM_INSTEAD: Edit = ("!= \"FR\"", "!= \"BE\"");
    const REGION_IN_FRANCE: Edit = (
        "vantageOnly: true }\n",
        "vantageOnly: true }\n---\napiVersion: tidegate/v1\nkind: Region\nname: aws/new\n\
         spec: { jurisdiction: FR, area: europe, capacity: 100 rps, costPerMillion: $0.30 }\n",
    );
    const IN_GERMANY_INSTEAD: Edit = ("jurisdiction: FR", "jurisdiction: DE");
    const EDGE_IN_FRANCE: Edit = (
        "spec: { area: america, jurisdiction: US }\n",
        "spec: { area: america, jurisdiction: US }\n---\napiVersion: tidegate/v1\nkind: ClientGroup\nname: edge-fr\n\
         spec: { area: europe, jurisdiction: FR }\n",
    );

    fn reach(edits: &[Edit]) -> Reach {
        let mut files = tidegate_config::example_payroll();
        files.push(("clusters.yaml".to_owned(), ADDITIONS.to_owned()));
        for &(from, to) in edits {
            let (_, text) = files.iter_mut().find(|(_, text)| text.contains(from)).expect(from);
            *text = text.replacen(from, to, 1);
        }
        let loaded = tidegate_config::load_documents(files).unwrap_or_else(|errors| panic!("{errors}"));
        let policy = Bundle::compile(loaded.policy).unwrap();
        let mask = policy.mask(&loaded.fleet, None).mask;
        Reach::of(&loaded.fleet, &policy, &mask, &[])
    }

    /// The widenings of each change between consecutive `states`, as text.
    fn steps(states: &[&[Edit]]) -> Vec<String> {
        let all: Vec<Reach> = states.iter().copied().map(reach).collect();
        all.iter().zip(&all[1..]).map(|(old, new)| old.widenings_in(new).join("; ")).collect()
    }

    #[test]
    fn country_that_the_policy_allowed_unseen_needs_approval_when_the_fleet_enters_it() {
        for entry in [REGION_IN_FRANCE, EDGE_IN_FRANCE] {
            let found = steps(&[
                &[POLICY_DENIES_FRANCE],
                &[POLICY_DENIES_FRANCE, POLICY_DENIES_BRAZIL_INSTEAD],
                &[POLICY_DENIES_FRANCE, POLICY_DENIES_BRAZIL_INSTEAD, entry],
            ]);
            assert_eq!(found, ["", "payroll/open: now permitted in FR too"]);
        }
    }

    #[test]
    fn limit_without_effect_cannot_be_dropped_with_the_whole_policy() {
        let found = steps(&[&[POLICY_DENIES_FRANCE], &[], &[REGION_IN_FRANCE]]);
        assert_eq!(found, ["payroll/open: now permitted anywhere", ""]);
    }

    #[test]
    fn country_without_a_region_cannot_be_added_to_a_class() {
        let wider = ("permitted: [DE, NL]", "permitted: [DE, FR, NL]");
        let found = steps(&[&[], &[wider], &[wider, REGION_IN_FRANCE]]);
        assert_eq!(found, ["payroll/eu: now permitted in FR too", ""]);
    }

    #[test]
    fn removing_a_region_does_not_hide_a_change_of_the_policy() {
        let found = steps(&[
            &[POLICY_DENIES_FRANCE, REGION_IN_FRANCE],
            &[POLICY_DENIES_FRANCE, POLICY_DENIES_BRAZIL_INSTEAD],
            &[POLICY_DENIES_FRANCE, POLICY_DENIES_BRAZIL_INSTEAD, REGION_IN_FRANCE],
        ]);
        assert_eq!(found, ["", "payroll/open: now permitted in FR too"]);
    }

    #[test]
    fn narrowings_and_regions_that_open_no_country_need_no_approval() {
        let found = steps(&[
            &[],
            &[POLICY_DENIES_FRANCE],
            &[POLICY_DENIES_FRANCE, REGION_IN_FRANCE],
            &[POLICY_DENIES_FRANCE, REGION_IN_FRANCE, IN_GERMANY_INSTEAD, ("aws/new", "aws/other")],
            &[POLICY_DENIES_FRANCE, POLICY_DENIES_BELGIUM_INSTEAD],
        ]);
        assert_eq!(found, ["", "", "", ""]);
    }

    #[test]
    fn what_has_a_limit_cannot_be_removed_in_order_to_return_without_it() {
        let first_step = |before: &[Edit], after: &[Edit]| steps(&[before, after]).concat();
        for (edit, expected) in [
            (("domains: [payroll.example]", "domains: [parked.example]"), "`payroll.example` on port 10000 is removed"),
            (("port: 10000", "port: 10001"), "`payroll.example` on port 10000 is removed"),
            (("- name: eu\n", "- name: parked\n"), "payroll/eu: the class is removed"),
            (("name: payroll\n", "name: parked\n"), "payroll: the service is removed"),
        ] {
            let found = first_step(&[], &[edit]);
            assert!(found.contains(expected), "{edit:?}: {found}");
        }
        let released = "the residency limit of payroll/eu no longer applies";
        assert!(first_step(&[WORKLOAD], &[]).contains(released));
        assert!(first_step(&[WORKLOAD], &[WORKLOAD, WORKLOAD_OF_OPEN]).contains(released));
        assert_eq!(first_step(&[WORKLOAD, WORKLOAD_OF_OPEN], &[WORKLOAD]), "");
        assert_eq!(first_step(&[], &[("- name: open ", "- name: public ")]), "");
    }
}
