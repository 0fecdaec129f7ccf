//! Describes a client's verified certificate to backends and in the access log, in the same form as Envoy.

use aws_lc_rs::digest::{SHA256, digest};
use http::HeaderValue;
use std::fmt::Write;
use std::net::IpAddr;
use tidegate_identity::Certificate;

#[derive(Debug)]
pub(crate) struct ClientCertificate {
    /// Its first URI, or else its first DNS name.
    pub(crate) identity: Option<String>,
    /// The value of `X-Forwarded-Client-Cert`.
    pub(crate) header: HeaderValue,
}

impl ClientCertificate {
    /// Returns `None` if `der` is no certificate, or if one of its names has a control character.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        let Certificate { ids, mut hosts, .. } = Certificate::read(der)?;
        hosts.retain(|host| host.parse::<IpAddr>().is_err());
        let mut header = format!("Hash={}", hex::encode(digest(&SHA256, der)));
        for (key, names) in [("URI", &ids), ("DNS", &hosts)] {
            for name in names {
                write!(header, ";{key}={}", quoted(name)).ok()?;
            }
        }
        let identity = ids.into_iter().chain(hosts).next();
        Some(Self { identity, header: HeaderValue::try_from(header).ok()? })
    }
}

/// Quotes a name that has one of the header's separators, so that it cannot pass for a second name.
fn quoted(name: &str) -> String {
    if !name.contains([',', ';', '=', '"', '\\']) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_separators_are_quoted() {
        assert_eq!(quoted("spiffe://a/b"), "spiffe://a/b");
        assert_eq!(quoted("a;URI=b"), r#""a;URI=b""#);
        assert_eq!(quoted(r#"a\"b"#), r#""a\\\"b""#);
    }
}
