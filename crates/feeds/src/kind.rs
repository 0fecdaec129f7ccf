//! Feed kinds and their default settings.

use std::time::Duration;

const ON_DEMAND_PRICE: &str = "the on-demand price";
const SPOT_PRICE: &str = "the spot price";
pub(crate) const CARBON: &str = "the carbon";

/// The provider API or file that a feed polls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FeedKind {
    /// EC2 `DescribeSpotPriceHistory`: spot prices.
    AwsSpot,
    /// AWS Price List `GetProducts`: prices on demand.
    AwsOnDemand,
    /// Azure Retail Prices: on demand and spot.
    AzurePrices,
    /// Google's Cloud Billing Catalog: on demand and spot.
    GcpPrices,
    /// Electricity Maps v4: average carbon.
    ElectricityMaps,
    /// WattTime v3: marginal carbon.
    WattTime,
    /// EC2 instance metadata (IMDSv2): evictions.
    AwsNotices,
    /// Azure Scheduled Events: evictions.
    AzureNotices,
    /// Compute Engine metadata: evictions.
    GcpNotices,
    /// A Prometheus query: requests a second.
    PrometheusDemand,
    /// A Prometheus query: above zero while spot instances are available.
    PrometheusAvailability,
    /// A JSON file on the server's machine: prices and carbon.
    File,
}

/// Default settings of a feed kind.
pub(crate) struct FeedDefaults {
    pub(crate) url: Option<&'static str>,
    pub(crate) every: Duration,
    pub(crate) fresh_for: Duration,
    pub(crate) timeout: Duration,
    pub(crate) per_minute: u32,
}

impl FeedKind {
    /// The kinds that poll a service over HTTP.
    pub const REMOTE: [Self; 11] = [
        Self::AwsSpot,
        Self::AwsOnDemand,
        Self::AzurePrices,
        Self::GcpPrices,
        Self::ElectricityMaps,
        Self::WattTime,
        Self::AwsNotices,
        Self::AzureNotices,
        Self::GcpNotices,
        Self::PrometheusDemand,
        Self::PrometheusAvailability,
    ];

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Self::REMOTE.into_iter().chain([Self::File])
    }

    /// The kind's name in the settings file.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AwsSpot => "aws-spot",
            Self::AwsOnDemand => "aws-on-demand",
            Self::AzurePrices => "azure-prices",
            Self::GcpPrices => "gcp-prices",
            Self::ElectricityMaps => "electricity-maps",
            Self::WattTime => "watttime",
            Self::AwsNotices => "aws-notices",
            Self::AzureNotices => "azure-notices",
            Self::GcpNotices => "gcp-notices",
            Self::PrometheusDemand => "prometheus-demand",
            Self::PrometheusAvailability => "prometheus-availability",
            Self::File => "file",
        }
    }

    /// Looks up a kind by its name in the settings file.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::all().find(|kind| kind.as_str() == name)
    }

    /// Whether the feed reports eviction notices.
    #[must_use]
    pub fn is_notices(self) -> bool {
        matches!(self, Self::AwsNotices | Self::AzureNotices | Self::GcpNotices)
    }

    pub(crate) fn is_prometheus(self) -> bool {
        matches!(self, Self::PrometheusDemand | Self::PrometheusAvailability)
    }

    /// Whether one poll covers all subjects. Google's catalog has no filter, and a file is read whole.
    pub(crate) fn polls_subjects_together(self) -> bool {
        matches!(self, Self::GcpPrices | Self::File)
    }

    pub(crate) fn takes_key(self) -> bool {
        !self.is_notices() && !matches!(self, Self::AzurePrices | Self::File)
    }

    /// Whether the provider's standard credentials are used when there is no key file.
    pub(crate) fn has_default_credentials(self) -> bool {
        matches!(self, Self::AwsSpot | Self::AwsOnDemand | Self::GcpPrices)
    }

    pub(crate) fn defaults(self) -> FeedDefaults {
        // `seconds` holds `every`, `fresh_for` and `timeout`, in that order.
        let (url, seconds, per_minute) = match self {
            Self::AwsSpot => (Some("https://ec2.{region}.amazonaws.com"), [300, 1800, 20], 120),
            Self::AwsOnDemand => (Some("https://api.pricing.us-east-1.amazonaws.com"), [3600, 86_400, 20], 60),
            Self::AzurePrices => (Some("https://prices.azure.com"), [900, 7200, 30], 10),
            Self::GcpPrices => (Some("https://cloudbilling.googleapis.com"), [3600, 10_800, 60], 60),
            Self::ElectricityMaps => (Some("https://api.electricitymaps.com"), [900, 9000, 20], 30),
            Self::WattTime => (Some("https://api.watttime.org"), [300, 1800, 20], 120),
            Self::AwsNotices | Self::AzureNotices | Self::GcpNotices => {
                (Some("http://169.254.169.254"), [1, 300, 2], 300)
            }
            Self::PrometheusDemand | Self::PrometheusAvailability => (None, [60, 300, 10], 1200),
            Self::File => (None, [5, 1800, 10], 1200),
        };
        let [every, fresh_for, timeout] = seconds.map(Duration::from_secs);
        FeedDefaults { url, every, fresh_for, timeout, per_minute }
    }

    /// The required and the optional keys of a subject.
    pub(crate) fn keys(self) -> (&'static [&'static str], &'static [&'static str]) {
        match self {
            Self::AwsSpot => (&["region", "machine"], &["providerRegion", "zones"]),
            Self::AwsOnDemand | Self::AzurePrices => (&["region", "machine"], &["providerRegion"]),
            Self::GcpPrices => (&["region", "sku", "cores", "gib"], &["providerRegion"]),
            Self::ElectricityMaps | Self::WattTime => (&["region", "grid"], &[]),
            Self::AwsNotices | Self::AzureNotices | Self::GcpNotices => (&["endpoint"], &["url"]),
            Self::PrometheusDemand => (&["class", "group", "query"], &[]),
            Self::PrometheusAvailability => (&["region", "query"], &[]),
            Self::File => (&["region"], &[]),
        }
    }

    /// What the kind reports about a subject. Two feeds reporting the same thing would overwrite each other.
    pub(crate) fn provides(self) -> &'static [&'static str] {
        match self {
            Self::AwsSpot => &[SPOT_PRICE],
            Self::AwsOnDemand => &[ON_DEMAND_PRICE],
            Self::AzurePrices | Self::GcpPrices => &[SPOT_PRICE, ON_DEMAND_PRICE],
            Self::ElectricityMaps | Self::WattTime => &[CARBON],
            Self::AwsNotices | Self::AzureNotices | Self::GcpNotices => &["the eviction"],
            Self::PrometheusDemand => &["the demand"],
            Self::PrometheusAvailability => &["the availability"],
            // Each file feed lists its own `values`.
            Self::File => &[],
        }
    }
}

/// A figure that a file feed reads for each of its regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileValue {
    OnDemand,
    Spot,
    Carbon,
}

impl FileValue {
    pub(crate) const ALL: [Self; 3] = [Self::OnDemand, Self::Spot, Self::Carbon];

    /// Its name in the feed's `values`, and its key in the file.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::OnDemand => "onDemand",
            Self::Spot => "spot",
            Self::Carbon => "carbon",
        }
    }

    /// Its counterpart in [`FeedKind::provides`].
    pub(crate) fn provides(self) -> &'static str {
        match self {
            Self::OnDemand => ON_DEMAND_PRICE,
            Self::Spot => SPOT_PRICE,
            Self::Carbon => CARBON,
        }
    }
}
