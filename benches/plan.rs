//! Measures planning time, from a view to a linted plan and report, and the time to compile a policy into a fleet's
//! mask, which a reload waits for.
//!
//! `cargo xtask bench plan [FILTER] [--json FILE]` exits with 1 if a target in `targets.toml` is missed. With `FILTER`,
//! it measures only the steps whose ID contains that text. Under `cargo test` each step runs once, so the benchmark
//! keeps working.
//!
//! The generated fleets have 30 regions, and unless they are marked as sampled, they probe all their endpoints, which a
//! real fleet with 1,000 services does not.
//!
//! These are medians of 50 samples, from 0.4.0 on an EPYC:
//!
//! | Fleet | Case | Target | Result |
//! |---|---|---|---|
//! | The example | Steady; provider down | 1 ms | 0.024 ms; 0.037 ms |
//! | 133 services, 3,990 endpoints | One verdict changes; one price | | 0.83 ms; 1.11 ms |
//! | 1,000 services, four splits each | Steady; provider down | 20 ms | 14.1 ms; **21.8 ms** |
//! | 100,000 endpoints, sampled | Steady; provider down | | 18.8 ms; 29.1 ms |
//! | 10,000 services, one split each | Steady; provider down, with shedding | 100 ms; none | 63 ms; 266 ms |
//! | The same | One verdict changes; one price | | 75 ms; 103 ms |
//! | 10,000 services, four splits each | Steady | | 155 ms |

#[path = "../tests/decisions/planner/support/mod.rs"]
mod support;

use anyhow::{Context, Result};
use criterion::Criterion;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use support::{all_healthy, allow_all, at, dead_providers, large, large_and_plain, payroll, provider, rps, view_of};
use tidegate_config::{DEFAULT_POLICY, example_payroll, load_documents};
use tidegate_controller::policy::Bundle;
use tidegate_domain::{
    AcceptedValue, Bps, CostState, CycleInput, Economics, EndpointIx, Fleet, HealthCheck, InstancePool, Millis,
    Observations, PicoDollars, PlannerState, Quote, TargetState, Wall, Workload,
};
use tidegate_planner::cost::{CostInput, evaluate};
use tidegate_planner::{authorize, cycle};

/// The same allocator as the server.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// An input with an existing healthy plan, followed by `view`.
fn input(fleet: Fleet, view: impl Fn(&Fleet) -> Observations) -> CycleInput {
    let mask = Arc::new(allow_all(&fleet));
    let healthy = all_healthy(&fleet, at(0));
    let then = view(&fleet);
    let fleet = Arc::new(fleet);
    let first = CycleInput { fleet, mask, state: PlannerState::default(), view: healthy, now: at(0) };
    let state = cycle(&first).state;
    CycleInput { state, view: then, now: at(100), ..first }
}

/// One full plan: cycle and authorisation.
fn plan(input: &CycleInput) -> bool {
    authorize(black_box(input), cycle(black_box(input))).is_ok()
}

/// One region's price changes, and every service's cost is re-evaluated.
fn one_price(mut fleet: Fleet) -> impl Fn() -> bool {
    let list_price = PicoDollars::DOLLAR;
    let pool = |r: usize| InstancePool {
        region: r.into(),
        list_price,
        spot_share: Bps::ZERO,
        spare: Bps::ZERO,
        watts: 100,
        carbon: None,
    };
    fleet.classes.iter_mut().for_each(|class| class.migration_cost = list_price);
    let workloads = (0..fleet.classes.len()).map(|c| Workload::compute_only(c.into(), rps(40))).collect();
    fleet.economics = Some(Economics { pools: (0..30).map(pool).collect(), workloads, ..Economics::default() });
    let (input, cost_state) = (input(fleet, |fleet| all_healthy(fleet, at(50))), RefCell::new(CostState::default()));
    move || {
        let (CycleInput { fleet, mask, state, view, now }, cost_state) = (&input, &mut *cost_state.borrow_mut());
        let value = list_price.mul_div(97 + cost_state.clock.0 % 7, 100);
        let quotes = &[Quote {
            on_demand: Some(AcceptedValue { value, at: Wall(0), fresh_until: Wall(1) }),
            ..Quote::default()
        }];
        let evaluation = evaluate(
            &CostInput { fleet, mask, state, view, quotes, writers: &[], policy: None, now: *now },
            cost_state,
            &[],
            Millis(60_000),
        );
        evaluation.decisions.iter().filter(|r| r.evidence.is_some()).count() == fleet.classes.len()
    }
}

/// Three priorities that only fit while all six providers are up.
fn tight(mut fleet: Fleet) -> Fleet {
    let capacity = rps(fleet.services.len() as u64 * 43 / 10);
    fleet.regions.iter_mut().for_each(|region| region.capacity = capacity);
    fleet.classes.iter_mut().zip((0..3).cycle()).for_each(|(class, priority)| class.priority = priority);
    fleet
}

/// A fleet in 30 regions with 100 endpoints per service, of which every 25th is in the sample.
fn swept(services: usize) -> Fleet {
    let mut fleet = large(services, 30, 4);
    // Ten regions keep their fourth endpoint.
    fleet.endpoints.retain(|endpoint| endpoint.region.0 < 10 || !endpoint.name.as_str().ends_with("-3"));
    // The offset changes with the service, so that the sample covers every region.
    let is_sampled = |index: &usize| index % 25 == index / 100 % 25;
    fleet.probing.sample = (0..fleet.endpoints.len()).filter(is_sampled).map(EndpointIx::from).collect();
    fleet
}

/// A step and its ID. The step returns true on success.
type Case = (&'static str, Box<dyn Fn() -> bool>);

/// `services_max` is the number of services in the largest fleets.
fn cases(services_max: usize) -> Result<Vec<Case>> {
    let healthy = |fleet: &Fleet| all_healthy(fleet, at(50));
    let aws_dead = |fleet: &Fleet| dead_providers(fleet, at(50), &[provider(fleet, "aws")]);
    let first_dead = |fleet: &Fleet| dead_providers(fleet, at(50), &[tidegate_domain::ProviderIx(0)]);
    let first_fails =
        |fleet: &Fleet| view_of(fleet, at(50), |_, e| if e.0 == 0 { TargetState::Failing } else { TargetState::Ok });
    let planned = |input: CycleInput| -> Box<dyn Fn() -> bool> { Box::new(move || plan(&input)) };
    let example = load_documents(example_payroll());
    let fleet = example.map_err(|f| anyhow::anyhow!("the example configuration is invalid: {f}"))?.fleet;
    // Compile each time, because a bundle caches its answers and a reload starts cold.
    let policy = move || {
        let texts = vec![("residency.rego".to_owned(), DEFAULT_POLICY.to_owned())];
        Bundle::compile(black_box(texts)).is_ok_and(|bundle| bundle.mask(&fleet, None).errors.is_empty())
    };
    // With 30 endpoints each, this many services come closest to the 4,000 that are all probed at the full rate.
    let loadable = HealthCheck::TARGETS_MAX / 30;
    Ok(vec![
        ("payroll", planned(input(payroll(), healthy))),
        ("payroll.provider_down", planned(input(payroll(), aws_dead))),
        ("endpoints_4000.one_verdict", planned(input(large_and_plain(loadable, 30), first_fails))),
        ("endpoints_4000.one_price", Box::new(one_price(large_and_plain(loadable, 30)))),
        ("services_1000_regions_30", planned(input(large(1_000, 30, 2), healthy))),
        ("services_1000_regions_30.provider_down", planned(input(large(1_000, 30, 2), first_dead))),
        ("endpoints_100000", planned(input(swept(services_max / 10), healthy))),
        ("endpoints_100000.provider_down", planned(input(swept(services_max / 10), first_dead))),
        ("services_10000_regions_30", planned(input(large_and_plain(services_max, 30), healthy))),
        ("services_10000_regions_30.four_splits", planned(input(large(services_max, 30, 2), healthy))),
        ("services_10000_regions_30.shedding", planned(input(tight(large_and_plain(services_max, 30)), first_dead))),
        ("services_10000_regions_30.one_verdict", planned(input(large_and_plain(services_max, 30), first_fails))),
        ("services_10000_regions_30.one_price", Box::new(one_price(large_and_plain(services_max, 30)))),
        ("policy_load_payroll", Box::new(policy)),
    ])
}

const SAMPLES: usize = 50;

/// Criterion's samples in milliseconds, sorted.
fn samples_ms(id: &str) -> Result<Vec<f64>> {
    let home = std::env::var_os("CRITERION_HOME").map_or_else(|| target().join("criterion"), PathBuf::from);
    let path = home.join("plan").join(id).join("new/sample.json");
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let sample: Value = serde_json::from_str(&text)?;
    let list = |key: &str| sample[key].as_array().cloned().with_context(|| format!("{id}: no {key}"));
    let pairs = list("times")?.into_iter().zip(list("iters")?);
    let mut each: Vec<f64> = pairs.filter_map(|(time, iters)| Some(time.as_f64()? / iters.as_f64()? / 1e6)).collect();
    each.sort_by(f64::total_cmp);
    anyhow::ensure!(!each.is_empty(), "{id}: no sample");
    Ok(each)
}

fn percentile(sorted: &[f64], percent: usize) -> f64 {
    sorted[(sorted.len() * percent).div_ceil(100).clamp(1, sorted.len()) - 1]
}

fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn rows(ids: &[&str]) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(root().join("benches/targets.toml"))?;
    let targets: toml::Table = text.parse()?;
    println!("{:<45} {:>10} {:>10}   target", "ms", "p50", "p99");
    let mut rows = Vec::new();
    for id in ids {
        let sorted = samples_ms(id)?;
        let (value, p99) = (percentile(&sorted, 50), percentile(&sorted, 99));
        let target = targets.get("plan").and_then(|t| t.get(*id)).and_then(toml::Value::as_float);
        let met = target.map(|t| value <= t);
        let (limit, verdict) =
            (target.map_or("-".into(), |t| t.to_string()), met.map_or("", |m| if m { "met" } else { "MISSED" }));
        println!("{id:<45} {value:>10.3} {p99:>10.3}   {limit} {verdict}");
        rows.push(json!({
            "id": id, "value": value, "p50": value, "p99": p99, "unit": "ms", "target": target, "met": met, "peer": null,
            "peer_value": null, "ratio": null, "samples": sorted.len(),
        }));
    }
    Ok(rows)
}

/// The first argument that is neither an option nor the file of `--json`. `args` starts with the program's name.
fn name_filter(args: &[String]) -> Option<&str> {
    let mut with_previous = args.iter().skip(1).zip(args);
    let (filter, _) = with_previous.find(|(arg, previous)| !arg.starts_with('-') && previous.as_str() != "--json")?;
    Some(filter.as_str())
}

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    // nextest first asks for the list of tests, and then for the ignored ones.
    if args.iter().any(|a| a == "--list") {
        if !args.iter().any(|a| a == "--ignored") {
            println!("every_step_succeeds: test");
        }
        return Ok(());
    }
    // `cargo test` runs benches without `--bench`: every step once.
    let measures = args.iter().any(|a| a == "--bench");
    let mut cases = cases(if measures { 10_000 } else { 100 })?;
    if !measures {
        for (id, step) in &cases {
            anyhow::ensure!(step(), "{id}: the step failed");
        }
        println!("test result: ok. {} passed; 0 failed", cases.len());
        return Ok(());
    }
    if let Some(filter) = name_filter(&args) {
        cases.retain(|(id, _)| id.contains(filter));
        anyhow::ensure!(!cases.is_empty(), "no step has `{filter}` in its ID");
    }
    let mut criterion = Criterion::default().sample_size(SAMPLES).without_plots();
    let mut group = criterion.benchmark_group("plan");
    for (id, step) in &cases {
        group.bench_function(*id, |b| b.iter(|| assert!(step())));
    }
    group.finish();
    let ids: Vec<&str> = cases.iter().map(|(id, _)| *id).collect();
    let rows = rows(&ids)?;
    if let Some(at) = args.iter().position(|a| a == "--json") {
        let file = args.get(at + 1).context("--json needs a file")?;
        let load: f64 = std::fs::read_to_string("/proc/loadavg")?.split(' ').next().unwrap_or("0").parse()?;
        let machine = json!({"cpus": std::thread::available_parallelism()?.get(), "load": load});
        let text = serde_json::to_string_pretty(&json!({"bench": "plan", "machine": machine, "rows": rows}))?;
        std::fs::write(file, text).with_context(|| format!("{file} cannot be written"))?;
    }
    let missed: Vec<&str> = rows.iter().filter(|r| r["met"] == false).filter_map(|r| r["id"].as_str()).collect();
    anyhow::ensure!(missed.is_empty(), "targets missed: {}", missed.join(", "));
    Ok(())
}
