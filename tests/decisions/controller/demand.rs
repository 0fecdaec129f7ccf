//! Tests demand measured by the edges: undeclared overload, noise, and reports that stop.

use crate::world::*;
use tidegate_controller::*;
use tidegate_domain::*;

/// For `seconds`, one edge per group reports the given percentage of declared demand each second.
fn report(w: &mut World, seconds: u64, percent: impl Fn(u64) -> u64) {
    let fleet = w.fleet();
    for second in 0..seconds {
        for (g, group) in fleet.groups.iter().enumerate() {
            let load = |c: usize| {
                let declared = fleet.demand(ClassIx::from(c), GroupIx::from(g)).0;
                let issued = declared * percent(second) / 100_000;
                let load = RegionLoad { region: "aws/us-east-1".to_owned(), issued, ..RegionLoad::default() };
                class_load(fleet.class_name(ClassIx::from(c)), vec![load])
            };
            let classes = (0..fleet.classes.len()).map(load).collect();
            w.feed(vec![Input::Load(load_report(group.name.as_str(), 1, classes))]);
        }
        w.run(1_000);
    }
}

fn shed(w: &World, class: &str, group: &str) -> u16 {
    match w.split(class, group).serving {
        Serving::Routed { shed } => shed.get(),
        Serving::WrongJurisdiction | Serving::NoRegion => 0,
    }
}

#[test]
fn undeclared_overload_sheds_only_the_low_class_until_reports_stop() {
    let mut w = World::settled(payroll(&[]));
    let before = w.plan();
    report(&mut w, 20, |_| 100);
    assert_eq!(w.plan(), before, "as declared");
    report(&mut w, 25, |_| 440);
    assert!(shed(&w, "payroll/open", "edge-de") > 0, "{:?}", w.model().reports.len());
    assert_eq!(shed(&w, "payroll/eu", "edge-de"), 0);
    // Decisions based on measured demand replay from their records.
    checks::all_invariants(&w).unwrap();
    let generation = w.generation();
    report(&mut w, 60, |second| 434 + (second * 7) % 13);
    assert_eq!(w.generation(), generation, "noise moves no weight");
    w.run(60_000);
    assert_eq!(shed(&w, "payroll/open", "edge-de"), 0, "after reports go stale, declared demand applies");
    checks::all_invariants(&w).unwrap();
}
