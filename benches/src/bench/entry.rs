//! The rows of `bench dns` and `bench readiness` that judge the way in by users behind a resolver.
//!
//! Twenty users a second resolve the host through one unbound, with a TTL of 10 s, and verify its certificate.
//!
//! `init` writes the fleet, which runs with each proxy. Times run from the first failed request to the last, and the
//! cached answer has a random age. With many resolvers, a drill's first steps would lock out fewer users.

use super::{BenchRow, BenchRunner, row};
use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt};
use std::fmt::Debug;
use tidegate_api::{DrillOutcome, Protection};
use tidegate_harness::everyday::Proxy;
use tidegate_harness::everyday::entry::{self, EntryFault, EntryFleet, EntryOptions, Setup};

pub(super) const EDGE_USELESS: &str = "edge-useless";
pub(super) const DRILL_LOCKOUT: &str = "drill-lockout";
/// Selects the cases on the way in of `false-protected` and `false-alarms`.
pub(super) const WAY_IN: &str = "way-in";
/// More would starve each other's probes on two cores.
const FLEETS_AT_ONCE: usize = 2;

/// The wrong results among some cases.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Tally {
    pub(super) wrong: usize,
    pub(super) cases: usize,
}

/// Plays each case with both proxies, each time on a new fleet.
async fn play_each<C: Debug, T>(
    runner: &BenchRunner,
    cases: &[C],
    setup: impl Fn(&C) -> Setup,
    play: impl AsyncFn(&mut EntryFleet, &C, &str) -> Result<T>,
) -> Result<Vec<T>> {
    if let Some(reason) = EntryFleet::unsupported()? {
        bail!("{reason}");
    }
    let play_one = async |case: &C, proxy: Proxy| {
        let title = format!("{case:?} with {proxy}");
        let dir = runner.base.join(format!("entry-{}", tidegate_harness::random_hex(4)));
        let mut fleet = EntryFleet::start(EntryOptions::new(proxy, setup(case)), &dir).await?;
        let result = play(&mut fleet, case, &title).await;
        fleet.explain(result).await.context(title)
    };
    let mut plays = Vec::new();
    for case in cases {
        plays.extend(Proxy::OF_TIDEGATE.map(|proxy| play_one(case, proxy)));
    }
    futures::stream::iter(plays).buffer_unordered(FLEETS_AT_ONCE).try_collect().await
}

fn span_row(id: &str, spans: Vec<f64>, situation: &str) -> BenchRow {
    let method = format!("From the first failed request to the last, at 20 a second with a TTL of 10 s. {situation}");
    BenchRow { method: Some(method), ..row(id.to_owned(), spans, "ms", None) }
}

pub(super) async fn edge_useless(runner: &BenchRunner) -> Result<BenchRow> {
    let play = async |fleet: &mut EntryFleet, fault: &EntryFault, title: &str| {
        let visits = entry::useless_edge(fleet, *fault).await?;
        runner.timeline.always(&format!("{title}: {visits:?}"));
        ensure!(visits.failed > 0, "no user noticed the fault, so it proves nothing");
        Ok(visits.failing_for.as_millis() as f64)
    };
    let spans = play_each(runner, &EntryFault::USELESS_EDGE, |_| Setup::Plain, play).await?;
    Ok(span_row(EDGE_USELESS, spans, "The worst of five faults with each proxy. The cached answer has a random age."))
}

pub(super) async fn drill_lockout(runner: &BenchRunner) -> Result<BenchRow> {
    let play = async |fleet: &mut EntryFleet, _: &u32, title: &str| {
        let (report, visits) = entry::drill_lockout(fleet).await?;
        let end = report.end.context("the drill has not ended")?;
        runner.timeline.always(&format!("drill {title}: {visits:?}; {}", end.why));
        ensure!(end.outcome == DrillOutcome::Errors && visits.failed > 0, "{end:?}");
        Ok(visits.failing_for.as_millis() as f64)
    };
    let spans = play_each(runner, &[1, 2], |_| Setup::Plain, play).await?;
    Ok(span_row(DRILL_LOCKOUT, spans, "All users share one resolver. The worst of two drills with each proxy."))
}

pub(super) async fn false_protected(runner: &BenchRunner) -> Result<Tally> {
    let play = async |fleet: &mut EntryFleet, fault: &Option<EntryFault>, title: &str| {
        let outcome = entry::lose_cloud_after(fleet, *fault).await?;
        let protection = outcome.readiness.protection;
        runner.timeline.always(&format!("{title}: {}; failed over: {}", protection.name(), outcome.has_failed_over));
        Ok(usize::from(protection == Protection::Protected && !outcome.has_failed_over))
    };
    let faults = [&[None], &EntryFault::OF_RESERVE.map(Some)[..]].concat();
    let counts = play_each(runner, &faults, |_| Setup::Plain, play).await?;
    Ok(Tally { wrong: counts.iter().sum(), cases: counts.len() })
}

pub(super) async fn false_alarms(runner: &BenchRunner) -> Result<Tally> {
    let setups = [Setup::Plain, Setup::Undeclared, Setup::RequiredTokens, Setup::ClientCertificates];
    let play = async |fleet: &mut EntryFleet, _: &Setup, title: &str| {
        let alarms = entry::false_alarms(fleet).await?;
        let protection = fleet.readiness().await?.protection.name();
        runner.timeline.always(&format!("{title}: {protection} at the end; false alarms: {alarms:?}"));
        Ok(alarms.len())
    };
    let counts = play_each(runner, &setups, Setup::clone, play).await?;
    Ok(Tally { wrong: counts.iter().sum(), cases: counts.len() })
}
