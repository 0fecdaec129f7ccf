//! Users who resolve the host through unbound, and verify its certificate.

use super::configuration::{LABEL, USERS_PORT, edge_address};
use super::faults::Edge;
use super::fleet::{EntryFleet, TIMEOUT};
use crate::dns::{DnsProgram, hierarchy, host_of, query};
use crate::everyday::clients::{self, Clients};
use crate::everyday::episode::{Cloud, Episode, FleetKind, Traffic};
use crate::everyday::traffic::ClientRequest;
use crate::until_every;
use anyhow::{Result, ensure};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

const RATE: u32 = 20;

struct Unbound(Ipv4Addr);

impl Resolve for Unbound {
    fn resolve(&self, name: Name) -> Resolving {
        let resolver = self.0;
        Box::pin(async move {
            let addresses = query::resolve(resolver, name.as_str()).await?.addresses;
            Ok(Box::new(addresses.into_iter().map(|ip| SocketAddr::from((ip, 0)))) as Addrs)
        })
    }
}

/// Twenty requests a second.
#[derive(Debug)]
pub struct Users(Clients);

/// What the users got.
#[derive(Debug)]
pub struct Visits {
    pub sent: usize,
    pub failed: usize,
    /// From sending the first failed request to sending the last.
    pub failing_for: Duration,
}

impl Users {
    pub async fn finish(self) -> Result<Visits> {
        let requests = self.0.finish().await?;
        let failed: Vec<&ClientRequest> = requests.iter().filter(|request| request.has_failed()).collect();
        let failing_for = failed.first().zip(failed.last()).map(|(first, last)| last.at - first.at).unwrap_or_default();
        Ok(Visits { sent: requests.len(), failed: failed.len(), failing_for })
    }
}

pub(super) fn origin() -> String {
    format!("https://{}:{USERS_PORT}", host_of(LABEL))
}

/// For a client that trusts only the CA in this PEM.
pub(super) fn trusting(ca: &str) -> Result<reqwest::ClientBuilder> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes())?)?;
    let tls = rustls::ClientConfig::builder_with_provider(tidegate_identity::crypto::provider());
    let mut tls = tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth();
    // A resumed session is shown no certificate.
    tls.resumption = rustls::client::Resumption::disabled();
    let builder = reqwest::Client::builder().no_proxy().timeout(clients::TIMEOUT).http1_only();
    Ok(builder.tls_backend_preconfigured(tls))
}

impl EntryFleet {
    fn browser(&self) -> Result<reqwest::Client> {
        let resolver = hierarchy::resolver_address(&self.testbed.network, DnsProgram::Unbound)?;
        Ok(trusting(&self.authority.pem())?.pool_max_idle_per_host(0).dns_resolver(Unbound(resolver)).build()?)
    }

    /// For a client that stays with the edge in `cloud`, whatever DNS says.
    pub(super) fn client_of_edge(&self, cloud: Cloud) -> Result<reqwest::ClientBuilder> {
        Ok(trusting(&self.authority.pem())?
            .resolve(&host_of(LABEL), edge_address(&self.testbed.network, cloud, USERS_PORT)))
    }

    /// One request of a new user.
    pub async fn visit(&self, path: &str) -> Result<reqwest::Response> {
        Ok(self.browser()?.get(format!("{}{path}", origin())).send().await?)
    }

    pub(super) fn clients(&self, episode: &Episode, began: Instant) -> Result<Clients> {
        Ok(Clients::start_with(episode, self.browser()?, origin(), began))
    }

    pub fn users(&self) -> Result<Users> {
        let steady = Episode {
            seed: 0,
            fleet: FleetKind::DnsName,
            backends: 2,
            rate: RATE,
            traffic: Traffic::Plain,
            events: Vec::new(),
        };
        self.clients(&steady, Instant::now()).map(Users)
    }

    pub async fn await_users_at(&self, edge: Edge) -> Result<()> {
        self.await_users_within(edge, TIMEOUT).await
    }

    pub(super) async fn await_users_within(&self, edge: Edge, limit: Duration) -> Result<()> {
        let expected = edge_address(&self.testbed.network, edge.cloud(), USERS_PORT);
        let served = until_every(Duration::from_millis(250), "users are served at the edge", limit, || async {
            let address = self.visit("/").await?.error_for_status()?.remote_addr();
            ensure!(address == Some(expected), "they are served at {address:?}, not at {expected}");
            Ok(())
        });
        served.await
    }
}
