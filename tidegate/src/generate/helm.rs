//! `generate helm`: writes each cluster's values, its Secrets or Certificates, and the script that installs them.
//!
//! A script refuses a context whose nodes are in another cluster's region, or that has another installation's Secrets.
//! It passes the fleet as `fleet.files`, which users of Argo CD or Flux must set themselves. Outside AWS, reserved IP
//! addresses can replace the names of probers and of a single server. A cert-manager issuer must allow SPIFFE URIs and
//! fill in `ca.crt`, as a CA issuer does. The store's certificates always come from a CA in the secrets.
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

mod store;

use super::clusters::{self, ClusterPlan, cannot_mix_protocols, gossip_host};
use super::credentials::{self, APPLY_TOKEN, Ca, SharedSecrets, TRUST_DOMAIN, component};
use super::saved_flags::SavedFlags;
use super::secrets_dir::{SecretsDir, outside_fleet, resolve, unusable};
use super::sites::Layout;
use super::{Generated, HEADER, control_plane, load, load_balancers, object_name, values};
use crate::args::generate::Helm;
use crate::failure::Failure;
use crate::output::shell_word;
use serde_json::{Value, json};
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use tidegate_api::tokens::Role;
use tidegate_domain::{Fleet, Name};
use tidegate_identity::{ComponentId, ComponentRole};

/// The name of the script that installs etcd. The others are named after their cluster or witness.
const STORE_SCRIPT: &str = "store";
const SERVER_CHART: &str = "tidegate-server";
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
    fleet: &'a Fleet,
    /// The fleet's files, by path, including a generated ControlPlane.
    sources: Vec<(String, Vec<u8>)>,
    layout: &'a Layout,
    /// The servers' hosts.
    servers: Vec<String>,
    plans: &'a [ClusterPlan<'a>],
    fleet_dir: PathBuf,
    out: PathBuf,
    charts: PathBuf,
    secrets: SecretsDir,
    issuer: Issuer<'a>,
    apply_token: String,
    shared: SharedSecrets,
    /// `None` for a single server.
    store: Option<StoreCredentials>,
}

struct StoreCredentials {
    ca: Ca,
    backup_token: String,
}

impl StoreCredentials {
    fn open(secrets: &SecretsDir) -> Result<Self, Failure> {
        let backup_token = credentials::token(secrets, "backup.token", "scheduled-backup", Role::Operator)?;
        Ok(Self { ca: Ca::of_store(secrets)?, backup_token })
    }
}

pub(super) fn generate(given: &Helm, issuer_ca: Option<&Path>) -> Result<Generated, Failure> {
    let fleet = &given.installation.fleet;
    let loaded = load(fleet)?;
    let secrets_path = SecretsDir::locate(&given.installation)?;
    let args = &Layout::recall_flags(given, &secrets_path)?;
    let layout = Layout::choose(args, &loaded.fleet, &secrets_path)?;
    let plans = clusters::plan(args, &loaded.fleet, &layout)?;
    check_addresses(&plans)?;
    load_balancers::check(args, &plans)?;
    check_script_names(&layout, &plans)?;
    let document = control_plane::document(fleet, &loaded, &layout.sites)?;
    let fleet_dir = fleet_dir(fleet)?;
    let charts = charts(args)?;
    let out = outside_fleet(args.out(), fleet, "--out")?;
    refuse_own_files(&out, &plans)?;
    let external_ca = if args.issuer.is_some() { Some(issuer_certificate(issuer_ca)?) } else { None };

    let secrets = SecretsDir::open(&args.installation)?;
    let mut sources = loaded.sources.clone();
    if let Some(text) = document {
        control_plane::write(fleet, text, &mut sources)?;
    }
    let single = plans.iter().find(|plan| plan.server.as_ref().is_some_and(|server| server.site.is_none()));
    layout.save(&secrets, SavedFlags::of(args, single.map(|plan| &plan.cluster.name)))?;
    let issuer = match &args.issuer {
        Some(name) => Issuer::CertManager(name),
        None => Issuer::BuiltIn(Box::new(Ca::open(&secrets, "pki", TRUST_DOMAIN)?)),
    };
    let ca = match &issuer {
        Issuer::BuiltIn(ca) => ca.trusted_file(),
        Issuer::CertManager(_) => external_ca.unwrap_or_default(),
    };
    let apply_token = credentials::token(&secrets, APPLY_TOKEN, "helm", Role::Admin)?;
    let store = if layout.sites.is_empty() { None } else { Some(StoreCredentials::open(&secrets)?) };
    let shared = SharedSecrets::open(&secrets)?;
    let writer = Writer {
        args,
        fleet: &loaded.fleet,
        sources,
        layout: &layout,
        servers: layout.server_hosts(args),
        plans: &plans,
        fleet_dir,
        out,
        charts,
        secrets,
        issuer,
        apply_token,
        shared,
        store,
    };
    let mut commands = Vec::new();
    if let Some(store) = &writer.store {
        commands.push(writer.write_store(&store.ca)?);
        commands.extend(writer.write_witness(&store.ca)?);
    }
    for plan in &plans {
        let script = writer.write_cluster(plan)?;
        commands.push(format!("sh {} KUBE_CONTEXT", quoted(&script)));
    }
    print_warnings(&plans);
    if values::image(&args.image).get("tag").is_none() {
        let image = format!("{}:{}", args.image, env!("CARGO_PKG_VERSION"));
        eprintln!("The nodes will pull {image}. To build it for them, see docs/how-to/install.md#push-the-image");
    }
    Ok(Generated {
        secrets: writer.secrets,
        values_dir: Some(args.out().to_owned()),
        servers: writer.servers,
        ca,
        commands,
        is_observing: loaded.fleet.is_observing(),
    })
}

fn check_script_names(layout: &Layout, plans: &[ClusterPlan<'_>]) -> Result<(), Failure> {
    let clusters = plans.iter().map(|plan| plan.cluster.name.as_str());
    let mut names = clusters.chain(layout.witness().map(|site| site.name.as_str()));
    if !layout.sites.is_empty() && names.any(|name| name == STORE_SCRIPT) {
        let what = format!("the script of a cluster or witness would replace {STORE_SCRIPT}.sh; nothing was written");
        return Err(Failure::usage(what, format!("rename `{STORE_SCRIPT}` in the fleet")));
    }
    Ok(())
}

/// The keys of a Secret for a certificate and its key, which are both in `pem`.
fn tls_files(pem: &str, ca: &Ca) -> Value {
    json!({ "tls.crt": pem, "tls.key": pem, "ca.crt": ca.trusted })
}

fn quoted(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// Each Service gets a load balancer of its own, so two of them cannot have one address.
fn check_addresses(plans: &[ClusterPlan<'_>]) -> Result<(), Failure> {
    let mut taken: Vec<&str> = Vec::new();
    for plan in plans {
        let Some(server) = &plan.server else { continue };
        let gossip = server.gossip_host.as_ref();
        if gossip == Some(&server.host) || (gossip.is_none() && cannot_mix_protocols(plan.region)) {
            let what =
                "the server's gossip needs a load balancer with another address than --address; nothing was written";
            return Err(Failure::usage(what, "pass one as --gossip-address"));
        }
        taken.extend(server.hosts());
    }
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

fn print_warnings(plans: &[ClusterPlan<'_>]) {
    let mut names: Vec<&str> = Vec::new();
    for plan in plans {
        let cluster = &plan.cluster.name;
        names.extend(plan.server.iter().flat_map(|server| server.hosts()));
        if plan.server.as_ref().is_some_and(|server| server.site.is_none()) {
            let risk = "nothing fails over if that cluster is lost";
            eprintln!("warning: the only server runs in {cluster}, so {risk}; see docs/how-to/helm.md#three-sites");
        }
        names.extend(plan.probers.iter().map(|vantage| gossip_host(vantage)));
    }
    names.retain(|name| name.parse::<Ipv4Addr>().is_err());
    names.dedup();
    if !names.is_empty() {
        let how = "ExternalDNS publishes them, or else point each at its load balancer";
        eprintln!("warning: every site must resolve {}; {how}", names.join(", "));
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
        let mut releases = Vec::new();
        for release in self.releases(plan) {
            self.write_release(plan, &release)?;
            let files = if release.chart == SERVER_CHART { self.fleet_flags() } else { String::new() };
            releases.push(format!("{} {}{files}", release.name, release.chart));
        }
        let mut steps = self.checks(plan);
        steps.extend(releases.iter().map(|release| format!("check_release {release}")));
        steps.push("create_namespace".to_owned());
        let has_clients = !plan.groups.is_empty() || !plan.dns_servers.is_empty();
        if has_clients && plan.region.provider.as_str() == "aws" {
            steps.push("enable_readiness_gates".to_owned());
        }
        steps.extend(self.write_credentials(plan)?);
        steps.extend(releases.iter().map(|release| format!("release {release}")));
        if let Some(server) = plan.server.as_ref().filter(|server| server.site.is_some()) {
            steps.push(format!("wait_for_server {}", server.release()));
        }
        let script = format!("{}\n{SCRIPT}\n{}\n", self.variables(plan), steps.join("\n"));
        self.secrets.write(&format!("{}.sh", plan.cluster.name), &script)
    }

    /// The first steps of a cluster's script, which change nothing.
    fn checks(&self, plan: &ClusterPlan<'_>) -> Vec<String> {
        let mut steps = vec!["take_context \"$@\"".to_owned(), "check_cluster".to_owned()];
        if plan.server.is_some() && self.args.installation.fleet.is_dir() {
            let files: Vec<String> = self.sources.iter().map(|(path, _)| shell_word(path)).collect();
            steps.push(format!("check_fleet {} {}", quoted(&self.fleet_dir), files.join(" ")));
        }
        let record = self.layout.site_of(plan.cluster).map_or_else(|| shell_word(""), |site| self.formed_record(site));
        steps.push(format!("check_store {record}"));
        let mut namespaces = values::Namespaces::of(self.fleet, plan).all();
        namespaces.extend(values::batch_namespaces(self.fleet, plan));
        let namespaces: Vec<String> = namespaces.into_iter().map(shell_word).collect();
        steps.push(format!("check_namespaces {}", namespaces.join(" ")));
        if self.fleet.is_observing() {
            steps.push(format!("check_observing {}", self.secrets.name));
        }
        if let Issuer::CertManager(issuer) = &self.issuer {
            steps.push(format!("check_issuer {issuer}"));
        }
        steps
    }

    fn values_dir(&self, plan: &ClusterPlan<'_>) -> PathBuf {
        self.out.join(plan.cluster.name.as_str())
    }

    fn write_public(&self, plan: &ClusterPlan<'_>, file: &str, text: &str) -> Result<(), Failure> {
        let dir = self.values_dir(plan);
        let path = dir.join(file);
        let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, text));
        written.map_err(|error| unusable(&path, &error))
    }

    fn write_release(&self, plan: &ClusterPlan<'_>, release: &Release) -> Result<(), Failure> {
        let name = &release.name;
        let is_server = release.chart == SERVER_CHART;
        let note = if is_server { "# Also set fleet.files, as the script does with --set-file.\n" } else { "" };
        let text = format!("{HEADER} Put your own values in {name}.local.yaml.\n{note}{}", yaml(&release.values)?);
        self.write_public(plan, &format!("{name}.yaml"), &text)
    }

    /// Writes the cluster's Secrets and Certificates, and returns the steps that apply them.
    fn write_credentials(&self, plan: &ClusterPlan<'_>) -> Result<Vec<String>, Failure> {
        let name = &plan.cluster.name;
        let mut secrets = vec![self.secret(plan, "tidegate-keyring", &json!({ "gossip.key": self.shared.keyring }))];
        if let Some(server) = &plan.server {
            secrets.push(self.secret(plan, "tidegate-tokens", &json!({ "tokens": self.shared.tokens })));
            if server.applies_fleet {
                secrets.push(self.secret(plan, "tidegate-apply-token", &json!({ "token": self.apply_token })));
            }
            if let Some(store) = &self.store {
                let pem = store.ca.certificate(&component(ComponentRole::Server, &server.name)?, &[])?;
                secrets.push(self.secret(plan, values::STORE_CLIENT_SECRET, &tls_files(&pem, &store.ca)));
                secrets.push(self.secret(plan, "tidegate-backup-token", &json!({ "token": store.backup_token })));
            }
        }
        let mut certificates = Vec::new();
        for identity in self.identities(plan)? {
            match &self.issuer {
                Issuer::BuiltIn(ca) => {
                    let pem = ca.certificate(&identity.component, &identity.hosts)?;
                    secrets.push(self.secret(plan, &identity.secret, &tls_files(&pem, ca)));
                }
                Issuer::CertManager(issuer) => certificates.push(self.certificate(&identity, issuer)),
            }
        }
        let list = |items: Vec<Value>| json!({ "apiVersion": "v1", "kind": "List", "items": items });
        let secrets_file = self.secrets.write(&format!("{name}.secrets.json"), &format!("{:#}\n", list(secrets)))?;
        let mut steps = vec![format!("apply {}", quoted(&secrets_file))];
        if !certificates.is_empty() {
            let text = format!("{HEADER}\n{}", yaml(&list(certificates))?);
            self.write_public(plan, "tidegate-certificates.yaml", &text)?;
            steps.push("apply \"$values/tidegate-certificates.yaml\"".to_owned());
        }
        Ok(steps)
    }

    /// The settings that `install_cluster.sh` reads.
    fn variables(&self, plan: &ClusterPlan<'_>) -> String {
        let regions = self.plans.iter().map(|other| other.region.region.as_str());
        let other_regions: Vec<&str> = regions.filter(|region| *region != plan.region.region.as_str()).collect();
        [
            format!("cluster={}", plan.cluster.name),
            format!("other_regions={}", shell_word(&other_regions.join(" "))),
            format!("installation={}", shell_word(&self.owner(plan))),
            format!("namespace={}", self.args.namespace()),
            format!("values={}", quoted(&self.values_dir(plan))),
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
        for (path, _) in &self.sources {
            let file = self.fleet_dir.join(path);
            let value = format!("fleet.files.{}={}", escape_for_helm(path), escape_for_helm(&file.to_string_lossy()));
            flags.push_str(" \\\n    --set-file ");
            flags.push_str(&shell_word(&value));
        }
        flags
    }

    fn releases(&self, plan: &ClusterPlan<'_>) -> Vec<Release> {
        let mut releases = Vec::new();
        if let Some(server) = &plan.server {
            let values = values::server(self.args, self.layout, plan, server, self.secrets.requires_signed_reports());
            releases.push(Release { name: server.release(), chart: SERVER_CHART, values });
        }
        let values = values::agent(self.args, &self.servers, self.fleet, plan);
        releases.push(Release { name: "tidegate-agent".to_owned(), chart: "tidegate-agent", values });
        for group in &plan.groups {
            let name = format!("tidegate-edge-{}", object_name(&group.name));
            let values = values::edge(self.args, self.layout, self.fleet, plan, group);
            releases.push(Release { name, chart: "tidegate-edge", values });
        }
        for server in &plan.dns_servers {
            let name = format!("tidegate-dns-{}", object_name(&server.name));
            let values = values::dns(self.args, &self.servers, plan, server);
            releases.push(Release { name, chart: "tidegate-dns", values });
        }
        releases
    }

    fn identities(&self, plan: &ClusterPlan<'_>) -> Result<Vec<Identity>, Failure> {
        let client = |secret: String, role: ComponentRole, name: &Name| {
            component(role, name.as_str()).map(|component| Identity { secret, component, hosts: Vec::new() })
        };
        let mut identities = vec![client("tidegate-agent-tls".to_owned(), ComponentRole::Cluster, &plan.cluster.name)?];
        if let Some(server) = &plan.server {
            identities.push(Identity {
                secret: "tidegate-server-tls".to_owned(),
                component: component(ComponentRole::Server, &server.name)?,
                // The loopback address is for `kubectl port-forward`.
                hosts: vec![server.host.clone(), values::server_service(self.args, server), "127.0.0.1".to_owned()],
            });
        }
        for vantage in &plan.probers {
            identities.push(client(values::tls_secret("prober", &vantage.name), ComponentRole::Prober, &vantage.name)?);
        }
        for group in &plan.groups {
            identities.push(client(values::tls_secret("edge", &group.name), ComponentRole::Edge, &group.name)?);
        }
        for server in &plan.dns_servers {
            identities.push(client(values::tls_secret("dns", &server.name), ComponentRole::Dns, &server.name)?);
        }
        Ok(identities)
    }

    fn secret(&self, plan: &ClusterPlan<'_>, name: &str, files: &Value) -> Value {
        let annotations = json!({ "tidegate/installation": self.owner(plan) });
        let metadata = json!({ "name": name, "namespace": self.args.namespace(), "annotations": annotations });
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
        let metadata = json!({ "name": secret, "namespace": self.args.namespace() });
        json!({ "apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": metadata, "spec": spec })
    }
}
