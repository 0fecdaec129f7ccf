//! Checks what edges would receive by reading the translated xDS resources instead of the plan.

use std::collections::BTreeMap;
use tidegate_domain::*;
use tidegate_translate::{names, translate};

/// Checks that every address in every assignment is permitted for its class and group.
pub(crate) fn check_residency(fleet: &Fleet, plan: &Plan) -> Result<usize, String> {
    check_residency_with(fleet, fleet, plan)
}

/// Like [`check_residency`], but translates with the residency rules of `translated_fleet`.
fn check_residency_with(fleet: &Fleet, translated_fleet: &Fleet, plan: &Plan) -> Result<usize, String> {
    // Maps host:port to its region, from the fleet's endpoints.
    let regions: BTreeMap<String, RegionIx> =
        fleet.endpoints.iter().map(|e| (format!("{}:{}", e.host, e.port), e.region)).collect();
    let mut addresses = 0;
    for resources in translate(translated_fleet, plan).map_err(|e| e.to_string())? {
        let group = &fleet.groups[resources.group.at()].name;
        for (name, assignment) in &resources.endpoints {
            let class = names::class(fleet, name).ok_or_else(|| format!("{name} is not a class"))?;
            if !fleet.permits_group(class, resources.group) {
                return Err(format!("{name} is sent to {group}"));
            }
            let text = format!("{assignment:?}");
            for (address, region) in &regions {
                let (host, port) = address.split_once(':').unwrap_or_default();
                let needle = format!("address: \"{host}\"");
                if text.contains(&needle) && text.contains(&format!("PortValue({port})")) {
                    addresses += 1;
                    if !fleet.permits(class, *region) {
                        let region = &fleet.regions[region.at()].name;
                        return Err(format!("{name} at {group} names {address} in {region}"));
                    }
                }
            }
        }
    }
    if addresses == 0 { Err("no address was found, so nothing was checked".to_owned()) } else { Ok(addresses) }
}

/// I8: no region above its safe utilisation by declared demand.
pub(crate) fn within_limits(fleet: &Fleet, plan: &Plan) -> Result<(), String> {
    let mut load = vec![0_u64; fleet.regions.len()];
    for s in &plan.splits {
        let shed = if let Serving::Routed { shed } = s.serving { u64::from(shed.get()) } else { 0 };
        let demand = fleet.demand(s.class, s.group).0 * (10_000 - shed) / 10_000;
        for w in &s.weights {
            load[w.region.at()] += w.share.of(demand);
        }
    }
    let over = |(r, region): (usize, &Region)| load[r] > region.safe_utilisation.of(region.capacity.0);
    match fleet.regions.iter().enumerate().find(|r| over(*r)) {
        Some((r, region)) => Err(format!("{} carries {}", region.name, load[r])),
        None => Ok(()),
    }
}

#[test]
fn checks_detect_violations() {
    use crate::world::{World, payroll};
    let w = World::settled(payroll(&[]));
    let (fleet, plan) = (w.fleet(), w.plan());
    assert!(check_residency(&fleet, &plan).unwrap() > 50);
    within_limits(&fleet, &plan).unwrap();
    let mut wrong = (*plan).clone();
    let eu =
        wrong.splits.iter_mut().find(|s| fleet.class_name(s.class) == "payroll/eu" && !s.weights.is_empty()).unwrap();
    eu.weights = vec![Weight { region: w.region("gcp/europe-west1"), share: Bps::FULL }];
    check_residency(&fleet, &wrong).expect("the translation enforces residency even if a plan does not");
    let mut unrestricted = (*fleet).clone();
    unrestricted.classes.iter_mut().for_each(|c| c.permitted = Permitted::Anywhere);
    assert!(check_residency_with(&fleet, &unrestricted, &wrong).unwrap_err().contains("gcp/europe-west1"));
    let mut abroad = (*fleet).clone();
    abroad.groups.iter_mut().for_each(|g| g.jurisdiction = fleet.groups[0].jurisdiction);
    assert!(check_residency_with(&fleet, &abroad, &plan).is_ok(), "a group that no plan serves receives nothing");
    for s in &mut wrong.splits {
        s.weights.iter_mut().for_each(|x| x.region = w.region("gcp/europe-west1"));
    }
    assert!(within_limits(&fleet, &wrong).is_err());
}
