//! The parts of PostgreSQL's protocol (version 3) that the gate parses: opening packets and the server's message
//! boundaries. Queries are never inspected.
//!
//! Sizes and layouts follow the manual's "Frontend/Backend Protocol" chapter and, where that is ambiguous, the server's
//! own parsing of startup packets.

use std::fmt;
use tidegate_failover::core::agent::GateAccess;

/// PostgreSQL's maximum startup packet size, excluding the length field.
const STARTUP_MAX: usize = 10_000;
/// Request codes that replace the protocol version.
const CANCEL: u32 = 80_877_102;
const TLS: u32 = 80_877_103;
const GSS: u32 = 80_877_104;
/// A whole `SSLRequest`. PostgreSQL answers it, and logs nothing if the client then leaves.
pub(crate) const TLS_REQUEST: [u8; 8] = (8 << 32 | TLS as u64).to_be_bytes();
/// Major version. Client and server negotiate the minor version.
const VERSION: u32 = 3;

/// The first packet of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// `SSLRequest`. It is answered with one byte, and another packet follows.
    Tls,
    /// `GSSENCRequest`, handled the same way.
    Gss,
    /// A request to cancel another connection's statement.
    Cancel,
    /// A startup message.
    Session(StartupParams),
}

/// The startup parameters that the gate needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StartupParams {
    /// Kind of session.
    pub kind: SessionKind,
    /// The role. If empty, none was given, and PostgreSQL reports the error.
    pub user: Vec<u8>,
    /// The database. If empty, it is named like the role.
    pub database: Vec<u8>,
}

/// Kind of session, from its `replication` parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionKind {
    /// An ordinary SQL session.
    Statements,
    /// Physical replication, as used by standbys. It cannot run SQL.
    PhysicalReplication,
    /// Logical replication. It can also run SQL.
    LogicalReplication,
}

impl SessionKind {
    /// Checks that this kind of session may use the port. The error names the correct one.
    pub fn may_use(self, port: GateAccess) -> Result<(), FatalError> {
        match (self, port) {
            (Self::PhysicalReplication, GateAccess::Replication)
            | (Self::Statements | Self::LogicalReplication, GateAccess::Writer | GateAccess::Reader) => Ok(()),
            (Self::PhysicalReplication, GateAccess::Writer | GateAccess::Reader) => {
                let refused = FatalError::new("0A000", "standbys are not served on this port");
                Err(refused.hint("set primary_conninfo to the agent's --replication address"))
            }
            (Self::Statements | Self::LogicalReplication, GateAccess::Replication) => {
                let refused = FatalError::new("0A000", "only standbys are served on this port");
                Err(refused.hint("connect to the agent's --writer or --reader address"))
            }
        }
    }
}

/// A fatal error, sent in PostgreSQL's own format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FatalError {
    /// SQLSTATE.
    pub code: &'static str,
    pub message: String,
    pub hint: Option<String>,
}

impl FatalError {
    /// Creates an error without a hint.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None }
    }
    /// Adds a hint.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
    /// `ErrorResponse`, severity FATAL.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        let mut fields = Vec::new();
        let hint = self.hint.as_deref().map(|hint| (b'H', hint));
        let all = [(b'S', "FATAL"), (b'V', "FATAL"), (b'C', self.code), (b'M', self.message.as_str())];
        for (field, text) in all.into_iter().chain(hint) {
            fields.push(field);
            fields.extend(text.bytes().filter(|byte| *byte != 0));
            fields.push(0);
        }
        fields.push(0);
        let length = u32::try_from(fields.len() + 4).unwrap_or(u32::MAX);
        [&b"E"[..], &length.to_be_bytes(), &fields].concat()
    }
}
impl fmt::Display for FatalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.code)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}
impl std::error::Error for FatalError {}

fn malformed(what: impl Into<String>) -> FatalError {
    FatalError::new("08P01", what).hint("this port is a PostgreSQL gate and expects protocol version 3")
}

/// Returns the number of bytes that follow an opening packet's length field, if it is in range.
pub fn body_len(length: [u8; 4]) -> Result<usize, FatalError> {
    let length = u32::from_be_bytes(length) as usize;
    let rest = length.checked_sub(4).filter(|rest| (4..=STARTUP_MAX).contains(rest));
    rest.ok_or_else(|| malformed("invalid length of startup packet"))
}

/// Parses an opening packet, excluding its length field. Fails if PostgreSQL would reject it or interpret it
/// differently from the gate.
pub fn opening(packet: &[u8]) -> Result<Opening, FatalError> {
    let Some((code, rest)) = packet.split_first_chunk::<4>() else {
        return Err(malformed("invalid length of startup packet"));
    };
    let code = u32::from_be_bytes(*code);
    match code {
        TLS | GSS if !rest.is_empty() => Err(malformed("unexpected data in an encryption request")),
        TLS => Ok(Opening::Tls),
        GSS => Ok(Opening::Gss),
        CANCEL => Ok(Opening::Cancel),
        _ if code >> 16 == VERSION => Ok(Opening::Session(parse_startup(rest)?)),
        _ => {
            let major = code >> 16;
            let minor = code & 0xFFFF;
            let message = format!("unsupported frontend protocol {major}.{minor}: server supports 3.0 and later");
            Err(FatalError::new("0A000", message))
        }
    }
}

/// Parses NUL-terminated names and values, followed by a final NUL.
fn parse_startup(mut rest: &[u8]) -> Result<StartupParams, FatalError> {
    let mut kind: Option<SessionKind> = None;
    let mut user: Option<Vec<u8>> = None;
    let mut database: Option<Vec<u8>> = None;
    // Given a parameter twice, PostgreSQL would use the last value, or mix them, and so might differ from the gate.
    let twice = |name| malformed(format!("the parameter `{name}` appears twice in the startup packet"));
    loop {
        let (name, after) = text(rest)?;
        if name.is_empty() {
            if !after.is_empty() {
                // Trailing data would be ignored or misinterpreted.
                return Err(layout());
            }
            let user = user.unwrap_or_default();
            let database = database.unwrap_or_default();
            return Ok(StartupParams { kind: kind.unwrap_or(SessionKind::Statements), user, database });
        }
        let (value, after) = text(after)?;
        match name {
            b"replication" => {
                let found = match value {
                    b"database" => SessionKind::LogicalReplication,
                    _ if is_true(value)? => SessionKind::PhysicalReplication,
                    _ => SessionKind::Statements,
                };
                if kind.is_some() {
                    return Err(twice("replication"));
                }
                kind = Some(found);
            }
            b"user" if user.is_some() => return Err(twice("user")),
            b"user" => user = Some(value.to_vec()),
            b"database" if database.is_some() => return Err(twice("database")),
            b"database" => database = Some(value.to_vec()),
            _ => {}
        }
        rest = after;
    }
}

/// Splits off a NUL-terminated string, and returns it and the bytes after the NUL.
fn text(bytes: &[u8]) -> Result<(&[u8], &[u8]), FatalError> {
    let end = bytes.iter().position(|byte| *byte == 0).ok_or_else(layout)?;
    Ok((&bytes[..end], &bytes[end + 1..]))
}

fn layout() -> FatalError {
    malformed("invalid startup packet layout: expected terminator as last byte")
}

/// Parses a boolean as PostgreSQL does, accepting any unambiguous prefix.
fn is_true(value: &[u8]) -> Result<bool, FatalError> {
    let value = value.to_ascii_lowercase();
    let begins = |word: &[u8], least: usize| value.len() >= least && word.starts_with(&value);
    if begins(b"true", 1) || begins(b"yes", 1) || begins(b"on", 2) || value == b"1" {
        return Ok(true);
    }
    if begins(b"false", 1) || begins(b"no", 1) || begins(b"off", 2) || value == b"0" {
        return Ok(false);
    }
    let value = String::from_utf8_lossy(&value).into_owned();
    Err(FatalError::new("22023", format!("invalid value for parameter \"replication\": \"{value}\""))
        .hint("Valid values are: \"false\", 0, \"true\", 1, \"database\"."))
}

/// The notice field that identifies the synchronous replication wait as its source, regardless of locale (protocol,
/// section 55.8).
const SYNC_WAIT_CANCELLED: &[u8] = b"\0RSyncRepWaitForLSN";

/// Returns a startup packet, including its length, that makes PostgreSQL warn of a cancelled wait for standbys.
/// The last parameter overrides the server's, the database's and the role's level. A client keeps a level of its own
/// unless that hides warnings.
#[must_use]
pub fn with_warnings(packet: &[u8]) -> Vec<u8> {
    const NAME: &str = "client_min_messages";
    // This finds it both as a parameter and inside `options`.
    let text = String::from_utf8_lossy(packet).to_lowercase().replace('-', "_");
    let level = match text.split_once(NAME) {
        None => "notice",
        Some((_, rest)) if rest.split(NAME).any(|own| own.trim_start_matches(['\0', '=']).starts_with("error")) => {
            "warning"
        }
        Some(_) => return packet.to_vec(),
    };
    let before_terminator = packet.get(4..packet.len().saturating_sub(1)).unwrap_or_default();
    let body = [before_terminator, format!("{NAME}\0{level}\0\0").as_bytes()].concat();
    [&u32::try_from(body.len() + 4).unwrap_or(u32::MAX).to_be_bytes()[..], &body].concat()
}

/// The types of the two messages whose bodies the gate reads.
const NOTICE_RESPONSE: u8 = b'N';
const BACKEND_KEY_DATA: u8 = b'K';

/// Tracks message boundaries in the server's stream. A message is a type, a length that includes itself, and a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Frames {
    /// The current message's header: its type and its length.
    head: [u8; 5],
    /// Header bytes received.
    have: usize,
    /// Body bytes remaining.
    left: usize,
    /// Length of the prefix of [`SYNC_WAIT_CANCELLED`] matched at the end of the current notice.
    matched: usize,
    /// The first four bytes of `BackendKeyData`.
    pid: u32,
    /// How many of those have arrived.
    pid_bytes: u8,
}

impl Frames {
    /// Consumes the next bytes of the stream. Fails if they are malformed, or report a commit whose wait for standbys
    /// was cancelled, which PostgreSQL would then report as a success. Nothing more may be relayed after an error.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), FatalError> {
        while !bytes.is_empty() {
            // First the rest of the current body, then as much of the next header as has arrived.
            let body = self.left.min(bytes.len());
            if self.head[0] == NOTICE_RESPONSE {
                self.notice(&bytes[..body])?;
            } else if self.head[0] == BACKEND_KEY_DATA {
                for byte in bytes[..body].iter().take(usize::from(4 - self.pid_bytes)) {
                    self.pid = self.pid << 8 | u32::from(*byte);
                    self.pid_bytes += 1;
                }
            }
            bytes = &bytes[body..];
            self.left -= body;
            let head = (5 - self.have).min(bytes.len());
            self.head[self.have..self.have + head].copy_from_slice(&bytes[..head]);
            bytes = &bytes[head..];
            self.have += head;
            if self.have == 5 {
                let [_, length @ ..] = self.head;
                self.left = (u32::from_be_bytes(length) as usize)
                    .checked_sub(4)
                    .ok_or_else(|| malformed("invalid message length"))?;
                self.have = 0;
                self.matched = 0;
            }
        }
        Ok(())
    }

    /// Searches a notice's body for [`SYNC_WAIT_CANCELLED`], which may be split across calls.
    fn notice(&mut self, bytes: &[u8]) -> Result<(), FatalError> {
        for byte in bytes {
            self.matched = if SYNC_WAIT_CANCELLED.get(self.matched) == Some(byte) {
                self.matched + 1
            } else {
                // The pattern starts with its only NUL, so only a NUL can begin a new match.
                usize::from(*byte == 0)
            };
            if self.matched == SYNC_WAIT_CANCELLED.len() {
                return Err(FatalError::new(
                    "08007",
                    "a commit's wait for standbys was cancelled: a failover may lose it",
                ));
            }
        }
        Ok(())
    }

    /// The pid of the session's backend, which PostgreSQL sends after a successful login.
    #[must_use]
    pub fn backend_pid(&self) -> Option<u32> {
        (self.pid_bytes == 4).then_some(self.pid)
    }

    /// Whether the stream is at a message boundary.
    #[must_use]
    pub fn at_boundary(&self) -> bool {
        self.have == 0 && self.left == 0
    }
}
