//! Fetches and stores the keyring on the first start of a prober that has a join token. An existing keyring is never
//! modified. The cryptography is in `tidegate_detector::gossip::join`.

use crate::feed::{Server, backoff};
use anyhow::{Context, bail, ensure};
use aws_lc_rs::rand::{SecureRandom, SystemRandom};
use std::path::Path;
use std::time::Duration;
use tidegate_detector::gossip::join::{JoinAttempt, NONCE_BYTES};
use tidegate_domain::Name;
use tidegate_process::file::{Mode, replace_file};
use tidegate_proto::v1::prober_feed_client::ProberFeedClient;
use tonic::{Code, Status};

/// Timeout for a server's reply.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// If `keyring` is missing, fetches it with the token in `token_file`. Retries while servers are unreachable, and fails
/// once all of them refuse.
pub(crate) async fn keyring(
    keyring: &Path,
    token_file: &Path,
    vantage: &Name,
    servers: &[Server],
) -> anyhow::Result<()> {
    let shown = keyring.display();
    if keyring.exists() {
        tracing::info!(keyring = %shown, "keyring already exists; ignoring the join token");
        return Ok(());
    }
    ensure!(!servers.is_empty(), "--join-token: pass --server with the server that issued the token");
    let attempt = read_token(token_file, vantage)?;
    let mut delays = backoff();
    let text = loop {
        match round(&attempt, servers).await? {
            Some(text) => break text,
            None => tokio::time::sleep(delays.next().unwrap_or(RESPONSE_TIMEOUT)).await,
        }
    };
    replace_file(keyring, text.as_bytes(), Mode::PRIVATE).with_context(|| format!("{shown} cannot be written"))?;
    tracing::info!(keyring = %shown, "joined: keyring written and token consumed");
    Ok(())
}

fn read_token(file: &Path, vantage: &Name) -> anyhow::Result<JoinAttempt> {
    let shown = file.display();
    let token = tidegate_process::secret::read(file).map_err(|error| anyhow::anyhow!("--join-token {error}"))?;
    let mut nonce = [0; NONCE_BYTES];
    SystemRandom::new().fill(&mut nonce).ok().context("the system's random source failed")?;
    JoinAttempt::new(&token, vantage, nonce).with_context(|| format!("--join-token {shown}"))
}

/// Tries each server once. Returns `None` if none accepted and at least one did not answer.
async fn round(attempt: &JoinAttempt, servers: &[Server]) -> anyhow::Result<Option<String>> {
    let mut refusals = Vec::new();
    for server in servers {
        let request = async {
            let channel = server.connect().await.map_err(|e| Status::unavailable(e.to_string()))?;
            ProberFeedClient::new(channel).join(attempt.request()).await
        };
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
        match answer.unwrap_or_else(|_| Err(Status::unavailable("no answer"))) {
            Ok(reply) => return Ok(Some(attempt.open(reply.get_ref())?)),
            Err(status) => {
                tracing::warn!(server = %server.uri(), refusal = status.message(), "join request failed");
                if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented | Code::InvalidArgument) {
                    refusals.push(format!("{}: {}", server.uri(), status.message()));
                }
            }
        }
    }
    if refusals.len() == servers.len() {
        bail!("every server refused the join token: {}", refusals.join("; "));
    }
    Ok(None)
}
