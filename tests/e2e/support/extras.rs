//! Helpers that only some tests need: Tidegate's edge, a faulty prober, seeded randomness, and exclusive use of the
//! host.

use crate::fleet::vantages;
use crate::load::Load;
use crate::pki;
use crate::process::{Process, program};
use crate::testbed::{HOST_LOCK, LISTEN_IP, TIMEOUT, Testbed, flat, free, ip, shop_request};
use crate::until_value;
use anyhow::{Context, Result, ensure};
use std::fs;
use std::net::SocketAddr;
use tidegate_api::{Checks, DecisionDetail, Verdicts};
use tokio::sync::RwLockWriteGuard;

const SEED_VARIABLE: &str = "PROPTEST_RNG_SEED";

/// Waits for exclusive use of the host, for tests that measure time.
pub async fn exclusive_host() -> RwLockWriteGuard<'static, ()> {
    HOST_LOCK.write().await
}

/// Random number generator that follows `PROPTEST_RNG_SEED`, like the property tests.
#[derive(Debug)]
pub struct SeededRng(u64);

impl SeededRng {
    /// Fails if the variable is not a whole number. Without it, the seed is 1, as in `.cargo/config.toml`.
    pub fn new() -> Result<Self> {
        let text = std::env::var(SEED_VARIABLE).unwrap_or_else(|_| "1".to_owned());
        let seed = text.parse().with_context(|| format!("{SEED_VARIABLE} must be a whole number, not `{text}`"))?;
        eprintln!("{SEED_VARIABLE}={seed}");
        Ok(Self(seed))
    }

    /// A generator with another sequence, such as for one of several clients.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self(self.below(u64::MAX))
    }

    /// A number below `limit` (SplitMix64).
    pub fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (z ^ (z >> 31)) % limit.max(1)
    }
}

/// A running `edge-proxy`.
#[derive(Debug)]
pub struct Edge {
    pub process: Process,
    /// Listen address for requests.
    pub listener: SocketAddr,
    pub admin: SocketAddr,
    args: Vec<String>,
}

impl Edge {
    /// Restarts the edge with the same addresses and on-disk state.
    pub fn restart(&mut self) -> Result<()> {
        self.process = Process::start(&program("edge-proxy")?, &self.args, &self.process.log)?;
        Ok(())
    }
}

impl Testbed {
    /// Starts an edge on its own listener and waits until it serves.
    pub async fn edge(&self) -> Result<Edge> {
        self.edge_as("edge-1").await
    }

    /// Like [`Self::edge`], with the given node name.
    pub async fn edge_as(&self, node: &str) -> Result<Edge> {
        self.edge_with(node, &[]).await
    }

    /// Like [`Self::edge_as`], with further flags.
    pub async fn edge_with(&self, node: &str, flags: &[String]) -> Result<Edge> {
        let (listener, admin) = (free(LISTEN_IP)?, free(LISTEN_IP)?);
        let home = self.file("");
        let mut args: Vec<String> =
            self.all_xds().iter().flat_map(|xds| ["--server".to_owned(), self.installation.paths.url(*xds)]).collect();
        args.extend(pki::flags(&home, "edge-de").into_iter().chain(flags.iter().cloned()));
        args.extend(flat(&[
            ("--node", node.to_owned()),
            ("--group", "edge-de".to_owned()),
            ("--state-dir", self.file(&format!("state-{node}")).display().to_string()),
            ("--admin", admin.to_string()),
            ("--listen-override", format!("public={listener}")),
        ]));
        let (program, log) = (self.program("edge-proxy")?, self.file(&format!("{node}.log")));
        let process = Process::start(&program, &args, &log)?;
        let edge = Edge { process, listener, admin, args };
        await_serving(listener).await.with_context(|| edge.process.printed())?;
        Ok(edge)
    }

    /// Starts Envoy and an edge, each under load. Returns `None` if Envoy is missing and not required.
    pub async fn proxies_under_load(&self) -> Result<Option<([Process; 2], [Load; 2])>> {
        let Some((envoy, _)) = self.envoy().await? else { return Ok(None) };
        let edge = self.edge().await?;
        Ok(Some(([envoy, edge.process], [Load::start(self.at.listener)?, Load::start(edge.listener)?])))
    }

    /// Starts prober `i` again, with its previous state.
    pub fn restart_prober(&mut self, i: usize) -> Result<()> {
        self.probers[i] = self.prober_process(i, None, &[])?;
        Ok(())
    }

    /// Restarts prober `i` with its wall clock `ms` milliseconds ahead. Returns false if libfaketime is missing and not
    /// required.
    pub fn restart_prober_ahead(&mut self, i: usize, ms: u32) -> Result<bool> {
        let folders = fs::read_dir("/usr/lib")?.filter_map(|f| Some(f.ok()?.path()));
        let Some(library) = folders.map(|f| f.join("faketime/libfaketimeMT.so.1")).find(|f| f.is_file()) else {
            crate::skip("libfaketime not found: run `cargo xtask setup`")?;
            return Ok(false);
        };
        let env = [
            ("LD_PRELOAD", library.display().to_string()),
            ("FAKETIME", format!("+{}.{:03}", ms / 1_000, ms % 1_000)),
            // Skew only the wall clock.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
        ];
        self.probers[i].sigkill()?;
        self.probers[i] = self.prober_process(i, None, &env.map(|(name, value)| (name.to_owned(), value)))?;
        Ok(true)
    }

    /// Restarts prober `i` with its own target list, in which the targets at `dead` point to a closed port, so that it
    /// reports them down.
    pub async fn make_prober_lie(&mut self, i: usize, dead: &[SocketAddr]) -> Result<()> {
        let decision = self.status().await?.decision.context("no decision yet")?;
        let detail: DecisionDetail = self.json(&format!("/v1/decisions/{}", decision.id)).await?;
        let closed = free(ip(69, 1))?;
        let check = serde_json::json!({
            "kind": { "http": { "path": "/healthz", "host": "shop.test" } },
            "interval_ms": 250, "timeout_ms": 250, "unhealthy_after": 2, "healthy_after": 2,
        });
        // Use configuration order, which matches the server's own list.
        let targets = self.backend_addresses().into_iter().enumerate().map(|(n, address)| {
            let at = if dead.contains(&address) { closed } else { address };
            serde_json::json!({ "endpoint": format!("t{n}"), "host": at.ip(), "port": at.port(), "check": check })
        });
        let references = self.at.references.iter().enumerate().map(|(n, address)| {
            serde_json::json!({ "name": format!("ref-{n}"), "address": address, "network": format!("net-{n}") })
        });
        let list = serde_json::json!({
            "format": 1,
            "revision": detail.fleet,
            "targets": targets.collect::<Vec<_>>(),
            "references": references.collect::<Vec<_>>(),
            "peers": self.at.gossip,
        });
        let path = self.file(&format!("lies-{i}.json"));
        fs::write(&path, list.to_string())?;
        self.probers[i].sigkill()?;
        self.probers[i] = self.prober_process(i, Some(&path), &[])?;
        Ok(())
    }

    #[must_use]
    pub fn backend_addresses(&self) -> Vec<SocketAddr> {
        [&self.at.one, &self.at.two, &self.at.three].into_iter().flatten().copied().collect()
    }

    #[must_use]
    pub fn vantage(&self, i: usize) -> &'static str {
        vantages(!self.three.is_empty())[i].0
    }

    /// The grade and the finding of the check `name` in `/v1/checks`.
    pub async fn check(&self, name: &str) -> Result<(String, String)> {
        // The server parses its whole configuration directory for each request, and goes on after the client has left.
        // With a short timeout, a busy host would get more and more of that work, and finish none of it in time.
        let body = self.get_with(&self.api_client(TIMEOUT)?, self.api, "/v1/checks").await?;
        let checks = serde_json::from_str::<Checks>(&body)?.checks;
        let check = checks.into_iter().find(|check| check.name == name).context("there is no such check")?;
        Ok((check.grade, check.found))
    }
    pub async fn verdicts(&self) -> Result<Verdicts> {
        self.json("/v1/verdicts").await
    }

    /// The health of a provider, region or endpoint, such as `down`.
    pub async fn verdict(&self, kind: &str, name: &str) -> Result<String> {
        let verdicts = self.verdicts().await?.verdicts;
        let found = verdicts.into_iter().find(|v| v.kind == kind && v.name == name);
        found.map(|v| v.health).with_context(|| format!("no verdict on {kind} {name}"))
    }

    /// Checks that every decision replays to identical bytes and that the journal's hash chain is intact.
    pub fn verify_records(&self) -> Result<()> {
        let replayed = self.tidegate(&["replay", "all"])?;
        ensure!(replayed.lines().count() > 0 && replayed.lines().all(|l| l.starts_with("+ ok")), "{replayed}");
        self.tidegate(&["audit"])?;
        Ok(())
    }
}

/// Waits until the proxy at `listener` serves the test class.
pub async fn await_serving(listener: SocketAddr) -> Result<()> {
    let status = || async { Ok(shop_request(listener)?.send().await?.status()) };
    until_value("the proxy answers for the class", status, |status| status == 200).await
}
