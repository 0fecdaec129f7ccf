//! The fleet that hosts the members: its configuration, one endpoint per region, and the probers that check them.

use super::postgres::chown_to_postgres;
use super::proxy::Routes;
use super::testbed::{DatabaseTestbed, Host, flags};
use super::{DATABASE, Server};
use crate::fleet_builder::{FleetBuilder, ServingRegion, yaml_document};
use crate::process::Process;
use crate::programs::Secrets;
use anyhow::{Result, bail};
use std::net::SocketAddr;
use std::path::PathBuf;

/// A region of the fleet. The test database is permitted in DE and NL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Region {
    /// `PROVIDER/REGION`.
    pub name: &'static str,
    /// ISO 3166 code.
    pub jurisdiction: &'static str,
}

/// One permitted region in each of three providers.
pub const EUROPE: [Region; 3] = [
    Region { name: "aws/eu-central-1", jurisdiction: "DE" },
    Region { name: "azure/westeurope", jurisdiction: "NL" },
    Region { name: "gcp/europe-west3", jurisdiction: "DE" },
];
/// A region that the data's residency rules forbid.
pub const FORBIDDEN: Region = Region { name: "azure/eastus", jurisdiction: "US" };
const OUTSIDE: &str = "outside/lab";

/// The fleet's running processes.
#[derive(Debug, Default)]
pub struct Fleet {
    /// One per region of [`EUROPE`], then one for [`FORBIDDEN`]. Killing an endpoint takes its region down.
    pub endpoints: Vec<Process>,
    /// Those of `endpoints`.
    pub addresses: Vec<SocketAddr>,
    /// Where Envoy serves the application.
    pub listener: Option<SocketAddr>,
    /// The application fails everywhere.
    pub(super) is_down: bool,
    pub probers: Vec<Process>,
    _references: Vec<Process>,
}

impl Fleet {
    /// Writes the `fleet` directory and starts every process it describes.
    pub(super) fn start(testbed: &DatabaseTestbed, servers: &[Server], secrets: &Secrets) -> Result<Self> {
        let harness = testbed.program("tidegate-stage")?;
        let listen = |host| {
            let at = testbed.address(host)?;
            anyhow::Ok((at, testbed.start("listeners", host, &harness, flags(&[("reference", &at)]))?))
        };
        let listener = testbed.address(Host::Control)?;
        let (mut locations, mut service) = (location_documents(), service(listener));
        let mut endpoints = Vec::new();
        let mut references = Vec::new();
        let mut probers = Vec::new();
        let mut addresses = Vec::new();
        for (i, Region { name, jurisdiction }) in EUROPE.into_iter().chain([FORBIDDEN]).enumerate() {
            locations.region(name, ServingRegion::in_europe(jurisdiction, 1000, "$0.20"));
            let (at, process) = listen(Host::Service)?;
            service += &format!("    - {{ name: app-{i}, region: {name}, host: {}, port: {} }}\n", at.ip(), at.port());
            endpoints.push(process);
            addresses.push(at);
        }
        for i in 0..3 {
            let (at, process) = listen(Host::Reference)?;
            locations.reference(&format!("ref-{i}"), at, &format!("net-{i}"));
            references.push(process);
        }
        for (i, region) in EUROPE.map(|region| region.name).into_iter().chain([OUTSIDE]).enumerate() {
            let (name, gossip) = (format!("prober-{i}"), testbed.address(Host::Control)?);
            locations.vantage(&name, region, gossip);
            let mut args = flags(&[
                ("--name", &name),
                ("--gossip", &gossip),
                ("--keyring", &secrets.keyring.display()),
                ("--state-dir", &testbed.paths.file(&name).display()),
            ]);
            args.extend(servers.iter().map(|server| format!("--server=http://{}", server.xds)));
            args.push("--insecure-plaintext".to_owned());
            probers.push(testbed.start(&name, Host::Control, &testbed.program("health-prober")?, args)?);
        }
        std::fs::create_dir(testbed.paths.file("fleet"))?;
        std::fs::write(testbed.paths.file("fleet/places.yaml"), locations.text())?;
        std::fs::write(testbed.paths.file("fleet/service.yaml"), service)?;
        Ok(Self { endpoints, addresses, listener: Some(listener), is_down: false, probers, _references: references })
    }

    /// Kills every endpoint, as if the application's health check needed a database that is gone.
    pub async fn fail_everywhere(&mut self) {
        for endpoint in &mut self.endpoints {
            endpoint.kill().await;
        }
        self.is_down = true;
    }
}

/// Makes the two servers the cells `cell-0` and `cell-1`, each with a store of its own.
pub(super) fn split_into_cells(testbed: &DatabaseTestbed, servers: &mut [Server], global_store: &str) -> Result<()> {
    let owned = ["providers: [aws, gcp], clientGroups: [edge-de]", "providers: [azure]"];
    let mut cells = FleetBuilder::default();
    for (i, (server, owned)) in servers.iter_mut().zip(owned).enumerate() {
        let cell = format!("cell-{i}");
        cells.document("Cell", &cell, format!("{{ {owned}, servers: [\"http://{}\"] }}", server.xds));
        server.store = testbed.paths.file(&cell).display().to_string();
        server.flags.extend([format!("--cell={cell}"), format!("--global-store={global_store}")]);
    }
    Ok(std::fs::write(testbed.paths.file("fleet/cells.yaml"), cells.text())?)
}

/// The configuration file shared by all members. Servers read all YAML files in its directory.
pub(super) fn database_file(testbed: &DatabaseTestbed) -> PathBuf {
    testbed.paths.file(&format!("{DATABASE}.yaml"))
}

/// A member's line in that file.
pub(super) struct MemberEntry<'a> {
    pub(super) name: &'a str,
    pub(super) host: Host,
    pub(super) region: Region,
    pub(super) agent: SocketAddr,
    /// Its other keys.
    pub(super) more: String,
}

/// Replaces the file. `head` has the keys of `spec` apart from the members and routes.
pub(super) fn write_database<'a>(
    testbed: &DatabaseTestbed,
    head: &[String],
    members: impl Iterator<Item = MemberEntry<'a>>,
    routes: Option<Routes>,
) -> Result<()> {
    let mut spec: String = head.iter().flat_map(|line| ["\n  ", line]).collect();
    spec.extend(
        routes.map(|Routes { writer, reader }| format!("\n  routes: {{ writer: {writer}, reader: {reader} }}")),
    );
    spec += "\n  members:\n";
    for MemberEntry { name, host, region: Region { name: region, .. }, agent, more } in members {
        let Host::Member(number) = host else { bail!("{name} is not on a member's host") };
        spec +=
            &format!("    - {{ name: {name}, number: {number}, region: {region}, agent: https://{agent}, {more} }}\n");
    }
    let next = database_file(testbed).with_extension("new");
    std::fs::write(&next, yaml_document("Database", DATABASE, spec))?;
    chown_to_postgres(&next)?;
    Ok(std::fs::rename(next, database_file(testbed))?)
}

fn location_documents() -> FleetBuilder {
    let mut fleet = FleetBuilder::default();
    fleet.providers(&["aws", "azure", "gcp", "outside"]);
    fleet.areas(&["europe"]);
    fleet.client_group("edge-de", "DE");
    fleet.vantage_region(OUTSIDE, "DE");
    fleet
}

/// The Service document, without the entries of its endpoint list.
fn service(listener: SocketAddr) -> String {
    format!(
        "apiVersion: tidegate/v1
kind: Service
name: payroll
spec:
  listener: {{ name: public, address: {}, port: {} }}
  domains: [\"payroll.test\"]
  routes:
    - {{ prefix: /, timeout: 2s, perTryTimeout: 250ms, retries: 2 }}
  healthCheck: {{ tcp: {{}}, interval: 500ms, timeout: 500ms, unhealthyAfter: 3, healthyAfter: 2 }}
  classes:
    - name: eu
      permitted: [DE, NL]
      match: {{ header: {{ name: x-class, value: eu }} }}
      clientCanSet: true
      priority: 0
      demand: {{ edge-de: 1 rps }}
      migrationCost: $0
  endpoints:
",
        listener.ip(),
        listener.port()
    )
}
