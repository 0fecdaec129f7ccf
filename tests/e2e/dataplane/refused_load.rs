//! The server sees neither demand nor failures in the requests that an address list or a limit refuses.
//!
//! The server shows only the latest load report of each proxy. An open WebSocket marks the reports that were made during
//! a flood, so that a report from before it, or the lack of any, cannot pass for a flood that was not counted.

use super::limits_clients::{HOP, HOST, connect, outcome, send_from};
use super::{Connection, get, metric};
use anyhow::{Context, Result, ensure};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use tidegate_e2e::testbed::TIMEOUT;
use tidegate_e2e::{Testbed, until};

/// The requests that are sent before each look at the server. It is far more than a limit lets through in one report.
const BATCH: usize = 20;
/// A bucket regains one request a second. The rest allows for the WebSocket, and for rounding at both ends of a report.
const PASSING_RPS_MAX: f64 = 3.0;

/// Requests that a proxy refuses for one reason.
struct Flood {
    /// The status and the reason.
    refusal: &'static str,
    host_header: &'static str,
    client: Ipv4Addr,
    /// Whether each request comes from the next address, so that no client reaches its own limit.
    changes_client: bool,
    /// The rate that reaches backends during the flood.
    rps_max: f64,
}

const FLOODS: [Flood; 3] = [
    Flood {
        refusal: "403 address",
        host_header: HOST,
        client: Ipv4Addr::new(10, 1, 0, 1),
        changes_client: false,
        rps_max: 0.0,
    },
    Flood {
        refusal: "429 client-rate",
        host_header: HOST,
        client: Ipv4Addr::new(10, 8, 0, 1),
        changes_client: false,
        rps_max: PASSING_RPS_MAX,
    },
    Flood {
        refusal: "429 class-rate",
        host_header: "host: slow.limited.test",
        client: Ipv4Addr::new(10, 16, 0, 0),
        changes_client: true,
        rps_max: PASSING_RPS_MAX,
    },
];

/// What the proxies' latest reports show of the German region.
#[derive(Debug)]
struct ReportedLoad {
    rps: f64,
    in_progress: f64,
}

impl ReportedLoad {
    async fn read(testbed: &Testbed) -> Result<Self> {
        let page = testbed.get("/metrics").await?;
        let milli_rps = metric(&page, r#"tidegate_region_issued_rps_milli{region="one/a"}"#)?;
        let in_progress = metric(&page, r#"tidegate_region_requests_in_progress{region="one/a"}"#)?;
        Ok(Self { rps: milli_rps / 1000.0, in_progress })
    }
}

pub(super) async fn refusals_are_not_load(testbed: &Testbed, proxy: SocketAddr) -> Result<()> {
    for flood in &FLOODS {
        flood.check(testbed, proxy).await.with_context(|| format!("a flood that gets {}", flood.refusal))?;
    }
    Ok(())
}

impl Flood {
    async fn check(&self, testbed: &Testbed, proxy: SocketAddr) -> Result<()> {
        until("no earlier request is in progress", TIMEOUT, || async {
            let load = ReportedLoad::read(testbed).await?;
            ensure!(load.in_progress == 0.0, "{load:?}");
            Ok(())
        })
        .await?;
        let sent = AtomicU32::new(0);
        until("the flood is refused", TIMEOUT, || self.send_batch(proxy, &sent)).await?;
        let _marker = open_websocket(proxy).await?;
        until("a report from during the flood leaves out its refusals", TIMEOUT, || async {
            self.send_batch(proxy, &sent).await?;
            let load = ReportedLoad::read(testbed).await?;
            ensure!(load.in_progress == 1.0, "the report does not show the WebSocket: {load:?}");
            ensure!(load.rps <= self.rps_max, "refusals count as demand: {load:?}");
            let error_bps = testbed.status().await?.error_bps;
            ensure!(error_bps.unwrap_or(0) == 0, "refusals count as failures: {error_bps:?} basis points");
            Ok(())
        })
        .await
    }

    /// Fails unless most requests are refused. `sent` counts the requests of all batches.
    async fn send_batch(&self, proxy: SocketAddr, sent: &AtomicU32) -> Result<()> {
        let mut refused = 0;
        for _ in 0..BATCH {
            let number = sent.fetch_add(1, Ordering::Relaxed);
            let client = if self.changes_client { Ipv4Addr::from(self.client.to_bits() + number) } else { self.client };
            // A hop has no limit on its connections, which could otherwise refuse the request first.
            let request = get("/", &format!("{}\nx-forwarded-for: {client}", self.host_header));
            let reply = send_from(proxy, HOP, &request).await?;
            if reply.status != 200 {
                ensure!(outcome(&reply) == self.refusal, "{reply:?}");
                refused += 1;
            }
        }
        ensure!(refused > BATCH / 2, "only {refused} of {BATCH} requests were refused");
        Ok(())
    }
}

async fn open_websocket(proxy: SocketAddr) -> Result<Connection> {
    let mut connection = connect(proxy, "10.8.0.2").await?;
    let reply = connection.send(&get("/stream", &format!("{HOST}\nconnection: upgrade\nupgrade: websocket"))).await?;
    ensure!(reply.status == 101, "the WebSocket's handshake: {reply:?}");
    Ok(connection)
}
