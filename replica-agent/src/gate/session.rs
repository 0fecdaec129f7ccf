//! Handles one client connection.
//!
//! INVARIANT: a reply from PostgreSQL is relayed only if this member may still serve the session after the reply was
//! read. Tested by `reply_is_withheld_after_lease_expires`.

use super::feedback::parameter;
use super::login::{Login, log_in};
use super::member::Attempt;
use super::receivers::Receiver;
use super::state::Admission;
use super::tls::{ALPN, GateTls};
use super::wire::{self, FatalError, Frames, Opening, SessionKind, StartupParams};
use super::{Gate, STANDBYS_MAX, SessionError};
use crate::member::TOOL_PREFIX;
use nix::sys::socket::{setsockopt, sockopt};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_failover::core::agent::GateAccess;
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
/// The first byte of a TLS handshake. A startup packet of that length would be too long.
const TLS_HANDSHAKE: u8 = 0x16;
/// The log target of logins, so that they can be filtered.
const ACCESS_LOG: &str = "gate_access";

/// A client's connection: plaintext on the left, TLS on the right.
pub(super) type Client = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A newly accepted client.
pub(super) struct ClientConnection<'a> {
    pub(super) gate: &'a Gate,
    pub(super) port: GateAccess,
    pub(super) from: SocketAddr,
    /// The port's session limit has been reached.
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
        let local = client.local_addr()?.ip();
        let tls = self.gate.tls.load_full();
        let late = || FatalError::new("08P01", "timed out waiting for the startup packet");
        let negotiated = timeout(STARTUP_TIMEOUT, handshake(client, tls.as_deref())).await;
        let Negotiated { mut client, packet, startup } = negotiated.unwrap_or_else(|_| Err(late().into()))?;
        let Some(startup) = startup else { return self.cancel(&packet).await };
        let user = String::from_utf8_lossy(&startup.user);
        let database = String::from_utf8_lossy(&startup.database);
        let from = self.from.ip().to_canonical();
        let application = parameter(&packet, "application_name");
        let name = application.unwrap_or_default().trim_start_matches(TOOL_PREFIX);
        let options = parameter(&packet, "options").unwrap_or_default();
        let member = self.gate.settings.member.as_ref().and_then(|access| access.identify(&user, name, options));
        let attempt = Attempt {
            port: self.port,
            from,
            member,
            receiver: (startup.kind != SessionKind::Statements).then(|| Receiver::new(name, from, member)),
            to: local.to_canonical(),
            is_encrypted: matches!(client, Either::Right(_)),
            is_physical: startup.kind == SessionKind::PhysicalReplication,
            user: &user,
            database: if database.is_empty() { &user } else { &database },
        };
        let admission = match self.admit(&attempt, &startup) {
            Ok(admission) => admission,
            Err(refused) => return Err(refuse(&mut client, refused).await),
        };
        let mut progress = ReplyProgress::default();
        let tls = if attempt.is_encrypted { tls } else { None };
        let standby = if admission.session.access == GateAccess::Replication { application } else { None };
        let outcome = match self.connect(&attempt, &packet, tls, &mut client).await {
            Ok(server) => self.relay(admission, standby, &attempt, client, server, &mut progress).await,
            Err(SessionError::Refused(refused)) => Err(refuse(&mut client, refused).await),
            Err(error) => Err(error),
        };
        if progress.frames.backend_pid().is_none() {
            let why =
                if let Err(SessionError::Refused(why)) = &outcome { &why.message } else { "see PostgreSQL's log" };
            tracing::info!(target: ACCESS_LOG, from = %self.from, ?user, database = ?attempt.database, why, "no login");
        }
        outcome
    }

    /// Checks the client's address, and starts its login at PostgreSQL.
    async fn connect(
        &self,
        attempt: &Attempt<'_>,
        packet: &[u8],
        tls: Option<Arc<GateTls>>,
        client: &mut Client,
    ) -> Result<UnixStream, SessionError> {
        let settings = &self.gate.settings;
        let secret = match &settings.member {
            Some(member) => Some(member.check(attempt).await?),
            None => None,
        };
        let unreachable = |error| FatalError::new("57P03", format!("the gate cannot connect to PostgreSQL: {error}"));
        let mut server = UnixStream::connect(&settings.socket).await.map_err(unreachable)?;
        server.write_all(&wire::with_warnings(packet)).await?;
        let login = Login {
            needs_password: !settings.trusts_network && !attempt.from.is_loopback(),
            binding: tls.and_then(|tls| tls.end_point).zip(secret),
        };
        if login.needs_password || login.binding.is_some() {
            let started = timeout(STARTUP_TIMEOUT, log_in(&login, &mut server, client)).await;
            started.unwrap_or_else(|late| Err(SessionError::Io(late.into())))?;
        }
        self.gate.counts.admitted.fetch_add(1, Ordering::Relaxed);
        Ok(server)
    }

    /// A proxy may have sent a reader's session to another member, so its cancel request goes to all of them.
    async fn cancel(&self, packet: &[u8]) -> Result<(), SessionError> {
        let here = async {
            let mut server = UnixStream::connect(&self.gate.settings.socket).await?;
            server.write_all(packet).await?;
            // PostgreSQL responds by closing the connection.
            server.read_u8().await
        };
        let elsewhere = async {
            if self.port == GateAccess::Reader
                && let Some(member) = &self.gate.settings.member
            {
                member.pass_cancel_on(packet).await;
            }
        };
        let _ = timeout(FINAL_ERROR_TIMEOUT, async { tokio::join!(here, elsewhere) }).await;
        Ok(())
    }

    fn admit(&self, attempt: &Attempt, startup: &StartupParams) -> Result<Admission, FatalError> {
        if self.gate.settings.tls.is_some() && !attempt.is_encrypted && !attempt.from.is_loopback() {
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
        // Standbys also run SQL at the replication port, to rewind and to copy logical slots. Such a session could
        // write, so it is admitted under the rules for writers.
        let is_standby = self.gate.settings.member.as_ref().is_some_and(|member| member.is_standby_role(attempt.user));
        let runs_sql = self.port == GateAccess::Replication && is_standby && !attempt.is_physical;
        let access = if runs_sql { GateAccess::Writer } else { self.port };
        startup.kind.may_use(access)?;
        let session = self.gate.state.admit(access, attempt.member)?;
        if self.is_full {
            let limit =
                if self.port == GateAccess::Replication { STANDBYS_MAX } else { self.gate.settings.sessions_max };
            return Err(FatalError::new("53300", "sorry, too many clients already")
                .hint(format!("The gate allows {limit} sessions.")));
        }
        Ok(session)
    }

    async fn relay(
        &self,
        session: Admission,
        standby: Option<&str>,
        attempt: &Attempt<'_>,
        client: Client,
        server: UnixStream,
        progress: &mut ReplyProgress,
    ) -> Result<(), SessionError> {
        let (mut client_in, mut client_out) = split(client);
        let (mut server_in, mut server_out) = server.into_split();
        let outcome = tokio::select! {
            biased;
            () = self.gate.state.revoked(&session) => Err(SessionError::Cut),
            ended = self.relay_replies(&session, attempt, &mut server_in, &mut client_out, progress) => ended,
            ended = self.forward(&session, standby, &mut client_in, &mut server_out) => ended,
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
    async fn forward<R, W>(
        &self,
        session: &Admission,
        standby: Option<&str>,
        from: &mut R,
        to: &mut W,
    ) -> Result<(), SessionError>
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
            if let Some(standby) = standby
                && self.gate.state.agent().handing_over
            {
                self.gate.state.feedback.observe(standby, &buffer[..read], crate::clock::now());
            }
            to.write_all(&buffer[..read]).await?;
        }
    }

    /// Relays PostgreSQL's replies, but only those read while the lease was still valid.
    async fn relay_replies<R, W>(
        &self,
        session: &Admission,
        attempt: &Attempt<'_>,
        from: &mut R,
        to: &mut W,
        progress: &mut ReplyProgress,
    ) -> Result<(), SessionError>
    where
        R: AsyncRead + Unpin,
        W: AsyncWrite + Unpin,
    {
        let mut buffer = vec![0; BUFFER];
        // Lists the client as a receiver of the log, from its login until this function ends.
        let mut _receiving = None;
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
            if let (None, Some(pid)) = (progress.frames.backend_pid(), frames.backend_pid()) {
                let Attempt { user, database, .. } = attempt;
                tracing::info!(target: ACCESS_LOG, from = %self.from, ?user, ?database, pid, "login");
                _receiving = attempt.receiver.as_ref().map(|receiver| self.gate.state.receivers.open(receiver));
            }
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

/// A connection whose encryption is settled.
struct Negotiated {
    client: Client,
    /// The first packet meant for PostgreSQL.
    packet: Vec<u8>,
    /// `None` if the packet is a cancel request.
    startup: Option<StartupParams>,
}

/// Negotiates encryption, and reads the first packet meant for PostgreSQL.
async fn handshake(plain: TcpStream, tls: Option<&GateTls>) -> Result<Negotiated, SessionError> {
    let accept =
        async |tls: &GateTls, plain| TlsAcceptor::from(Arc::clone(&tls.config)).accept(plain).await.map(Box::new);
    let mut first = [0];
    plain.peek(&mut first).await?;
    let mut client = match tls {
        Some(tls) if first == [TLS_HANDSHAKE] => Either::Right(accept(tls, plain).await?),
        Some(_) | None => Either::Left(plain),
    };
    let lacks_alpn = matches!(&client, Either::Right(direct) if direct.get_ref().1.alpn_protocol() != Some(ALPN));
    if lacks_alpn {
        let refused = FatalError::new("08P01", "direct TLS needs the ALPN protocol `postgresql`");
        return Err(refuse(&mut client, refused).await);
    }
    // At most one request for each kind of encryption precedes the startup packet.
    for _ in 0..3 {
        let (packet, opening) = match read_opening(&mut client).await {
            Err(SessionError::Refused(refused)) => return Err(refuse(&mut client, refused).await),
            read => read?,
        };
        client = match (opening, tls, client) {
            // Exactly one packet was read, so no buffered plaintext can be mistaken for TLS data.
            (Opening::Tls, Some(tls), Either::Left(mut plain)) => {
                plain.write_all(b"S").await?;
                Either::Right(accept(tls, plain).await?)
            }
            (Opening::Tls | Opening::Gss, _, mut client) => {
                client.write_all(b"N").await?;
                client
            }
            (Opening::Cancel, _, client) => return Ok(Negotiated { client, packet, startup: None }),
            (Opening::Session(startup), _, client) => return Ok(Negotiated { client, packet, startup: Some(startup) }),
        };
    }
    Err(refuse(&mut client, FatalError::new("08P01", "too many encryption requests")).await)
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
