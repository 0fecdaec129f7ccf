//! Writes the files that give a first fleet prices: its cost documents, a price file, and the feed that reads it.
//!
//! On loopback, three settings make a move take seconds. With `hour: 30s`, costs add up 120 times as fast. The Rules
//! document lets moves be 5 s apart instead of 30 minutes, and their steps 2 s instead of 10. The class's `demand`
//! prices it at 100 requests a second, even without traffic.

use super::template::{Cents, Draft};
use std::fmt::Display;
use tidegate_config::{API_VERSION, TARIFF_EDITION};

pub(super) const ECONOMICS_FILE: &str = "economics.yaml";
pub(super) const SIGNALS_FILE: &str = "signals.yaml";
pub(crate) const PRICE_FILE: &str = "prices.json";
/// The real duration of a pricing hour in a rehearsal.
pub(crate) const REHEARSAL_HOUR_SECONDS: u32 = 30;

pub(super) fn economics(draft: &Draft) -> String {
    let mut economics = vec![format!("tariffs: {TARIFF_EDITION}"), "paybackWindow: 24h".to_owned()];
    if draft.is_rehearsal() {
        economics
            .push(format!("hour: {REHEARSAL_HOUR_SECONDS}s # speeds up the rehearsal; remove it before production"));
    }
    let mut documents = vec![document("Economics", "economics", &economics)];
    if draft.is_rehearsal() {
        let rules = [
            "# Shortens the waits for the rehearsal. Remove this document before production.",
            "minDwell: 5s # between two moves",
            "settle: 2s # between the steps of one move",
        ];
        documents.push(document("Rules", "rehearsal", &rules));
    }
    let workload = ["perInstance: 10 rps", "overlap: 10min # how long a move pays for both regions"];
    documents.push(document("Workload", format!("{}/default", draft.service), &workload));
    for (rank, region) in draft.regions.iter().enumerate() {
        let price = format!("listPrice: ${} # per instance-hour, until a feed reports one", Cents::example(rank));
        documents.push(document("Pool", &region.name, &[price.as_str(), "power: 120 W"]));
    }
    format!("# The cost model of the fleet. All figures are examples.\n{}", documents.join("---\n"))
}

pub(super) fn signals(draft: &Draft) -> String {
    let mut spec = vec![
        "feeds:".to_owned(),
        "  - kind: file".to_owned(),
        format!("    path: {PRICE_FILE}"),
        "    values: [onDemand] # the file can also give spot and carbon".to_owned(),
        "    every: 1s".to_owned(),
        "    subjects:".to_owned(),
    ];
    spec.extend(draft.regions.iter().map(|region| format!("      - {{ region: {} }}", region.name)));
    let heading = "# A server's feeds. `dev` finds this file by itself; any other server needs `--signals FILE`.";
    format!("{heading}\n{}", document("Signals", "feeds", &spec))
}

pub(super) fn example_prices(draft: &Draft) -> String {
    price_list(draft.regions.iter().enumerate().map(|(rank, region)| (&region.name, Cents::example(rank))))
}

/// The text of a price file with these regions and their prices.
pub(crate) fn price_list(prices: impl Iterator<Item = (impl Display, Cents)>) -> String {
    let entries: Vec<String> =
        prices.map(|(region, price)| format!(r#"  {{ "region": "{region}", "onDemand": {price} }}"#)).collect();
    format!("[\n{}\n]\n", entries.join(",\n"))
}

fn document(kind: &str, name: impl Display, spec: &[impl Display]) -> String {
    let spec: String = spec.iter().map(|line| format!("  {line}\n")).collect();
    format!("apiVersion: {API_VERSION}\nkind: {kind}\nname: {name}\nspec:\n{spec}")
}
