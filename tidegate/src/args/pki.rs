//! The arguments of `pki`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand, ValueEnum};
use std::path::PathBuf;
use tidegate_identity::ComponentRole;
use tidegate_identity::ca::{CA_DAYS, DAYS};

#[derive(Debug, Subcommand)]
pub(crate) enum PkiVerb {
    /// Create a CA: `ca.pem`, which every component trusts, and `ca.key`, which must stay private.
    Init {
        /// CA directory. Created if missing.
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// Trust domain that prefixes all certificate names. Use one per Tidegate installation.
        #[arg(long, value_name = "DOMAIN", default_value = "tidegate.internal")]
        trust_domain: String,
        /// Validity in days.
        #[arg(long, default_value_t = CA_DAYS)]
        days: u32,
    },
    /// Issue a certificate for one component, with its key in the same file.
    Issue(PkiIssue),
    /// Renew certificates in place. By default, renews those with less than a third of their lifetime left.
    Rotate {
        /// Certificates to renew regardless of their remaining lifetime.
        file: Vec<PathBuf>,
        /// Renew every certificate in the directory.
        #[arg(long, conflicts_with = "file")]
        all: bool,
        /// Run one of the three steps of a CA rotation instead. Distribute the files to every component before the next
        /// step.
        #[arg(long = "ca", value_name = "STEP", value_enum, conflicts_with_all = ["file", "all", "days"])]
        ca_step: Option<CaRotationStep>,
        /// CA directory.
        #[arg(long, default_value = "pki")]
        dir: PathBuf,
        /// New validity in days. Defaults to the previous validity.
        #[arg(long)]
        days: Option<u32>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum CaRotationStep {
    /// Trust a new CA alongside the old one.
    Add,
    /// Sign with the new CA while trusting both.
    Use,
    /// Stop trusting the old CA.
    Drop,
}

#[derive(Debug, Args)]
pub(crate) struct PkiIssue {
    /// Certificate role: `server` for an xds-server, `prober`, `edge` for a client group's Envoys and edge-proxies,
    /// `dns` for a dns-server, or `operator` for a user or program that runs this command.
    #[arg(value_name = "ROLE", value_parser = PossibleValuesParser::new(ComponentRole::ALL.map(ComponentRole::as_str)).try_map(|word| word.parse::<ComponentRole>()))]
    pub(crate) role: ComponentRole,
    /// Certificate name. For a prober, its own; for a proxy, its client group; for a dns-server, its name in the
    /// DnsZone.
    pub(crate) name: String,
    /// Host name or IP address that clients use to reach the server. Repeatable. Loopback names are always included.
    #[arg(long, value_name = "HOST")]
    pub(crate) san: Vec<String>,
    /// Validity in days.
    #[arg(long, default_value_t = DAYS)]
    pub(crate) days: u32,
    /// CA directory.
    #[arg(long, default_value = "pki")]
    pub(crate) dir: PathBuf,
    /// Output file; defaults to NAME.pem in the CA directory. An existing file is never overwritten.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}
