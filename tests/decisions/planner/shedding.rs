//! Shedding on small random fleets: no class is shed if some assignment could serve it and every class of equal or
//! higher priority. The check is an independent maximum-flow computation.

use crate::fixtures::{runner, shed_bps};
use crate::support::*;
use crate::world::World;
use proptest::prelude::*;
use tidegate_domain::*;

const JURISDICTIONS: [(&str, &str); 4] = [("DE", "europe"), ("NL", "europe"), ("US", "us"), ("SG", "asia")];

/// Per region: capacity and cost. Per class: demand at both groups, permitted countries as bits, and priority. Last,
/// the dead regions as bits.
type SmallFleet = (Vec<(u64, i128)>, Vec<(u64, u64, u8, u8)>, u8);

fn fleet((regions, classes, _): &SmallFleet) -> Fleet {
    let mut builder = three_areas();
    for (i, (capacity, cost)) in regions.iter().enumerate() {
        let (jurisdiction, area) = JURISDICTIONS[i];
        let cloud = ["aws", "azure", "gcp", "oci"][i];
        builder = builder.region(&format!("{cloud}/r{i}"), jurisdiction, area, *capacity, *cost);
    }
    builder = builder.outside("outside/frankfurt", "DE", "europe").outside("elsewhere/zurich", "CH", "europe");
    builder = builder.group("de", "DE", "europe").group("us", "US", "us");
    for v in 0..3 {
        builder = builder.vantage(&format!("o{v}"), "outside/frankfurt").vantage(&format!("e{v}"), "elsewhere/zurich");
    }
    builder = builder.service("s");
    for (i, (de, us, countries, priority)) in classes.iter().enumerate() {
        // Both groups' own countries are always permitted, or the class would not be served there at all.
        let mut set = vec!["DE", "US"];
        set.extend((1..4).filter(|l| countries & (1 << l) != 0).map(|l| JURISDICTIONS[l].0));
        builder = builder.class(&format!("c{i}"), only(&set), *priority, &[("de", *de), ("us", *us)]);
    }
    // The test's policy mask narrows the permitted set further.
    builder.endpoints_everywhere(1).build()
}

/// Denies every country that is not in the class's bits.
fn narrow(w: &mut World, (_, classes, _): &SmallFleet) {
    for ((class, jurisdiction, _), answer) in &mut w.mask.answers {
        let at = JURISDICTIONS.iter().position(|l| l.0 == jurisdiction.as_str());
        answer.allow = at.is_some_and(|l| classes[class.at()].2 & (1 << l) != 0);
    }
}

/// Whether all demand of this priority and higher fits within 99% of the limits. Computes the maximum flow from classes
/// to regions by augmenting paths.
fn fits(w: &World, (_, classes, dead): &SmallFleet, priority: u8) -> bool {
    let limit = |r: usize| w.fleet.regions[r].safe_utilisation.of(w.fleet.regions[r].capacity.0) * 99 / 100;
    let n = w.fleet.regions.len() - 2;
    let mut headroom: Vec<u64> = (0..n).map(|r| if dead & (1 << r) == 0 { limit(r) } else { 0 }).collect();
    let wanted: Vec<usize> = (0..classes.len()).filter(|c| classes[*c].3 <= priority).collect();
    let mut flow = vec![vec![0_u64; n]; classes.len()];
    for c in &wanted {
        let mut left = 1000 * (classes[*c].0 + classes[*c].1);
        while left > 0 {
            // Breadth-first search over regions, recording the region and moved class by which each was reached.
            let may = |c: usize, r: usize| classes[c].2 & (1 << r) != 0 && dead & (1 << r) == 0;
            let mut from: Vec<Option<(usize, usize)>> = vec![None; n];
            let mut queue: Vec<usize> = (0..n).filter(|r| may(*c, *r)).collect();
            let mut seen: Vec<bool> = (0..n).map(|r| may(*c, r)).collect();
            let mut at = 0;
            let mut end = None;
            while at < queue.len() {
                let r = queue[at];
                at += 1;
                if headroom[r] > 0 {
                    end = Some(r);
                    break;
                }
                for other in wanted.iter().copied().filter(|other| flow[*other][r] > 0) {
                    for to in 0..n {
                        if may(other, to) && !seen[to] {
                            seen[to] = true;
                            from[to] = Some((r, other));
                            queue.push(to);
                        }
                    }
                }
            }
            let Some(end) = end else { return false };
            let (mut amount, mut r) = (left.min(headroom[end]), end);
            while let Some((before, other)) = from[r] {
                amount = amount.min(flow[other][before]);
                r = before;
            }
            headroom[end] -= amount;
            let mut r = end;
            while let Some((before, other)) = from[r] {
                flow[other][before] -= amount;
                flow[other][r] += amount;
                r = before;
            }
            flow[*c][r] += amount;
            left -= amount;
        }
    }
    true
}

fn small_fleets() -> impl Strategy<Value = SmallFleet> {
    let regions = prop::collection::vec((50_u64..400, 0_i128..200), 2..5);
    let classes = prop::collection::vec((0_u64..150, 0_u64..150, 1_u8..16, 0_u8..3), 1..5);
    (regions, classes, 0_u8..16)
}

/// The classes that are shed unnecessarily, or `None` if the case cannot be checked.
fn wrongly_shed(small: &SmallFleet) -> Result<Option<Vec<String>>, TestCaseError> {
    let mut w = World::new(fleet(small));
    narrow(&mut w, small);
    let regions = small.0.len();
    let dead = |e: usize| small.2 & (1 << e) != 0;
    for (ms, failing) in [(500, false); 14].into_iter().chain([(500, true); 12]) {
        let violations = w.tick_failing(ms, |e| failing && dead(e));
        if let Some(violation) = violations.first() {
            return Err(TestCaseError::fail(format!("{violation} at {} ms", w.clock)));
        }
    }
    let inconclusive = |a: &Alarm| matches!(a, Alarm::AllDown { .. } | Alarm::MassFailureHold { .. });
    if w.report().alarms.iter().any(inconclusive) || (0..regions).all(dead) {
        return Ok(None);
    }
    let (demand, mut wrong) = (|s: &ClassSplit| w.fleet.demand(s.class, s.group).0, Vec::new());
    for s in w.plan().splits.iter().filter(|s| shed_bps(s) > 60 && demand(s) > 0) {
        if fits(&w, small, w.fleet.classes[s.class.at()].priority) {
            wrong.push(format!("{} for {}: {} bps", w.fleet.class_name(s.class), s.group.0, shed_bps(s)));
        }
    }
    Ok(Some(wrong))
}

#[test]
fn no_class_is_shed_if_some_assignment_would_serve_it() {
    let checked = std::cell::Cell::new(0);
    let result = runner(600, 300).run(&small_fleets(), |small| {
        if let Some(wrong) = wrongly_shed(&small)? {
            checked.set(checked.get() + 1);
            if !wrong.is_empty() {
                return Err(TestCaseError::fail(format!("{wrong:?}")));
            }
        }
        Ok(())
    });
    result.unwrap();
    assert!(checked.get() > 200, "too few fleets were checked: {}", checked.get());
}
