//! Sends one query for IPv4 addresses over UDP, as a stub resolver does.

use anyhow::{Context, Result, ensure};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::net::UdpSocket;

/// The default of the C library's stub resolver.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A response without an error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// In the order of the response. Empty if the name has no address.
    pub addresses: Vec<Ipv4Addr>,
    /// The shortest TTL of its records, CNAMEs included.
    pub ttl: Duration,
}

/// Asks `server` for the addresses of `name`. Silence, truncation and every error code are errors.
pub async fn resolve(server: Ipv4Addr, name: &str) -> Result<Answer> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(Name::from_ascii(format!("{name}."))?, RecordType::A));

    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect((server, 53)).await?;
    socket.send(&query.to_vec()?).await?;
    let mut buffer = [0; 512];
    let received = tokio::time::timeout(TIMEOUT, socket.recv(&mut buffer)).await;
    let length = received.with_context(|| format!("{server} did not answer for {name}"))??;

    let response = Message::from_vec(&buffer[..length])?;
    let code = response.metadata.response_code;
    ensure!(response.metadata.id == query.metadata.id, "{server} answered another query than that for {name}");
    ensure!(code == ResponseCode::NoError, "{server} answered {code:?} for {name}");
    ensure!(!response.metadata.truncation, "{server} truncated its answer for {name}");
    let mut addresses = Vec::new();
    for record in &response.answers {
        if let RData::A(address) = &record.data {
            addresses.push(address.0);
        }
    }
    let seconds = response.answers.iter().map(|record| record.ttl).min().unwrap_or(0);
    Ok(Answer { addresses, ttl: Duration::from_secs(seconds.into()) })
}
