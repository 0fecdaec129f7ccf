//! The countries in which AWS, Azure and Google Cloud run their regions.
//!
//! The table finds declarations that are wrong, and nodes in places that the fleet does not declare. It never permits
//! anything: that is for the fleet to say.
//!
//! If a region of `aws`, `azure` or `gcp` is declared in the wrong country, `init` refuses it, `config check` warns,
//! and the residency report is `incomplete` while it is used.

use crate::{Region, RegionName};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The providers whose region names the table has. Others use some of these names in other countries.
pub const KNOWN_PROVIDERS: [&str; 3] = ["aws", "azure", "gcp"];

/// A country, and the names of the regions there, separated by spaces.
struct Country {
    code: &'static str,
    regions: &'static str,
}

const fn country(code: &'static str, regions: &'static str) -> Country {
    Country { code, regions }
}

const COUNTRIES: &[Country] = &[
    country("AE", "me-central-1 uaecentral uaenorth"),
    country("AT", "austriaeast"),
    country("AU", "ap-southeast-2 ap-southeast-4 australia-southeast1 australia-southeast2"),
    country("AU", "australiacentral australiacentral2 australiaeast australiasoutheast"),
    country("BE", "europe-west1 belgiumcentral"),
    country("BH", "me-south-1"),
    country("BR", "sa-east-1 southamerica-east1 brazilsouth brazilsoutheast"),
    country("CA", "ca-central-1 ca-west-1 northamerica-northeast1 northamerica-northeast2 canadacentral canadaeast"),
    country("CH", "eu-central-2 europe-west6 switzerlandnorth switzerlandwest"),
    country("CL", "sa-west-1 southamerica-west1 chilecentral"),
    country("CN", "cn-north-1 cn-northwest-1"),
    country("DE", "eu-central-1 eusc-de-east-1 europe-west3 europe-west10 germanynorth germanywestcentral"),
    country("DK", "denmarkeast"),
    country("ES", "eu-south-2 europe-southwest1 spaincentral"),
    country("FI", "europe-north1"),
    country("FR", "eu-west-3 europe-west9 francecentral francesouth"),
    country("GB", "eu-west-2 europe-west2 uksouth ukwest"),
    country("HK", "ap-east-1 asia-east2 eastasia"),
    country("ID", "ap-southeast-3 asia-southeast2 indonesiacentral"),
    country("IE", "eu-west-1 northeurope"),
    country("IL", "il-central-1 me-west1 israelcentral"),
    country("IN", "ap-south-1 ap-south-2 asia-south1 asia-south2 centralindia indiasouthcentral southindia westindia"),
    country("IT", "eu-south-1 europe-west8 europe-west12 italynorth"),
    country("JP", "ap-northeast-1 ap-northeast-3 asia-northeast1 asia-northeast2 japaneast japanwest"),
    country("KR", "ap-northeast-2 asia-northeast3 koreacentral koreasouth"),
    country("MX", "mx-central-1 northamerica-south1 mexicocentral"),
    country("MY", "ap-southeast-5 malaysiawest"),
    country("NL", "europe-west4 westeurope"),
    country("NO", "norwayeast norwaywest"),
    country("NZ", "ap-southeast-6 newzealandnorth"),
    country("PL", "europe-central2 polandcentral"),
    country("QA", "me-central1 qatarcentral"),
    country("SA", "me-west-1 me-central2"),
    country("SE", "eu-north-1 europe-north2 swedencentral swedensouth"),
    country("SG", "ap-southeast-1 asia-southeast1 southeastasia"),
    country("TH", "ap-southeast-7 asia-southeast3"),
    country("TW", "ap-east-2 asia-east1"),
    country("US", "us-east-1 us-east-2 us-west-1 us-west-2 us-gov-east-1 us-gov-west-1"),
    country("US", "us-central1 us-east1 us-east4 us-east5 us-south1 us-west1 us-west2 us-west3 us-west4"),
    country("US", "centralus eastus eastus2 northcentralus southcentralus westcentralus westus westus2 westus3"),
    country("ZA", "af-south-1 africa-south1 southafricanorth southafricawest"),
];

/// The IATA codes of the cities in the names of AWS's Local Zones and Wavelength Zones.
const CITIES: &[Country] = &[
    country("AR", "bue"),
    country("AU", "per"),
    country("CA", "yto"),
    country("CL", "scl"),
    country("CO", "bog"),
    country("DE", "ber dtm ham muc"),
    country("DK", "cph"),
    country("FI", "hel"),
    country("GB", "lon man"),
    country("GR", "ath"),
    country("IN", "ccu del"),
    country("JP", "kix nrt"),
    country("KR", "cjj sel"),
    country("MA", "cmn"),
    country("MX", "qro"),
    country("NG", "los"),
    country("NZ", "akl"),
    country("OM", "mct"),
    country("PE", "lim"),
    country("PH", "mnl"),
    country("PL", "waw"),
    country("SN", "dss"),
    country("TH", "bkk"),
    country("TR", "ist"),
    country("TW", "tpe"),
    country("US", "atl bna bos chi clt den dfw dtw foe hnl iah las lax mci mia msp nyc pdx phl phx sea sfo tpa was"),
    country("VN", "han"),
];

type CountryByName = BTreeMap<&'static str, &'static str>;

static BY_REGION: LazyLock<CountryByName> = LazyLock::new(|| by_name(COUNTRIES));
static BY_CITY: LazyLock<CountryByName> = LazyLock::new(|| by_name(CITIES));

fn by_name(table: &[Country]) -> CountryByName {
    table.iter().flat_map(|country| country.regions.split(' ').map(|name| (name, country.code))).collect()
}

/// The city in the name of a Local Zone, such as `waw` in `eu-central-1-waw-1a`.
fn city_of(zone: &str) -> Option<&str> {
    let (end, _) = zone.match_indices('-').find(|(end, _)| BY_REGION.contains_key(&zone[..*end]))?;
    zone[end..].split('-').find(|part| part.len() == 3 && part.bytes().all(|byte| byte.is_ascii_lowercase()))
}

/// The country of the region or Local Zone with this lower-case name.
#[must_use]
pub fn country_of(name: &str) -> Option<&'static str> {
    BY_REGION.get(name).or_else(|| BY_CITY.get(city_of(name)?)).copied()
}

/// The name that decides the country of a node with these labels. A node in a Local Zone has its parent's region label,
/// so the zone counts instead, unless it is known to be in the same country.
#[must_use]
pub fn place_of_node<'a>(region: &'a str, zone: &'a str) -> &'a str {
    if city_of(zone).is_none() || country_of(zone) == country_of(region) {
        return region;
    }
    zone.trim_end_matches(|letter: char| letter.is_ascii_lowercase())
}

impl RegionName {
    /// The country in which the provider runs this region, if the table has it.
    #[must_use]
    pub fn known_country(&self) -> Option<&'static str> {
        if KNOWN_PROVIDERS.contains(&self.provider.as_str()) { country_of(self.region.as_str()) } else { None }
    }
}

impl Region {
    /// Says so if the provider runs this region in another country than the declared one.
    #[must_use]
    pub fn contradiction(&self) -> Option<String> {
        let declared = self.jurisdiction;
        let known = self.name.known_country().filter(|known| *known != declared.as_str())?;
        Some(format!("{} is declared in {declared}, but its provider runs it in {known}", self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_zone_counts_unless_it_is_in_the_country_of_its_region() {
        for (region, zone, place, country) in [
            ("eu-central-1", "eu-central-1a", "eu-central-1", Some("DE")),
            ("eu-central-1", "eu-central-1-ham-1a", "eu-central-1", Some("DE")),
            ("eu-central-1", "eu-central-1-wl1-ber-wlz-1", "eu-central-1", Some("DE")),
            ("eu-central-1", "eu-central-1-ist-1a", "eu-central-1-ist-1", Some("TR")),
            ("eu-central-1", "eu-central-1-xyz-1a", "eu-central-1-xyz-1", None),
            ("us-gov-west-1", "us-gov-west-1a", "us-gov-west-1", Some("US")),
            ("europe-west4", "europe-west4-a", "europe-west4", Some("NL")),
            ("westeurope", "", "westeurope", Some("NL")),
        ] {
            assert_eq!(place_of_node(region, zone), place);
            assert_eq!(country_of(place), country, "{zone}");
        }
    }

    #[test]
    fn each_region_has_one_country_and_only_its_whole_name_matches() {
        for country in COUNTRIES {
            for region in country.regions.split(' ') {
                assert_eq!(country_of(region), Some(country.code), "{region}");
            }
        }
        assert_eq!(country_of("belgiumcentral"), Some("BE"));
        assert_eq!(country_of("europe-west"), None);
        assert_eq!(country_of(""), None);
    }
}
