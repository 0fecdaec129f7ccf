//! Cost records, and their columns in FOCUS 1.0 (FinOps Open Cost and Usage Specification).
//!
//! `PricingQuantity` is the period's hours, and a move is one `migration` record in the region that gained most.

use crate::trace::cell;
use crate::{clock, decimal};
use std::io::{self, Write};
use tidegate_domain::{CostTerm, PicoDollars, RegionName, Wall};

/// Modelled cost of one term for one class in one region over one period. It does not come from a bill.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CostRecord {
    /// Start of the period, inclusive.
    pub start: Wall,
    /// End of the period, exclusive.
    pub end: Wall,
    /// Service name, such as `payroll`.
    pub service: String,
    /// Class name without its service, such as `eu`.
    pub class: String,
    /// Region in which the cost arose.
    pub region: RegionName,
    /// Cost term, such as compute or egress.
    pub term: CostTerm,
    /// Total for the period.
    pub cost: PicoDollars,
}

const COLUMNS: &str = "BillingAccountId,BillingAccountName,BillingCurrency,BillingPeriodStart,BillingPeriodEnd,\
    ChargePeriodStart,ChargePeriodEnd,ChargeCategory,ChargeClass,ChargeFrequency,ChargeDescription,\
    BilledCost,EffectiveCost,ListCost,ContractedCost,PricingQuantity,PricingUnit,ProviderName,PublisherName,\
    InvoiceIssuerName,RegionId,RegionName,ServiceCategory,ServiceName,ResourceId,ResourceName,x_Service,x_Class,x_Term,\
    x_CostType,x_EstimatedCost,x_WeighedCost";

impl CostRecord {
    pub(crate) fn row(&self) -> String {
        let Self { start, end, service, class, region, term, cost } = self;
        let service = cell(service);
        let class = cell(class);
        let cost = decimal::show(cost.0);
        format!("{},{},{service},{class},{region},{},{cost}", start.0, end.0, term.as_str())
    }

    pub(crate) fn from_row(row: &str) -> Option<Self> {
        let [start, end, service, class, region, term, cost] = row.split(',').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            start: Wall(start.parse().ok()?),
            end: Wall(end.parse().ok()?),
            service: service.into(),
            class: class.into(),
            region: RegionName::new(region).ok()?,
            term: CostTerm::ALL.into_iter().find(|one| one.as_str() == term)?,
            cost: PicoDollars(decimal::parse(cost)?),
        })
    }

    fn focus(&self) -> String {
        let begun = clock::civil(self.start);
        // The billing period is the calendar month in which the record starts. Months are counted from year 0.
        let month = begun.year() * 12 + i32::from(u8::from(begun.month())) - 1;
        let start_of = |month: i32| format!("{:04}-{:02}-01T00:00:00Z", month / 12, month % 12 + 1);
        let first = start_of(month);
        let next = start_of(month + 1);
        let start = clock::iso(self.start);
        let end = clock::iso(self.end);
        let hours = decimal::show(i128::from((self.end - self.start).0) * decimal::ONE / 3_600_000);
        let total = decimal::show(self.cost.0);
        let estimate = if self.term.is_billed() { total.as_str() } else { "0" };
        let category = match self.term {
            CostTerm::Compute | CostTerm::DoubleRunning => "Compute",
            CostTerm::Egress | CostTerm::Nat | CostTerm::Dns => "Networking",
            CostTerm::Replication => "Databases",
            CostTerm::Snapshots => "Storage",
            CostTerm::Migration => "Migration",
            CostTerm::Carbon | CostTerm::Latency => "Other",
        };
        let service = cell(&self.service);
        let class = cell(&self.class);
        let term = self.term.as_str();
        let RegionName { provider, region } = &self.region;
        format!(
            "tidegate,Tidegate,USD,{first},{next},{start},{end},Usage,,Usage-Based,Modelled {term} of {service}/{class},\
             0,0,0,0,{hours},Hours,{provider},{provider},Tidegate,{region},{region},\
             {category},{term},{service}/{class},{service}/{class},{service},{class},{term},Estimate,{estimate},{total}"
        )
    }
}

/// Writes CSV with the FOCUS 1.0 columns, in exact dollars.
///
/// FOCUS requires `BilledCost` to add up to the invoices and has no marker for estimates, so its four cost columns are 0
/// and the rows can be loaded beside real bills. `x_EstimatedCost` has the terms that a provider would bill, and
/// `x_WeighedCost` also has carbon and latency.
pub fn write_focus(mut out: impl Write, records: &[CostRecord]) -> io::Result<()> {
    writeln!(out, "{COLUMNS}")?;
    records.iter().try_for_each(|record| writeln!(out, "{}", record.focus()))?;
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_adds_nothing_to_an_invoice_total() {
        let (service, class, region) = ("shop".to_owned(), "eu".to_owned(), RegionName::new("aws/a").unwrap());
        let (start, end, term, cost) = (Wall(0), Wall(3_600_000), CostTerm::Compute, PicoDollars::DOLLAR);
        let row = CostRecord { start, end, service, class, region, term, cost }.focus();
        let value = |name: &str| COLUMNS.split(',').zip(row.split(',')).find(|(column, _)| *column == name).unwrap().1;
        assert_eq!(["BilledCost", "EffectiveCost", "ListCost", "ContractedCost"].map(value), ["0"; 4]);
        assert_eq!(["InvoiceIssuerName", "x_CostType", "x_EstimatedCost"].map(value), ["Tidegate", "Estimate", "1"]);
    }
}
