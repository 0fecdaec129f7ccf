//! `cost tariffs`: each price with its source and its age.

use crate::args::Output;
use crate::failure::Failure;
use crate::ui::{self, now_ms, out, show, state, table, when};
use serde_json::json;
use tidegate_config::{TariffRow, exact_dollars};
use tidegate_domain::PriceTier;

/// Age in days after which a price should be reviewed.
const REVIEW_AFTER_DAYS: i64 = 365;

fn day(row: &TariffRow) -> String {
    when(row.date.0)[..10].to_owned()
}

fn age_in_days(row: &TariffRow) -> i64 {
    (now_ms() - row.date.0).max(0) / 86_400_000
}

fn json_line(row: &TariffRow) -> serde_json::Value {
    let tiers: Vec<_> =
        row.tiers.iter().map(|t| json!({"from_gb": t.from_gb, "price": exact_dollars(t.per_gb)})).collect();
    let mut line = json!({"provider": row.provider, "item": row.item, "unit": row.unit, "tiers": tiers,
        "source": row.source, "date": day(row), "unverified": row.unverified});
    if let Some(region) = &row.region {
        line["region"] = json!(region);
    }
    line
}

pub(super) fn print(out: Output, rows: &[TariffRow]) -> Result<u8, Failure> {
    // Scripts expect one entry for each provider and item in `tariffs`, so regional prices get a list of their own.
    let regional: Vec<_> = rows.iter().filter(|row| row.region.is_some()).map(json_line).collect();
    let general: Vec<_> = rows.iter().filter(|row| row.region.is_none()).map(json_line).collect();
    show(out, &json!({"api_version": tidegate_api::VERSION, "tariffs": general, "regional_tariffs": regional}), |_| {
        if rows.is_empty() {
            return out!("this fleet has no tariffs; `tidegate cost tariffs --shipped` shows the built-in ones");
        }
        let tier = |tier: &PriceTier| match tier.from_gb {
            0 if tier.per_gb.0 == 0 => "free".to_owned(),
            0 => exact_dollars(tier.per_gb),
            from => format!("{} from {from} GB", exact_dollars(tier.per_gb)),
        };
        let cells = rows.iter().map(|row| {
            let prices = ui::lines(row.tiers.iter().map(tier));
            let dated = format!("{}, {} d ago", day(row), age_in_days(row));
            let source = format!("{}{}", if row.unverified { "UNVERIFIED " } else { "" }, row.source);
            let location = row.region.as_ref().unwrap_or(&row.provider);
            vec![location.clone(), row.item.clone(), prices, row.unit.to_owned(), dated, source]
        });
        out!("{}", table(&["WHERE", "ITEM", "PRICE", "PER", "DATED", "SOURCE"], cells));
        let doubtful = rows.iter().filter(|row| row.unverified || age_in_days(row) > REVIEW_AFTER_DAYS).count();
        if doubtful > 0 {
            let advice = "declare your own prices in Tariff documents";
            out!("{} {doubtful} of {} are unverified or older than a year: {advice}", state("warning"), rows.len());
        }
    })
}
