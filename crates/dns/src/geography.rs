//! Locates a client with a file in the MaxMind DB format.
//!
//! The file is checked and read at start, so restart the servers one at a time to update it. A client is located by its
//! resolver's EDNS Client Subnet option, or else by the resolver's address. Clients in no listed area get the plain
//! weights.

use maxminddb::{LookupResult, MaxMindDbError, PathElement, Reader, WithinOptions};
use std::net::IpAddr;
use tidegate_proto::v1::DnsTableArea;

const COUNTRY: [PathElement<'static>; 2] = [PathElement::Key("country"), PathElement::Key("iso_code")];
const CONTINENT: [PathElement<'static>; 2] = [PathElement::Key("continent"), PathElement::Key("code")];

/// Why a file cannot be used. The same file will fail again.
#[derive(Debug, thiserror::Error)]
pub enum GeographyError {
    #[error("the file is damaged or not in the MaxMind DB format ({0}): download and unpack the .mmdb file again")]
    Corrupt(MaxMindDbError),
    #[error("the file has no `country.iso_code` or `continent.code`: use a Country or City database")]
    NoLocations,
}

/// A verified database of networks and their locations.
#[derive(Debug)]
pub struct Geography {
    reader: Reader<Vec<u8>>,
}

/// Where a client is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    /// Position in the zone's areas. `None` if the client is in none of them.
    pub(crate) area: Option<usize>,
    /// The prefix length of the network that has this location.
    pub(crate) prefix: u8,
}

impl Geography {
    /// Checks the structure of the whole file, so that damage is found now and not by some client's query.
    pub fn new(file: Vec<u8>) -> Result<Self, GeographyError> {
        let reader = Reader::from_source(file).map_err(GeographyError::Corrupt)?;
        reader.verify().map_err(GeographyError::Corrupt)?;
        let has_locations = reader
            .networks(WithinOptions::default())
            .map_err(GeographyError::Corrupt)?
            .flatten()
            .any(|found| code(&found, &COUNTRY).is_some() || code(&found, &CONTINENT).is_some());
        if has_locations { Ok(Self { reader }) } else { Err(GeographyError::NoLocations) }
    }

    /// A country takes precedence over a continent. `None` if the file does not cover the address's family.
    pub(crate) fn locate(&self, address: IpAddr, areas: &[DnsTableArea]) -> Option<Location> {
        let found = self.reader.lookup(address).ok()?;
        let prefix = found.network().ok()?.prefix();
        let by_country = code(&found, &COUNTRY)
            .and_then(|country| areas.iter().position(|area| area.countries.iter().any(|listed| listed == country)));
        let area = by_country.or_else(|| {
            let continent = code(&found, &CONTINENT)?;
            areas.iter().position(|area| area.continents.iter().any(|listed| listed == continent))
        });
        Some(Location { area, prefix })
    }
}

fn code<'a>(found: &LookupResult<'a, Vec<u8>>, path: &[PathElement<'_>]) -> Option<&'a str> {
    found.decode_path::<&'a str>(path).ok().flatten()
}
