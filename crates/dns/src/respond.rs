//! The function from a query to its response.

use crate::answers::{Answers, Lookup, Responses, ZoneAnswers};
use crate::encode::Sections;
use crate::geography::Geography;
use crate::query::{
    ClientSubnet, Edns, FLAG_DNSSEC_OK, FLAG_RESPONSE, NAME_MAX, OPTION_CLIENT_SUBNET, Query, Question, TYPE_OPT,
};
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;
use std::net::IpAddr;

/// The largest UDP response. It crosses any IPv6 path without fragments.
pub const UDP_PAYLOAD_MAX: u16 = 1_232;
/// The largest UDP response to a query without EDNS.
const UDP_PAYLOAD_MIN: u16 = 512;
const CLASS_IN: u16 = 1;
const OPCODE_QUERY: u16 = 0;
const OPCODE_NOTIFY: u16 = 4;
const OPCODE_UPDATE: u16 = 5;
const FLAG_AUTHORITATIVE: u16 = 0x0400;
const FLAG_TRUNCATED: u16 = 0x0200;
/// The opcode, RD and CD.
const ECHOED_FLAGS: u16 = 0x7910;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    /// UDP from a source that is over its rate limit. The response is truncated and has no records.
    LimitedUdp,
    Tcp,
}

/// A message from a client, and everything else that its response depends on.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub message: &'a [u8],
    pub source: IpAddr,
    pub transport: Transport,
    /// A uniformly distributed number, by which an edge is drawn.
    pub random: u32,
    pub geography: Option<&'a Geography>,
}

impl<'a> Request<'a> {
    /// A request over UDP, to an instance without a geography file.
    #[must_use]
    pub fn udp(message: &'a [u8], source: IpAddr, random: u32) -> Self {
        Self { message, source, transport: Transport::Udp, random, geography: None }
    }
}

/// Omits the source and the message, because clients' addresses and subnets must never reach a log.
impl std::fmt::Debug for Request<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Request").field("transport", &self.transport).finish_non_exhaustive()
    }
}

/// The kind of response that a message got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Answer,
    NoData,
    NxDomain,
    Refused,
    FormErr,
    NotImp,
    BadVers,
    ServFail,
    Truncated,
    /// Nothing must be sent.
    Ignored,
}

impl Outcome {
    /// In the order of their discriminants.
    pub const ALL: [Self; 10] = [
        Self::Answer,
        Self::NoData,
        Self::NxDomain,
        Self::Refused,
        Self::FormErr,
        Self::NotImp,
        Self::BadVers,
        Self::ServFail,
        Self::Truncated,
        Self::Ignored,
    ];

    /// The value in metrics.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Answer => "answer",
            Self::NoData => "nodata",
            Self::NxDomain => "nxdomain",
            Self::Refused => "refused",
            Self::FormErr => "formerr",
            Self::NotImp => "notimp",
            Self::BadVers => "badvers",
            Self::ServFail => "servfail",
            Self::Truncated => "truncated",
            Self::Ignored => "ignored",
        }
    }

    fn response_code(self) -> ResponseCode {
        match self {
            Self::Answer | Self::NoData | Self::Truncated | Self::Ignored => ResponseCode::NoError,
            Self::NxDomain => ResponseCode::NXDomain,
            Self::Refused => ResponseCode::Refused,
            Self::FormErr => ResponseCode::FormErr,
            Self::NotImp => ResponseCode::NotImp,
            Self::BadVers => ResponseCode::BADVERS,
            Self::ServFail => ResponseCode::ServFail,
        }
    }
}

/// A response before it is written.
#[derive(Clone, Copy)]
struct Reply<'a> {
    outcome: Outcome,
    sections: Option<&'a Sections>,
    /// The prefix length of the clients for which the response holds. Zero means all.
    scope: u8,
}

impl<'a> Reply<'a> {
    fn error(outcome: Outcome) -> Self {
        Self { outcome, sections: None, scope: 0 }
    }

    fn negative(outcome: Outcome, zone: &'a ZoneAnswers) -> Self {
        Self { outcome, sections: Some(&zone.negative), scope: 0 }
    }
}

/// Replaces the content of `response` with the response to `request`. It is empty if the outcome is
/// [`Outcome::Ignored`]. `answers` is `None` until the instance has a table.
pub fn answer(answers: Option<&Answers>, request: &Request<'_>, response: &mut Vec<u8>) -> Outcome {
    response.clear();
    let Some(query) = Query::read(request.message) else { return Outcome::Ignored };
    let reply = decide(answers, &query, request);
    write(&query, reply, 0, response);
    let limit = match request.transport {
        Transport::Udp => query.edns.map_or(0, |edns| edns.payload).clamp(UDP_PAYLOAD_MIN, UDP_PAYLOAD_MAX),
        Transport::LimitedUdp => 0,
        Transport::Tcp => u16::MAX,
    };
    if response.len() <= usize::from(limit) {
        return reply.outcome;
    }
    response.clear();
    write(&query, Reply { sections: None, ..reply }, FLAG_TRUNCATED, response);
    Outcome::Truncated
}

fn decide<'a>(answers: Option<&'a Answers>, query: &Query<'_>, request: &Request<'_>) -> Reply<'a> {
    if query.edns.is_some_and(|edns| edns.version != 0) {
        return Reply::error(Outcome::BadVers);
    }
    match query.opcode() {
        OPCODE_QUERY => {}
        OPCODE_NOTIFY | OPCODE_UPDATE => return Reply::error(Outcome::Refused),
        _ => return Reply::error(Outcome::NotImp),
    }
    let Some(Question { name, record_type, class }) = query.question else { return Reply::error(Outcome::FormErr) };
    if !query.is_well_formed {
        return Reply::error(Outcome::FormErr);
    }
    let record_type = RecordType::from(record_type);
    if class != CLASS_IN || matches!(record_type, RecordType::AXFR | RecordType::IXFR) {
        return Reply::error(Outcome::Refused);
    }
    let Some(answers) = answers else { return Reply::error(Outcome::ServFail) };
    // No length byte is a letter, because a label has at most 63 bytes.
    let mut buffer = [0_u8; NAME_MAX];
    let lower_case = &mut buffer[..name.len()];
    lower_case.copy_from_slice(name);
    lower_case.make_ascii_lowercase();
    match answers.lookup(lower_case, record_type) {
        Lookup::Found(zone, responses) => draw(zone, responses, query.edns.and_then(|edns| edns.subnet), request),
        Lookup::NoData(zone) => Reply::negative(Outcome::NoData, zone),
        Lookup::NoSuchName(zone) => Reply::negative(Outcome::NxDomain, zone),
        Lookup::OtherZone => Reply::error(Outcome::Refused),
    }
}

/// Draws a response for the client's area, which comes from its subnet or else from its resolver's address.
fn draw<'a>(
    zone: &ZoneAnswers,
    responses: &'a Responses,
    subnet: Option<ClientSubnet<'_>>,
    request: &Request<'_>,
) -> Reply<'a> {
    let mut area = None;
    let mut scope = 0;
    if let Some(geography) = request.geography
        && responses.depends_on_client()
    {
        // A prefix of zero means that the client withholds its address.
        let subnet = subnet.filter(|subnet| subnet.prefix > 0);
        let address = subnet.map_or(request.source.to_canonical(), |subnet| subnet.address);
        let location = geography.locate(address, &zone.areas);
        area = location.and_then(|location| location.area);
        if let Some(subnet) = subnet {
            scope = location.map_or(subnet.prefix, |location| location.prefix);
        }
    }
    Reply { outcome: Outcome::Answer, sections: Some(responses.draw(area, request.random)), scope }
}

fn write(query: &Query<'_>, reply: Reply<'_>, extra_flags: u16, out: &mut Vec<u8>) {
    let code = reply.outcome.response_code();
    let mut flags = FLAG_RESPONSE | (query.flags & ECHOED_FLAGS) | extra_flags | u16::from(code.low());
    if matches!(reply.outcome, Outcome::Answer | Outcome::NoData | Outcome::NxDomain) {
        flags |= FLAG_AUTHORITATIVE;
    }
    let no_records = Sections::default();
    let sections = reply.sections.unwrap_or(&no_records);
    push_u16(out, query.id);
    push_u16(out, flags);
    push_u16(out, u16::from(query.question.is_some()));
    push_u16(out, sections.answers);
    push_u16(out, sections.authorities);
    push_u16(out, sections.additionals + u16::from(query.edns.is_some()));
    if let Some(question) = query.question {
        out.extend_from_slice(question.name);
        push_u16(out, question.record_type);
        push_u16(out, question.class);
    }
    out.extend_from_slice(&sections.bytes);
    if let Some(edns) = &query.edns {
        write_edns(edns, code, reply.scope, out);
    }
}

/// Writes the OPT record (RFC 6891, section 6.1), and echoes a client subnet with its scope (RFC 7871, section 6).
fn write_edns(edns: &Edns<'_>, code: ResponseCode, scope: u8, out: &mut Vec<u8>) {
    let root_name = 0;
    let version = 0;
    out.push(root_name);
    push_u16(out, TYPE_OPT);
    push_u16(out, UDP_PAYLOAD_MAX);
    out.extend_from_slice(&[code.high(), version]);
    push_u16(out, edns.flags & FLAG_DNSSEC_OK);
    let Some(subnet) = edns.subnet else {
        push_u16(out, 0);
        return;
    };
    // The family and two prefix lengths precede the address. The option's code and length precede those.
    let option_length = 4 + subnet.bytes.len() as u16;
    push_u16(out, 4 + option_length);
    push_u16(out, OPTION_CLIENT_SUBNET);
    push_u16(out, option_length);
    push_u16(out, subnet.family);
    out.extend_from_slice(&[subnet.prefix, scope]);
    out.extend_from_slice(subnet.bytes);
}

fn push_u16(out: &mut Vec<u8>, value: u16) {
    out.extend_from_slice(&value.to_be_bytes());
}
