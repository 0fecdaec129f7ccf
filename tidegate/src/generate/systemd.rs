//! `generate systemd`: writes a script for each machine, which holds its files and starts the shipped units.
//!
//! A script refuses a machine that has another installation's credentials. The service that etcd's package starts on
//! loopback is not used, and may be disabled.

use super::credentials::{Ca, SharedSecrets, TRUST_DOMAIN, component};
use super::machines::Machines;
use super::secrets_dir::SecretsDir;
use super::{API_PORT, ETCD_QUOTA, Generated, NO_DNS_SERVERS, XDS_PORT, load, urls};
use crate::args::generate::Systemd;
use crate::failure::Failure;
use crate::output::shell_word;
use std::net::Ipv4Addr;
use tidegate_domain::{Name, Vantage};
use tidegate_identity::ComponentRole;

pub(super) const SCRIPT: &str = include_str!("install_machine.sh");

/// The files and units of one machine.
#[derive(Default)]
pub(super) struct Script {
    /// Commands that run before anything is written.
    pub(super) checks: Vec<String>,
    steps: Vec<String>,
    units: Vec<&'static str>,
}

impl Script {
    /// Adds a file, by its path in `/etc/tidegate`.
    fn put(&mut self, path: &str, text: &str) {
        self.steps.push(format!("put {} {}", shell_word(path), shell_word(text)));
    }

    /// Adds a unit's environment file.
    fn put_lines(&mut self, path: &str, lines: &[String]) {
        self.put(path, &(lines.join("\n") + "\n"));
    }

    /// The shell reads a block to its end before it runs any of it. So a broken connection installs nothing, and no
    /// command can read the rest of the script from standard input.
    pub(super) fn render(&self, installation: &str) -> String {
        let checks = self.checks.join("\n");
        let steps = format!("put installation \"$installation\"\n{}", self.steps.join("\n"));
        let units = self.units.join(" ");
        format!("{{\ninstallation={}\n{SCRIPT}\n{checks}\n{steps}\nstart {units}\n}}\n", shell_word(installation))
    }
}

/// What the files of all machines are made from.
pub(super) struct Writer<'a> {
    /// The fleet's files, by path.
    pub(super) sources: &'a [(String, Vec<u8>)],
    pub(super) servers: &'a [String],
    pub(super) ca: &'a Ca,
    pub(super) store_ca: Option<&'a Ca>,
    pub(super) shared: &'a SharedSecrets,
    pub(super) requires_signed_reports: bool,
}

pub(super) fn generate(args: &Systemd) -> Result<Generated, Failure> {
    let loaded = load(&args.installation.fleet)?;
    let machines = Machines::of(&loaded.fleet, &args.address)?;
    let secrets = SecretsDir::open(&args.installation)?;
    let servers: Vec<String> = machines.servers.iter().map(Ipv4Addr::to_string).collect();
    keep_servers(&secrets, &servers)?;
    let store_ca = if servers.len() > 1 { Some(Ca::of_store(&secrets)?) } else { None };
    let ca = Ca::open(&secrets, "pki", TRUST_DOMAIN)?;
    let shared = SharedSecrets::open(&secrets)?;
    let requires_signed_reports = secrets.requires_signed_reports();
    let writer = Writer {
        sources: &loaded.sources,
        servers: &servers,
        ca: &ca,
        store_ca: store_ca.as_ref(),
        shared: &shared,
        requires_signed_reports,
    };
    let mut commands = Vec::new();
    let mut save = |name: &str, host: &str, script: &Script| {
        let file = secrets.write(&format!("{name}.sh"), &script.render(&secrets.id))?;
        commands.push(format!("ssh {host} sudo sh < {}", shell_word(&file.to_string_lossy())));
        Ok::<(), Failure>(())
    };
    for ip in machines.all() {
        let mut script = Script::default();
        writer.add_shared_files(&mut script);
        if let Some(index) = machines.servers.iter().position(|server| *server == ip) {
            writer.add_server_and_member(&mut script, index)?;
        }
        if let Some(prober) = machines.probers.iter().find(|prober| prober.ip == ip) {
            writer.add_prober(&mut script, prober.vantage)?;
        }
        save(&ip.to_string(), &ip.to_string(), &script)?;
    }
    let is_observing = loaded.fleet.is_observing();
    if !is_observing {
        for group in &loaded.fleet.groups {
            save(&format!("proxy-{}", group.name), "PROXY_MACHINE", &writer.proxy(&group.name)?)?;
        }
    }
    if let [only] = servers.as_slice() {
        eprintln!("warning: the only server runs on {only}, so nothing fails over if that machine is lost");
    }
    if !loaded.fleet.kubernetes.clusters.is_empty() {
        eprintln!("warning: nothing is written for the clusters' agents; follow docs/how-to/helm.md");
    }
    if !loaded.fleet.ingress.zones.is_empty() {
        eprintln!("warning: {NO_DNS_SERVERS}");
    }
    Ok(Generated { ca: ca.trusted_file(), secrets, values_dir: None, servers, commands, is_observing })
}

/// Refuses other servers than those of an earlier run. New files would not move the store, or change etcd's members.
fn keep_servers(secrets: &SecretsDir, servers: &[String]) -> Result<(), Failure> {
    let listed = servers.join(",");
    match secrets.read("servers")? {
        Some(earlier) if earlier.trim() != listed => {
            let what = format!("the servers of this installation are {}; no script was changed", earlier.trim());
            let file = secrets.path.join("servers");
            let next = format!("pass those as --address; if they have no store yet, delete {}", file.display());
            Err(Failure::usage(what, next))
        }
        Some(_) => Ok(()),
        None => secrets.write("servers", &listed).map(drop),
    }
}

/// The hosts in the certificate of a server or etcd member. Like those from `pki issue`, it is valid on loopback too.
pub(super) fn hosts(host: &str) -> [String; 2] {
    [host.to_owned(), Ipv4Addr::LOCALHOST.to_string()]
}

fn tls_settings(file: &str) -> [String; 2] {
    [format!("TIDEGATE_TLS_CERT=/etc/tidegate/{file}"), "TIDEGATE_TLS_CA=/etc/tidegate/ca.pem".to_owned()]
}

fn store_flags(members: &[String]) -> String {
    format!(
        " --store etcd://{}/tidegate --store-quota {ETCD_QUOTA} \
         --store-ca /etc/tidegate/store-ca.pem --store-cert /etc/tidegate/store.pem \
         --store-key /etc/tidegate/store.pem",
        members.join(",")
    )
}

impl Writer<'_> {
    pub(super) fn add_shared_files(&self, script: &mut Script) {
        script.put("ca.pem", &self.ca.trusted);
        script.put("gossip.key", &self.shared.keyring);
    }

    fn add_server_and_member(&self, script: &mut Script, index: usize) -> Result<(), Failure> {
        if let Some(store_ca) = self.store_ca {
            self.add_etcd_member(script, store_ca, index)?;
        }
        let mut members: Vec<String> = self.servers.iter().map(|ip| format!("{ip}:2379")).collect();
        members.rotate_left(index);
        self.add_server(script, &format!("server-{}", index + 1), &self.servers[index], &members)
    }

    /// `members` has the `HOST:PORT` of each etcd member, nearest first.
    pub(super) fn add_server(
        &self,
        script: &mut Script,
        name: &str,
        ip: &str,
        members: &[String],
    ) -> Result<(), Failure> {
        let server = component(ComponentRole::Server, name)?;
        let mut flags = format!("--name {name} --api {ip}:{API_PORT} --xds {ip}:{XDS_PORT} --gossip {ip}:8402");
        if let Some(store_ca) = self.store_ca {
            script.put("store.pem", &store_ca.certificate(&server, &[])?);
            flags.push_str(&store_flags(members));
        }
        script.put("server.pem", &self.ca.certificate(&server, &hosts(ip))?);
        script.put("tokens", &self.shared.tokens);
        script.steps.push("set_fleet_aside".to_owned());
        for (path, bytes) in self.sources {
            script.put(&format!("fleet/{path}"), &String::from_utf8_lossy(bytes));
        }
        let mut settings = tls_settings("server.pem").to_vec();
        if self.requires_signed_reports {
            settings.push("TIDEGATE_REQUIRE_SIGNED_REPORTS=true".to_owned());
        }
        settings.push(format!("TIDEGATE_FLAGS={flags}"));
        script.put_lines("server.env", &settings);
        script.units.push("tidegate-xds-server");
        Ok(())
    }

    fn add_etcd_member(&self, script: &mut Script, store_ca: &Ca, index: usize) -> Result<(), Failure> {
        let ip = &self.servers[index];
        let name = format!("m{}", index + 1);
        let member = component(ComponentRole::Server, &name)?;
        script.put("store-ca.pem", &store_ca.trusted);
        script.put("member.pem", &store_ca.certificate(&member, &hosts(ip))?);
        let peers = self.servers.iter().enumerate().map(|(i, ip)| format!("m{}=https://{ip}:2380", i + 1));
        let settings = [
            format!("TIDEGATE_MEMBER={name}"),
            format!("TIDEGATE_MEMBER_IP={ip}"),
            format!("TIDEGATE_MEMBERS={}", peers.collect::<Vec<_>>().join(",")),
        ];
        script.put_lines("etcd.env", &settings);
        script.units.push("tidegate-etcd");
        Ok(())
    }

    pub(super) fn add_prober(&self, script: &mut Script, vantage: &Vantage) -> Result<(), Failure> {
        let id = component(ComponentRole::Prober, vantage.name.as_str())?;
        script.put("prober.pem", &self.ca.certificate(&id, &[])?);
        let mut settings = tls_settings("prober.pem").to_vec();
        settings.push(format!("TIDEGATE_VANTAGE={}", vantage.name));
        settings.push(format!("TIDEGATE_GOSSIP={}", vantage.gossip));
        settings.push(self.server_flags());
        script.put_lines("prober.env", &settings);
        script.units.push("tidegate-health-prober");
        Ok(())
    }

    /// The script for any number of a client group's proxies. It has no gossip keyring.
    fn proxy(&self, group: &Name) -> Result<Script, Failure> {
        let mut script = Script::default();
        script.put("ca.pem", &self.ca.trusted);
        script.put("edge.pem", &self.ca.certificate(&component(ComponentRole::Edge, group.as_str())?, &[])?);
        let mut settings = tls_settings("edge.pem").to_vec();
        settings.push(format!("TIDEGATE_GROUP={group}"));
        settings.push(self.server_flags());
        script.put_lines("edge.env", &settings);
        script.steps.push("echo \"TIDEGATE_NODE=$(uname -n)\" >> \"$etc/edge.env\"".to_owned());
        script.units.push("tidegate-edge-proxy");
        Ok(script)
    }

    fn server_flags(&self) -> String {
        format!("TIDEGATE_FLAGS=--server {}", urls(self.servers, XDS_PORT).join(" --server "))
    }
}
