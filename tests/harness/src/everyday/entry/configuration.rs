//! The fleet's addresses and files: what `tidegate init` writes, with the edges and the name of the DNS guide.

use crate::databases::{DatabaseTestbed, Host};
use crate::dns::{DnsProgram, ZONE, hierarchy, host_of, name_of};
use crate::everyday::application::Backend;
use crate::everyday::episode::{Cloud, Proxy};
use crate::fleet_builder::document;
use crate::network::{HOST, Network, Site};
use crate::process::output;
use crate::testbed::BaseTestbed;
use crate::topology::ServerAddresses;
use anyhow::Result;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub(super) const LABEL: &str = "www";
pub(super) const USERS_PORT: u16 = 8443;
pub(super) const PLAIN_PORT: u16 = 8080;
pub(super) const GOSSIP_PORT: u16 = 7946;
pub(super) const CA_FILE: &str = "users-ca.pem";
pub(super) const CERTIFICATE_FILE: &str = "edge.pem";
/// Last octets of addresses. Those of a database's hosts are lower.
const FIRST_EDGE: u8 = 110;
const FIRST_PROBER: u8 = 120;
/// The third site has no backends.
pub(super) const OUTSIDE: Cloud = Cloud::Forbidden;
pub(super) const CLOUDS: [Cloud; 3] = [Cloud::Preferred, Cloud::Standby, OUTSIDE];

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Setup {
    /// The name's `probe` has the users' CA and resolver.
    Plain,
    /// Probers know neither.
    Undeclared,
    RequiredTokens,
    ClientCertificates,
    /// Both edges are in use.
    BothActive,
    /// gdnsd polls the health URLs, and there is no `dns-server`.
    PollingProvider,
    /// Each edge has a cell of its own.
    Cells,
    /// A second service runs only in the preferred cloud, and accepts its loss.
    AcceptedGap,
    /// Three servers, room for a database, and two edges in use, of which the second is an Envoy. Only the soak starts it.
    Soak,
}

#[derive(Debug, Clone)]
pub struct EntryOptions {
    pub proxy: Proxy,
    pub ttl: Duration,
    pub setup: Setup,
    /// Replaces the default time between steps.
    pub settle: Option<Duration>,
}

impl EntryOptions {
    /// With the product's default times.
    #[must_use]
    pub fn new(proxy: Proxy, setup: Setup) -> Self {
        Self { proxy, ttl: Duration::from_secs(10), setup, settle: None }
    }

    pub(super) fn uses_gdnsd(&self) -> bool {
        self.proxy == Proxy::Haproxy || self.setup == Setup::PollingProvider
    }

    pub(super) fn proxy_in(&self, cloud: Cloud) -> Proxy {
        if self.setup == Setup::Soak && cloud == Cloud::Standby { Proxy::Envoy } else { self.proxy }
    }

    /// With cells, the first is that of the preferred cloud.
    pub(super) fn servers(&self, network: &Network) -> Vec<ServerAddresses> {
        let count = match self.setup {
            Setup::Soak => 3,
            Setup::Cells => 2,
            _ => 1,
        };
        let (site, octet) = match self.setup {
            // The database issues the servers' certificates for this host.
            Setup::Soak => Host::Control.site(),
            _ => (OUTSIDE.provider().to_owned(), FIRST_PROBER + OUTSIDE as u8),
        };
        let address = |port: u16| SocketAddr::from((network.address(octet), port));
        let server = |number: u16| ServerAddresses {
            name: format!("server-{number}"),
            site: site.clone(),
            api: address(8400 + 10 * number),
            ads: address(8401 + 10 * number),
            gossip: address(8402 + 10 * number),
        };
        (0..count).map(server).collect()
    }
}

pub(super) fn group(cloud: Cloud) -> String {
    format!("edge-{}", cloud.provider())
}

pub(super) fn edge_site(cloud: Cloud) -> String {
    format!("{}/edge", cloud.provider())
}

pub(super) fn sites(setup: &Setup) -> Vec<Site> {
    let mut sites = hierarchy::sites();
    sites.extend(CLOUDS.map(|cloud| (cloud.provider().to_owned(), vec![FIRST_PROBER + cloud as u8])));
    sites.extend(Cloud::PERMITTED.map(|cloud| (edge_site(cloud), vec![FIRST_EDGE + cloud as u8])));
    if *setup == Setup::Soak {
        sites.extend(DatabaseTestbed::sites());
    }
    sites
}

pub(super) fn edge_address(network: &Network, cloud: Cloud, port: u16) -> SocketAddr {
    (network.address(FIRST_EDGE + cloud as u8), port).into()
}

pub(super) fn prober_address(network: &Network, cloud: Cloud, port: u16) -> SocketAddr {
    (network.address(FIRST_PROBER + cloud as u8), port).into()
}

pub(super) fn name_servers(network: &Network) -> Vec<hierarchy::NameServer> {
    hierarchy::dns_servers(network).into_iter().take(Cloud::PERMITTED.len()).collect()
}

/// They run in the harness, as the users do.
pub(super) fn backends(network: &Network) -> Result<Vec<Backend>> {
    let backend =
        |cloud: &Cloud| Ok(Backend { cloud: *cloud, address: crate::ports::reserve(network.address(HOST).into())? });
    Cloud::PERMITTED.repeat(2).iter().map(backend).collect()
}

/// Writes the directory `fleet`. `cli` is the program `tidegate`.
pub(super) async fn write(
    testbed: &BaseTestbed,
    options: &EntryOptions,
    backends: &[Backend],
    cli: PathBuf,
) -> Result<()> {
    let BaseTestbed { paths, network, .. } = testbed;
    let mut init = tokio::process::Command::new(cli);
    init.current_dir(&paths.work).args(["init", "fleet", "--yes", "--service=shop", &format!("--port={USERS_PORT}")]);
    for cloud in Cloud::PERMITTED {
        init.args(["--region", cloud.region(), "--address", &prober_address(network, cloud, 0).ip().to_string()]);
    }
    output(&mut init).await?;

    let file = paths.file("fleet/fleet.yaml");
    let mut fleet: Value = tidegate_yaml::from_str(&std::fs::read_to_string(&file)?)?;
    let spec = &mut fleet["spec"];
    spec["providers"] = json!(CLOUDS.map(Cloud::provider));
    spec["regions"][OUTSIDE.region()] = json!({"jurisdiction": OUTSIDE.country(), "area": "main", "vantageOnly": true});
    spec["vantages"]["prober-3"] =
        json!({"region": OUTSIDE.region(), "gossip": prober_address(network, OUTSIDE, GOSSIP_PORT)});
    spec["clientGroups"] = json!({});
    for cloud in Cloud::PERMITTED {
        let addresses = [edge_address(network, cloud, 0).ip()];
        spec["clientGroups"][group(cloud)] =
            json!({"area": "main", "jurisdiction": cloud.country(), "region": cloud.region(), "addresses": addresses});
    }
    edit_service(&mut spec["services"]["shop"], testbed, options, backends);
    if options.setup == Setup::AcceptedGap {
        let mut archive = spec["services"]["shop"].clone();
        archive["domains"] = json!([host_of("archive")]);
        archive["classes"][0]["permitted"] = json!([Cloud::Preferred.country()]);
        archive["endpoints"] = json!([archive["endpoints"][0]]);
        archive["acceptedGaps"] = json!([{"location": Cloud::Preferred.provider(), "reason": "it must stay in DE"}]);
        spec["services"]["archive"] = archive;
    }
    std::fs::write(file, serde_json::to_string_pretty(&fleet)?)?;
    let (name, text) = crate::fleet_builder::file("fleet/dns.yaml", &other_documents(testbed, options)?);
    Ok(std::fs::write(paths.file(&name), text)?)
}

pub(super) fn endpoint(backend: &Backend) -> Value {
    json!({"region": backend.cloud.region(), "host": backend.address.ip(), "port": backend.address.port()})
}

fn edit_service(service: &mut Value, testbed: &BaseTestbed, options: &EntryOptions, backends: &[Backend]) {
    service["endpoints"] = backends.iter().map(endpoint).collect();
    service["domains"] = json!([host_of(LABEL)]);
    // All edges get the same path, and each runs in a directory of its own.
    let file = format!("/proc/self/cwd/{CERTIFICATE_FILE}");
    service["listener"]["tls"] = json!({"certificates": [{"certificateFile": file, "keyFile": file}]});
    if matches!(options.setup, Setup::ClientCertificates | Setup::PollingProvider) {
        service["listener"]["healthPort"] = json!(PLAIN_PORT);
    }
    if options.setup == Setup::ClientCertificates {
        service["listener"]["tls"]["clientValidation"] = json!({"caFile": testbed.paths.file(CA_FILE)});
    }
    if options.setup == Setup::RequiredTokens {
        // The public key of RFC 7515, appendix A.3. Without a token, a request selects neither class.
        let x = "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU";
        let y = "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0";
        let key = json!({"kty": "EC", "crv": "P-256", "alg": "ES256", "x": x, "y": y});
        service["jwt"] = json!({"issuer": "https://id.example", "audiences": ["shop"], "jwks": {"keys": [key]}});
        let class = |name: &str, country: &str| json!({"name": name, "permitted": ["DE", "IE", country], "match": {"jwtClaim": {"name": "team", "value": name}}});
        service["classes"] = json!([class("north", "SE"), class("south", "IT")]);
    }
}

fn other_documents(testbed: &BaseTestbed, options: &EntryOptions) -> Result<Vec<String>> {
    let network = &testbed.network;
    let [first, second] = Cloud::PERMITTED.map(group);
    let groups = match options.setup {
        Setup::BothActive | Setup::Soak => json!([{ &first: 1, &second: 1 }]),
        _ => json!([{ &first: 1 }, { &second: 1 }]),
    };
    let mut name = json!({"host": host_of(LABEL), "ttl": format!("{}s", options.ttl.as_secs()), "groups": groups});
    if options.setup != Setup::Undeclared {
        let resolver = hierarchy::resolver_address(network, DnsProgram::Unbound)?;
        name["probe"] = json!({"caFile": testbed.paths.file(CA_FILE), "resolver": resolver});
    }
    let mut documents = Vec::new();
    if options.uses_gdnsd() {
        name["providerDelay"] = json!("3s");
    } else {
        let mut servers = Vec::new();
        for (server, cloud) in name_servers(network).into_iter().zip(Cloud::PERMITTED) {
            let addresses = [server.address];
            servers.push(
                json!({"name": server.name, "host": server.host(), "addresses": addresses, "region": cloud.region()}),
            );
        }
        documents.push(document("DnsZone", ZONE, &json!({ "servers": servers })));
    }
    documents.push(document("DnsName", &name_of(LABEL), &name));
    if let Some(settle) = options.settle {
        documents.push(document("Rules", "default", &json!({ "settle": format!("{}s", settle.as_secs()) })));
    }
    if options.setup != Setup::Cells {
        let regions = vec![OUTSIDE.region(); options.servers(network).len()];
        let mut spec = json!({ "servers": regions });
        if options.setup == Setup::Soak {
            spec["store"] = json!([OUTSIDE.region()]);
        }
        documents.push(document("ControlPlane", "control-plane", &spec));
        return Ok(documents);
    }
    for (server, clouds) in options.servers(network).iter().zip([&CLOUDS[..1], &CLOUDS[1..]]) {
        let providers: Vec<&str> = clouds.iter().map(|cloud| cloud.provider()).collect();
        let url = format!("http://{}", server.ads);
        let spec = json!({"providers": providers, "clientGroups": [group(clouds[0])], "servers": [url]});
        documents.push(document("Cell", clouds[0].provider(), &spec));
    }
    Ok(documents)
}
