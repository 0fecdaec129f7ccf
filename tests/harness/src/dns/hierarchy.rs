//! The private root, the parent zone and the caching resolvers: their addresses, files and command lines.

use super::{DnsProgram, PARENT_ZONE, ZONE, host_of, name_of};
use crate::network::{Network, Site};
use crate::paths::Paths;
use crate::process::ProcessSpec;
use anyhow::{Result, bail};
use std::net::{Ipv4Addr, SocketAddr};

/// The site of the root, the parent zone's server and the polling provider.
pub(crate) const AUTHORITIES_SITE: &str = "authorities";
/// The site of the resolvers, and of the commands that send queries.
pub(crate) const RESOLVERS_SITE: &str = "resolvers";
/// The clouds that have a `dns-server`. Each is at a site of its own within its cloud.
const CLOUDS: [&str; 3] = ["aws", "azure", "gcp"];

pub(crate) const ROOT_HOST: &str = "ns.root.example";
pub(crate) const PARENT_HOST: &str = "ns.payroll.example";
/// The process that serves the parent zone.
pub(crate) const PARENT_PROCESS: &str = "parent zone";
/// The files of the parent zone and the root hints, in the run's directory.
pub(crate) const PARENT_FILE: &str = "parent.zone";
pub(crate) const HINTS_FILE: &str = "root.hints";

/// Last octets of addresses.
mod last {
    pub(super) const DNS_SERVERS: u8 = 150;
    pub(super) const ROOT: u8 = 160;
    pub(super) const PARENT: u8 = 161;
    pub(super) const PROVIDER: u8 = 162;
    pub(super) const UNBOUND: u8 = 170;
    pub(super) const BIND: u8 = 171;
    pub(super) const KNOT_RESOLVER: u8 = 172;
}

/// An authoritative server of the delegated zone.
#[derive(Debug, Clone)]
pub struct NameServer {
    /// Also the name of its process.
    pub name: String,
    pub site: String,
    pub address: Ipv4Addr,
}

impl NameServer {
    /// The target of its NS record.
    pub(crate) fn host(&self) -> String {
        format!("{}.{ZONE}", self.name)
    }

    /// Where a `dns-server` serves its metrics.
    pub(crate) fn metrics(&self) -> SocketAddr {
        (self.address, 9153).into()
    }
}

/// The sites that a deployment needs for its DNS.
pub(crate) fn sites() -> Vec<Site> {
    let mut sites = vec![
        (AUTHORITIES_SITE.to_owned(), vec![last::ROOT, last::PARENT, last::PROVIDER]),
        (RESOLVERS_SITE.to_owned(), vec![last::UNBOUND, last::BIND, last::KNOT_RESOLVER]),
    ];
    for (cloud, octet) in CLOUDS.into_iter().zip(last::DNS_SERVERS..) {
        sites.push((format!("{cloud}/dns"), vec![octet]));
    }
    sites
}

/// The instances of `dns-server`.
pub(crate) fn dns_servers(network: &Network) -> Vec<NameServer> {
    let mut servers = Vec::new();
    for (cloud, octet) in CLOUDS.into_iter().zip(last::DNS_SERVERS..) {
        let address = network.address(octet);
        servers.push(NameServer { name: format!("dns-{cloud}"), site: format!("{cloud}/dns"), address });
    }
    servers
}

/// The server of the polling provider.
pub fn provider(network: &Network) -> NameServer {
    let address = network.address(last::PROVIDER);
    NameServer { name: "gdnsd".to_owned(), site: AUTHORITIES_SITE.to_owned(), address }
}

pub(crate) fn root_address(network: &Network) -> Ipv4Addr {
    network.address(last::ROOT)
}

pub(crate) fn parent_address(network: &Network) -> Ipv4Addr {
    network.address(last::PARENT)
}

pub(crate) fn resolver_address(network: &Network, resolver: DnsProgram) -> Result<Ipv4Addr> {
    let octet = match resolver {
        DnsProgram::Unbound => last::UNBOUND,
        DnsProgram::Bind => last::BIND,
        DnsProgram::KnotResolver => last::KNOT_RESOLVER,
        DnsProgram::Gdnsd | DnsProgram::Dnsperf | DnsProgram::Zonemaster => bail!("{resolver:?} is not a resolver"),
    };
    Ok(network.address(octet))
}

/// The SOA record of `zone`. The root is the empty name.
pub(crate) fn soa_record(zone: &str, host: &str) -> String {
    format!("{zone}. 3600 IN SOA {host}. hostmaster.{PARENT_ZONE}. 1 14400 3600 1209600 10\n")
}

/// An NS record of `zone`, and the address of its target.
pub(crate) fn ns_records(zone: &str, host: &str, address: Ipv4Addr) -> String {
    format!("{zone}. 3600 IN NS {host}.\n{host}. 3600 IN A {address}\n")
}

/// Writes the root hints and the root zone, and returns the root's server.
pub(crate) fn root(paths: &Paths, network: &Network) -> Result<ProcessSpec> {
    let hints = ns_records("", ROOT_HOST, root_address(network));
    std::fs::write(paths.file(HINTS_FILE), &hints)?;
    let delegation = ns_records(PARENT_ZONE, PARENT_HOST, parent_address(network));
    std::fs::write(paths.file("root.zone"), [soa_record("", ROOT_HOST), hints, delegation].concat())?;
    let config = authoritative_config(paths, root_address(network), "", "root.zone");
    unbound(paths, "root zone", AUTHORITIES_SITE, &config)
}

/// Writes the parent zone, and returns its server. The zone has a CNAME for each class, and delegates to `servers`.
pub(crate) fn parent(
    paths: &Paths,
    network: &Network,
    classes: &[String],
    servers: &[NameServer],
) -> Result<ProcessSpec> {
    let mut zone = soa_record(PARENT_ZONE, PARENT_HOST);
    zone += &ns_records(PARENT_ZONE, PARENT_HOST, parent_address(network));
    for server in servers {
        zone += &ns_records(ZONE, &server.host(), server.address);
    }
    for class in classes {
        zone += &format!("{}. 3600 IN CNAME {}.\n", host_of(class), name_of(class));
    }
    std::fs::write(paths.file(PARENT_FILE), zone)?;
    let config = authoritative_config(paths, parent_address(network), PARENT_ZONE, PARENT_FILE);
    unbound(paths, PARENT_PROCESS, AUTHORITIES_SITE, &config)
}

/// Writes a resolver's configuration. Its caching and its choice among servers keep their defaults.
pub(crate) fn resolver(paths: &Paths, network: &Network, resolver: DnsProgram) -> Result<ProcessSpec> {
    let address = resolver_address(network, resolver)?;
    let name = resolver.package();
    if resolver == DnsProgram::Unbound {
        return unbound(paths, name, RESOLVERS_SITE, &unbound_config(paths, address, "allow"));
    }
    let dir = paths.file(name);
    std::fs::create_dir_all(&dir)?;
    let dir = dir.display().to_string();
    let hints = paths.file(HINTS_FILE).display().to_string();
    if resolver == DnsProgram::Bind {
        let config = write_config(paths, name, &bind_config(address, &dir, &hints))?;
        return resolver.process(paths, name, RESOLVERS_SITE, &["-g", "-4", "-n", "1", "-c", &config]);
    }
    let config = write_config(paths, name, &knot_config(address, &hints))?;
    resolver.process(paths, name, RESOLVERS_SITE, &["-n", "-c", &config, &dir])
}

fn write_config(paths: &Paths, name: &str, text: &str) -> Result<String> {
    let path = paths.file(&format!("{}.conf", name.replace(' ', "-")));
    std::fs::write(&path, text)?;
    Ok(path.display().to_string())
}

fn unbound(paths: &Paths, name: &str, site: &str, config: &str) -> Result<ProcessSpec> {
    let config = write_config(paths, name, config)?;
    DnsProgram::Unbound.process(paths, name, site, &["-d", "-c", &config])
}

fn unbound_config(paths: &Paths, address: Ipv4Addr, access: &str) -> String {
    let dir = paths.work.display();
    format!(
        r#"server:
  interface: {address}
  access-control: 198.18.0.0/15 {access}
  do-ip6: no
  username: ""
  chroot: ""
  directory: "{dir}"
  pidfile: ""
  use-syslog: no
  module-config: "iterator"
  root-hints: "{dir}/{HINTS_FILE}"
"#
    )
}

/// Makes unbound answer only from the file of `zone`, with referrals for the zones that it delegates.
fn authoritative_config(paths: &Paths, address: Ipv4Addr, zone: &str, file: &str) -> String {
    let server = unbound_config(paths, address, "refuse_non_local");
    format!(
        r#"{server}auth-zone:
  name: "{zone}."
  zonefile: "{file}"
  for-downstream: yes
  for-upstream: no
"#
    )
}

fn bind_config(address: Ipv4Addr, dir: &str, hints: &str) -> String {
    format!(
        r#"options {{
  directory "{dir}";
  pid-file none;
  session-keyfile none;
  listen-on {{ {address}; }};
  listen-on-v6 {{ none; }};
  allow-recursion {{ 198.18.0.0/15; }};
  dnssec-validation no;
}};
controls {{ }};
zone "." {{ type hint; file "{hints}"; }};
"#
    )
}

fn knot_config(address: Ipv4Addr, hints: &str) -> String {
    format!(
        "net.ipv6 = false
net.listen('{address}', 53, {{ kind = 'dns' }})
trust_anchors.remove('.')
modules.load('hints')
hints.root_file('{hints}')
cache.size = 10 * MB
"
    )
}
