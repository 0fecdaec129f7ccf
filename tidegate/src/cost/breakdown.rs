//! `cost explain`: for each class and its clients, the hourly cost in every region, the cost of moving there, and the
//! decision.

use super::{footnote, mass, or_dash};
use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{age, dollars, out, percent, show, table};
use tidegate_api::{Cost, CostBreakdown, CostExplanation, RegionCost};
use tidegate_domain::Name;

pub(super) async fn explain(client: &Client, out: Output, name: &str) -> Result<u8, Failure> {
    let service = name.split('/').next().unwrap_or(name);
    let next = "`tidegate cost report` lists the classes evaluated for cost";
    let unknown = |what| Failure::usage(format!("`{name}` is not a {what}"), next);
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
            let classes = all.unevaluated.join(", ");
            out!("these classes have no Workload document, so `costPerMillion` places them: {classes}");
        }
        footnote(&all.accounting);
    })
}

fn print(breakdown: &CostBreakdown) {
    let clients = breakdown.group.as_ref().map_or_else(|| "for all clients".to_owned(), |group| format!("at {group}"));
    let rps = breakdown.demand_milli_rps as f64 / 1e3;
    let hourly = dollars(breakdown.hourly_micros);
    out!("{} {clients}: {rps} rps, {hourly} an hour", breakdown.class);
    let mut regions: Vec<&RegionCost> = breakdown.regions.iter().collect();
    regions.sort_by_key(|r| (r.barred.is_some(), r.hourly.total_micros));
    let running = |r: &RegionCost| vec![mass(r.carbon_mg), or_dash(r.decides.as_ref(), String::clone)];
    print_terms("HOURLY COST IF ALL RAN IN", &regions, |r| &r.hourly, &["CO2e", "DIFFERS MOST"], running);
    let limits = |r: &RegionCost| vec![or_dash(r.rtt_ms, age), percent(r.share_bps), percent(r.max_share_bps)];
    print_terms("COST TO MOVE ALL TO", &regions, |r| &r.moving, &["RTT", "SHARE", "MAX SHARE"], limits);
    for RegionCost { region, barred, .. } in &regions {
        if let Some(why) = barred {
            out!(" x {region}: {why}");
        }
    }
    match &breakdown.decision {
        Some(decision) if decision.outcome == "moves" => out!("moving: {}\n", decision.message),
        Some(decision) => out!("staying: {}\n", decision.message),
        None => out!("not evaluated yet; wait for the next tick\n"),
    }
}

/// Prints one row per region: its `cost` term by term, then the columns `more`, which `cells` fills.
fn print_terms(
    title: &str,
    regions: &[&RegionCost],
    cost: fn(&RegionCost) -> &Cost,
    more: &[&str],
    cells: fn(&RegionCost) -> Vec<String>,
) {
    let names: Vec<String> =
        regions.iter().take(1).flat_map(|r| &cost(r).terms).map(|t| t.term.to_uppercase()).collect();
    let mut header = vec![title, "TOTAL"];
    header.extend(names.iter().map(String::as_str));
    header.extend_from_slice(more);
    let rows = regions.iter().map(|r| {
        let name = format!("{} {}", if r.barred.is_some() { 'x' } else { '+' }, r.region);
        let parts = cost(r).terms.iter().map(|t| if t.micros == 0 { "-".to_owned() } else { dollars(t.micros) });
        [name, dollars(cost(r).total_micros)].into_iter().chain(parts).chain(cells(r)).collect()
    });
    out!("{}", table(&header, rows));
}
