//! Flags for the bundle server and the decision-log service.

use super::signature::{ALGORITHMS, KeyFile, Verifier};
use crate::runtime::outbound::Service;
use anyhow::{Result, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use jsonwebtoken::Algorithm;
use reqwest::Url;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Clone, clap::Args)]
#[group(id = "opa")]
pub(crate) struct Flags {
    /// Load the policy from this signed OPA bundle, such as https://HOST/bundles/tidegate.tar.gz.
    #[arg(long, value_name = "URL", requires = "bundle_key")]
    bundle_url: Option<Url>,
    /// PEM public key or certificate that verifies the bundle, or an HMAC secret (mode 0600). For several keys, repeat
    /// it with the key IDs that signatures name.
    #[arg(long, value_name = "[ID=]FILE", requires = "bundle_url", value_parser = KeyFile::parse)]
    bundle_key: Vec<KeyFile>,
    /// Signing algorithm of the bundle.
    #[arg(long, value_name = "NAME", default_value = "RS256", requires = "bundle_url")]
    #[arg(value_parser = PossibleValuesParser::new(ALGORITHMS).try_map(|name| name.parse::<Algorithm>()))]
    bundle_algorithm: Algorithm,
    /// The `scope` claim that the bundle's signature must have.
    #[arg(long, value_name = "TEXT", requires = "bundle_url")]
    bundle_scope: Option<String>,
    /// File (mode 0600) with a bearer token for the bundle server.
    #[arg(long, value_name = "FILE", requires = "bundle_url")]
    bundle_token: Option<PathBuf>,
    /// CA certificates for verifying the bundle server, instead of the system roots.
    #[arg(long, value_name = "FILE", requires = "bundle_url")]
    bundle_ca: Option<PathBuf>,
    /// Time between requests for the bundle.
    #[arg(long, value_name = "DURATION", default_value = "30s", requires = "bundle_url")]
    #[arg(value_parser = tidegate_process::duration::parse)]
    pub(super) bundle_interval: Duration,
    /// Send decisions to this OPA decision-log service, such as https://HOST/logs.
    #[arg(long, value_name = "URL")]
    decision_log_url: Option<Url>,
    /// File (mode 0600) with a bearer token for the decision-log service.
    #[arg(long, value_name = "FILE", requires = "decision_log_url")]
    decision_log_token: Option<PathBuf>,
    /// CA certificates for verifying the decision-log service, instead of the system roots.
    #[arg(long, value_name = "FILE", requires = "decision_log_url")]
    decision_log_ca: Option<PathBuf>,
}

impl Flags {
    pub(crate) fn secret_files(&self) -> Vec<PathBuf> {
        let keys = self.bundle_key.iter().map(|key| &key.file);
        keys.chain(&self.bundle_token).chain(&self.decision_log_token).cloned().collect()
    }

    /// Validates the flags, without reading the files that they name.
    pub(crate) fn check(&self, insecure_plaintext: bool) -> Result<()> {
        for service in self.bundle_server().into_iter().chain(self.decision_log()) {
            service.check(insecure_plaintext)?;
        }
        let ids: BTreeSet<_> = self.bundle_key.iter().filter_map(|key| key.id.as_ref()).collect();
        let count = self.bundle_key.len();
        ensure!(count == 1 || ids.len() == count, "--bundle-key: give each of several keys its own ID, as ID=FILE");
        let is_in_range = (1..=86_400).contains(&self.bundle_interval.as_secs());
        ensure!(is_in_range, "--bundle-interval must be between 1s and 24h");
        Ok(())
    }

    pub(crate) fn bundle_server(&self) -> Option<Service> {
        let token = self.bundle_token.clone();
        let ca = self.bundle_ca.clone();
        Some(Service { prefix: "--bundle", url: self.bundle_url.clone()?, token, ca })
    }

    pub(crate) fn decision_log(&self) -> Option<Service> {
        let token = self.decision_log_token.clone();
        let ca = self.decision_log_ca.clone();
        Some(Service { prefix: "--decision-log", url: self.decision_log_url.clone()?, token, ca })
    }

    pub(super) fn verifier(&self) -> Verifier {
        let scope = self.bundle_scope.clone().unwrap_or_default();
        Verifier { keys: self.bundle_key.clone(), algorithm: self.bundle_algorithm, scope }
    }
}
