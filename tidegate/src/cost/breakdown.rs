//! `cost explain`: for each class and its clients, the hourly cost in every region, the cost of moving there, and the
//! decision.

use super::{dollars, footnote, mass, or_dash};
use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::show;
use crate::ui::{age, out, percent, table};
use tidegate_api::{Cost, CostBreakdown, CostExplanation, RegionCost};
use tidegate_domain::Name;

pub(super) async fn explain(client: &Client, out: Output, name: &str) -> Result<(), Failure> {
    let service = name.split('/').next().unwrap_or(name);
    let unknown = |what| {
        Failure::usage(
            format!("`{name}` is not a {what}"),
            "`tidegate cost report` lists the classes evaluated for cost",
        )
    };
    Name::new(service).map_err(|_| unknown("service"))?;
    let mut all: CostExplanation = client.get(&format!("/v1/cost/explain/{service}")).await?;
    if name != service {
        all.breakdowns.retain(|breakdown| breakdown.class == name);
        all.unevaluated.retain(|class| class == name);
        if all.breakdowns.is_empty() && all.unevaluated.is_empty() {
            return Err(unknown("known class"));
        }
    }
    show(out, &all, |all| {
        all.breakdowns.iter().for_each(print);
        if !all.unevaluated.is_empty() {
            out!("no workload, so placed by `costPerMillion`: {}", all.unevaluated.join(", "));
        }
        footnote(&all.accounting);
    })
}

fn print(breakdown: &CostBreakdown) {
    let clients = breakdown.group.as_ref().map_or_else(|| "as one site".to_owned(), |group| format!("at {group}"));
    out!(
        "{} {clients}: {} rps, {} an hour",
        breakdown.class,
        breakdown.demand_milli_rps as f64 / 1e3,
        dollars(breakdown.hourly_micros)
    );
    let mut regions: Vec<&RegionCost> = breakdown.regions.iter().collect();
    regions.sort_by_key(|r| (r.barred.is_some(), r.hourly.total_micros));
    terms(
        "HOURLY IF ALL IN",
        &regions,
        |r| &r.hourly,
        &["CO2e", "DECIDES"],
        |r| vec![mass(r.carbon_mg), or_dash(r.decides.as_ref(), String::clone)],
    );
    terms(
        "COST TO MOVE ALL TO",
        &regions,
        |r| &r.moving,
        &["RTT", "SHARE", "MAX SHARE"],
        |r| vec![or_dash(r.rtt_ms, age), percent(r.share_bps), percent(r.max_share_bps)],
    );
    for (region, why) in regions.iter().filter_map(|r| Some((&r.region, r.barred.as_ref()?))) {
        out!(" x {region}: {why}");
    }
    match &breakdown.decision {
        Some(decision) if decision.outcome == "moves" => out!("moving: {}\n", decision.message),
        Some(decision) => out!("staying: {}\n", decision.message),
        None => out!("not evaluated yet; wait for the next tick\n"),
    }
}

fn terms(
    title: &str,
    regions: &[&RegionCost],
    of: fn(&RegionCost) -> &Cost,
    more: &[&str],
    cells: fn(&RegionCost) -> Vec<String>,
) {
    let names: Vec<String> = regions.iter().take(1).flat_map(|r| &of(r).terms).map(|t| t.term.to_uppercase()).collect();
    let header = [&[title, "TOTAL"], &names.iter().map(String::as_str).collect::<Vec<_>>()[..], more].concat();
    let rows = regions.iter().map(|r| {
        let name = format!("{} {}", if r.barred.is_some() { 'x' } else { '+' }, r.region);
        let parts = of(r).terms.iter().map(|t| or_dash(Some(t.micros).filter(|m| *m != 0), dollars));
        [name, dollars(of(r).total_micros)].into_iter().chain(parts).chain(cells(r)).collect()
    });
    out!("{}", table(&header, rows.collect()));
}
