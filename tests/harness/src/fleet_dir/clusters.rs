//! The fleet and the documents of runs with Kubernetes clusters.

use super::{FleetConfig, example};
use crate::fleet_builder::yaml_document;
use anyhow::{Context, Result};
use tidegate_domain::{Bps, Class, ClassMatch, Demand, MilliRps, Name, Permitted, PicoDollars};

/// The region that traffic leaves in a fleet made by [`two_regions`], and the region that receives it.
pub const SOURCE: &str = "aws/eu-central-1";
pub const RECEIVER: &str = "gcp/europe-west4";

/// The payroll example, cut down to [`SOURCE`] and the more expensive [`RECEIVER`], and with the given classes, which
/// are permitted anywhere. Each class has `rps` of demand from the German client group. Only the source has endpoints.
pub fn two_regions(classes: &[String], rps: u64) -> Result<FleetConfig> {
    let mut config = example()?;
    let fleet = &mut config.fleet;
    for region in &mut fleet.regions {
        let name = region.name.to_string();
        region.vantage_only = name != SOURCE && name != RECEIVER;
        region.capacity = MilliRps(2_000 * rps * classes.len() as u64);
        region.cost_per_million = PicoDollars::DOLLAR.mul_div(if name == SOURCE { 30 } else { 60 }, 100);
    }
    fleet.endpoints.retain(|endpoint| fleet.regions[endpoint.region.at()].name.to_string() == SOURCE);
    let group = fleet.groups.iter().position(|g| g.jurisdiction.as_str() == "DE").context("no client group in DE")?;
    let template = fleet.classes[0].clone();
    let class = |name: &String| {
        Ok(Class {
            name: Name::new(name)?,
            permitted: Permitted::Anywhere,
            matched_by: ClassMatch::Header { name: crate::backend::CLASS_HEADER.to_owned(), value: name.clone() },
            demand: vec![Demand { group: group.into(), load: MilliRps(rps * 1_000) }],
            provider_share_max: Bps::clamped(10_000),
            ..template.clone()
        })
    };
    fleet.classes = classes.iter().map(class).collect::<Result<_>>()?;
    fleet.services[0].classes = (0..classes.len()).map(Into::into).collect();
    Ok(config)
}

/// A Cluster document.
pub fn cluster_document(name: &str, region: &str, reach: &str) -> String {
    let spec = format!("{{ region: {region}, podsMax: 150000, reach: {reach} }}");
    format!("---\n{}", yaml_document("Cluster", name, spec))
}

/// A Placement document for a class whose Deployment and Service have its name.
pub fn placement_document(class: &str, settings: &str) -> String {
    let target = format!("{{ namespace: payroll, deployment: {class}, service: {class} }}");
    let spec = format!("{{ target: {target}, {settings} }}");
    format!("---\n{}", yaml_document("Placement", &format!("payroll/{class}"), spec))
}
