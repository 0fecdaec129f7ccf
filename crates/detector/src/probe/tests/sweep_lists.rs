//! Building and validating lists that have a sweep.

use super::lists::fleet;
use super::sweep_world::{check, group, swept_list};
use crate::probe::{Assignment, ProbeList, build_target_list};
use std::sync::Arc;
use tidegate_domain::{Cell, Discovered, EndpointIx, Fleet, Name};
use tidegate_proto::v1;

fn built(fleet: &Fleet, regions: Vec<bool>) -> v1::TargetList {
    build_target_list(fleet, &Assignment { regions, apis: Vec::new() }, &[], &Discovered::default())
}

#[test]
fn sample_is_in_the_targets_and_the_share_is_in_the_sweep() {
    let mut fleet = fleet();
    let small = built(&fleet, vec![true; 5]);
    assert_eq!((small.format, small.sweep.is_some()), (1, false));
    let small = ProbeList::try_from(&small).unwrap();

    fleet.probing.sample = vec![EndpointIx(2)];
    let wire = built(&fleet, vec![true, true, true, true, false]);
    assert_eq!(wire.format, 2);
    let large = ProbeList::try_from(&wire).unwrap();
    let names: Vec<&str> = large.targets.iter().map(|target| target.endpoint.as_str()).collect();
    assert_eq!(names, ["e2", "api/aws", "api/gcp"]);

    let sweep = large.sweep.unwrap();
    assert_eq!(sweep.count(), 3);
    for index in [0, 1, 3] {
        let position = sweep.position_of_index(index).unwrap();
        assert_eq!(sweep.target(position), small.targets[index as usize], "it gets the same requests");
    }
}

#[test]
fn sweep_names_the_servers_of_every_cell() {
    let mut fleet = fleet();
    fleet.probing.sample = vec![EndpointIx(2)];
    for name in ["east", "west"] {
        let servers = vec![format!("https://{name}.example:8401")];
        fleet.cells.push(Cell { name: Name::new(name).unwrap(), groups: Vec::new(), regions: Vec::new(), servers });
    }
    let list = ProbeList::try_from(&built(&fleet, vec![true; 5])).unwrap();
    assert_eq!(list.sweep.unwrap().servers, ["https://east.example:8401", "https://west.example:8401"]);
}

#[test]
fn bad_sweeps_are_refused_whole() {
    let refused = |change: fn(&mut v1::TargetList)| {
        let mut list = swept_list(1, 3, 100);
        change(&mut list);
        ProbeList::try_from(&list).unwrap_err().to_string()
    };
    assert!(refused(|list| list.format = 1).contains("format 1 must not"));
    assert!(refused(|list| list.sweep.as_mut().unwrap().budget = 0).contains("budget"));
    assert!(refused(|list| group(list).ports.truncate(2)).contains("length"));
    assert!(refused(|list| group(list).ports[1] = 0).contains("`e1`: bad port"));
    assert!(refused(|list| group(list).hosts[1].push_str("\r\n")).contains("the host"));
    assert!(refused(|list| group(list).endpoints[1] = u32::MAX).contains("largest fleet"));
    assert!(refused(|list| group(list).endpoints[1] = 0).contains("twice"));
    assert!(refused(|list| "e0".clone_into(&mut group(list).names[1])).contains("twice"));
    assert!(refused(|list| check(list).interval_ms = 0).contains("interval"));
}

#[test]
fn repeated_revision_shares_the_sweep() {
    let whole = swept_list(1, 3, 100);
    let current = ProbeList::try_from(&whole).unwrap();
    let without_sweep = v1::TargetList { sweep: None, ..whole.clone() };
    for wire in [&whole, &without_sweep] {
        let next = ProbeList::after(Some(&current), wire).unwrap();
        assert!(Arc::ptr_eq(next.sweep.as_ref().unwrap(), current.sweep.as_ref().unwrap()));
    }
    let other_revision = v1::TargetList { revision: vec![2; 32], ..without_sweep };
    assert!(ProbeList::after(Some(&current), &other_revision).is_err());
}
