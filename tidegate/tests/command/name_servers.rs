//! A resolver, a parent zone's server and a child zone's server on loopback, whose records a test chooses.

use crate::dns::{HOST, NAME, NAME_SERVER, ZONE};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, CNAME, NS, NULL, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};

/// The records. By default, all of them are right for [`crate::dns::sample`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Zones {
    /// The target of the parent's NS record.
    pub(crate) delegated_to: Option<&'static str>,
    pub(crate) glue: Option<&'static str>,
    pub(crate) has_ds: bool,
    /// The child's answers for the name, given in turn. Each is an address or a CNAME's target. The resolver has cached
    /// the first.
    pub(crate) answers: &'static [&'static str],
    /// Whether the child's server refuses every query.
    pub(crate) is_lame: bool,
    /// Whether the child's server answers only over TCP.
    pub(crate) truncates: bool,
}

impl Default for Zones {
    fn default() -> Self {
        Self {
            delegated_to: Some(NAME_SERVER),
            glue: Some("127.0.0.2"),
            has_ds: false,
            answers: &["192.0.2.10", "192.0.2.20"],
            is_lame: false,
            truncates: false,
        }
    }
}

/// Where the servers listen.
pub(crate) struct Addresses {
    pub(crate) resolver: SocketAddr,
    /// The port of the parent's server at 127.0.0.1, and of the child's at 127.0.0.2.
    pub(crate) port: u16,
}

fn name(text: &str) -> Name {
    Name::from_ascii(format!("{text}.")).expect("a name")
}

/// An A record, or a CNAME if `value` is no address.
fn record(owner: &str, value: &str) -> Record {
    let data = value.parse().map_or_else(|_| RData::CNAME(CNAME(name(value))), |address| RData::A(A(address)));
    Record::from_rdata(name(owner), 10, data)
}

fn ns(zone: &str, host: &str) -> Record {
    Record::from_rdata(name(zone), 10, RData::NS(NS(name(host))))
}

/// Answers with the records that match the question.
fn answer(query: &Message, records: &[Record]) -> Message {
    let question = &query.queries[0];
    let is_wanted = |record: &&Record| {
        record.name == question.name && [question.query_type, RecordType::CNAME].contains(&record.record_type())
    };
    let mut response = query.clone().into_response();
    response.answers = records.iter().filter(is_wanted).cloned().collect();
    response.metadata.authoritative = !query.metadata.recursion_desired;
    response
}

impl Zones {
    fn resolver(self, query: &Message) -> Message {
        let mut records = vec![
            ns("shop.test", "ns.shop.test"),
            record("ns.shop.test", "127.0.0.1"),
            ns(ZONE, NAME_SERVER),
            record(NAME_SERVER, "127.0.0.2"),
            record(HOST, NAME),
            record("lb.cloud.test", "192.0.2.50"),
        ];
        records.extend(self.answers.first().map(|value| record(NAME, value)));
        answer(query, &records)
    }

    fn parent(self, query: &Message) -> Message {
        let mut records = vec![record(HOST, NAME)];
        if self.has_ds {
            let data = RData::Unknown { code: RecordType::DS, rdata: NULL::with(vec![0, 1, 13, 2, 0]) };
            records.push(Record::from_rdata(name(ZONE), 10, data));
        }
        let mut response = answer(query, &records);
        if query.queries[0].query_type == RecordType::NS {
            response.metadata.authoritative = self.delegated_to.is_none();
            response.authorities.extend(self.delegated_to.map(|host| ns(ZONE, host)));
            response.additionals.extend(self.glue.map(|address| record(NAME_SERVER, address)));
        }
        response
    }

    /// `turn` counts the queries for an A record.
    fn child(self, query: &Message, turn: &mut usize) -> Message {
        if self.is_lame {
            let mut response = query.clone().into_response();
            response.metadata.response_code = ResponseCode::Refused;
            return response;
        }
        let soa = SOA::new(name(NAME_SERVER), name("hostmaster.shop.test"), 1, 10, 10, 10, 10);
        let mut records = vec![Record::from_rdata(name(ZONE), 10, RData::SOA(soa))];
        records.extend(self.answers.iter().cycle().nth(*turn).map(|value| record(NAME, value)));
        *turn += usize::from(query.queries[0].query_type == RecordType::A);
        answer(query, &records)
    }

    /// Starts the servers. Their threads end with the test process.
    pub(crate) fn start(self) -> Addresses {
        let resolver = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let sockets = std::iter::repeat_with(Sockets::bind).take(100).flatten().next().expect("a common port");
        let port = sockets.parent.local_addr().expect("an address").port();
        let addresses = Addresses { resolver: resolver.local_addr().expect("an address"), port };
        serve_udp(resolver, move |query| self.resolver(query));
        serve_udp(sockets.parent, move |query| self.parent(query));
        let mut turn = 0;
        serve_udp(sockets.child, move |query| {
            let response = self.child(query, &mut turn);
            if self.truncates { response.truncate() } else { response }
        });
        serve_tcp(sockets.child_tcp, move |query| self.child(query, &mut turn));
        addresses
    }
}

/// The authoritative servers' sockets, which all have the same port.
struct Sockets {
    parent: UdpSocket,
    child: UdpSocket,
    child_tcp: TcpListener,
}

impl Sockets {
    fn bind() -> Option<Self> {
        let parent = UdpSocket::bind("127.0.0.1:0").ok()?;
        let address = ("127.0.0.2", parent.local_addr().ok()?.port());
        Some(Self { parent, child: UdpSocket::bind(address).ok()?, child_tcp: TcpListener::bind(address).ok()? })
    }
}

fn serve_udp(socket: UdpSocket, mut respond: impl FnMut(&Message) -> Message + Send + 'static) {
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let Ok(query) = Message::from_vec(&buffer[..length]) else { continue };
            socket.send_to(&respond(&query).to_vec().expect("a response"), client).expect("sent");
        }
    });
}

fn serve_tcp(listener: TcpListener, mut respond: impl FnMut(&Message) -> Message + Send + 'static) {
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            let mut length = [0; 2];
            stream.read_exact(&mut length).expect("a length");
            let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut query).expect("a query");
            let response = respond(&Message::from_vec(&query).expect("a query")).to_vec().expect("a response");
            let mut framed = (response.len() as u16).to_be_bytes().to_vec();
            framed.extend(response);
            stream.write_all(&framed).expect("sent");
        }
    });
}
