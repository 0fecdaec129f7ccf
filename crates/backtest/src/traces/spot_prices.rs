//! The output of `aws ec2 describe-spot-price-history`: one row for each change of a price, in any order.
//!
//! The replay starts once every zone has a price, waiting at most a week or half the period.
//!
//! With `--fleet`, select one instance type, and a pool with a `spotShare` pays the mean of its region's zones. Without
//! it, a zone's list price is its median spot price divided by 0.3. Spot is always available, unless an availability
//! trace has a column with the zone's name.

use super::table::{Row, Table};
use super::values::{self, ValueError};
use crate::{BacktestError, from_dollars, input_error, listed};
use std::collections::{BTreeMap, BTreeSet};
use tidegate_domain::{PicoDollars, Wall};

/// The product that the live feed requests, and the default among several.
const LINUX: &str = "Linux/UNIX";

/// Spot price changes of one instance type and product, by availability zone and time.
pub type ZonePrices = BTreeMap<String, BTreeMap<Wall, PicoDollars>>;

/// Spot prices by instance type and product. A name is empty if the export omits its column.
pub type SpotPrices = BTreeMap<(String, String), ZonePrices>;

/// Selects from a price history that has several instance types or products.
#[derive(Debug, Clone, Default)]
pub struct PriceFilter {
    /// The only instance type to keep. `None` keeps all.
    pub instance_type: Option<String>,
    /// The only product to keep, such as `Windows`. `None` keeps Linux/UNIX if it is among several, and otherwise all.
    pub product: Option<String>,
}

/// Whether `text` looks like `us-east-1a` or `us-west-2-lax-1a`, and not like the zone ID `use1-az1`.
fn is_zone(text: &str) -> bool {
    let parts: Vec<&str> = text.split('-').collect();
    let has_number = parts.iter().skip(2).any(|part| part.starts_with(|c: char| c.is_ascii_digit()));
    has_number
        && parts[0].starts_with(char::is_alphabetic)
        && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
}

/// Names the columns of a row by their values. `--output text` has no header, and `--query` changes the order.
pub(super) fn infer_header(row: &Row) -> Option<Vec<String>> {
    let name = |column: usize| match row.text(column) {
        text if values::time(text, || None) != Err(ValueError::Invalid) => "Timestamp",
        text if text.contains(['.', ',']) && values::number(text, || Some('.')).is_ok() => "SpotPrice",
        text if is_zone(text) => "AvailabilityZone",
        text if text.contains('.') => "InstanceType",
        text if text.contains("Linux") || text.contains("Windows") || text.contains("Ubuntu") => "ProductDescription",
        _ => "",
    };
    let names: Vec<&str> = (0..row.cells.len()).map(name).collect();
    let has_one = |wanted: &&str| names.iter().filter(|name| *name == wanted).count() == 1;
    let is_history = ["Timestamp", "SpotPrice", "AvailabilityZone"].iter().all(has_one);
    is_history.then(|| names.into_iter().map(str::to_owned).collect())
}

/// Adds a table's prices. Files may overlap, as long as they agree.
pub(super) fn read(table: &Table, all: &mut SpotPrices, notes: &mut Vec<String>) -> Result<(), BacktestError> {
    let zone = table.required("AvailabilityZone")?;
    let price = table.required("SpotPrice")?;
    let time = table.required("Timestamp")?;
    let optional = [table.column("InstanceType"), table.column("ProductDescription")];
    for row in &table.rows {
        if !is_zone(row.text(zone)) {
            return Err(table.cell_error(row, zone, "an availability zone, like `us-east-1a`"));
        }
        if let Some(column) = optional.into_iter().flatten().find(|column| row.text(*column).is_empty()) {
            return Err(table.cell_error(row, column, "a name in every row"));
        }
        let at = table.time(row, time)?;
        let dollars = from_dollars(table.number(row, price)?);
        if dollars == PicoDollars::ZERO {
            return Err(table.cell_error(row, price, "a price above 0"));
        }
        let [instance_type, product] = optional.map(|column| column.map_or("", |column| row.text(column)));
        let zones = all.entry((instance_type.to_lowercase(), product.to_owned())).or_default();
        let changes = zones.entry(row.text(zone).to_lowercase()).or_default();
        let replaced_price = changes.insert(at, dollars);
        if replaced_price.is_some_and(|other| other != dollars) {
            let what = format!("another row gives {} a different price at the same time", row.text(zone));
            let hint = "keep the columns InstanceType and ProductDescription, and do not mix exports of two accounts";
            return Err(input_error(table.location(row), what, hint));
        }
    }
    notes.extend(table.counted("lines before the first price, not used", table.unread_lines));
    if table.has_next_page {
        notes.push(table.note("INCOMPLETE: it ends with a NextToken; export it without --max-items and --no-paginate"));
    }
    Ok(())
}

impl PriceFilter {
    /// Keeps the selected prices, and notes the products that the default leaves out.
    pub(super) fn apply(&self, all: &mut SpotPrices, notes: &mut Vec<String>) -> Result<(), BacktestError> {
        if let Some(wanted) = &self.instance_type {
            retain(all, "--instance-type", wanted, |(instance_type, _)| instance_type)?;
        }
        let products: BTreeSet<String> = all.keys().map(|(_, product)| product.clone()).collect();
        match (&self.product, products.iter().find(|product| product.starts_with(LINUX))) {
            (Some(wanted), _) => retain(all, "--product", wanted, |(_, product)| product),
            (None, Some(linux)) if products.len() > 1 => {
                let others = listed(products.iter().filter(|product| *product != linux));
                notes.push(format!("Spot prices are those of {linux}. Not used without --product: {others}."));
                retain(all, "--product", linux, |(_, product)| product)
            }
            (None, _) => Ok(()),
        }
    }
}

fn retain(
    all: &mut SpotPrices,
    flag: &str,
    wanted: &str,
    field: fn(&(String, String)) -> &String,
) -> Result<(), BacktestError> {
    let known: BTreeSet<&String> = all.keys().map(field).collect();
    if !known.iter().any(|name| name.eq_ignore_ascii_case(wanted)) {
        let hint = if known.is_empty() { format!("omit {flag}") } else { format!("use one of {}", listed(known)) };
        return Err(input_error(flag, format!("the traces have no AWS spot prices for `{wanted}`"), &hint));
    }
    all.retain(|key, _| field(key).eq_ignore_ascii_case(wanted));
    Ok(())
}
