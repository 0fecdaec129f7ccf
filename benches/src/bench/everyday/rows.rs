//! Calculates the rows from the episodes' outcomes.

use crate::bench::{percent, row};
use crate::schema::BenchRow;
use clap::ValueEnum;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use tidegate_harness::everyday::{Episode, EventKind, Fault, FleetKind, Outcome, Proxy, SideOutcome};

/// A row is left out if no episode could have contributed to it.
pub(super) fn of_round(round: &[Outcome]) -> Vec<BenchRow> {
    let all: Vec<&Outcome> = round.iter().collect();
    let healthy = select(&all, |episode| episode.events.is_empty());
    let with_dns_name = select(&all, |episode| episode.fleet == FleetKind::DnsName);
    let faulty = select(&all, |episode| !episode.events.is_empty() && episode.fleet != FleetKind::DnsName);

    let mut rows = Vec::from(Proxy::ALL.map(|proxy| healthy_row(proxy, &healthy)));
    for proxy in Proxy::OF_TIDEGATE {
        rows.extend(ratio_rows(proxy, &faulty));
    }
    rows.extend(fault_rows(&all));
    rows.extend(cause_rows(&all));
    for proxy in Proxy::OF_TIDEGATE {
        rows.extend(comparison_rows(&proxy.to_string(), proxy, &faulty));
        for kind in EventKind::value_variants() {
            let of_kind = select(&faulty, |episode| episode.event(*kind).is_some());
            rows.push(avoidable_row(format!("avoidable.{proxy}.{kind}"), proxy, &of_kind));
        }
        let suffix = format!("{proxy}.{}", FleetKind::DnsName);
        rows.extend(comparison_rows(&suffix, proxy, &with_dns_name));
        rows.push(avoidable_row(format!("avoidable.{suffix}"), proxy, &with_dns_name));
    }
    rows.retain(|row| row.samples > 0);
    rows
}

pub(super) fn of_amplification(outcome: &Outcome) -> [BenchRow; 2] {
    Proxy::OF_TIDEGATE.map(|proxy| {
        let samples = Vec::from_iter(outcome.side(proxy).amplification);
        against_haproxy(row(format!("amplification.{proxy}"), samples, "x", outcome.side(Proxy::Haproxy).amplification))
    })
}

fn select<'a>(outcomes: &[&'a Outcome], is_wanted: impl Fn(&Episode) -> bool) -> Vec<&'a Outcome> {
    outcomes.iter().copied().filter(|outcome| is_wanted(&outcome.episode)).collect()
}

fn total(outcomes: &[&Outcome], proxy: Proxy, count: fn(&SideOutcome) -> usize) -> usize {
    outcomes.iter().map(|outcome| count(outcome.side(proxy))).sum()
}

fn count_row(id: &str, count: usize, unit: &str, samples: usize) -> BenchRow {
    row(id.to_owned(), vec![count as f64], unit, None).with_samples(samples)
}

/// The targets are for `edge-proxy`, so its rows have the plain name.
fn id_for(name: &str, proxy: Proxy) -> String {
    if proxy == Proxy::EdgeProxy { name.to_owned() } else { format!("{name}.{proxy}") }
}

fn healthy_row(proxy: Proxy, healthy: &[&Outcome]) -> BenchRow {
    let detours = total(healthy, proxy, |side| side.detours);
    let repeated = total(healthy, proxy, |side| side.repeated);
    let moves = total(healthy, proxy, |side| side.weight_moves);
    let failed = total(healthy, proxy, |side| side.failed);
    let requests = total(healthy, proxy, |side| side.requests);
    let method = format!("{detours} detours, {repeated} ran twice, {moves} moves of weights; {failed} failed");
    let row = count_row(&id_for("healthy-detours", proxy), detours + repeated + moves, "times", requests);
    BenchRow { method: Some(method), ..row }
}

fn ratio_rows(proxy: Proxy, faulty: &[&Outcome]) -> [BenchRow; 4] {
    let comparable =
        select(faulty, |episode| episode.has_only(|kind| !matches!(kind, EventKind::CutBodies | EventKind::Surge)));
    let hidden_errors = select(faulty, |episode| episode.has_only(EventKind::is_hidden_error));
    let hangs = select(faulty, |episode| episode.has_only(EventKind::is_hang));
    let movable = select(&comparable, |episode| !episode.fleet.has_pods());
    [
        ratio_row("avoidable-ratio", proxy, &comparable),
        ratio_row("hidden-errors-ratio", proxy, &hidden_errors),
        ratio_row("hang-ratio", proxy, &hangs),
        ratio_row("movable-ratio", proxy, &movable),
    ]
}

/// Every rate has the same weight. In a sum of requests, the few busiest episodes would decide.
fn ratio_row(name: &str, proxy: Proxy, outcomes: &[&Outcome]) -> BenchRow {
    let rates: BTreeSet<u32> = outcomes.iter().map(|outcome| outcome.episode.rate).collect();
    let mut ratios = Vec::new();
    let mut counts = Vec::new();
    for rate in rates {
        let at_rate = select(outcomes, |episode| episode.rate == rate);
        let ours = total(&at_rate, proxy, |side| side.avoidable);
        let baseline = total(&at_rate, Proxy::Haproxy, |side| side.avoidable);
        counts.push(format!("{ours} against {baseline} at {rate}/s"));
        // A rate at which nothing failed says nothing, and would lower the mean.
        if ours + baseline > 0 {
            ratios.push(ours as f64 / baseline.max(1) as f64);
        }
    }
    let mean = ratios.iter().sum::<f64>() / ratios.len().max(1) as f64;
    let row = row(id_for(name, proxy), vec![mean], "x", None).with_samples(outcomes.len());
    BenchRow { method: Some(counts.join(", ")), ..row }
}

fn fault_rows(all: &[&Outcome]) -> [BenchRow; 5] {
    let episodes_with = |fault: Fault, outcomes: &[&Outcome]| {
        let faulty =
            outcomes.iter().filter(|outcome| Proxy::OF_TIDEGATE.iter().any(|proxy| outcome.has_fault(*proxy, fault)));
        count_row(fault.row_id(), faulty.count(), "episodes", outcomes.len())
    };
    let of_tidegate = |count: fn(&SideOutcome) -> usize| -> usize {
        Proxy::OF_TIDEGATE.into_iter().map(|proxy| total(all, proxy, count)).sum()
    };
    let routine: Vec<&Outcome> = all.iter().copied().filter(|outcome| outcome.is_routine()).collect();
    let harmed = of_tidegate(|side| usize::from(side.lasting_harm > 0));
    let method = format!("harm lasted 15 s on {harmed} of Tidegate's {} sides", Proxy::OF_TIDEGATE.len() * all.len());
    let forbidden = of_tidegate(|side| side.forbidden);
    [
        BenchRow { method: Some(method), ..episodes_with(Fault::UnseenHarm, all) },
        episodes_with(Fault::WorseThanBaseline, all),
        episodes_with(Fault::NotRecovered, all),
        episodes_with(Fault::NeedlessMove, &routine),
        count_row(Fault::Forbidden.row_id(), forbidden, "requests", of_tidegate(|side| side.restricted)),
    ]
}

fn cause_rows(all: &[&Outcome]) -> [BenchRow; 2] {
    let wrong = all.iter().filter(|outcome| !outcome.wrong_causes().is_empty()).count();
    let harmful: Vec<&Outcome> = all.iter().copied().filter(|outcome| outcome.is_harmful()).collect();
    let named = harmful.iter().filter(|outcome| outcome.is_cause_named()).count();
    let share = percent(named as u64, harmful.len() as u64);
    [
        count_row("wrong-cause", wrong, "episodes", all.len()),
        row("right-cause".to_owned(), vec![share], "%", None).with_samples(harmful.len()),
    ]
}

fn comparison_rows(suffix: &str, proxy: Proxy, outcomes: &[&Outcome]) -> [BenchRow; 3] {
    let episodes_with = |name: &str, failures: Ordering| {
        let count = outcomes.iter().filter(|outcome| outcome.failures_against_baseline(proxy) == failures).count();
        count_row(&format!("{name}.{suffix}"), count, "episodes", outcomes.len())
    };
    [
        episodes_with("better", Ordering::Less),
        episodes_with("equal", Ordering::Equal),
        episodes_with("worse", Ordering::Greater),
    ]
}

fn avoidable_row(id: String, proxy: Proxy, outcomes: &[&Outcome]) -> BenchRow {
    let ours = total(outcomes, proxy, |side| side.avoidable);
    let baseline = total(outcomes, Proxy::Haproxy, |side| side.avoidable);
    against_haproxy(row(id, vec![ours as f64], "requests", Some(baseline as f64)).with_samples(outcomes.len()))
}

fn against_haproxy(row: BenchRow) -> BenchRow {
    BenchRow { peer: Some(Proxy::Haproxy.to_string()), ..row }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_harness::everyday::{Event, Traffic};

    /// `avoidable` is in the order HAProxy, `edge-proxy`, Envoy. Each side also has 100 unavoidable failures.
    fn outcome(rate: u32, kinds: &[EventKind], avoidable: [usize; 3]) -> Outcome {
        let events = kinds.iter().map(|kind| Event { kind: *kind, start_s: 10, seconds: 20 }).collect();
        let episode =
            Episode { seed: 0, fleet: FleetKind::TwoClouds, backends: 2, rate, traffic: Traffic::Plain, events };
        let side = |(proxy, avoidable): (Proxy, usize)| SideOutcome {
            proxy,
            requests: 1_000,
            failed: avoidable + 100,
            avoidable,
            restricted: 200,
            ..SideOutcome::default()
        };
        Outcome { episode, sides: Proxy::ALL.into_iter().zip(avoidable).map(side).collect() }
    }

    fn find(round: &[Outcome], id: &str) -> Option<BenchRow> {
        of_round(round).into_iter().find(|row| row.id == id)
    }

    fn value(round: &[Outcome], id: &str) -> f64 {
        find(round, id).expect(id).value
    }

    #[test]
    fn ratio_is_summed_within_a_rate_and_averaged_over_the_rates() {
        let round = [
            outcome(1, &[EventKind::BadPod], [2, 3, 4]),
            outcome(1, &[EventKind::HiddenErrors], [2, 0, 4]),
            outcome(200, &[EventKind::HiddenErrors], [800, 200, 800]),
        ];
        assert_eq!(value(&round, "hidden-errors-ratio"), 0.5);
        assert_eq!(value(&round, "avoidable-ratio.envoy"), 1.5);
        assert_eq!(find(&round, "hang-ratio"), None);
    }

    #[test]
    fn rate_without_failures_is_left_out_and_a_perfect_baseline_counts_as_one() {
        let round = [outcome(1, &[EventKind::HiddenHang], [0, 0, 0]), outcome(5, &[EventKind::HungCloud], [0, 3, 0])];
        assert_eq!(value(&round, "hang-ratio"), 3.0);
        assert_eq!(value(&round, "hang-ratio.envoy"), 0.0);
    }

    #[test]
    fn cut_bodies_surges_and_dns_names_are_reported_apart() {
        let mut with_dns_name = outcome(5, &[EventKind::HungCloud], [70, 7, 7]);
        with_dns_name.episode.fleet = FleetKind::DnsName;
        let round = [
            outcome(5, &[EventKind::HiddenHang], [10, 10, 10]),
            outcome(5, &[EventKind::CutBodies], [90, 1, 1]),
            outcome(5, &[EventKind::HungBackend, EventKind::Surge], [0, 50, 50]),
            with_dns_name,
        ];
        assert_eq!(value(&round, "avoidable-ratio"), 1.0);
        assert_eq!(value(&round, "hang-ratio"), 1.0);
        assert_eq!(value(&round, "avoidable.edge-proxy.surge"), 50.0);
        assert_eq!(value(&round, "avoidable.edge-proxy.dns-name"), 7.0);
        for id in ["better.envoy", "equal.envoy", "worse.envoy", "better.envoy.dns-name", "worse-than-baseline"] {
            assert_eq!(value(&round, id), 1.0, "{id}");
        }
    }

    #[test]
    fn detours_count_only_without_a_fault_and_for_each_proxy() {
        let mut round = [outcome(5, &[], [0; 3]), outcome(5, &[EventKind::Blip], [0; 3])];
        for outcome in &mut round {
            let side = &mut outcome.sides[Proxy::EdgeProxy as usize];
            side.detours = 4;
            side.repeated = 2;
            side.weight_moves = 1;
        }
        assert_eq!(value(&round, "healthy-detours"), 7.0);
        assert_eq!(value(&round, "healthy-detours.haproxy"), 0.0);
    }

    #[test]
    fn samples_are_only_those_that_could_have_shown_the_fault() {
        let mut round = [
            outcome(5, &[], [0; 3]),
            outcome(5, &[EventKind::BlueGreen], [0; 3]),
            outcome(5, &[EventKind::Blip], [0; 3]),
        ];
        round[2].sides[Proxy::Envoy as usize].unseen_harm = 3;
        assert_eq!(find(&round, "needless-moves").unwrap().samples, 1);
        assert_eq!(find(&round, "forbidden").unwrap().samples, 1_200);
        assert_eq!(value(&round, "unseen-harm"), 1.0);
    }
}
