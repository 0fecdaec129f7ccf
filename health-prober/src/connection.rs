//! The connection that a prober keeps to each of its servers. It carries preflights, and a copy of every report.

use crate::feed::{Server, backoff};
use crate::preflight::PreflightStream;
use crate::probe::connectors;
use std::convert::Infallible;
use tidegate_detector::gossip::task::EnvelopePort;
use tidegate_domain::Name;
use tidegate_proto::v1::ReportDelivery;
use tidegate_proto::v1::prober_reports_client::ProberReportsClient;
use tonic::transport::Channel;

/// Stays connected to one server for as long as the program runs.
pub(crate) async fn maintain(vantage: Name, server: Server, port: EnvelopePort) -> anyhow::Result<()> {
    let tls = connectors()?;
    let mut delays = backoff();
    loop {
        let ended = async {
            let channel = server.connect().await?;
            let preflights = PreflightStream::open(&vantage, channel.clone()).await?;
            delays = backoff();
            tokio::select! {
                ended = preflights.serve(&tls) => ended,
                never = send_reports(&vantage, channel, &port) => match never {},
            }
        };
        let result: anyhow::Result<()> = ended.await;
        // The feed already warns about unreachable servers.
        tracing::debug!(server = %server.uri(), ?result, "connection ended");
        tokio::time::sleep(delays.next().unwrap_or_default()).await;
    }
}

/// Sends the newest envelope whenever the last call has ended, so nothing queues up behind a stalled connection.
/// Keep-alives end such a connection.
async fn send_reports(vantage: &Name, channel: Channel, port: &EnvelopePort) -> Infallible {
    let mut client = ProberReportsClient::new(channel);
    let mut envelopes = port.envelopes();
    while envelopes.changed().await.is_ok() {
        let envelope = envelopes.borrow_and_update().clone();
        match client.deliver(ReportDelivery { vantage: vantage.to_string(), envelope }).await {
            Ok(receipt) => {
                for clock in receipt.into_inner().clocks {
                    port.record_server_clock(clock);
                }
            }
            Err(status) => tracing::debug!(%status, "report not delivered over gRPC"),
        }
    }
    std::future::pending().await
}
