//! `plan --lose` and `plan --price`: what-if queries against a server or configuration files, using the same planner.

use crate::args::Output;
use crate::client::Client;
use crate::config_files::{bundle, load};
use crate::failure::{Failure, UNSAFE};
use crate::ui::readiness::print_failover;
use crate::ui::{dollars, out, percent, print_each, print_marked, print_name_changes, shares, show, state, table};
use std::path::Path;
use tidegate_api::{CostOutlook, LaterMove, PodStartLine, Protection, SplitLine, WhatIf, render};
use tidegate_domain::{Fleet, Name, RegionName, Subject};
use tidegate_planner::{Gap, contingencies};

/// Queries a server, using its current drains, verdicts and measured demand.
pub(crate) async fn live(client: &Client, lose: &[String], price: &[String], out: Output) -> Result<u8, Failure> {
    for location in lose {
        check_location(location, "tidegate plan --lose aws --lose gcp/europe-west4")?;
    }
    let prices = if price.is_empty() { String::new() } else { format!("&price={}", price.join(",")) };
    let found: WhatIf = client.get_large(&format!("/v1/plan?lose={}{prices}", lose.join(","))).await?;
    report(out, &found, "NOW")
}

/// Plans from configuration files, starting with everything healthy.
pub(crate) fn offline(dir: &Path, lose: &[String], out: Output) -> Result<u8, Failure> {
    let loaded = load(dir)?;
    let fleet = &loaded.fleet;
    let lost = lose.iter().map(|l| find_location(fleet, l)).collect::<Result<Vec<_>, _>>()?;
    if fleet.economics.is_some() && !lose.is_empty() {
        eprintln!("note: this ignores prices and carbon, so a running server may choose another region");
    }
    let mask = bundle(&loaded)?.mask(fleet, None).mask;
    let fleet = &fleet.restricted(&mask, &[]);
    // Two scenarios: one in which nothing is lost, and the requested one.
    let mut found = contingencies(fleet, &mask, &[Vec::new(), lost]).into_iter();
    let (Some(before), Some(after)) = (found.next(), found.next()) else {
        return Err(Failure::new("the planner produced no plan", "report this as a bug"));
    };
    let planned = render::what_if(fleet, lose, before.plan.as_ref(), after.plan.as_ref(), Gap::messages(&after.gaps));
    report(out, &WhatIf { pod_starts: PodStartLine::all(fleet, &after.starts), ..planned }, "ALL HEALTHY")
}

fn report(out: Output, planned: &WhatIf, before: &str) -> Result<u8, Failure> {
    show(out, planned, |p| print(p, before))?;
    Ok(if is_safe(planned) { 0 } else { UNSAFE })
}

/// Whether all traffic would be served, and no prerequisite of the failover is known to be broken.
fn is_safe(planned: &WhatIf) -> bool {
    let is_unprotected = planned.readiness.as_ref().is_some_and(|loss| loss.protection == Protection::Unprotected);
    planned.gaps.is_empty() && !is_unprotected
}

/// Refuses a text that can be neither a provider nor a region, before it becomes part of a URL.
pub(crate) fn check_location(text: &str, example: &str) -> Result<(), Failure> {
    if RegionName::new(text).is_ok() || Name::new(text).is_ok() {
        return Ok(());
    }
    let what = format!("`{text}` is not a location: expected PROVIDER or PROVIDER/REGION");
    Err(Failure::usage(what, format!("for example `{example}`")))
}

fn find_location(fleet: &Fleet, text: &str) -> Result<Subject, Failure> {
    let found = if text.contains('/') {
        RegionName::new(text).ok().and_then(|n| fleet.region(&n)).map(Subject::Region)
    } else {
        Name::new(text).ok().and_then(|n| fleet.provider(&n)).map(Subject::Provider)
    };
    found.ok_or_else(|| {
        let known: Vec<String> = fleet.regions.iter().map(|r| r.name.to_string()).collect();
        let next = format!("use a provider or one of: {}", known.join(", "));
        Failure::usage(format!("the fleet has no provider or region `{text}`"), next)
    })
}

/// A short description of how a split is served.
pub(crate) fn describe_split(line: &SplitLine) -> String {
    match line.serving.as_str() {
        "routed" if line.shed_bps > 0 => format!("{} · {} shed", shares(&line.weights), percent(line.shed_bps)),
        "routed" => shares(&line.weights),
        "wrong-jurisdiction" => "451: wrong jurisdiction".to_owned(),
        _ => "503: no region available".to_owned(),
    }
}

fn print(planned: &WhatIf, before_heading: &str) {
    let rows = planned.before.iter().enumerate().map(|(i, before)| {
        let then = match planned.after.get(i) {
            None => "no plan: unchanged".to_owned(),
            Some(after) if before == after => "as before".to_owned(),
            Some(after) => describe_split(after),
        };
        vec![before.class.clone(), before.group.clone(), describe_split(before), then]
    });
    let header =
        if planned.lost.is_empty() { "AFTERWARDS".to_owned() } else { format!("WITHOUT {}", planned.lost.join(", ")) };
    out!("{}", table(&["CLASS", "CLIENTS", before_heading, &header], rows));
    print_name_changes(&planned.names, before_heading, &header);
    for start in &planned.pod_starts {
        out!("{} {start}", state(if start.fits { "ok" } else { "warning" }));
    }
    print_each("", planned.databases.iter().chain(&planned.volumes).chain(&planned.runs));
    print_marked("warning", &planned.gaps);
    // The plan alone does not show that the failover would work.
    let is_proved = planned.readiness.as_ref().is_none_or(|loss| loss.protection == Protection::Protected);
    if planned.gaps.is_empty() && is_proved {
        out!("{} everything is served within every limit", state("ok"));
    }
    if let Some(loss) = &planned.readiness {
        print_failover(loss);
    }
    if let Some(outlook) = &planned.cost {
        print_outlook(outlook);
    }
}

fn print_outlook(outlook: &CostOutlook) {
    let prices = if outlook.prices.is_empty() { "current prices".to_owned() } else { outlook.prices.join(", ") };
    out!("\nover the next day, at {prices}, if nothing else changes:");
    for LaterMove { after_ms, class, group, decision } in &outlook.moves {
        let minutes = after_ms / 60_000;
        out!("  after {}:{:02} h  {class} at {group}: {}", minutes / 60, minutes % 60, decision.message);
    }
    if outlook.moves.is_empty() {
        out!("  no traffic would move to save cost");
    }
    print_each("  still blocked  ", &outlook.refused);
    let now = dollars(outlook.hourly_now_micros);
    let then = dollars(outlook.hourly_at_once_micros);
    let end = dollars(outlook.hourly_end_micros);
    out!("hourly cost: {now} now, {then} right after the change, {end} after a day");
}
