//! The three clouds that `tidegate init` proposes.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cloud {
    /// Also the name of its site in the test network.
    pub provider: &'static str,
    pub region: &'static str,
    /// The number in the name of its prober.
    pub number: u8,
}

/// The cheapest cloud, which serves everything while it is healthy.
pub(super) const HOME: Cloud = Cloud { provider: "aws", region: "aws/eu-central-1", number: 1 };
pub(super) const STANDBYS: [Cloud; 2] = [
    Cloud { provider: "gcp", region: "gcp/europe-west4", number: 2 },
    Cloud { provider: "azure", region: "azure/northeurope", number: 3 },
];
pub(super) const CLOUDS: [Cloud; 3] = [HOME, STANDBYS[0], STANDBYS[1]];

impl Cloud {
    /// The last octet of its machine's address.
    pub(super) fn octet(self) -> u8 {
        10 + self.number
    }
}
