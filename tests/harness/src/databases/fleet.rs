//! The fleet that hosts the members: its configuration, one endpoint per region, and the probers that check them.

use super::postgres::chown_to_postgres;
use super::testbed::{DatabaseTestbed, Host, flags};
use super::{DATABASE, Member, Server, TestDatabaseSpec};
use crate::process::ChildProcess;
use crate::programs::Secrets;
use anyhow::Result;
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
    pub endpoints: Vec<ChildProcess>,
    _probers_and_references: Vec<ChildProcess>,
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
        let (mut endpoints, mut others) = (Vec::new(), Vec::new());
        for (i, Region { name, jurisdiction }) in EUROPE.into_iter().chain([FORBIDDEN]).enumerate() {
            let serves = "area: europe, capacity: 1000 rps, safeUtilisation: 80 %, costPerMillion: $0.20";
            locations += &document("Region", name, &format!("{{ jurisdiction: {jurisdiction}, {serves} }}"));
            let (at, process) = listen(Host::Service)?;
            service += &format!("    - {{ name: app-{i}, region: {name}, host: {}, port: {} }}\n", at.ip(), at.port());
            endpoints.push(process);
        }
        for i in 0..3 {
            let (at, process) = listen(Host::Reference)?;
            locations +=
                &document("Reference", &format!("ref-{i}"), &format!("{{ address: \"{at}\", network: net-{i} }}"));
            others.push(process);
        }
        for (i, region) in EUROPE.map(|region| region.name).into_iter().chain([OUTSIDE]).enumerate() {
            let (name, gossip) = (format!("prober-{i}"), testbed.address(Host::Control)?);
            locations += &document("Vantage", &name, &format!("{{ region: {region}, gossip: \"{gossip}\" }}"));
            let mut args = flags(&[
                ("--name", &name),
                ("--gossip", &gossip),
                ("--keyring", &secrets.keyring.display()),
                ("--state-dir", &testbed.paths.file(&name).display()),
            ]);
            args.extend(servers.iter().map(|server| format!("--server=http://{}", server.xds)));
            args.push("--insecure-plaintext".to_owned());
            others.push(testbed.start(&name, Host::Control, &testbed.program("health-prober")?, args)?);
        }
        std::fs::create_dir(testbed.paths.file("fleet"))?;
        std::fs::write(testbed.paths.file("fleet/places.yaml"), locations)?;
        std::fs::write(testbed.paths.file("fleet/service.yaml"), service)?;
        Ok(Self { endpoints, _probers_and_references: others })
    }
}

/// The configuration file shared by all members. Servers read all YAML files in its directory.
pub(super) fn database_file(testbed: &DatabaseTestbed) -> PathBuf {
    testbed.paths.file(&format!("{DATABASE}.yaml"))
}

pub(super) fn write_database(
    testbed: &DatabaseTestbed,
    members: &[Member],
    layout: &TestDatabaseSpec,
    class: &str,
) -> Result<()> {
    let lag = layout.lag_max.map(|lag| format!("\n  lagMax: {lag}")).unwrap_or_default();
    let mut spec = format!("{lag}\n  writesWaitFor: {}\n  class: {class}\n  members:\n", layout.writes_wait_for);
    for (number, Member { name, region, agent, writer, replication, reader, .. }) in members.iter().enumerate() {
        spec += &format!(
            "    - name: {name}
      number: {number}
      region: {}
      agent: https://{agent}
      writer: {writer}
      replication: {replication}
      reader: {reader}
",
            region.name
        );
    }
    if let Some(routes) = layout.routes {
        spec += &format!("  routes:\n    writer: {}\n    reader: {}\n", routes.writer, routes.reader);
    }
    std::fs::write(database_file(testbed), document("Database", DATABASE, &spec))?;
    chown_to_postgres(&database_file(testbed))
}

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!("---\napiVersion: tidegate/v1\nkind: {kind}\nname: {name}\nspec: {spec}\n")
}

fn location_documents() -> String {
    ["aws", "azure", "gcp", "outside"].map(|name| document("Provider", name, "{}")).concat()
        + &document("Area", "europe", "{ rings: [[europe]] }")
        + &document("ClientGroup", "edge-de", "{ area: europe, jurisdiction: DE }")
        + &document("Region", OUTSIDE, "{ jurisdiction: DE, area: europe, vantageOnly: true }")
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
      clientCanSet: false
      priority: 0
      demand: {{ edge-de: 1 rps }}
      migrationCost: $0
  endpoints:
",
        listener.ip(),
        listener.port()
    )
}
