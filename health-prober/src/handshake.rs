//! Reports this prober's version and clock offset to a server, so that clock skew is noticed.

use crate::feed::Server;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_domain::Name;
use tidegate_proto::v1::HandshakeRequest;
use tidegate_proto::v1::prober_feed_client::ProberFeedClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

const INTERVAL: Duration = Duration::from_secs(30);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Repeats the handshake with one server for as long as the program runs.
pub(crate) async fn run_handshakes(vantage: Name, server: Server) {
    let mut client = None;
    loop {
        let result = timeout(RESPONSE_TIMEOUT, report_clock_offset(&vantage, &server, &mut client)).await;
        if !matches!(result, Ok(Ok(()))) {
            // The feed already warns about unreachable servers.
            tracing::debug!(server = %server.uri(), ?result, "handshake failed");
            client = None;
        }
        sleep(INTERVAL).await;
    }
}

async fn report_clock_offset(
    vantage: &Name,
    server: &Server,
    client: &mut Option<ProberFeedClient<Channel>>,
) -> anyhow::Result<()> {
    let client = match client {
        Some(client) => client,
        None => client.insert(ProberFeedClient::new(server.connect().await?)),
    };
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let mut handshake = HandshakeRequest { vantage: vantage.to_string(), version, ahead_ms: None, error_ms: 0 };
    let sent = Instant::now();
    let local_ms = wall_ms();
    // The first call measures the offset, and the second reports it.
    let server_ms = client.greet(handshake.clone()).await?.into_inner().wall_ms;
    let half_round_trip = i64::try_from(sent.elapsed().as_millis() / 2).unwrap_or(i64::MAX);
    (handshake.ahead_ms, handshake.error_ms) = clock_offset(local_ms, server_ms, half_round_trip);
    client.greet(handshake).await?;
    Ok(())
}

/// Returns the local clock's offset and its error bound. `here` is the local time when the request left, and `there` is
/// the server's time about `half` a round trip later.
fn clock_offset(here: i64, there: i64, half: i64) -> (Option<i64>, u64) {
    (Some(here.saturating_add(half).saturating_sub(there)), half.unsigned_abs() + 1)
}

fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::clock_offset;

    #[test]
    fn offset_error_is_half_the_round_trip() {
        assert_eq!(clock_offset(1_000, 1_040, 40), (Some(0), 41));
        assert_eq!(clock_offset(1_800, 1_005, 5), (Some(800), 6));
        assert_eq!(clock_offset(200, 1_005, 5), (Some(-800), 6));
    }
}
