//! What the gate reads of PostgreSQL's protocol, version 3: how a connection opens, and where one message of the server ends.
//!
//! Sizes and layouts follow chapter "Frontend/Backend Protocol" of PostgreSQL's manual; where the manual leaves room, the server's
//! own reading of a startup packet. Refuses to keep anything that it was not asked to: no query is looked at.

use std::fmt;
use tidegate_failover::core::agent::Door;

/// Bytes of a startup packet without its length, as PostgreSQL takes them.
const STARTUP_MAX: usize = 10_000;
/// Numbers in the place of a protocol version.
const CANCEL: u32 = 80_877_102;
const TLS: u32 = 80_877_103;
const GSS: u32 = 80_877_104;
/// `3.0`; later minor versions are settled between client and server.
const VERSION: u32 = 3;

/// The first packet of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Opening {
    /// It asks whether TLS is spoken here. One byte answers, and another packet follows.
    Tls,
    /// The same for encryption by Kerberos.
    Gss,
    /// It asks to cancel what another connection does.
    Cancel,
    /// A session begins.
    Session(Asked),
}

/// What a session asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked {
    /// For what it comes.
    pub wants: Wants,
    /// As which role; empty: none was named, and PostgreSQL says so.
    pub user: Vec<u8>,
}

/// What a session is for, by its parameter `replication`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wants {
    /// Statements.
    Statements,
    /// The log as it is: what a standby asks for. No statement can be sent.
    Log,
    /// Changes, decoded. Statements can be sent too.
    Changes,
}

impl Wants {
    /// Whether it may come by this door.
    ///
    /// # Errors
    /// [`Refused`] says by which it should.
    pub fn may_use(self, door: Door) -> Result<(), Refused> {
        match (self, door) {
            (Self::Log, Door::Replication) | (Self::Statements | Self::Changes, Door::Writer | Door::Reader) => Ok(()),
            (Self::Log, Door::Writer | Door::Reader) => {
                let refused = Refused::new("0A000", "standbys are not served at this door");
                Err(refused.hint("let primary_conninfo name the agent's --replication address"))
            }
            (Self::Statements | Self::Changes, Door::Replication) => {
                let refused = Refused::new("0A000", "only standbys are served at this door");
                Err(refused.hint("connect to the agent's --writer or --reader address"))
            }
        }
    }
}

/// An answer that ends a connection, as PostgreSQL itself gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused {
    /// SQLSTATE.
    pub code: &'static str,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub hint: Option<String>,
}

impl Refused {
    /// Without a hint.
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None }
    }
    /// With one.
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
impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, self.code)?;
        self.hint.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}
impl std::error::Error for Refused {}

fn malformed(what: impl Into<String>) -> Refused {
    Refused::new("08P01", what).hint("this is the gate of a PostgreSQL, which speaks its protocol, version 3")
}

/// How many bytes follow the length with which an opening packet begins.
///
/// # Errors
/// [`Refused`] when no packet is so long or so short.
pub fn rest_of(length: [u8; 4]) -> Result<usize, Refused> {
    let length = u32::from_be_bytes(length) as usize;
    let rest = length.checked_sub(4).filter(|rest| (4..=STARTUP_MAX).contains(rest));
    rest.ok_or_else(|| malformed("invalid length of startup packet"))
}

/// Reads an opening packet, from behind its length.
///
/// # Errors
/// [`Refused`] when PostgreSQL would not take it, or would take it for something else than the gate does.
pub fn opening(packet: &[u8]) -> Result<Opening, Refused> {
    let Some((code, rest)) = packet.split_first_chunk::<4>() else {
        return Err(malformed("invalid length of startup packet"));
    };
    let code = u32::from_be_bytes(*code);
    match code {
        TLS | GSS if !rest.is_empty() => Err(malformed("a request for encryption carries nothing else")),
        TLS => Ok(Opening::Tls),
        GSS => Ok(Opening::Gss),
        CANCEL => Ok(Opening::Cancel),
        _ if code >> 16 == VERSION => Ok(Opening::Session(asked(rest)?)),
        _ => {
            let (major, minor) = (code >> 16, code & 0xFFFF);
            let message = format!("unsupported frontend protocol {major}.{minor}: server supports 3.0 and later");
            Err(Refused::new("0A000", message))
        }
    }
}

/// Reads names and values that each end with a zero, and one more zero at the end.
fn asked(mut rest: &[u8]) -> Result<Asked, Refused> {
    let (mut wants, mut user) = (None, None);
    // PostgreSQL would take the last, or mix them
    let twice = |name| malformed(format!("the parameter `{name}` stands twice in the startup packet"));
    loop {
        let (name, after) = text(rest)?;
        if name.is_empty() {
            if !after.is_empty() {
                // it would be read by nobody, or by somebody else
                return Err(layout());
            }
            return Ok(Asked { wants: wants.unwrap_or(Wants::Statements), user: user.unwrap_or_default() });
        }
        let (value, after) = text(after)?;
        match name {
            b"replication" => {
                let found = match value {
                    b"database" => Wants::Changes,
                    _ if is_true(value)? => Wants::Log,
                    _ => Wants::Statements,
                };
                if wants.replace(found).is_some() {
                    return Err(twice("replication"));
                }
            }
            b"user" if user.replace(value.to_vec()).is_some() => return Err(twice("user")),
            _ => {}
        }
        rest = after;
    }
}

fn text(bytes: &[u8]) -> Result<(&[u8], &[u8]), Refused> {
    let end = bytes.iter().position(|byte| *byte == 0).ok_or_else(layout)?;
    Ok((&bytes[..end], &bytes[end + 1..]))
}

fn layout() -> Refused {
    malformed("invalid startup packet layout: expected terminator as last byte")
}

/// A boolean as PostgreSQL reads it: any clear beginning of a word will do.
fn is_true(value: &[u8]) -> Result<bool, Refused> {
    let value = value.to_ascii_lowercase();
    let begins = |word: &[u8], least: usize| value.len() >= least && word.starts_with(&value);
    if begins(b"true", 1) || begins(b"yes", 1) || begins(b"on", 2) || value == b"1" {
        return Ok(true);
    }
    if begins(b"false", 1) || begins(b"no", 1) || begins(b"off", 2) || value == b"0" {
        return Ok(false);
    }
    let value = String::from_utf8_lossy(&value).into_owned();
    Err(Refused::new("22023", format!("invalid value for parameter \"replication\": \"{value}\""))
        .hint("Valid values are: \"false\", 0, \"true\", 1, \"database\"."))
}

/// The field of a notice that names PostgreSQL's wait for standbys as its source, in any language (protocol, section 55.8).
const WAIT_GIVEN_UP: &[u8] = b"\0RSyncRepWaitForLSN";

/// AuthenticationOk: as a server's first message it says that no password was asked for.
pub const TRUSTED: &[u8] = b"R\0\0\0\x08\0\0\0\0";

/// Where in its messages a server's stream is: a type, a length that counts itself, and the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Frames {
    head: [u8; 5],
    /// Bytes of the head that are there.
    have: usize,
    /// Bytes of the message that are to come.
    left: usize,
    /// So many bytes of [`WAIT_GIVEN_UP`] were the last ones of a notice.
    matched: usize,
}

impl Frames {
    /// Takes the next bytes of the stream.
    ///
    /// # Errors
    /// [`Refused`] when they are no messages, or tell of a commit whose wait for standbys was cancelled: PostgreSQL goes on to call
    /// that a success. Nothing more of such a stream may be relayed.
    pub fn take(&mut self, mut bytes: &[u8]) -> Result<(), Refused> {
        while !bytes.is_empty() {
            let body = self.left.min(bytes.len());
            if self.head[0] == b'N' {
                self.notice(&bytes[..body])?;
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
                    .ok_or_else(|| malformed("a message is shorter than its own length"))?;
                (self.have, self.matched) = (0, 0);
            }
        }
        Ok(())
    }

    fn notice(&mut self, bytes: &[u8]) -> Result<(), Refused> {
        for byte in bytes {
            self.matched =
                if WAIT_GIVEN_UP.get(self.matched) == Some(byte) { self.matched + 1 } else { usize::from(*byte == 0) };
            if self.matched == WAIT_GIVEN_UP.len() {
                return Err(Refused::new(
                    "08007",
                    "a commit's wait for standbys was cancelled: a failover may lose it",
                ));
            }
        }
        Ok(())
    }

    /// Whether the last message has ended, so that another may follow.
    #[must_use]
    pub fn is_between(&self) -> bool {
        self.have == 0 && self.left == 0
    }
}
