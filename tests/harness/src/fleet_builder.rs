//! Writes the configuration documents of test fleets.
//!
//! Documents keep the order in which they are added. End-to-end tests edit the text as an operator would, so they
//! depend on its layout.

use serde_json::Value;
use std::fmt::Display;

/// A document whose `spec` is YAML: either one line, or an indented block that begins with a line break.
pub fn yaml_document(kind: &str, name: &str, spec: impl Display) -> String {
    let spec = spec.to_string();
    let space = if spec.starts_with('\n') { "" } else { " " };
    format!("apiVersion: {}\nkind: {kind}\nname: {name}\nspec:{space}{spec}\n", tidegate_config::API_VERSION)
}

/// A document whose `spec` is indented JSON, which is valid YAML.
pub(crate) fn document(kind: &str, name: &str, spec: &Value) -> String {
    yaml_document(kind, name, format_args!("{spec:#}"))
}

/// Joins documents into one file, as (name, text).
pub(crate) fn file(name: &str, documents: &[String]) -> (String, String) {
    (name.to_owned(), documents.join(SEPARATOR))
}

const SEPARATOR: &str = "---\n";

/// A region that serves requests, up to 80 % of its capacity.
#[derive(Debug, Clone, Copy)]
pub struct ServingRegion<'a> {
    pub country: &'a str,
    pub area: &'a str,
    pub capacity_rps: u64,
    /// The price of a million requests, such as `$0.30`.
    pub cost: &'a str,
}

impl<'a> ServingRegion<'a> {
    #[must_use]
    pub fn in_europe(country: &'a str, capacity_rps: u64, cost: &'a str) -> Self {
        Self { country, area: "europe", capacity_rps, cost }
    }
}

/// Collects the documents of one configuration file.
#[derive(Debug, Default)]
pub struct FleetBuilder {
    documents: Vec<String>,
}

impl FleetBuilder {
    /// Adds a document of any kind. See [`yaml_document`] for `spec`.
    pub fn document(&mut self, kind: &str, name: &str, spec: impl Display) {
        self.documents.push(yaml_document(kind, name, spec));
    }

    pub fn providers(&mut self, names: &[&str]) {
        for name in names {
            self.document("Provider", name, "{}");
        }
    }

    /// Adds areas. Each is its own first ring, and every other area follows in a ring of its own.
    pub fn areas(&mut self, names: &[&str]) {
        for name in names {
            let mut rings = vec![*name];
            rings.extend(names.iter().filter(|other| *other != name));
            self.document("Area", name, format_args!("\n  rings: [[{}]]", rings.join("], [")));
        }
    }

    /// Adds a client group in the area `europe`.
    pub fn client_group(&mut self, name: &str, country: &str) {
        self.document("ClientGroup", name, format_args!("{{ area: europe, jurisdiction: {country} }}"));
    }

    pub fn region(&mut self, name: &str, region: ServingRegion<'_>) {
        let ServingRegion { country, area, capacity_rps, cost } = region;
        let spec = format!(
            "
  jurisdiction: {country}
  area: {area}
  capacity: {capacity_rps} rps
  safeUtilisation: 80 %
  costPerMillion: {cost}"
        );
        self.document("Region", name, spec);
    }

    /// Adds a region in the area `europe` that only hosts probers.
    pub fn vantage_region(&mut self, name: &str, country: &str) {
        let spec = format!("\n  jurisdiction: {country}\n  area: europe\n  vantageOnly: true");
        self.document("Region", name, spec);
    }

    pub fn vantage(&mut self, name: &str, region: &str, gossip: impl Display) {
        self.document("Vantage", name, format_args!("{{ region: {region}, gossip: \"{gossip}\" }}"));
    }

    pub fn reference(&mut self, name: &str, address: impl Display, network: &str) {
        self.document("Reference", name, format_args!("{{ address: \"{address}\", network: {network} }}"));
    }

    /// Adds three references, which one listener on all loopback addresses can serve.
    pub fn loopback_references(&mut self, port: u16) {
        for number in 1..=3 {
            self.reference(
                &format!("reference-{number}"),
                format!("127.2.0.{number}:{port}"),
                &format!("net-{number}"),
            );
        }
    }

    /// A vantage in each region, named after its provider, and three references. A deployment replaces their addresses.
    pub(crate) fn placeholder_probers(regions: &[&str]) -> Self {
        let mut fleet = Self::default();
        for (index, region) in regions.iter().enumerate() {
            let provider = region.split('/').next().unwrap_or(region);
            fleet.vantage(&format!("{provider}-1"), region, format!("127.2.{index}.1:7946"));
        }
        for number in 1..=3 {
            let address = format!("127.0.3.{number}:9000");
            fleet.reference(&format!("reference-{number}"), address, &format!("network-{number}"));
        }
        fleet
    }

    #[must_use]
    pub fn text(&self) -> String {
        self.documents.join(SEPARATOR)
    }

    /// The file, as (name, text).
    #[must_use]
    pub fn file(&self, name: &str) -> (String, String) {
        file(name, &self.documents)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specs_are_written_as_blocks_or_on_one_line() {
        let mut fleet = FleetBuilder::default();
        fleet.providers(&["aws"]);
        fleet.areas(&["europe", "america"]);
        let expected = [
            "apiVersion: tidegate/v1\nkind: Provider\nname: aws\nspec: {}\n",
            "apiVersion: tidegate/v1\nkind: Area\nname: europe\nspec:\n  rings: [[europe], [america]]\n",
            "apiVersion: tidegate/v1\nkind: Area\nname: america\nspec:\n  rings: [[america], [europe]]\n",
        ];
        assert_eq!(fleet.text(), expected.join("---\n"));
    }
}
