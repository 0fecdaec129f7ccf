//! The flags of `generate`.

use clap::{Args, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_domain::Name;

#[derive(Debug, Subcommand)]
pub(crate) enum GenerateVerb {
    /// Write the Helm values, the Secrets and an install script for each cluster of a fleet.
    Helm(Box<Helm>),
    /// Write a script for each machine that installs the files of its server, etcd member, prober or proxy.
    Systemd(Systemd),
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Installation {
    /// The fleet's directory.
    pub(crate) fleet: PathBuf,
    /// Name of the installation, and of the context that is saved for it. Defaults to `default`.
    #[arg(long, value_name = "NAME", value_parser = Name::new)]
    pub(crate) name: Option<Name>,
    /// Directory for the credentials and scripts, which Git must not track. Credentials that it already has are kept.
    /// Defaults to `tidegate/NAME` in `$XDG_STATE_HOME` or `~/.local/state`.
    #[arg(long, value_name = "DIR")]
    pub(crate) secrets: Option<PathBuf>,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct Helm {
    #[command(flatten)]
    pub(crate) installation: Installation,
    /// Where you pushed Tidegate's image, such as `registry.example/tidegate`. It may end in a tag.
    #[arg(long, value_name = "REPOSITORY")]
    pub(crate) image: String,
    /// Directory for the values and Certificates, which hold no secret and can be committed. Defaults to the last
    /// run's, or `tidegate-values`.
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// The DNS name or reserved IPv4 address of the server's load balancer. With three sites, each cluster has the
    /// names `CLUSTER.HOST` and `etcd.CLUSTER.HOST`. Defaults to the last run's, or `server.tidegate.internal`.
    #[arg(long, value_name = "HOST", value_parser = host)]
    pub(crate) address: Option<String>,
    /// The address of a second load balancer, for the server's gossip. Only on GKE, whose internal ones cannot mix TCP
    /// and UDP, does it have a default: `gossip.` followed by the name in --address.
    #[arg(long, value_name = "HOST", value_parser = host)]
    pub(crate) gossip_address: Option<String>,
    /// One server, or three sites that each run a server and an etcd member. An existing installation keeps its number.
    /// A new one gets three if it has a --witness or clusters of three providers.
    #[arg(long, value_name = "COUNT", value_enum)]
    pub(crate) servers: Option<ServerCount>,
    /// The Vantage whose machine is the third site, beside two clusters.
    #[arg(long, value_name = "VANTAGE", value_parser = Name::new)]
    pub(crate) witness: Option<Name>,
    /// A copy of etcd's image, instead of the chart's default. It may end in a tag.
    #[arg(long, value_name = "REPOSITORY")]
    pub(crate) etcd_image: Option<String>,
    /// The cluster of a single server. Defaults to the one that the ControlPlane names, or else to the one whose
    /// region costs most, and so gets traffic last.
    #[arg(long, value_name = "CLUSTER", value_parser = Name::new)]
    pub(crate) server_cluster: Option<Name>,
    /// The namespace of the releases. Defaults to the last run's, or `tidegate`.
    #[arg(long, value_name = "NAME", value_parser = namespace)]
    pub(crate) namespace: Option<String>,
    /// Write cert-manager Certificates for this ClusterIssuer, which must sign with one CA in all clusters. Pass that
    /// CA's certificate as --tls-ca.
    #[arg(long, value_name = "NAME", value_parser = Name::new)]
    pub(crate) issuer: Option<Name>,
    /// Give the proxies a public load balancer instead of an internal one. Later runs keep the choice.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) public_edges: Option<bool>,
    /// The annotation that makes a load balancer internal at a provider other than `aws`, `gcp` and `azure`.
    /// Repeatable. Later runs keep them, unless they give others.
    #[arg(long, value_name = "PROVIDER:KEY=VALUE", value_parser = internal_annotation)]
    pub(crate) internal_annotation: Vec<InternalAnnotation>,
    /// Accept that the load balancers of servers, stores, probers and proxies may be public at this provider, as when
    /// your own values restrict them. Repeatable. Later runs keep them, unless they name others.
    #[arg(long, value_name = "PROVIDER", value_delimiter = ',')]
    pub(crate) allow_public: Vec<String>,
    /// The directory with the charts. Defaults to the installed ones, or else to `deploy/helm`.
    #[arg(long, value_name = "DIR")]
    pub(crate) charts: Option<PathBuf>,
}

impl Helm {
    pub(crate) fn out(&self) -> &Path {
        self.out.as_deref().unwrap_or_else(|| Path::new("tidegate-values"))
    }

    pub(crate) fn address(&self) -> &str {
        self.address.as_deref().unwrap_or("server.tidegate.internal")
    }

    pub(crate) fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("tidegate")
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct InternalAnnotation {
    pub(crate) provider: String,
    pub(crate) key: String,
    pub(crate) value: String,
}

fn internal_annotation(text: &str) -> Result<InternalAnnotation, &'static str> {
    let form = "write PROVIDER:KEY=VALUE, such as `oci:service.beta.kubernetes.io/oci-load-balancer-internal=true`";
    let (name, value) = text.split_once('=').ok_or(form)?;
    let (provider, key) = name.split_once(':').ok_or(form)?;
    if provider.is_empty() || key.is_empty() {
        return Err(form);
    }
    Ok(InternalAnnotation { provider: provider.to_owned(), key: key.to_owned(), value: value.to_owned() })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ServerCount {
    #[value(name = "1")]
    One,
    #[value(name = "3")]
    Three,
}

#[derive(Debug, Args)]
pub(crate) struct Systemd {
    #[command(flatten)]
    pub(crate) installation: Installation,
    /// The machine of a server. Give one, or three or five, which then also run etcd. Defaults to the machines of
    /// probers in three regions, or of one if there are fewer regions.
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    pub(crate) address: Vec<Ipv4Addr>,
}

/// Parses the name of a Kubernetes namespace, which is an RFC 1123 label.
fn namespace(text: &str) -> Result<String, String> {
    if Name::new(text).is_err() || text.contains(['.', '_']) || text.ends_with('-') {
        return Err("write at most 63 lower-case letters, digits and inner hyphens".to_owned());
    }
    Ok(text.to_owned())
}

/// Parses an IPv4 address or a DNS name.
pub(crate) fn host(text: &str) -> Result<String, String> {
    let is_label = |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let is_numeric = text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let is_valid = if is_numeric { text.parse::<Ipv4Addr>().is_ok() } else { text.split('.').all(is_label) };
    if !is_valid {
        return Err("write an IPv4 address or a DNS name, without a port".to_owned());
    }
    Ok(text.to_ascii_lowercase())
}
