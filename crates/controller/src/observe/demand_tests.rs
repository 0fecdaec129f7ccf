//! Tests demand levels against given counts and times.

use super::*;
use crate::observe::fixtures::{class_load, fleet, region_load};

const S: u64 = 1_000_000_000;

fn load(class: &str, issued: u64, errors: u64, dropped: u64) -> ClassLoad {
    ClassLoad { dropped, ..class_load(class, region_load("aws/us-east-1", issued, errors)) }
}

/// The levels after each second of the given requests, all of `payroll/eu` at `edge-de`, which declares 90 a second.
fn levels(per_second: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let (fleet, mut demand) = (fleet(), Demand::default());
    let names = NameIndex::of(&fleet);
    let measured = per_second.into_iter().zip(100_u64..).map(|(count, second)| {
        // Reports do not arrive on whole seconds.
        let now = Mono(second * S + 337_000_000);
        demand.record(&names, "edge-de", &[load("payroll/eu", count, 0, 0)], now);
        demand.settle(&fleet, now);
        demand.measured().first().map_or(0, |m| m.2.0)
    });
    measured.collect()
}

#[test]
fn demand_slightly_above_declared_is_ignored() {
    assert!(levels([100; 40]).iter().all(|l| *l == 0), "11 % above");
    let far = levels([180; 40]);
    assert_eq!(far[..4], [0; 4], "the level follows a whole window, not one second");
    assert_eq!((far[15], far[39]), (180_224, 180_224));
}

#[test]
fn noise_moves_no_level() {
    // Five per cent up and down, in bursts of whole windows.
    let noisy = (0_u64..400)
        .map(|i| 180 + [0, 9, 4, 0, 7, 3][(i / 12 % 6) as usize] - [0, 0, 5, 9, 2, 0][(i / 7 % 6) as usize]);
    let settled = levels(noisy).split_off(100);
    assert!(settled.iter().all(|l| *l == settled[0]), "{settled:?}");
}

#[test]
fn level_rises_immediately_falls_late_and_expires() {
    let measured = levels([&[180; 30][..], &[360; 20], &[0; 40]].concat());
    assert!(measured[43] >= 360_000, "{measured:?}");
    assert_eq!(measured[51], measured[49], "held at first");
    assert_eq!(measured[89], 0, "without reports, declared demand applies");
}

#[test]
fn shed_requests_count_as_demand_and_failed_ones_do_not() {
    let (fleet, mut demand) = (fleet(), Demand::default());
    let names = NameIndex::of(&fleet);
    for second in 100..120 {
        let now = Mono(second * S);
        let both = [load("payroll/eu", 90, 0, 110), load("payroll/us", 400, 390, 0)];
        demand.record(&names, "edge-de", &both, now);
        demand.record(&names, "nowhere", &both, now);
        demand.record(&names, "edge-de", &[load("no/class", 900, 0, 0)], now);
        demand.settle(&fleet, now);
    }
    let measured = demand.measured();
    assert_eq!(measured.len(), 1, "{measured:?}");
    assert_eq!((fleet.class_name(measured[0].0).as_str(), measured[0].2), ("payroll/eu", MilliRps(204_800)));
}

#[test]
fn changed_declared_demand_resets_measurement() {
    let (old, mut demand) = (fleet(), Demand::default());
    let names = NameIndex::of(&old);
    for second in 100..120 {
        demand.record(&names, "edge-de", &[load("payroll/eu", 180, 0, 0)], Mono(second * S));
        demand.settle(&old, Mono(second * S));
    }
    let mut new = fleet();
    demand.reindex(&old, &new);
    assert_eq!(demand.measured().len(), 1, "the same declaration");
    let class = NameIndex::of(&new).class("payroll/eu").unwrap().at();
    new.classes[class].demand[0].load = MilliRps(200_000);
    demand.reindex(&old, &new);
    assert!(demand.measured().is_empty());
}

#[test]
fn load_counts_failures_outlasts_a_pause_and_is_known_only_while_all_edges_report() {
    let fleet = fleet();
    let mut demand = Demand::default();
    let names = NameIndex::of(&fleet);
    let class = names.class("payroll/eu").unwrap();
    let group = names.group("edge-de").unwrap();
    let mut run = |seconds: std::ops::Range<u64>, failed_requests: u64, all_report: bool| {
        let end = Mono((seconds.end - 1) * S);
        for now in seconds.map(|second| Mono(second * S)) {
            demand.record(&names, "edge-de", &[load("payroll/eu", failed_requests, failed_requests, 0)], now);
            demand.settle(&fleet, now);
            demand.note_reporting(&BTreeMap::from([(group, all_report)]), now);
        }
        demand.loads(&fleet, end).into_iter().find(|(c, ..)| *c == class).map(|(.., load)| load.0)
    };
    assert_eq!(run(100..110, 4, true), None, "the window is not full");
    assert_eq!(run(110..120, 4, true), Some(4_096));
    assert_eq!(run(120..148, 0, true), Some(4_096));
    assert_eq!(run(148..180, 0, true), Some(0));
    assert_eq!(run(180..181, 4, false), None);
}
