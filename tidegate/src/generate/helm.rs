//! `generate helm`: writes each cluster's values, its Secrets or Certificates, and the script that installs them.
//!
//! A script refuses a context whose nodes are in another cluster's region, or that has another installation's Secrets.
//! It passes the fleet as `fleet.files`, which users of Argo CD or Flux must set themselves. Outside AWS, reserved IP
//! addresses can replace the names. A cert-manager issuer must allow SPIFFE URIs and fill in `ca.crt`, as a CA issuer
//! does.
//!
//! The releases behave as follows:
//!
//! - Their pods meet the `restricted` Pod Security Standard.
//! - An edge is ready once it has routes, even if a name in `listeners` matches none of the fleet's. An old edge stops
//!   only after a new one is ready. Its saved state survives only a restart of the container.
//! - Disruption budgets let one server, prober and edge of a release go at a time. A single or unready pod never blocks
//!   a node's drain.
//! - If a prober's node is cut off from the API server but keeps running, its replacement gossips under the same name.
//! - A DNS server's replicas share its name and address, and each saves its table on a volume of its own.
//! - Metrics are on the pods' port `metrics`, and with HTTPS on the server's port `api`.
//! - A new release with an uninstalled one's name resumes from the server's claim.
//!
//! Tests use Helm 4 and Kubernetes 1.34 on one node, and run the scripts on control planes without pods.

use super::clusters::{self, ClusterPlan, gossip_host};
use super::credentials::{self, Ca, SharedSecrets, TRUST_DOMAIN, component};
use super::secrets_dir::{SecretsDir, outside_fleet, resolve, unusable};
use super::{Generated, load, values};
use crate::args::generate::Helm;
use crate::failure::Failure;
use crate::output::shell_word;
use serde_json::{Value, json};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_config::Loaded;
use tidegate_domain::Name;
use tidegate_identity::{ComponentId, ComponentRole};

/// The start of every file in `--out`. A file without it is the user's, and is never replaced.
const HEADER: &str = "# Written by tidegate generate, which replaces this file.";
const SCRIPT: &str = include_str!("install_cluster.sh");
const CHART_DIRS: [&str; 3] = ["/usr/local/share/tidegate/helm", "/usr/share/tidegate/helm", "deploy/helm"];

/// One release of a chart.
struct Release {
    name: String,
    chart: &'static str,
    values: Value,
}

/// A component's certificate, and the Secret in which its chart expects it.
struct Identity {
    secret: String,
    component: ComponentId,
    hosts: Vec<String>,
}

/// The issuer of the components' certificates.
enum Issuer<'a> {
    BuiltIn(Box<Ca>),
    CertManager(&'a Name),
}

/// What the files of all clusters are made from.
struct Writer<'a> {
    args: &'a Helm,
    loaded: &'a Loaded,
    plans: &'a [ClusterPlan<'a>],
    fleet_dir: PathBuf,
    out: PathBuf,
    charts: PathBuf,
    secrets: SecretsDir,
    issuer: Issuer<'a>,
    apply_token: String,
    shared: SharedSecrets,
}

pub(super) fn generate(args: &Helm, issuer_ca: Option<&Path>) -> Result<Generated, Failure> {
    let fleet = &args.installation.fleet;
    let loaded = load(fleet)?;
    let plans = clusters::plan(&loaded.fleet, args.server_cluster.as_ref())?;
    check_addresses(args, &plans)?;
    let fleet_dir = fleet_dir(fleet)?;
    let charts = charts(args)?;
    let out = outside_fleet(&args.out, fleet, "--out")?;
    refuse_own_files(&out, &plans)?;
    let external_ca = if args.issuer.is_some() { Some(issuer_certificate(issuer_ca)?) } else { None };

    let secrets = SecretsDir::open(&args.installation)?;
    let issuer = match &args.issuer {
        Some(name) => Issuer::CertManager(name),
        None => Issuer::BuiltIn(Box::new(Ca::open(&secrets, "pki", TRUST_DOMAIN)?)),
    };
    let ca = match &issuer {
        Issuer::BuiltIn(ca) => ca.trusted_file(),
        Issuer::CertManager(_) => external_ca.unwrap_or_default(),
    };
    let apply_token = credentials::token(&secrets, "apply.token", "helm")?;
    let shared = SharedSecrets::open(&secrets)?;
    let writer =
        Writer { args, loaded: &loaded, plans: &plans, fleet_dir, out, charts, secrets, issuer, apply_token, shared };
    let mut commands = Vec::new();
    // The first cluster to report gets the traffic, and that should not be the one with the server.
    for plan in plans.iter().rev() {
        let script = writer.write_cluster(plan)?;
        commands.push(format!("sh {} KUBE_CONTEXT", quoted(&script)));
    }
    print_warnings(args, &plans);
    let servers = vec![args.address.clone()];
    Ok(Generated { secrets: writer.secrets, values_dir: Some(args.out.clone()), servers, ca, commands })
}

fn quoted(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Each Service gets a load balancer of its own, so two of them cannot have one address.
fn check_addresses(args: &Helm, plans: &[ClusterPlan<'_>]) -> Result<(), Failure> {
    let gossip = values::gossip_address(args, &plans[0]);
    if gossip.as_ref() == Some(&args.address) || (gossip.is_none() && values::cannot_mix_protocols(&plans[0])) {
        let what = "the server's gossip needs a load balancer with another address than --address; nothing was written";
        return Err(Failure::usage(what, "pass one as --gossip-address"));
    }
    let mut taken = vec![args.address.as_str()];
    taken.extend(gossip.as_deref());
    for plan in plans {
        if let Some(vantage) = plan.probers.iter().find(|vantage| taken.contains(&gossip_host(vantage))) {
            let what = format!("prober {} has the address of the server or of another cluster", vantage.name);
            return Err(Failure::usage(
                what,
                "give the server, and the probers of each cluster, an address of their own",
            ));
        }
        taken.extend(plan.probers.iter().map(|vantage| gossip_host(vantage)));
    }
    Ok(())
}

fn print_warnings(args: &Helm, plans: &[ClusterPlan<'_>]) {
    let gossip = values::gossip_address(args, &plans[0]);
    let mut names = vec![args.address.as_str()];
    names.extend(gossip.as_deref());
    for plan in plans {
        let cluster = &plan.cluster.name;
        if plan.has_server {
            let risk = "nothing fails over if that cluster is lost";
            eprintln!("warning: the only server runs in {cluster}, so {risk}; see docs/how-to/helm.md#several-servers");
        }
        if !values::KNOWN_CLOUDS.contains(&plan.region.provider.as_str()) {
            eprintln!("warning: the load balancers in {cluster} may be public; add your provider's annotations");
        }
        names.extend(plan.probers.iter().map(|vantage| gossip_host(vantage)));
    }
    names.retain(|name| name.parse::<Ipv4Addr>().is_err());
    names.dedup();
    if !names.is_empty() {
        let how = "ExternalDNS publishes them, or else point each at its load balancer";
        eprintln!("warning: every cluster must resolve {}; {how}", names.join(", "));
    }
}

/// The directory to which the paths of the fleet's files are relative.
fn fleet_dir(fleet: &Path) -> Result<PathBuf, Failure> {
    let dir = if fleet.is_file() { fleet.with_file_name(".") } else { fleet.to_owned() };
    resolve(&dir).map_err(|error| unusable(fleet, &error))
}

fn charts(args: &Helm) -> Result<PathBuf, Failure> {
    let candidates = match &args.charts {
        Some(dir) => vec![dir.clone()],
        None => CHART_DIRS.map(PathBuf::from).to_vec(),
    };
    let found = candidates.iter().find(|dir| dir.join("tidegate-server/Chart.yaml").is_file());
    let next = "pass --charts with the directory deploy/helm of a checkout";
    let found = found.ok_or_else(|| Failure::usage("the charts were not found; nothing was written", next))?;
    resolve(found).map_err(|error| unusable(found, &error))
}

fn issuer_certificate(given: Option<&Path>) -> Result<PathBuf, Failure> {
    let what = "--issuer needs the issuer's CA certificate, by which the CLI checks the server; nothing was written";
    let file = given.filter(|file| file.is_file()).ok_or_else(|| Failure::usage(what, "pass --tls-ca FILE"))?;
    std::path::absolute(file).map_err(|error| unusable(file, &error))
}

fn refuse_own_files(out: &Path, plans: &[ClusterPlan<'_>]) -> Result<(), Failure> {
    for plan in plans {
        let entries = fs::read_dir(out.join(plan.cluster.name.as_str())).into_iter().flatten().flatten();
        for entry in entries {
            let name = entry.file_name().to_string_lossy().into_owned();
            let may_be_replaced = name.starts_with("tidegate-") && name.ends_with(".yaml") && !name.contains(".local.");
            if may_be_replaced && !fs::read_to_string(entry.path()).is_ok_and(|text| text.starts_with(HEADER)) {
                let what = format!("{} was not written by this command; nothing was written", entry.path().display());
                return Err(Failure::usage(what, "rename it to end in .local.yaml, or pass another --out"));
            }
        }
    }
    Ok(())
}

fn yaml(value: &Value) -> Result<String, Failure> {
    serde_saphyr::to_string(value).map_err(|error| Failure::new(format!("cannot encode YAML: {error}"), ""))
}

/// Escapes the characters that have a meaning in the argument of Helm's `--set-file`.
fn escape_for_helm(text: &str) -> String {
    let mut escaped = String::new();
    for c in text.chars() {
        if "\\.,=[".contains(c) {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

impl Writer<'_> {
    /// Returns the path of the cluster's script.
    fn write_cluster(&self, plan: &ClusterPlan<'_>) -> Result<PathBuf, Failure> {
        let name = &plan.cluster.name;
        let dir = self.out.join(name.as_str());
        let write = |file: &str, text: String| {
            let path = dir.join(file);
            let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, text));
            written.map_err(|error| unusable(&path, &error))
        };
        let mut steps = Vec::new();
        if plan.has_server && self.args.installation.fleet.is_dir() {
            let files: Vec<String> = self.loaded.sources.iter().map(|(path, _)| shell_word(path)).collect();
            steps.push(format!("check_fleet {} {}", quoted(&self.fleet_dir), files.join(" ")));
        }
        steps.push("create_namespace".to_owned());
        let mut secrets = vec![self.secret(plan, "tidegate-keyring", &json!({ "gossip.key": self.shared.keyring }))];
        if plan.has_server {
            secrets.push(self.secret(plan, "tidegate-tokens", &json!({ "tokens": self.shared.tokens })));
            secrets.push(self.secret(plan, "tidegate-apply-token", &json!({ "token": self.apply_token })));
        }
        let mut certificates = Vec::new();
        for identity in self.identities(plan)? {
            match &self.issuer {
                Issuer::BuiltIn(ca) => {
                    let pem = ca.certificate(&identity.component, &identity.hosts)?;
                    let files = json!({ "tls.crt": pem, "tls.key": pem, "ca.crt": ca.trusted });
                    secrets.push(self.secret(plan, &identity.secret, &files));
                }
                Issuer::CertManager(issuer) => certificates.push(self.certificate(&identity, issuer)),
            }
        }
        let list = |items: Vec<Value>| json!({ "apiVersion": "v1", "kind": "List", "items": items });
        let secrets_file = self.secrets.write(&format!("{name}.secrets.json"), &format!("{:#}\n", list(secrets)))?;
        steps.push(format!("apply {}", quoted(&secrets_file)));
        if !certificates.is_empty() {
            write("tidegate-certificates.yaml", format!("{HEADER}\n{}", yaml(&list(certificates))?))?;
            steps.push("apply \"$values/tidegate-certificates.yaml\"".to_owned());
        }
        for Release { name: release, chart, values } in self.releases(plan) {
            let is_server = chart == "tidegate-server";
            let note = if is_server { "# Also set fleet.files, as the script does with --set-file.\n" } else { "" };
            let text = format!("{HEADER} Put your own values in {release}.local.yaml.\n{note}{}", yaml(&values)?);
            write(&format!("{release}.yaml"), text)?;
            let files = if is_server { self.fleet_flags() } else { String::new() };
            steps.push(format!("release {release} {chart}{files}"));
        }
        let script = format!("{}\n{SCRIPT}\n{}\n", self.variables(plan, &dir), steps.join("\n"));
        self.secrets.write(&format!("{name}.sh"), &script)
    }

    /// The settings that `install_cluster.sh` reads.
    fn variables(&self, plan: &ClusterPlan<'_>, values_dir: &Path) -> String {
        let regions = self.plans.iter().map(|other| other.region.region.as_str());
        let other_regions: Vec<&str> = regions.filter(|region| *region != plan.region.region.as_str()).collect();
        [
            format!("cluster={}", plan.cluster.name),
            format!("other_regions={}", shell_word(&other_regions.join(" "))),
            format!("installation={}", shell_word(&self.owner(plan))),
            format!("namespace={}", self.args.namespace),
            format!("values={}", quoted(values_dir)),
            format!("charts={}", quoted(&self.charts)),
        ]
        .join("\n")
    }

    /// Identifies this cluster of this installation.
    fn owner(&self, plan: &ClusterPlan<'_>) -> String {
        format!("{}/{}", self.secrets.id, plan.cluster.name)
    }

    /// Helm reads the fleet's files when the script runs, so that the fleet's directory stays their only copy.
    fn fleet_flags(&self) -> String {
        let mut flags = String::new();
        for (path, _) in &self.loaded.sources {
            let file = self.fleet_dir.join(path);
            let value = format!("fleet.files.{}={}", escape_for_helm(path), escape_for_helm(&file.to_string_lossy()));
            flags.push_str(" \\\n    --set-file ");
            flags.push_str(&shell_word(&value));
        }
        flags
    }

    fn releases(&self, plan: &ClusterPlan<'_>) -> Vec<Release> {
        let fleet = &self.loaded.fleet;
        let named_as_chart = |chart: &'static str, values: Value| Release { name: chart.to_owned(), chart, values };
        let mut releases = Vec::new();
        if plan.has_server {
            let server = values::server(self.args, plan, self.secrets.requires_signed_reports());
            releases.push(named_as_chart("tidegate-server", server));
        }
        releases.push(named_as_chart("tidegate-agent", values::agent(self.args, fleet, plan)));
        for group in &plan.groups {
            let name = format!("tidegate-edge-{}", values::object_name(&group.name));
            releases.push(Release {
                name,
                chart: "tidegate-edge",
                values: values::edge(self.args, fleet, plan, group),
            });
        }
        releases
    }

    fn identities(&self, plan: &ClusterPlan<'_>) -> Result<Vec<Identity>, Failure> {
        let client = |secret: String, role: ComponentRole, name: &Name| {
            component(role, name.as_str()).map(|component| Identity { secret, component, hosts: Vec::new() })
        };
        let mut identities = vec![client("tidegate-agent-tls".to_owned(), ComponentRole::Cluster, &plan.cluster.name)?];
        if plan.has_server {
            identities.push(Identity {
                secret: "tidegate-server-tls".to_owned(),
                component: component(ComponentRole::Server, "server")?,
                // The loopback address is for `kubectl port-forward`.
                hosts: vec![self.args.address.clone(), values::server_service(self.args), "127.0.0.1".to_owned()],
            });
        }
        for vantage in &plan.probers {
            identities.push(client(values::tls_secret("prober", &vantage.name), ComponentRole::Prober, &vantage.name)?);
        }
        for group in &plan.groups {
            identities.push(client(values::tls_secret("edge", &group.name), ComponentRole::Edge, &group.name)?);
        }
        Ok(identities)
    }

    fn secret(&self, plan: &ClusterPlan<'_>, name: &str, files: &Value) -> Value {
        let annotations = json!({ "tidegate/installation": self.owner(plan) });
        let metadata = json!({ "name": name, "namespace": self.args.namespace.as_str(), "annotations": annotations });
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": files })
    }

    fn certificate(&self, identity: &Identity, issuer: &Name) -> Value {
        let Identity { secret, component, hosts } = identity;
        let addresses: Vec<&String> = hosts.iter().filter(|host| host.parse::<Ipv4Addr>().is_ok()).collect();
        let names: Vec<&String> = hosts.iter().filter(|host| !addresses.contains(host)).collect();
        let mut usages = vec!["digital signature", "client auth"];
        // A cluster's agent accepts connections as a witness of volume leases.
        if matches!(component.role, ComponentRole::Server | ComponentRole::Cluster) {
            usages.push("server auth");
        }
        let spec = json!({
            "secretName": secret,
            "commonName": component.name,
            "uris": [component.id(TRUST_DOMAIN)],
            "dnsNames": names,
            "ipAddresses": addresses,
            "usages": usages,
            "privateKey": { "algorithm": "ECDSA", "size": 256, "encoding": "PKCS8" },
            "issuerRef": { "group": "cert-manager.io", "kind": "ClusterIssuer", "name": issuer.as_str() },
        });
        let metadata = json!({ "name": secret, "namespace": self.args.namespace.as_str() });
        json!({ "apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": metadata, "spec": spec })
    }
}
