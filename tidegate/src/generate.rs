//! `tidegate generate`: writes everything that installs a fleet, and prints one command for each cluster or machine.
//!
//! It changes no cluster or machine itself. `sites`, `clusters` and `machines` decide what runs where, and `helm` and
//! `systemd` write the files for it.

mod clusters;
mod control_plane;
mod credentials;
mod helm;
mod load_balancers;
mod machines;
mod saved_flags;
mod secrets_dir;
mod sites;
mod systemd;
mod values;

use crate::args::Global;
use crate::args::generate::GenerateVerb;
use crate::context::file::{Context, Contexts};
use crate::failure::Failure;
use crate::ui::{out, show};
use secrets_dir::SecretsDir;
use serde::Serialize;
use std::path::{Path, PathBuf};
use tidegate_domain::Name;

const API_PORT: u16 = 8400;
const XDS_PORT: u16 = 8401;
/// The quota that etcd's unit and chart set, in bytes.
const ETCD_QUOTA: u64 = 8 << 30;
/// The start of every file outside the secrets. A file without it is the user's, and is never replaced.
const HEADER: &str = "# Written by tidegate generate, which replaces this file.";
const NO_DNS_SERVERS: &str = "nothing is written for the fleet's DNS servers; follow docs/how-to/dns-server.md";

/// The outcome of either verb.
struct Generated {
    secrets: SecretsDir,
    values_dir: Option<PathBuf>,
    /// The servers' hosts.
    servers: Vec<String>,
    /// The certificate of the servers' CA.
    ca: PathBuf,
    /// The commands to run, in order.
    commands: Vec<String>,
    is_observing: bool,
}

#[derive(Serialize)]
struct GenerateOutput {
    api_version: &'static str,
    secrets_dir: String,
    values_dir: Option<String>,
    /// `None` if the context could not be saved.
    context: Option<String>,
    commands: Vec<String>,
}

pub(crate) fn generate(global: &Global, verb: &GenerateVerb) -> Result<u8, Failure> {
    let generated = match verb {
        GenerateVerb::Helm(args) => helm::generate(args, global.tls.tls_ca.as_deref())?,
        GenerateVerb::Systemd(args) => systemd::generate(args)?,
    };
    let context = match save_context(&generated) {
        Ok(()) => Some(generated.secrets.name.clone()),
        Err(failure) => {
            eprintln!("warning: no context was saved: {}; {}", failure.message, failure.next);
            None
        }
    };
    let output = GenerateOutput {
        api_version: tidegate_api::VERSION,
        secrets_dir: generated.secrets.path.display().to_string(),
        values_dir: generated.values_dir.map(|dir| dir.display().to_string()),
        context,
        commands: generated.commands,
    };
    show(global.output, &output, |output| {
        if let Some(dir) = &output.values_dir {
            out!("Wrote the values to {dir}. They hold no secret.");
        }
        out!("Wrote the credentials and scripts to {}. Back it up, and keep it private.", output.secrets_dir);
        out!("\nRun these in order, replacing each word in capitals:\n");
        for command in &output.commands {
            out!("  {command}");
        }
        if let Some(context) = &output.context {
            if generated.is_observing {
                out!("\nThen see what Tidegate would have done:\n\n  tidegate report observed --context {context}");
            } else {
                out!("\nThen check the installation:\n\n  tidegate check --context {context} --wait 5min");
            }
        }
    })
}

/// Saves the servers and the admin's token under the installation's name. It becomes current only if no context is.
fn save_context(generated: &Generated) -> Result<(), Failure> {
    let name = &generated.secrets.name;
    let context = Context {
        servers: urls(&generated.servers, API_PORT),
        token_file: Some(generated.secrets.path.join(credentials::ADMIN_TOKEN)),
        tls_ca: Some(generated.ca.clone()),
        ..Context::default()
    };
    Contexts::update(|contexts| {
        if contexts.contexts.get(name).is_some_and(|existing| existing.token_file != context.token_file) {
            let what = format!("the context `{name}` has other credentials");
            return Err(Failure::usage(what, "rename or delete it, and run this command again"));
        }
        contexts.contexts.insert(name.clone(), context);
        contexts.current.get_or_insert_with(|| name.clone());
        Ok(())
    })
}

/// A fleet's name as part of a Kubernetes name.
fn object_name(name: &Name) -> String {
    name.as_str().replace(['.', '_'], "-").trim_end_matches('-').to_owned()
}

fn urls(hosts: &[String], port: u16) -> Vec<String> {
    hosts.iter().map(|host| format!("https://{host}:{port}")).collect()
}

/// Loads a fleet that one control plane runs, and warns about its components for which nothing is written.
fn load(dir: &Path) -> Result<tidegate_config::Loaded, Failure> {
    let loaded = crate::config_files::load_to_apply(dir)?;
    let fleet = &loaded.fleet;
    if !fleet.cells.is_empty() {
        let what = "the fleet has cells, whose stores must be set up by hand; nothing was written";
        return Err(Failure::usage(what, "follow docs/how-to/cells.md"));
    }
    if fleet.kubernetes.placements.iter().any(|placement| placement.volumes.is_some()) {
        eprintln!("warning: nothing is written for Velero, csi-gate or witnesses; follow docs/how-to/volumes.md");
    }
    if !loaded.tls_files.is_empty() {
        eprintln!("warning: give proxies and probers the TLS files that the fleet names; see docs/how-to/tls.md");
    }
    for file in &loaded.signals_files {
        let fix = "give each server it and its price files, and --signals FILE (in Helm: extraSecrets and extraArgs)";
        eprintln!("warning: the feeds in {} are not installed, so list prices apply; {fix}", file.display());
    }
    Ok(loaded)
}
