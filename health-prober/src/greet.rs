//! Reports this prober's version and clock offset to a server, so that clock skew is noticed.

use crate::feed::Server;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidegate_domain::Name;
use tidegate_proto::v1::Greeting;
use tidegate_proto::v1::prober_feed_client::ProberFeedClient;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

const EVERY: Duration = Duration::from_secs(30);
const ANSWER: Duration = Duration::from_secs(5);

/// Repeats the handshake with one server for as long as the program runs.
pub(crate) async fn greet(vantage: Name, server: Server) {
    let mut client = None;
    loop {
        let told = timeout(ANSWER, measure_and_tell(&vantage, &server, &mut client)).await;
        if !matches!(told, Ok(Ok(()))) {
            // The feed already warns about unreachable servers, and older servers lack this RPC.
            tracing::debug!(server = %server.uri(), ?told, "handshake failed");
            client = None;
        }
        sleep(EVERY).await;
    }
}

async fn measure_and_tell(
    vantage: &Name,
    server: &Server,
    client: &mut Option<ProberFeedClient<Channel>>,
) -> anyhow::Result<()> {
    let client = match client {
        Some(client) => client,
        None => client.insert(ProberFeedClient::new(server.connect().await?)),
    };
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let mut greeting = Greeting { vantage: vantage.to_string(), version, ahead_ms: None, error_ms: 0 };
    let (asked, wall) = (Instant::now(), wall_ms());
    let there = client.greet(greeting.clone()).await?.into_inner().wall_ms;
    let half = i64::try_from(asked.elapsed().as_millis() / 2).unwrap_or(i64::MAX);
    (greeting.ahead_ms, greeting.error_ms) = ahead(wall, there, half);
    client.greet(greeting).await?;
    Ok(())
}

/// Returns the local clock's offset and its error bound. `here` is the local time when the request left, and `there` is
/// the server's time about `half` a round trip later.
fn ahead(here: i64, there: i64, half: i64) -> (Option<i64>, u64) {
    (Some(here.saturating_add(half).saturating_sub(there)), half.unsigned_abs() + 1)
}

fn wall_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::ahead;

    #[test]
    fn half_the_round_trip_is_what_is_not_known() {
        assert_eq!(ahead(1_000, 1_040, 40), (Some(0), 41));
        assert_eq!(ahead(1_800, 1_005, 5), (Some(800), 6));
        assert_eq!(ahead(200, 1_005, 5), (Some(-800), 6));
    }
}
