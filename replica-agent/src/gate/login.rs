//! Takes part in a client's login, where PostgreSQL cannot know enough behind a Unix socket: that the client is remote,
//! and which TLS connection it uses.

use super::SessionError;
use super::scram::{self, BoundExchange, ScramSecret};
use super::wire::{self, FatalError};
use aws_lc_rs::digest::Digest;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The types of PostgreSQL's `Authentication` and `ErrorResponse` messages.
const AUTHENTICATION: u8 = b'R';
const ERROR_RESPONSE: u8 = b'E';

/// The codes that start an `Authentication` message's body.
const AUTHENTICATION_OK: &[u8] = b"\0\0\0\0";
const SASL: &[u8] = b"\0\0\0\x0a";
const SASL_CONTINUE: &[u8] = b"\0\0\0\x0b";
const SASL_FINAL: &[u8] = b"\0\0\0\x0c";

pub(super) struct Login {
    /// Refuse the client if PostgreSQL asks it for no password.
    pub(super) needs_password: bool,
    /// The hash of the gate's certificate and the role's secret, if channel binding can be offered.
    pub(super) binding: Option<(Digest, ScramSecret)>,
}

/// Reads a message's type and body.
async fn read(from: &mut (impl AsyncRead + Unpin)) -> Result<(u8, Vec<u8>), SessionError> {
    let kind = from.read_u8().await?;
    let length = from.read_u32().await?;
    let mut body = vec![0; wire::body_len(length.to_be_bytes())?];
    from.read_exact(&mut body).await?;
    Ok((kind, body))
}

async fn write(to: &mut (impl AsyncWrite + Unpin), kind: u8, parts: &[&[u8]]) -> Result<(), SessionError> {
    let body = parts.concat();
    // The length includes its own four bytes.
    let length = body.len() as u32 + 4;
    to.write_all(&[&[kind][..], &length.to_be_bytes(), &body].concat()).await?;
    Ok(to.flush().await?)
}

/// Relays the start of a login. Nothing from the client is forwarded before PostgreSQL has asked for a password, because
/// a pipelined statement would run even if its reply were withheld.
pub(super) async fn log_in<S, C>(login: &Login, server: &mut S, client: &mut C) -> Result<(), SessionError>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: AsyncRead + AsyncWrite + Unpin,
{
    loop {
        let (kind, body) = read(server).await?;
        match (kind, &login.binding) {
            (AUTHENTICATION, _) if login.needs_password && body == AUTHENTICATION_OK => {
                let refused = FatalError::new("28000", "PostgreSQL would admit a remote client without a password");
                return Err(refused.hint("Use scram-sha-256 for `local` in pg_hba.conf.").into());
            }
            (AUTHENTICATION, Some((end_point, secret))) if body == [SASL, scram::PLAIN, b"\0"].concat() => {
                write(client, kind, &[SASL, scram::BOUND, scram::PLAIN, b"\0"]).await?;
                return bind(end_point.as_ref(), secret, server, client).await;
            }
            (AUTHENTICATION | ERROR_RESPONSE, _) => return write(client, kind, &[&body]).await,
            // A protocol version negotiation may come first.
            _ => write(client, kind, &[&body]).await?,
        }
    }
}

/// Translates an exchange with channel binding into one without. PostgreSQL still checks the password.
async fn bind<S, C>(end_point: &[u8], secret: &ScramSecret, server: &mut S, client: &mut C) -> Result<(), SessionError>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: AsyncRead + AsyncWrite + Unpin,
{
    let (kind, body) = read(client).await?;
    let Some((exchange, first)) = BoundExchange::start(&body)? else { return write(server, kind, &[&body]).await };
    write(server, kind, &[scram::PLAIN, &(first.len() as u32).to_be_bytes(), first.as_bytes()]).await?;
    let (kind, challenge) = read(server).await?;
    write(client, kind, &[&challenge]).await?;
    if kind != AUTHENTICATION {
        return Ok(());
    }
    let Some(challenge) = challenge.strip_prefix(SASL_CONTINUE) else { return Ok(()) };
    let (kind, response) = read(client).await?;
    let (response, signature) = exchange.finish(challenge, &response, end_point, secret)?;
    write(server, kind, &[response.as_bytes()]).await?;
    match read(server).await? {
        (AUTHENTICATION, body) if body.starts_with(SASL_FINAL) => {
            write(client, AUTHENTICATION, &[SASL_FINAL, signature.as_bytes()]).await
        }
        (kind, body) => write(client, kind, &[&body]).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::join;

    /// Returns what a remote client receives when PostgreSQL starts with `server_bytes`, or `None` if it is refused.
    async fn relayed(server_bytes: &[u8]) -> Option<Vec<u8>> {
        let (mut server, mut client) = (join(server_bytes, Vec::new()), join(&b""[..], Vec::new()));
        log_in(&Login { needs_password: true, binding: None }, &mut server, &mut client).await.ok()?;
        Some(client.into_inner().1)
    }

    #[tokio::test]
    async fn remote_client_must_be_asked_for_a_password() {
        let (password, trusted) = (b"R\0\0\0\x08\0\0\0\x03", &b"R\0\0\0\x08\0\0\0\0"[..]);
        assert_eq!(relayed(password).await, Some(password.to_vec()));
        assert_eq!(relayed(trusted).await, None);
        assert_eq!(relayed(&[b"v\0\0\0\x0c\0\x03\0\0\0\0\0\0", trusted].concat()).await, None);
    }
}
