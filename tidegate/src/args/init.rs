//! The arguments of `init`.

use super::generate::host;
use clap::Args;
use std::path::PathBuf;
use tidegate_config::EXAMPLES;
use tidegate_domain::{IpNet, Name, RegionName};

#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Directory for the fleet. Created if missing.
    pub(crate) dir: PathBuf,
    /// Ask nothing: take the flags, and defaults for the rest.
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Name of the service.
    #[arg(long, value_name = "NAME", value_parser = Name::new)]
    pub(crate) service: Option<Name>,
    /// A region that serves traffic. Repeatable. With --from-kube-context, give one per context, in the same order, if
    /// the nodes do not name theirs.
    #[arg(long, value_name = "PROVIDER/REGION", value_delimiter = ',', value_parser = RegionName::new)]
    pub(crate) region: Vec<RegionName>,
    /// The country of a region, such as `aws/eu-west-2=GB`. Repeatable. It is never guessed.
    #[arg(long, value_name = "PROVIDER/REGION=CODE", value_delimiter = ',', value_parser = region_country)]
    pub(crate) country: Vec<(RegionName, String)>,
    /// Where the other regions reach a region's machine, or the load balancer of a cluster's probers: an IPv4 address,
    /// or for a cluster a DNS name. Give one per region or context, in the same order. Clusters default to
    /// CLUSTER.tidegate.internal, and other fleets to loopback.
    #[arg(long, value_name = "HOST", value_delimiter = ',', value_parser = host)]
    pub(crate) address: Vec<String>,
    /// Port of the proxy. On loopback it defaults to the first free one from 10000, and backends and probers get the
    /// next free ports. Elsewhere it defaults to 80.
    #[arg(long, value_parser = port)]
    pub(crate) port: Option<u16>,
    /// The addresses of a gateway in front of the proxies, such as `10.0.9.0/24`. Repeatable. Nobody else may send
    /// forwarding headers, such as `X-Forwarded-Proto`.
    #[arg(long, value_name = "CIDR", value_delimiter = ',', conflicts_with = "example")]
    pub(crate) trusted_hop: Vec<IpNet>,
    /// Read the region, workloads, routes and health check from this context of your kubeconfig. Repeat it for each
    /// cluster. Nothing in a cluster is changed.
    #[arg(long, value_name = "NAME")]
    pub(crate) from_kube_context: Vec<String>,
    /// The Deployment to route to, if the clusters have several.
    #[arg(long, value_name = "NAMESPACE/NAME", requires = "from_kube_context", value_parser = workload_name)]
    pub(crate) workload: Option<String>,
    /// Take the whole application in this namespace: route to the Deployment that users reach, and let the others
    /// follow it.
    #[arg(long, value_name = "NAME", requires = "from_kube_context", value_parser = Name::new)]
    pub(crate) namespace: Option<Name>,
    /// Let Tidegate scale the Deployments, through their autoscalers where they have any. Without it, Tidegate only
    /// routes.
    #[arg(long, requires = "from_kube_context")]
    pub(crate) scale: bool,
    /// Send requests straight to the Deployment's Service or pods. Whatever its Ingress or HTTPRoute enforces, such as
    /// authentication, then no longer applies.
    #[arg(long, requires = "from_kube_context")]
    pub(crate) bypass_ingress: bool,
    /// The HTTP path to check instead of the readiness probe. `tcp` checks only the connection, which a load balancer
    /// or gateway may accept while the application is dead.
    #[arg(long, value_name = "PATH", requires = "from_kube_context", value_parser = check_choice)]
    pub(crate) health_check: Option<CheckChoice>,
    /// Start in mode `observe`: Tidegate changes nothing and needs no proxy, and `report observed` shows what it would
    /// have done. Add --prices for savings.
    #[arg(long, conflicts_with = "example")]
    pub(crate) observe: bool,
    /// Also write example prices, and a feed that reads them from a file. On loopback, an hour of prices then passes in
    /// 30 seconds.
    #[arg(long)]
    pub(crate) prices: bool,
    /// Write one of the built-in examples instead.
    #[arg(long, value_name = "NAME", value_parser = EXAMPLES.map(|(name, _)| name))]
    #[arg(conflicts_with_all = ["service", "region", "country", "address", "port", "from_kube_context", "prices"])]
    pub(crate) example: Option<String>,
}

/// The value of `--health-check`.
#[derive(Debug, Clone)]
pub(crate) enum CheckChoice {
    Path(String),
    Tcp,
}

pub(crate) fn check_choice(text: &str) -> Result<CheckChoice, String> {
    if text == "tcp" {
        Ok(CheckChoice::Tcp)
    } else if text.starts_with('/') && text.chars().all(|c| c.is_ascii_graphic()) {
        Ok(CheckChoice::Path(text.to_owned()))
    } else {
        Err("write a path that begins with `/` and has no spaces, or `tcp`".to_owned())
    }
}

pub(crate) fn region_name(text: &str) -> Result<RegionName, String> {
    RegionName::new(text).map_err(|error| error.to_string())
}

pub(crate) fn country(text: &str) -> Result<String, String> {
    let code = text.to_ascii_uppercase();
    tidegate_config::check_country(&code).map_err(|hint| format!("`{text}` is not a country code; {hint}"))?;
    Ok(code)
}

fn region_country(text: &str) -> Result<(RegionName, String), String> {
    let (region, code) = text.split_once('=').ok_or("write PROVIDER/REGION=CODE, such as `aws/eu-west-2=GB`")?;
    Ok((region_name(region)?, country(code)?))
}

pub(crate) fn port(text: &str) -> Result<u16, String> {
    let port = text.parse().ok().filter(|port| (1024..=65_000).contains(port));
    port.ok_or_else(|| format!("`{text}` is not a port from 1024 to 65000"))
}

fn workload_name(text: &str) -> Result<String, String> {
    // It has the same form as a region's name: two names with a slash between them.
    region_name(text).map(|_| text.to_owned()).map_err(|_| "write NAMESPACE/DEPLOYMENT, such as `shop/web`".to_owned())
}
