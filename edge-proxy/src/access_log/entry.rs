//! The fields of an access log line. They are written straight into a buffer, because this runs for every request.

use super::writer::AccessLogs;
use crate::accept::Peer;
use crate::added_headers::{AddedHeaders, REQUEST_ID};
use crate::balance::{Cluster, Host};
use crate::finished_requests::FinishedRequests;
use crate::model::ServiceListener;
use http::{HeaderName, HeaderValue, header};
use pingora::http::RequestHeader;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use time::OffsetDateTime;

/// Enough for a typical line, so that its buffer does not grow.
const LINE_CAPACITY: usize = 640;
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

/// Where a request or session was last sent.
pub(crate) struct Destination {
    pub(crate) cluster: Arc<Cluster>,
    /// An index into the cluster's localities.
    pub(crate) locality: usize,
    pub(crate) host: Arc<Host>,
}

impl Destination {
    /// The counts of the requests whose last try went to this locality.
    pub(crate) fn finished(&self) -> &FinishedRequests {
        &self.cluster.localities[self.locality].load.finished
    }
}

pub(crate) struct Entry<'a> {
    pub(crate) listener: &'a ServiceListener,
    pub(crate) peer: &'a Peer,
    pub(crate) began: Instant,
    /// The peer's address, or the one that a trusted hop reports.
    pub(crate) client: IpAddr,
    pub(crate) class: Option<&'a str>,
    pub(crate) destination: Option<&'a Destination>,
    /// Why it was refused or cut. `None` if all went well.
    pub(crate) reason: Option<&'a str>,
    pub(crate) bytes_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) added_headers: Option<&'a AddedHeaders>,
    /// `None` for a TCP session.
    pub(crate) http: Option<HttpFields<'a>>,
}

pub(crate) struct HttpFields<'a> {
    /// `None` if the request could not be parsed.
    pub(crate) head: Option<&'a RequestHeader>,
    /// 0 if there was no response.
    pub(crate) status: u16,
    pub(crate) grpc_status: Option<u32>,
}

impl<'a> Entry<'a> {
    /// An entry for a connection that begins now.
    pub(crate) fn new(listener: &'a ServiceListener, peer: &'a Peer) -> Self {
        Self {
            listener,
            peer,
            began: Instant::now(),
            client: peer.address,
            class: None,
            destination: None,
            reason: None,
            bytes_received: 0,
            bytes_sent: 0,
            added_headers: None,
            http: None,
        }
    }

    /// Queues the line, if the listener has an access log.
    pub(crate) fn write(&self, logs: &AccessLogs) {
        if let Some(path) = &self.listener.access_log {
            logs.write(path, &self.line());
        }
    }

    fn line(&self) -> Vec<u8> {
        let duration = self.began.elapsed();
        let locality = self.destination.map(|to| &to.cluster.localities[to.locality]);
        let certificate = self.peer.certificate.as_ref();
        let mut line = Line::start(SystemTime::now() - duration);
        line.text("listener", Some(&self.listener.name));
        line.address("client", self.client);
        line.text("client_identity", certificate.and_then(|certificate| certificate.identity.as_deref()));
        line.text("class", self.class);
        line.text("region", locality.map(|locality| &*locality.region));
        line.text("country", locality.map(|locality| locality.jurisdiction.as_str()));
        line.endpoint("endpoint", self.destination.map(|to| to.host.address));
        line.number("duration_ms", Some(duration.as_millis() as u64));
        line.number("bytes_received", Some(self.bytes_received));
        line.number("bytes_sent", Some(self.bytes_sent));
        line.text("reason", self.reason);
        if let Some(HttpFields { head, status, grpc_status }) = self.http {
            let value = |name: &HeaderName| head.and_then(|head| head.headers.get(name));
            line.text("method", head.map(|head| head.method.as_str()));
            line.header("host", value(&header::HOST));
            // The query is left out, because it may hold a token or personal data.
            line.text("path", head.map(|head| head.uri.path()));
            line.number("status", Some(status.into()));
            line.number("grpc_status", grpc_status.map(u64::from));
            let own_id = self.added_headers.and_then(|added| added.get(REQUEST_ID.as_str()));
            line.header("request_id", own_id.or_else(|| value(&REQUEST_ID)));
            line.header("traceparent", value(&TRACEPARENT));
        }
        line.finish()
    }
}

/// A JSON object under construction. Writes to its buffer cannot fail, so their results are ignored.
struct Line(Vec<u8>);

impl Line {
    fn start(time: SystemTime) -> Self {
        let time = OffsetDateTime::from(time);
        let (year, month, day) = time.to_calendar_date();
        let mut line = Self(Vec::with_capacity(LINE_CAPACITY));
        line.0.extend_from_slice(b"{\"time\":\"");
        line.time_part(year.unsigned_abs(), 4, b'-');
        line.time_part(u8::from(month).into(), 2, b'-');
        line.time_part(day.into(), 2, b'T');
        line.time_part(time.hour().into(), 2, b':');
        line.time_part(time.minute().into(), 2, b':');
        line.time_part(time.second().into(), 2, b'.');
        line.time_part(time.millisecond().into(), 3, b'Z');
        line.0.push(b'"');
        line
    }

    fn time_part(&mut self, value: u32, digits: u32, separator: u8) {
        for position in (0..digits).rev() {
            self.0.push(b'0' + (value / 10_u32.pow(position) % 10) as u8);
        }
        self.0.push(separator);
    }

    // Inlined, the copies have constant lengths.
    #[inline(always)]
    fn key(&mut self, key: &str) {
        self.0.extend_from_slice(b",\"");
        self.0.extend_from_slice(key.as_bytes());
        self.0.extend_from_slice(b"\":");
    }

    fn text(&mut self, key: &str, value: Option<&str>) {
        self.key(key);
        self.string(value.map(str::as_bytes));
    }

    fn string(&mut self, value: Option<&[u8]>) {
        let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
        match value {
            Some(bytes) if bytes.iter().all(is_plain) => {
                self.0.push(b'"');
                self.0.extend_from_slice(bytes);
                self.0.push(b'"');
            }
            Some(bytes) => {
                let _ = serde_json::to_writer(&mut self.0, &String::from_utf8_lossy(bytes));
            }
            None => self.0.extend_from_slice(b"null"),
        }
    }

    fn number(&mut self, key: &str, value: Option<u64>) {
        self.key(key);
        let _ = serde_json::to_writer(&mut self.0, &value);
    }

    fn header(&mut self, key: &str, value: Option<&HeaderValue>) {
        self.key(key);
        self.string(value.map(HeaderValue::as_bytes));
    }

    /// An address has no character that needs escaping.
    fn address(&mut self, key: &str, value: IpAddr) {
        self.key(key);
        self.0.push(b'"');
        match value {
            IpAddr::V4(address) => self.ipv4(address),
            IpAddr::V6(address) => {
                let _ = write!(self.0, "{address}");
            }
        }
        self.0.push(b'"');
    }

    fn endpoint(&mut self, key: &str, value: Option<SocketAddr>) {
        self.key(key);
        match value {
            Some(SocketAddr::V4(endpoint)) => {
                self.0.push(b'"');
                self.ipv4(*endpoint.ip());
                self.0.push(b':');
                let _ = serde_json::to_writer(&mut self.0, &endpoint.port());
                self.0.push(b'"');
            }
            Some(SocketAddr::V6(endpoint)) => {
                let _ = write!(self.0, "\"{endpoint}\"");
            }
            None => self.0.extend_from_slice(b"null"),
        }
    }

    /// Writes the same text as `Display`, which makes several dynamic calls for each octet.
    fn ipv4(&mut self, address: Ipv4Addr) {
        for (position, octet) in address.octets().into_iter().enumerate() {
            if position > 0 {
                self.0.push(b'.');
            }
            if octet >= 100 {
                self.0.push(b'0' + octet / 100);
            }
            if octet >= 10 {
                self.0.push(b'0' + octet / 10 % 10);
            }
            self.0.push(b'0' + octet % 10);
        }
    }

    fn finish(mut self) -> Vec<u8> {
        self.0.extend_from_slice(b"}\n");
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::time::Duration;

    #[test]
    fn line_is_json_whatever_the_client_sends() {
        let mut line = Line::start(SystemTime::UNIX_EPOCH + Duration::from_millis(1_767_323_045_006));
        line.text("path", Some("/\"a\\\n"));
        line.header("host", Some(&HeaderValue::from_bytes(b"a\xff\t").unwrap()));
        line.address("client", IpAddr::from([192, 0, 2, 1]));
        line.number("status", Some(200));
        line.text("reason", None);
        let line = line.finish();
        assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1));
        let expected = json!({
            "time": "2026-01-02T03:04:05.006Z", "path": "/\"a\\\n", "host": "a\u{fffd}\t", "client": "192.0.2.1",
            "status": 200, "reason": null,
        });
        assert_eq!(serde_json::from_slice::<Value>(&line).unwrap(), expected);
    }

    #[test]
    fn addresses_have_their_usual_form() {
        for text in ["0.9.10.99:0", "100.105.200.255:65535", "[2001:db8::1]:443"] {
            let endpoint: SocketAddr = text.parse().unwrap();
            let mut line = Line::start(SystemTime::UNIX_EPOCH);
            line.address("client", endpoint.ip());
            line.endpoint("endpoint", Some(endpoint));
            let fields: Value = serde_json::from_slice(&line.finish()).unwrap();
            assert_eq!(fields["client"], endpoint.ip().to_string());
            assert_eq!(fields["endpoint"], text);
        }
    }
}
