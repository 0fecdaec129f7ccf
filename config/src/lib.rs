//! Loads a directory of YAML, JSON and Rego files into a validated [`Fleet`], all or nothing.
//!
//! This crate defines the file format (`apiVersion: tidegate/v1`), validation, the revision hash, fleet comparison and
//! the shipped examples. Unknown keys and values that would need rounding are rejected. Policy files are passed on
//! without being evaluated.
//!
//! # Limits
//!
//! - Endpoints. A workload counts once for each permitted cluster: 120,000.
//! - Targets at the full rate: provider APIs, edges' addresses, and all endpoints or their sample: 4,000.
//! - Services: 20,000.
//! - One configuration, policy or database file: 32 MiB.
//! - All files that one command sends, as JSON: 32 MiB.
//! - All files: 10,000 files and 1 GiB, in 8 levels.
//! - One document, with each alias counted as a copy: 2,000,000 keys and values, of 64 MiB together, in 64 levels.
//! - A secret, certificate, `Signals` or target list file: 16 MiB.
//! - Providers, areas, regions, probers, references, client groups, clusters, DNS names and zones: 65,000 each.
//! - Classes, a cluster's `podsMax`: 1,000,000 each.
//! - Ranges in `addresses.allow` or `addresses.deny`: 1,000 each.
//! - `Access`: entries in `roles`, and `oidc.scopes`: 1,000, and 32.
//! - A route's `backendRefs`: 16.
//! - Entries in a list of `cors`, or in `jwt.allowedOrigins`: 64.
//! - A name: 63 characters, or 253 for a DNS name.

// The fuzz target includes `tests/corpus/invariants.rs` too, so that file names this crate as an outsider would.
#[cfg(test)]
extern crate self as tidegate_config;

mod bundle;
mod canon;
mod compare;
mod database;
mod diagnostic;
mod document;
mod examples;
mod facts;
mod faults;
mod hops;
mod hosts;
mod lower;
mod narrowing;
mod parse;
mod raw;
mod read;
mod redirects;
mod schema;
mod signals;
mod spelling;
mod structure;
#[cfg(test)]
mod tests;
mod units;

pub use bundle::BUNDLE_PREFIX;
pub use compare::{Change, compare, guard, removed_limits};
pub use database::{
    Database, DatabaseEngine, DatabaseMember, DatabaseRoutes, External, PasswordSource, check_databases, load_database,
    load_databases,
};
pub use diagnostic::{Diagnostic, Diagnostics, Severity, TlsFile};
pub use examples::{EXAMPLE_PRICES, EXAMPLES, example_payroll};
pub use facts::money as exact_dollars;
pub use faults::{Fault, faults, policy_faults, policy_warnings};
pub use lower::{TARIFF_EDITION, TariffRow, check_country, shipped_tariffs};
pub use narrowing::{Narrowing, restore_limits};
pub use read::{ConfigFiles, load_dir};
pub use schema::json_schema;
pub use signals::is_signals_file;

use diagnostic::Sink;
use raw::Raw;
use std::collections::BTreeSet;
use std::path::PathBuf;
use tidegate_domain::{Fleet, RestoreLimits};

/// The `apiVersion` of every document.
pub const API_VERSION: &str = "tidegate/v1";

/// The built-in policy, used when a fleet has none.
pub const DEFAULT_POLICY: &str = include_str!("../policy/residency.rego");

/// Tests of the built-in policy.
pub const DEFAULT_POLICY_TESTS: &str = include_str!("../policy/residency_test.rego");

/// Maximum file size in bytes.
pub const FILE_MAX_BYTES: usize = 32 << 20;

/// A configuration that a server can run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    /// The fleet. Its revision is a content hash, independent of file order and layout.
    pub fleet: Fleet,
    /// Errors that a stored revision may have, but a new one may not; see [`Fault`].
    pub faults: Vec<Diagnostic>,
    /// Warnings for the operator.
    pub warnings: Vec<Diagnostic>,
    /// Those of `warnings` that are about files that were not read. A server cannot repeat them, because it never gets
    /// the files.
    pub skipped: Vec<Diagnostic>,
    /// The files of kind Signals in the directory. They are not part of the fleet, and have not been validated.
    pub signals_files: Vec<PathBuf>,
    /// Warnings about plain text, unprotected class headers and hops that are not priced. The operator may have
    /// covered or accepted them, so only `config check` shows them.
    pub exposures: Vec<Diagnostic>,
    pub tls_files: Vec<TlsFile>,
    /// Rego policy files as (path, text), sorted by path.
    pub policy: Vec<(String, String)>,
    /// Rego tests, as (path, text), sorted by path.
    pub policy_tests: Vec<(String, String)>,
    /// The source of each price in the fleet's tariffs.
    pub tariffs: Vec<TariffRow>,
    /// Every file as read, sorted by path, for hashing and audit.
    pub sources: Vec<(String, Vec<u8>)>,
    /// The services whose `trustedHops` the fleet has, but the `sources` do not state yet.
    defaulted: hops::DefaultedServices,
}

/// Decides what an omitted `trustedHops` means; see `hops`.
#[derive(Clone, Copy)]
enum Origin<'a> {
    Stored,
    /// The listeners in `inherited` keep the meaning that they have in stored documents.
    New {
        inherited: &'a BTreeSet<String>,
    },
}

/// Validates the documents of a stored revision, given as (path, text). `.rego` files are policy; all others are YAML
/// or JSON. Reports all structural errors, and all semantic errors of the documents that have none.
pub fn load_documents(documents: Vec<(String, String)>) -> Result<Loaded, Diagnostics> {
    load_as(documents, Origin::Stored)
}

/// Like [`load_documents`], for an operator's files, in which an omitted `trustedHops` means none.
///
/// Call [`Loaded::succeeding`] if they are to replace a fleet, and [`Loaded::with_stated_hops`] before storing them.
pub fn load_new_documents(documents: Vec<(String, String)>) -> Result<Loaded, Diagnostics> {
    load_as(documents, Origin::New { inherited: &BTreeSet::new() })
}

fn load_as(mut documents: Vec<(String, String)>, origin: Origin<'_>) -> Result<Loaded, Diagnostics> {
    let bundle: Vec<_> = documents.extract_if(.., |(path, _)| bundle::is_bundle_file(path)).collect();
    let limits: Vec<_> = documents.extract_if(.., |(path, _)| path == RestoreLimits::FILE).collect();
    documents.sort();
    let mut raw = Raw::default();
    let mut sink = Sink::default();
    for (path, text) in &documents {
        if text.len() > FILE_MAX_BYTES {
            sink.too_large(path, text.len() as u64);
            // The file is not parsed, so it may declare any kind and any name. Empty strings stand for that.
            raw.broken.insert((String::new(), String::new()));
        } else if read::has_extension(path, "rego") {
            raw.texts.insert(path.clone(), tidegate_process::text::normalise(text));
        } else {
            parse::file(path, text, &mut raw, &mut sink);
        }
    }
    let defaulted = match origin {
        Origin::Stored => hops::DefaultedServices::new(),
        Origin::New { inherited } => hops::apply_default(&mut raw, inherited, &mut sink),
    };
    let mut exposures = Sink::default();
    let lower::Lowered { mut fleet, policy, tariffs } = lower::lower(raw, &mut sink, &mut exposures);
    let tls_files = std::mem::take(&mut sink.tls_files);
    let faults = std::mem::take(&mut sink.faults);
    let warnings = sink.finish()?;
    let exposures = exposures.finish()?;
    fleet.revision = canon::revision(&fleet);
    let sources = documents.into_iter().map(|(path, text)| (path, text.into_bytes())).collect();
    let mut loaded = Loaded {
        fleet,
        faults,
        warnings,
        skipped: Vec::new(),
        signals_files: Vec::new(),
        exposures,
        tls_files,
        policy: policy.files,
        policy_tests: policy.tests,
        tariffs,
        sources,
        defaulted,
    };
    if !limits.is_empty() {
        loaded.add_to_policy(limits);
    }
    Ok(loaded.or_bundle_of(&bundle))
}
