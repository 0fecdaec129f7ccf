//! Parses values with units, countries and addresses, reporting invalid ones with a hint.

use super::countries::{hint_for, is_country};
use crate::diagnostic::{Sink, Src};
use crate::raw::{At, DurationText};
use crate::units::{self, Expected};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;
use tidegate_domain::{Jurisdiction, Millis};

pub(crate) use tidegate_domain::redirect::covers;

/// Parses `value` with `parse`. An invalid value is reported and replaced by `T::default()`.
pub(crate) fn unit<T: Default, R: AsRef<str>>(
    value: &At<R>,
    parse: fn(&str) -> Result<T, Expected>,
    src: &Src,
    key: &str,
    sink: &mut Sink,
) -> T {
    let text = value.value.as_ref();
    parse(text).unwrap_or_else(|expected| {
        sink.error(src, value.line, key, format!("cannot parse `{text}`"), &format!("write {expected}"));
        T::default()
    })
}

pub(crate) fn positive_duration(
    text: Option<&At<DurationText>>,
    src: &Src,
    key: &str,
    sink: &mut Sink,
) -> Option<Millis> {
    let text = text?;
    if units::duration(&text.value.0) == Ok(Millis(0)) {
        sink.error(
            src,
            text.line,
            key,
            "the duration must not be 0",
            "write a longer one, or remove it for the default",
        );
    }
    Some(unit(text, units::duration, src, key, sink))
}

pub(crate) fn port(port: &At<u16>, src: &Src, key: &str, sink: &mut Sink) -> u16 {
    if port.value == 0 {
        sink.error(src, port.line, key, "0 is not a valid port", "write a port from 1 to 65535");
    }
    port.value
}

/// Returns a whole number, reporting one outside `range`.
pub(crate) fn number_in(number: &At<u32>, range: RangeInclusive<u32>, src: &Src, key: &str, sink: &mut Sink) -> u32 {
    if !range.contains(&number.value) {
        let hint = format!("write a number from {} to {}", range.start(), range.end());
        sink.error(src, number.line, key, format!("{} is out of range", number.value), &hint);
    }
    number.value
}

/// Whether `text` is an HTTP method in upper case.
pub(crate) fn is_method(text: &str) -> bool {
    (1..=20).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_uppercase())
}

/// Splits the authority of a URL into its host, with the brackets of an IPv6 address, and its port. `None` if either is
/// invalid, or if it has a user name.
pub(crate) fn url_authority(text: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, digits)) if !text.ends_with(']') => {
            let port: u16 = digits.parse().ok()?;
            if port == 0 || port.to_string() != digits {
                return None;
            }
            (host, Some(port))
        }
        _ => (text, None),
    };
    let is_valid = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => is_host(host) && !host.contains(':'),
    };
    is_valid.then_some((host, port))
}

/// Parses a country code, reporting an invalid one.
pub(crate) fn country(text: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> Option<Jurisdiction> {
    let read = if is_country(&text.value) { Jurisdiction::new(&text.value).ok() } else { None };
    if read.is_none() {
        sink.error(src, text.line, key, format!("`{}` is not a country code", text.value), &hint_for(&text.value));
    }
    read
}

/// Whether `text` is an IP address or a host name (RFC 1123).
pub(crate) fn is_host(text: &str) -> bool {
    if text.parse::<IpAddr>().is_ok() {
        return true;
    }
    let label = |l: &str| {
        (1..=63).contains(&l.len())
            && !l.starts_with('-')
            && !l.ends_with('-')
            && l.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    // An all-digit last label indicates a mistyped IP address.
    let numeric = text.rsplit('.').next().is_some_and(|l| l.bytes().all(|b| b.is_ascii_digit()));
    text.len() <= 253 && text.split('.').all(label) && !numeric
}

/// Whether `text` is a host name in lower case and without a final dot.
pub(crate) fn is_dns_name(text: &str) -> bool {
    is_host(text) && text.parse::<IpAddr>().is_err() && !text.bytes().any(|b| b.is_ascii_uppercase())
}

/// Returns a DNS name as written, reporting an invalid one.
pub(crate) fn dns_name(text: &At<String>, src: &Src, key: &str, sink: &mut Sink) -> String {
    if !is_dns_name(&text.value) {
        let hint = "write a host name in lower case, without `*` or a final dot";
        sink.error(src, text.line, key, format!("`{}` is not a valid DNS name", text.value), hint);
    }
    text.value.clone()
}

/// Parses addresses that DNS answers give to clients, and sorts them. Invalid ones are reported and left out.
pub(crate) fn public_addresses(texts: &[At<String>], src: &Src, key: &str, sink: &mut Sink) -> Vec<IpAddr> {
    let mut addresses = BTreeSet::new();
    for (i, At { value: text, line }) in texts.iter().enumerate() {
        let key = format!("{key}[{i}]");
        let Ok(address) = text.parse::<IpAddr>() else {
            let hint = "write an IPv4 or IPv6 address, without a port";
            sink.error(src, *line, &key, format!("`{text}` is not an IP address"), hint);
            continue;
        };
        let address = address.to_canonical();
        let is_link_local = match address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        if address.is_unspecified() || address.is_multicast() || is_link_local {
            sink.error(src, *line, &key, format!("clients cannot connect to `{text}`"), "write the public address");
        } else if !addresses.insert(address) {
            sink.error(src, *line, &key, format!("`{text}` is listed twice"), "remove one of them");
        }
    }
    addresses.into_iter().collect()
}

/// `host:port` with a port above 0.
pub(crate) fn host_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let port = port.parse::<u16>().ok().filter(|p| *p > 0)?;
    is_host(host).then_some((host, port))
}

/// Whether `text` is a valid service domain: a lower-case host name, `*`, or `*.` followed by a name.
pub(crate) fn is_domain(text: &str) -> bool {
    let name = text.strip_prefix("*.").unwrap_or(text);
    text == "*" || (is_host(name) && !text.bytes().any(|b| b.is_ascii_uppercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_domains() {
        for good in ["10.0.0.1", "::1", "a.example", "db-1", "xn--bcher-kva.example"] {
            assert!(is_host(good), "{good}");
        }
        for bad in ["", "10.0.0.256", "a..b", "-a", "a_b", "a b", "http://a"] {
            assert!(!is_host(bad), "{bad}");
        }
        assert!(is_domain("*") && is_domain("*.a.example") && !is_domain("A.example") && !is_domain("a.*"));
        assert!(covers("*.a.example", "b.a.example") && !covers("*.a.example", "a.example") && covers("*", "x"));
        assert_eq!(host_port("[::1]:53"), Some(("::1", 53)));
        assert_eq!(host_port("1.2.3.4:0"), None);
    }
}
