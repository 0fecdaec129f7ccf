//! Starts the fleet's processes.

use super::configuration::{
    self, CA_FILE, CERTIFICATE_FILE, CLOUDS, GOSSIP_PORT, LABEL, OUTSIDE, PLAIN_PORT, Setup, USERS_PORT, edge_address,
    edge_site, group, name_servers, prober_address,
};
use super::fleet::{EntryFleet, TIMEOUT};
use crate::dns::gdnsd::{self, PolledGroup, PolledName, RoutingPolicy};
use crate::dns::{DnsProgram, hierarchy, host_of, name_of, query::resolve};
use crate::everyday::episode::{Cloud, Proxy};
use crate::everyday::haproxy::Haproxy;
use crate::everyday::traffic::READ_PATH;
use crate::process::{ProcessSpec, output};
use crate::wait::wait_for_listener;
use crate::{envoy, lock, programs, until};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tidegate_domain::SERVE_PATH;

const ADMIN_PORT: u16 = 9901;

pub(super) fn ipv4(address: SocketAddr) -> Result<Ipv4Addr> {
    Ok(address.ip().to_string().parse()?)
}

pub(super) fn prober_name(cloud: Cloud) -> String {
    format!("prober-{}", cloud as u8 + 1)
}

impl EntryFleet {
    /// Starts a process, in place of any that has its name.
    fn spawn(&self, spec: &ProcessSpec) -> Result<()> {
        self.kill(&spec.name);
        lock(&self.processes).insert(spec.name.clone(), self.testbed.spawn(spec)?);
        Ok(())
    }

    pub(super) fn kill(&self, name: &str) {
        lock(&self.processes).remove(name);
    }

    fn servers_of(&self, cloud: Cloud) -> Vec<SocketAddr> {
        if self.options.setup == Setup::Cells {
            return vec![self.servers[(cloud as usize).min(self.servers.len() - 1)].ads];
        }
        self.servers.iter().map(|server| server.ads).collect()
    }

    fn component(
        &self,
        program: &str,
        name: &str,
        site: &str,
        cloud: Cloud,
        mut flags: Vec<String>,
    ) -> Result<ProcessSpec> {
        let paths = &self.testbed.paths;
        flags.extend(self.servers_of(cloud).iter().map(|server| format!("--server=http://{server}")));
        flags.push(format!("--state-dir={}", paths.file(name).display()));
        flags.push("--insecure-plaintext".to_owned());
        Ok(paths.process(name, site, paths.program(program)?, flags).without_colour())
    }

    /// The probers start last. Edges that they saw dead would begin with an outage and a slow failback.
    pub(super) async fn start_all(&self) -> Result<()> {
        let has_tidegate = self.options.proxy != Proxy::Haproxy;
        if has_tidegate {
            configuration::write(&self.testbed, &self.options, &self.backends, self.testbed.paths.program("tidegate")?)
                .await?;
            self.start_servers().await?;
        }
        for cloud in Cloud::PERMITTED {
            self.start_edge(cloud).await?;
            self.start_name_server(cloud).await?;
        }
        self.spawn(&hierarchy::root(&self.testbed.paths, &self.testbed.network)?)?;
        await_answer(hierarchy::root_address(&self.testbed.network), hierarchy::ROOT_HOST).await?;
        self.publish_parent_zone(|zone| zone).await?;
        if has_tidegate {
            CLOUDS.into_iter().try_for_each(|cloud| self.start_prober(cloud))?;
        }
        Ok(())
    }

    pub async fn start_servers(&self) -> Result<()> {
        let paths = &self.testbed.paths;
        let mut global_store = None;
        if self.options.setup == Setup::Cells {
            let member = (OUTSIDE.provider().to_owned(), ipv4(self.servers[0].api)?);
            let etcd = self.testbed.configure_etcd(&[member], &paths.work)?;
            for spec in etcd.process_specs() {
                self.spawn(&spec)?;
            }
            etcd.leader().await?;
            global_store = Some(etcd.store_url_preferring(0, "/global"));
        }
        for (server, cloud) in self.servers.iter().zip(CLOUDS) {
            let store = paths.file(&server.name).display().to_string();
            let mut spec = programs::server(paths, &self.secrets, server, Some(store))?;
            spec.args.extend(self.server_flags.get(&server.name).cloned().unwrap_or_default());
            if let Some(url) = &global_store {
                spec.args.extend([format!("--cell={}", cloud.provider()), format!("--global-store={url}")]);
            }
            self.spawn(&spec)?;
            wait_for_listener(&server.name, server.api, TIMEOUT).await?;
        }
        Ok(())
    }

    pub(super) fn start_prober(&self, cloud: Cloud) -> Result<()> {
        let name = prober_name(cloud);
        let flags = vec![
            format!("--name={name}"),
            format!("--gossip={}", prober_address(&self.testbed.network, cloud, GOSSIP_PORT)),
            format!("--keyring={}", self.secrets.keyring.display()),
        ];
        self.spawn(&self.component("health-prober", &name, cloud.provider(), cloud, flags)?)
    }

    pub(super) async fn start_edge(&self, cloud: Cloud) -> Result<()> {
        let paths = &self.testbed.paths;
        let address = |port| edge_address(&self.testbed.network, cloud, port);
        let name = group(cloud);
        let site = edge_site(cloud);
        let flags =
            vec![format!("--node={name}"), format!("--group={name}"), format!("--admin=127.0.0.1:{ADMIN_PORT}")];
        let inner = match self.options.proxy_in(cloud) {
            Proxy::EdgeProxy => self.component("edge-proxy", &name, &site, cloud, flags)?,
            Proxy::Envoy => {
                let mut command = tokio::process::Command::new(self.testbed.paths.program("tidegate")?);
                command.args(["bootstrap", "envoy", "--insecure-plaintext"]);
                command.args(self.servers_of(cloud).iter().map(|server| format!("--xds={server}")));
                let bootstrap = paths.file(&format!("{name}.yaml"));
                std::fs::write(&bootstrap, output(command.args(flags)).await?)?;
                let program = envoy::find().context("no Envoy: run `cargo xtask setup`")?;
                paths.process(&name, &site, program, envoy::arguments(&bootstrap, 0, 5))
            }
            Proxy::Haproxy => {
                let mut spec = self.haproxy(cloud)?.process(paths, address(PLAIN_PORT))?;
                spec.env.push(("TLS_LISTENER".to_owned(), address(USERS_PORT).to_string()));
                spec.env.push(("CERTIFICATE".to_owned(), CERTIFICATE_FILE.to_owned()));
                spec.env.push(("USERS_CA".to_owned(), paths.file(CA_FILE).display().to_string()));
                spec.env.push(("USERS_HOST".to_owned(), host_of(LABEL)));
                spec
            }
        };
        let mut args =
            vec![format!("--chdir={}", self.certificate_dir(cloud).display()), inner.program.display().to_string()];
        args.extend(inner.args);
        self.spawn(&ProcessSpec { env: inner.env, ..paths.process(&name, &site, "/usr/bin/env".into(), args) })?;
        if self.options.proxy == Proxy::Haproxy {
            self.haproxy(cloud)?.update(|settings| settings.backends.extend(&self.backends)).await?;
        }
        wait_for_listener(&name, address(USERS_PORT), TIMEOUT).await
    }

    pub(super) fn haproxy(&self, cloud: Cloud) -> Result<Haproxy> {
        let limits = self.baseline_limits.context("only an episode can start the baseline")?;
        Ok(Haproxy::at(edge_address(&self.testbed.network, cloud, ADMIN_PORT), false, limits))
    }

    pub(super) async fn start_name_server(&self, cloud: Cloud) -> Result<()> {
        let network = &self.testbed.network;
        let server = &name_servers(network)[cloud as usize];
        let spec = if self.options.uses_gdnsd() {
            let mut groups = Vec::new();
            for cloud in Cloud::PERMITTED {
                groups.push(PolledGroup {
                    name: group(cloud),
                    weight: 1,
                    addresses: vec![ipv4(edge_address(network, cloud, 0))?],
                });
            }
            let path = match self.options.proxy {
                Proxy::Haproxy => READ_PATH.to_owned(),
                Proxy::EdgeProxy | Proxy::Envoy => format!("{SERVE_PATH}/{}", name_of(LABEL)),
            };
            let name = PolledName { class: LABEL.to_owned(), path, policy: RoutingPolicy::Failover, groups };
            gdnsd::process(&self.testbed.paths, server, &name_servers(network), &[name], PLAIN_PORT, self.options.ttl)?
        } else {
            let flags = vec![format!("--name={}", server.name), format!("--listen={}", server.address)];
            self.component("dns-server", &server.name, &server.site, cloud, flags)?
        };
        self.spawn(&spec)?;
        await_answer(server.address, &name_of(LABEL)).await
    }

    /// Serves the right records after `edit` has changed them, and empties the resolver's cache.
    pub(super) async fn publish_parent_zone(&self, edit: impl FnOnce(String) -> String) -> Result<()> {
        let paths = &self.testbed.paths;
        let network = &self.testbed.network;
        let parent = hierarchy::parent(paths, network, &[LABEL.to_owned()], &name_servers(network))?;
        let file = paths.file(hierarchy::PARENT_FILE);
        std::fs::write(&file, edit(std::fs::read_to_string(&file)?))?;
        self.spawn(&parent)?;
        await_answer(hierarchy::parent_address(network), hierarchy::PARENT_HOST).await?;
        self.restart_resolver().await
    }

    pub(super) async fn restart_resolver(&self) -> Result<()> {
        let network = &self.testbed.network;
        self.spawn(&hierarchy::resolver(&self.testbed.paths, network, DnsProgram::Unbound)?)?;
        await_answer(hierarchy::resolver_address(network, DnsProgram::Unbound)?, hierarchy::PARENT_HOST).await
    }

    /// Empties the resolver's cache and asks it for the host. Returns the answer's remaining TTL.
    pub(super) async fn refill_cache(&self) -> Result<Duration> {
        lock(&self.processes)[DnsProgram::Unbound.package()].signal(Signal::SIGHUP)?;
        let resolver = hierarchy::resolver_address(&self.testbed.network, DnsProgram::Unbound)?;
        Ok(resolve(resolver, &host_of(LABEL)).await?.ttl)
    }
}

async fn await_answer(server: Ipv4Addr, name: &str) -> Result<()> {
    let answers = until(name, TIMEOUT, || async {
        ensure!(!resolve(server, name).await?.addresses.is_empty(), "{server} gives no address");
        Ok(())
    });
    answers.await
}
