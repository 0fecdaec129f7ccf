//! `cost`: cost by region, spending, and the sources of the figures.

mod breakdown;
mod export;
mod tariffs;

use crate::args::{Output, duration_ms};
use crate::client::Client;
use crate::failure::Failure;
use crate::show;
use crate::ui::{age, out, state, table};
use clap::Subcommand;
use std::path::PathBuf;
use tidegate_api::{AccountLine, Accounting, CostFeeds, CostReport};
use tidegate_domain::{Millis, PicoDollars};

#[derive(Debug, Subcommand)]
pub(crate) enum CostVerb {
    /// Break down a service's cost by region, and show excluded regions, the deciding term and whether a move pays off.
    Explain {
        /// A service such as `payroll`, or a class such as `payroll/eu`.
        service: String,
    },
    /// Show spending, the best choice in hindsight, the guaranteed bound, savings missed by blocked moves, and budgets.
    Report,
    /// Show feed status, accepted figures and active eviction notices.
    Feeds,
    /// Show the active prices for egress, NAT, DNS, addresses and snapshots, with the source and age of each.
    Tariffs {
        /// Show the tariffs of this configuration directory instead.
        #[arg(long, value_name = "DIR")]
        config: Option<PathBuf>,
        /// Show the built-in tariff table instead.
        #[arg(long, conflicts_with = "config")]
        shipped: bool,
    },
    /// Export a server's history: costs.csv in FOCUS columns, and readings.csv for backtests.
    Export {
        /// Output directory. Created if missing; existing files are never overwritten.
        dir: PathBuf,
        /// Period to export, such as `12h` or `30d`; at most 400 days.
        #[arg(long, value_name = "DURATION", value_parser = duration_ms, default_value = "30d")]
        last: u64,
    },
}

pub(crate) async fn cost(
    client: impl Fn() -> Result<Client, Failure>,
    out: Output,
    verb: &CostVerb,
) -> Result<u8, Failure> {
    match verb {
        CostVerb::Explain { service } => breakdown::explain(&client()?, out, service).await?,
        CostVerb::Report => show(out, &client()?.get("/v1/cost/report").await?, report)?,
        CostVerb::Feeds => show(out, &client()?.get("/v1/cost/feeds").await?, feeds)?,
        CostVerb::Tariffs { config: Some(dir), .. } => tariffs::print(out, &crate::config::load(dir)?.tariffs)?,
        CostVerb::Tariffs { shipped: true, .. } => tariffs::print(out, &tidegate_config::shipped_tariffs())?,
        CostVerb::Tariffs { .. } => tariffs::print(out, &crate::rollout::live(&client()?).await?.1.tariffs)?,
        CostVerb::Export { dir, last } => export::export(&client()?, out, dir, *last).await?,
    }
    Ok(0)
}

pub(crate) fn dollars(micros: i64) -> String {
    PicoDollars(i128::from(micros) * 1_000_000).to_string()
}

fn mass(mg: u64) -> String {
    match mg {
        0..1_000_000 => format!("{} g", (mg + 500) / 1_000),
        1_000_000..1_000_000_000 => format!("{:.1} kg", mg as f64 / 1e6),
        _ => format!("{:.2} t", mg as f64 / 1e9),
    }
}

fn or_dash<T>(value: Option<T>, format_value: impl Fn(T) -> String) -> String {
    value.map_or_else(|| "-".to_owned(), format_value)
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as i64)
}

fn footnote(accounting: &Accounting) {
    let (method, price) = (&accounting.carbon_method, dollars(accounting.carbon_price_micros));
    out!("estimated, not read from bills · carbon: location-based, {method}, at {price} a tonne");
    if accounting.hour_ms != Millis::HOUR.0 {
        out!("rehearsal: {} represents one hour", age(accounting.hour_ms));
    }
}

fn report(all: &CostReport) {
    let row = |who: [String; 2], of: &[AccountLine]| {
        let sum = |part: fn(&AccountLine) -> i64| of.iter().map(part).fold(0, i64::saturating_add);
        let (paid, best) = (sum(|a| a.paid_micros), sum(|a| a.best_micros));
        let figures = [
            or_dash(of.iter().map(|a| a.booked_ms).max(), age),
            dollars(paid),
            dollars(best),
            or_dash((best > 0).then(|| paid as f64 / best as f64), |ratio| format!("{ratio:.3}")),
            dollars(sum(|a| a.bound_micros)),
            format!("{} for {}", sum(|a| a.moves.into()), dollars(sum(|a| a.moving_micros))),
            dollars(sum(|a| a.forgone_micros)),
            mass(of.iter().map(|a| a.carbon_mg).fold(0, u64::saturating_add)),
        ];
        who.into_iter().chain(figures).collect()
    };
    let who = |a: &AccountLine| [a.class.clone(), a.group.as_deref().unwrap_or("all").to_owned()];
    let mut rows: Vec<Vec<String>> = all.accounts.chunks(1).map(|a| row(who(&a[0]), a)).collect();
    rows.extend((rows.len() > 1).then(|| row(["total".to_owned(), String::new()], &all.accounts)));
    out!(
        "{}",
        table(&["CLASS", "CLIENTS", "PERIOD", "PAID", "BEST", "PAID/BEST", "BOUND", "MOVES", "FORGONE", "CO2e"], rows)
    );
    out!("BEST: the best permitted choice in hindsight · FORGONE: savings missed because rules blocked a move");
    let over: Vec<&str> =
        all.accounts.iter().filter(|a| a.paid_micros > a.bound_micros).map(|a| a.class.as_str()).collect();
    let allowance = dollars(all.accounts.iter().map(|a| a.allowance_micros).fold(0, i64::saturating_add));
    if over.is_empty() {
        out!(
            "{} certificate: every class paid at most its BOUND, including {allowance} forced by rules and safety moves",
            state("ok")
        );
    } else {
        out!("{} certificate: {} paid more than the BOUND; please report this", state("failed"), over.join(", "));
    }
    let of = |spent, most: Option<i64>| {
        dollars(spent) + &most.map_or_else(String::new, |most| format!(" of {}", dollars(most)))
    };
    let rows = all.month.iter().map(|s| {
        let grade = if s.over_budget { format!("{}: over its budget", state("warning")) } else { state("ok") };
        vec![
            s.service.clone(),
            of(s.total_micros, s.total_budget_micros),
            of(s.moves_micros, s.moves_budget_micros),
            grade,
        ]
    });
    out!("\n{}", table(&["SERVICE", "THIS MONTH", "ON MOVES", "BUDGET"], rows.collect()));
    footnote(&all.accounting);
}

fn feeds(all: &CostFeeds) {
    let rows = all.feeds.iter().map(|f| {
        let grade = match (f.polls, f.failing.len()) {
            (0, _) => "unknown",
            (_, 0) => "ok",
            _ => "failed",
        };
        let last = or_dash(f.success_age_ms, |ms| format!("{} ago", age(ms)));
        vec![f.name.clone(), f.kind.clone(), state(grade), last, format!("{} of {}", f.failures, f.polls)]
    });
    if all.feeds.is_empty() {
        out!("this server has no feeds: start it with --signals FILE");
    } else {
        out!("{}", table(&["FEED", "KIND", "STATE", "LAST GOOD", "POLLS FAILED"], rows.collect()));
    }
    for feed in &all.feeds {
        feed.failing.iter().for_each(|why| out!("{} {}: {why}", state("failed"), feed.name));
    }
    let rows = all.pools.iter().map(|p| {
        vec![
            p.region.clone(),
            dollars(p.on_demand_micros),
            if p.spot_available { or_dash(p.spot_micros, dollars) } else { "unavailable".to_owned() },
            or_dash(p.carbon_mg_per_kwh, mass),
            p.age_ms.map_or_else(|| "configured value".to_owned(), age),
            state(if p.stale { "stale" } else { "ok" }),
        ]
    });
    out!("\n{}", table(&["POOL", "ON DEMAND", "SPOT", "CO2e/kWh", "OLDEST FIGURE", "STATE"], rows.collect()));
    let others =
        all.rejected.iter().filter(|(_, n)| **n > 0).map(|(why, n)| format!(", {n} {}", why.replace('_', " ")));
    out!("readings: {} accepted{}", all.accepted, others.collect::<String>());
    all.suspect_figures.iter().for_each(|why| out!("{} rejected: {why}", state("warning")));
    all.persistence_errors.iter().for_each(|why| out!("{} {why}", state("warning")));
    for notice in &all.notices {
        out!(
            "{} {} is being evicted and gets no traffic for {}",
            state("warning"),
            notice.endpoint,
            age(notice.left_ms)
        );
    }
}
