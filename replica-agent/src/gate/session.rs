//! Handles one client connection.
//!
//! INVARIANT: a reply from PostgreSQL is relayed only if this member may still serve the session after the reply was
//! read. Tested by `reply_is_withheld_after_lease_expires`.

use super::wire::{self, FatalError, Frames, Opening, StartupParams};
use super::{Gate, STANDBYS_MAX, SessionError};
use nix::sys::socket::{setsockopt, sockopt};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_failover::core::agent::{GateAccess, GateSession};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// Time allowed for a client's startup, including the TLS handshake.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// Time allowed for sending a final error to a client that may not be reading.
const FINAL_ERROR_TIMEOUT: Duration = Duration::from_secs(1);
/// Buffer size per direction, in bytes.
const BUFFER: usize = 16 * 1024;

type Client = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A newly accepted client.
pub(super) struct ClientConnection<'a> {
    pub(super) gate: &'a Gate,
    pub(super) port: GateAccess,
    pub(super) from: SocketAddr,
    pub(super) is_full: bool,
}

/// Enables TCP keepalive (see tcp(7)), so that an idle client's locks are released within 25 s of its host vanishing.
/// PostgreSQL cannot detect that behind a Unix socket.
fn keep_alive(client: &TcpStream) -> nix::Result<()> {
    setsockopt(client, sockopt::KeepAlive, &true)?;
    setsockopt(client, sockopt::TcpKeepIdle, &10)?;
    setsockopt(client, sockopt::TcpKeepInterval, &5)?;
    setsockopt(client, sockopt::TcpKeepCount, &3)
}

impl ClientConnection<'_> {
    pub(super) async fn run(&self, client: TcpStream) -> Result<(), SessionError> {
        client.set_nodelay(true)?;
        keep_alive(&client).map_err(std::io::Error::from)?;
        let late = || FatalError::new("08P01", "timed out waiting for the startup packet");
        let negotiated = timeout(STARTUP_TIMEOUT, self.handshake(Either::Left(client))).await;
        let (mut client, packet, session) = negotiated.unwrap_or_else(|_| Err(late().into()))?;
        let mut server = match UnixStream::connect(&self.gate.settings.socket).await {
            Ok(server) => server,
            Err(error) => {
                let refused = FatalError::new("57P03", format!("the gate cannot connect to PostgreSQL: {error}"));
                return Err(refuse(&mut client, refused).await);
            }
        };
        server.write_all(&packet).await?;
        let Some(session) = session else {
            // PostgreSQL responds to a cancel request by closing the connection.
            let _ = timeout(FINAL_ERROR_TIMEOUT, server.read_u8()).await;
            return Ok(());
        };
        if !self.gate.settings.trusts_network && !self.from.ip().is_loopback() {
            let startup = timeout(STARTUP_TIMEOUT, challenge(&mut server, &mut client)).await;
            startup.unwrap_or_else(|late| Err(SessionError::Io(late.into())))?;
        }
        self.gate.counts.admitted.fetch_add(1, Ordering::Relaxed);
        self.relay(session, client, server).await
    }

    /// Negotiates encryption and returns the first packet meant for PostgreSQL. No session means that it is a cancel
    /// request.
    async fn handshake(&self, mut client: Client) -> Result<(Client, Vec<u8>, Option<GateSession>), SessionError> {
        // At most one request for each kind of encryption precedes the startup packet.
        for _ in 0..3 {
            let (packet, opening) = match read_opening(&mut client).await {
                Err(SessionError::Refused(refused)) => return Err(refuse(&mut client, refused).await),
                read => read?,
            };
            client = match (opening, self.gate.tls.load_full(), client) {
                // Exactly one packet was read, so no buffered plaintext can be mistaken for TLS data.
                (Opening::Tls, Some(tls), Either::Left(mut plain)) => {
                    plain.write_all(b"S").await?;
                    Either::Right(Box::new(TlsAcceptor::from(tls).accept(plain).await?))
                }
                (Opening::Tls | Opening::Gss, _, mut client) => {
                    client.write_all(b"N").await?;
                    client
                }
                (Opening::Cancel, _, client) => return Ok((client, packet, None)),
                (Opening::Session(startup), _, mut client) => {
                    return match self.admit(matches!(client, Either::Left(_)), &startup) {
                        Ok(session) => Ok((client, wire::with_warnings(&packet), Some(session))),
                        Err(refused) => Err(refuse(&mut client, refused).await),
                    };
                }
            };
        }
        Err(refuse(&mut client, FatalError::new("08P01", "too many encryption requests")).await)
    }

    fn admit(&self, is_plain: bool, startup: &StartupParams) -> Result<GateSession, FatalError> {
        if self.gate.settings.tls.is_some() && is_plain && !self.from.ip().is_loopback() {
            return Err(FatalError::new("28000", "plaintext connections are only accepted from loopback")
                .hint("Connect with sslmode=require."));
        }
        // PostgreSQL would authenticate this client as the agent.
        if self.gate.settings.own_roles.iter().any(|own| own.as_bytes() == startup.user) {
            return Err(FatalError::new(
                "28000",
                "this role is reserved for the agent and cannot connect through the gate",
            ));
        }
        startup.kind.may_use(self.port)?;
        let session = self.gate.state.admit(self.port)?;
        if self.is_full {
            let limit =
                if self.port == GateAccess::Replication { STANDBYS_MAX } else { self.gate.settings.sessions_max };
            return Err(FatalError::new("53300", "sorry, too many clients already")
                .hint(format!("The gate allows {limit} sessions.")));
        }
        Ok(session)
    }

    async fn relay(&self, session: GateSession, client: Client, server: UnixStream) -> Result<(), SessionError> {
        let (mut client_in, mut client_out) = split(client);
        let (mut server_in, mut server_out) = server.into_split();
        let mut progress = ReplyProgress::default();
        let outcome = tokio::select! {
            biased;
            () = self.gate.state.revoked(&session) => Err(SessionError::Cut),
            ended = self.relay_replies(&session, &mut server_in, &mut client_out, &mut progress) => ended,
            ended = self.forward(&session, &mut client_in, &mut server_out) => ended,
        };
        if matches!(outcome, Err(SessionError::Cut)) {
            self.gate.counts.cut.fetch_add(1, Ordering::Relaxed);
        }
        let mut client = client_in.unsplit(client_out);
        match &outcome {
            Err(SessionError::Cut) if progress.at_boundary() => {
                send_error(&mut client, &self.gate.state.terminated()).await
            }
            Err(SessionError::Refused(why)) if progress.at_boundary() => send_error(&mut client, why).await,
            Ok(()) | Err(_) => {}
        }
        outcome
    }

    /// Forwards client data. The lease check here is only an optimisation that leaves less to undo.
    async fn forward<R, W>(&self, session: &GateSession, from: &mut R, to: &mut W) -> Result<(), SessionError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut buffer = vec![0; BUFFER];
        loop {
            let read = from.read(&mut buffer).await?;
            if read == 0 {
                return Ok(());
            }
            if !self.gate.state.permits(session) {
                return Err(SessionError::Cut);
            }
            to.write_all(&buffer[..read]).await?;
        }
    }

    /// Relays PostgreSQL's replies, but only those read while the lease was still valid.
    async fn relay_replies<R, W>(
        &self,
        session: &GateSession,
        from: &mut R,
        to: &mut W,
        progress: &mut ReplyProgress,
    ) -> Result<(), SessionError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut buffer = vec![0; BUFFER];
        loop {
            let read = from.read(&mut buffer).await?;
            if read == 0 {
                return Ok(to.shutdown().await?);
            }
            if !self.gate.state.permits(session) {
                self.gate.counts.held_back.fetch_add(read as u64, Ordering::Relaxed);
                return Err(SessionError::Cut);
            }
            // Update a copy, so that rejected bytes leave the state unchanged and a final error can follow what was
            // already sent.
            let mut frames = progress.frames;
            frames.feed(&buffer[..read])?;
            progress.frames = frames;
            progress.is_writing = true;
            to.write_all(&buffer[..read]).await?;
            to.flush().await?;
            progress.is_writing = false;
        }
    }
}

/// Progress of relaying PostgreSQL's output to the client.
#[derive(Default)]
struct ReplyProgress {
    frames: Frames,
    /// The last write may be incomplete.
    is_writing: bool,
}
impl ReplyProgress {
    /// Whether the stream is at a message boundary.
    fn at_boundary(&self) -> bool {
        !self.is_writing && self.frames.at_boundary()
    }
}

/// Relays PostgreSQL's password request or error. Nothing from the client is forwarded until then, because a pipelined
/// statement would run even if its reply were withheld.
async fn challenge(server: &mut UnixStream, client: &mut Client) -> Result<(), SessionError> {
    loop {
        let (kind, length) = (server.read_u8().await?, server.read_u32().await?.to_be_bytes());
        let mut message = [&[kind][..], &length].concat();
        message.resize(5 + wire::body_len(length)?, 0);
        server.read_exact(&mut message[5..]).await?;
        if message == wire::TRUSTED {
            let refused = FatalError::new("28000", "PostgreSQL would admit a remote client without a password");
            return Err(refuse(client, refused.hint("Use scram-sha-256 for `local` in pg_hba.conf.")).await);
        }
        client.write_all(&message).await?;
        client.flush().await?;
        // A protocol version negotiation may come first.
        if matches!(kind, b'R' | b'E') {
            return Ok(());
        }
    }
}

/// Reads an opening packet, including its length.
async fn read_opening(client: &mut Client) -> Result<(Vec<u8>, Opening), SessionError> {
    let mut length = [0; 4];
    client.read_exact(&mut length).await?;
    let mut packet = length.to_vec();
    packet.resize(4 + wire::body_len(length)?, 0);
    client.read_exact(&mut packet[4..]).await?;
    let opening = wire::opening(&packet[4..])?;
    Ok((packet, opening))
}

async fn refuse(client: &mut Client, refused: FatalError) -> SessionError {
    send_error(client, &refused).await;
    SessionError::Refused(refused)
}

/// Sends a final error, if the client is still reading.
async fn send_error(client: &mut Client, refused: &FatalError) {
    // Drain the input, because closing with unread data resets the connection and discards the error.
    let send = async {
        client.write_all(&refused.bytes()).await?;
        client.shutdown().await?;
        copy(client, &mut sink()).await
    };
    // The client may already be gone.
    let _ = timeout(FINAL_ERROR_TIMEOUT, send).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a remote client receives when PostgreSQL starts with `server_bytes`, and whether it may continue.
    async fn run_challenge(server_bytes: &[u8]) -> (Vec<u8>, bool) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut remote = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (mut server, mut postgres) = UnixStream::pair().unwrap();
        postgres.write_all(server_bytes).await.unwrap();
        remote.shutdown().await.unwrap();
        let continues = challenge(&mut server, &mut Either::Left(listener.accept().await.unwrap().0)).await.is_ok();
        let mut received = Vec::new();
        remote.read_to_end(&mut received).await.unwrap();
        (received, continues)
    }

    #[tokio::test]
    async fn remote_client_must_be_asked_for_a_password() {
        let (password, version) = (b"R\0\0\0\x08\0\0\0\x03", b"v\0\0\0\x0c\0\x03\0\0\0\0\0\0");
        assert_eq!(run_challenge(password).await, (password.to_vec(), true));
        for server_bytes in [wire::TRUSTED, &[version, wire::TRUSTED].concat()] {
            let (received, continues) = run_challenge(server_bytes).await;
            assert!(!continues && String::from_utf8_lossy(&received).contains("without a password"));
        }
    }
}
