//! Handles one client connection.
//!
//! INVARIANT: a reply from PostgreSQL is relayed only if this member may still serve the session after the reply was
//! read. Tested by `a_reply_whose_lease_has_gone_is_held_back`.

use super::wire::{self, Asked, Frames, Opening, Refused};
use super::{Gate, Left, STANDBYS_MAX};
use nix::sys::socket::{setsockopt, sockopt};
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidegate_failover::core::agent::{Door, Session};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// Time allowed for a client's startup, including the TLS handshake.
const OPENING: Duration = Duration::from_secs(10);
/// Time allowed for sending a final error to a client that may not be reading.
const FAREWELL: Duration = Duration::from_secs(1);
/// Buffer size per direction, in bytes.
const BUFFER: usize = 16 * 1024;

type Client = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// A newly accepted client.
pub(super) struct Visit<'a> {
    pub(super) gate: &'a Gate,
    pub(super) door: Door,
    pub(super) from: SocketAddr,
    pub(super) is_full: bool,
}

/// Releases the locks of an idle client whose host is gone within 25 s. PostgreSQL cannot do this behind a Unix socket
/// (see tcp(7)).
fn keep_alive(client: &TcpStream) -> nix::Result<()> {
    setsockopt(client, sockopt::KeepAlive, &true)?;
    setsockopt(client, sockopt::TcpKeepIdle, &10)?;
    setsockopt(client, sockopt::TcpKeepInterval, &5)?;
    setsockopt(client, sockopt::TcpKeepCount, &3)
}

impl Visit<'_> {
    pub(super) async fn run(&self, client: TcpStream) -> Result<(), Left> {
        client.set_nodelay(true)?;
        keep_alive(&client).map_err(std::io::Error::from)?;
        let late = || Refused::new("08P01", "timed out waiting for the startup packet");
        let greeted = timeout(OPENING, self.greet(Either::Left(client))).await;
        let (mut client, packet, session) = greeted.unwrap_or_else(|_| Err(late().into()))?;
        let mut server = match UnixStream::connect(&self.gate.settings.socket).await {
            Ok(server) => server,
            Err(error) => {
                let refused = Refused::new("57P03", format!("the gate cannot connect to PostgreSQL: {error}"));
                return Err(refuse(&mut client, refused).await);
            }
        };
        server.write_all(&packet).await?;
        let Some(session) = session else {
            // PostgreSQL responds to a cancel request by closing the connection.
            let _ = timeout(FAREWELL, server.read_u8()).await;
            return Ok(());
        };
        if !self.gate.settings.trusts_network && !self.from.ip().is_loopback() {
            let asked = timeout(OPENING, challenge(&mut server, &mut client)).await;
            asked.unwrap_or_else(|late| Err(Left::Gone(late.into())))?;
        }
        self.gate.counts.admitted.fetch_add(1, Ordering::Relaxed);
        self.relay(session, client, server).await
    }

    /// Negotiates encryption and returns the first packet meant for PostgreSQL. No session means that it is a cancel
    /// request.
    async fn greet(&self, mut client: Client) -> Result<(Client, Vec<u8>, Option<Session>), Left> {
        // At most one request for each kind of encryption precedes the startup packet.
        for _ in 0..3 {
            let (packet, opening) = match first_words(&mut client).await {
                Err(Left::Refused(refused)) => return Err(refuse(&mut client, refused).await),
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
                (Opening::Session(asked), _, mut client) => {
                    return match self.admit(matches!(client, Either::Left(_)), &asked) {
                        Ok(session) => Ok((client, packet, Some(session))),
                        Err(refused) => Err(refuse(&mut client, refused).await),
                    };
                }
            };
        }
        Err(refuse(&mut client, Refused::new("08P01", "too many encryption requests")).await)
    }

    fn admit(&self, is_plain: bool, asked: &Asked) -> Result<Session, Refused> {
        if self.gate.settings.tls.is_some() && is_plain && !self.from.ip().is_loopback() {
            return Err(
                Refused::new("28000", "plaintext connections are only accepted from loopback").hint("Connect with sslmode=require.")
            );
        }
        // PostgreSQL would authenticate this client as the agent.
        if self.gate.settings.own_roles.iter().any(|own| own.as_bytes() == asked.user) {
            return Err(Refused::new("28000", "this role is reserved for the agent and cannot connect through the gate"));
        }
        asked.wants.may_use(self.door)?;
        let session = self.gate.desk.admit(self.door)?;
        if self.is_full {
            let most = if self.door == Door::Replication { STANDBYS_MAX } else { self.gate.settings.sessions_max };
            return Err(
                Refused::new("53300", "sorry, too many clients already").hint(format!("The gate allows {most} sessions."))
            );
        }
        Ok(session)
    }

    async fn relay(&self, session: Session, client: Client, server: UnixStream) -> Result<(), Left> {
        let (mut client_in, mut client_out) = split(client);
        let (mut server_in, mut server_out) = server.into_split();
        let mut told = Told::default();
        let left = tokio::select! {
            biased;
            () = self.gate.desk.cut(&session) => Err(Left::Cut),
            left = self.answer(&session, &mut server_in, &mut client_out, &mut told) => left,
            left = self.forward(&session, &mut client_in, &mut server_out) => left,
        };
        if matches!(left, Err(Left::Cut)) {
            self.gate.counts.cut.fetch_add(1, Ordering::Relaxed);
        }
        let mut client = client_in.unsplit(client_out);
        match &left {
            Err(Left::Cut) if told.may_go_on() => farewell(&mut client, &self.gate.desk.sent_away()).await,
            Err(Left::Refused(why)) if told.may_go_on() => farewell(&mut client, why).await,
            Ok(()) | Err(_) => {}
        }
        left
    }

    /// Forwards client data. The lease check here is only an optimisation that leaves less to undo.
    async fn forward<R, W>(&self, session: &Session, from: &mut R, to: &mut W) -> Result<(), Left>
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
            if !self.gate.desk.passes(session) {
                return Err(Left::Cut);
            }
            to.write_all(&buffer[..read]).await?;
        }
    }

    /// Relays PostgreSQL's replies, but only those read while the lease was still valid.
    async fn answer<R, W>(&self, session: &Session, from: &mut R, to: &mut W, told: &mut Told) -> Result<(), Left>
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
            if !self.gate.desk.passes(session) {
                self.gate.counts.held_back.fetch_add(read as u64, Ordering::Relaxed);
                return Err(Left::Cut);
            }
            // Update a copy, so that rejected bytes leave the state unchanged and a final error can follow what was
            // already sent.
            let mut frames = told.frames;
            frames.take(&buffer[..read])?;
            told.frames = frames;
            told.is_writing = true;
            to.write_all(&buffer[..read]).await?;
            to.flush().await?;
            told.is_writing = false;
        }
    }
}

/// Progress of relaying PostgreSQL's output to the client.
#[derive(Default)]
struct Told {
    frames: Frames,
    /// The last write may be incomplete.
    is_writing: bool,
}
impl Told {
    /// Whether the stream is at a message boundary.
    fn may_go_on(&self) -> bool {
        !self.is_writing && self.frames.is_between()
    }
}

/// Relays PostgreSQL's password request or error. Nothing from the client is forwarded until then, because a pipelined
/// statement would run even if its reply were withheld.
async fn challenge(server: &mut UnixStream, client: &mut Client) -> Result<(), Left> {
    loop {
        let (kind, length) = (server.read_u8().await?, server.read_u32().await?.to_be_bytes());
        let mut message = [&[kind][..], &length].concat();
        message.resize(5 + wire::rest_of(length)?, 0);
        server.read_exact(&mut message[5..]).await?;
        if message == wire::TRUSTED {
            let refused =
                Refused::new("28000", "PostgreSQL would admit a remote client without a password");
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
async fn first_words(client: &mut Client) -> Result<(Vec<u8>, Opening), Left> {
    let mut length = [0; 4];
    client.read_exact(&mut length).await?;
    let mut packet = length.to_vec();
    packet.resize(4 + wire::rest_of(length)?, 0);
    client.read_exact(&mut packet[4..]).await?;
    let opening = wire::opening(&packet[4..])?;
    Ok((packet, opening))
}

async fn refuse(client: &mut Client, refused: Refused) -> Left {
    farewell(client, &refused).await;
    Left::Refused(refused)
}

/// Sends a final error, if the client is still reading.
async fn farewell(client: &mut Client, refused: &Refused) {
    // Drain the input, because closing with unread data resets the connection and discards the error.
    let words = async {
        client.write_all(&refused.bytes()).await?;
        client.shutdown().await?;
        copy(client, &mut sink()).await
    };
    // The client may already be gone.
    let _ = timeout(FAREWELL, words).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a remote client receives when PostgreSQL starts with `said`, and whether it may continue.
    async fn heard(said: &[u8]) -> (Vec<u8>, bool) {
        let door = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stranger = TcpStream::connect(door.local_addr().unwrap()).await.unwrap();
        let (mut server, mut postgres) = UnixStream::pair().unwrap();
        postgres.write_all(said).await.unwrap();
        stranger.shutdown().await.unwrap();
        let goes_on = challenge(&mut server, &mut Either::Left(door.accept().await.unwrap().0)).await.is_ok();
        let mut heard = Vec::new();
        stranger.read_to_end(&mut heard).await.unwrap();
        (heard, goes_on)
    }

    #[tokio::test]
    async fn a_stranger_comes_in_by_a_password_alone() {
        let (password, version) = (b"R\0\0\0\x08\0\0\0\x03", b"v\0\0\0\x0c\0\x03\0\0\0\0\0\0");
        assert_eq!(heard(password).await, (password.to_vec(), true));
        for said in [wire::TRUSTED, &[version, wire::TRUSTED].concat()] {
            let (heard, goes_on) = heard(said).await;
            assert!(!goes_on && String::from_utf8_lossy(&heard).contains("without a password"));
        }
    }
}
