//! Recognises connection failures caused by this host: a missing address family, or exhausted file descriptors, ports
//! or memory. Such failures say nothing about the target.

use crate::log_limit::OncePerMinute;
use nix::errno::Errno;
use nix::ifaddrs::getifaddrs;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::{Error, ErrorKind};
use std::net::{IpAddr, Ipv6Addr};
use std::time::SystemTime;

/// The usual soft limit on open files.
const DESCRIPTORS_ASSUMED: usize = 1_024;
/// Far more than all probes in flight need.
const DESCRIPTORS_WANTED: nix::libc::rlim_t = 65_536;

/// The address families this host can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AddressFamilies {
    v4: bool,
    v6: bool,
}

impl AddressFamilies {
    /// Reads the current interfaces. If that fails, assumes both families, so failures count normally.
    pub(crate) fn now() -> Self {
        let Ok(all) = getifaddrs() else { return Self { v4: true, v6: true } };
        let addresses = all.filter_map(|interface| interface.address);
        let ips = addresses.filter_map(|address| {
            let v4 = address.as_sockaddr_in().map(|a| IpAddr::V4(a.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|a| IpAddr::V6(a.ip())))
        });
        Self::of(ips)
    }

    /// Loopback and link-local addresses do not count.
    fn of(ips: impl IntoIterator<Item = IpAddr>) -> Self {
        let mut out = Self { v4: false, v6: false };
        for ip in ips {
            match ip {
                IpAddr::V4(ip) => out.v4 |= !ip.is_loopback() && !ip.is_link_local(),
                IpAddr::V6(ip) => out.v6 |= !ip.is_loopback() && !ip.is_unicast_link_local(),
            }
        }
        out
    }

    /// Whether this host can reach addresses of `to`'s family.
    pub(crate) fn can_reach(self, to: IpAddr) -> bool {
        to.is_loopback()
            || match to {
                IpAddr::V4(_) => self.v4,
                IpAddr::V6(ip) => self.v6 || (self.v4 && Ipv6Addr::to_ipv4_mapped(&ip).is_some()),
            }
    }

    /// Filters resolved addresses to usable families, since a vantage without IPv6 would otherwise fail every other
    /// probe of a dual-stack name. Returns all if none is usable. Prefers IPv4, as edges do.
    pub(crate) fn pick(self, found: Vec<IpAddr>) -> Vec<IpAddr> {
        let mut picked: Vec<IpAddr> = found.iter().copied().filter(|to| self.can_reach(*to)).collect();
        if picked.iter().any(IpAddr::is_ipv4) {
            picked.retain(IpAddr::is_ipv4);
        }
        if picked.is_empty() { found } else { picked }
    }
}

/// Whether a connection to `to` failed for a local reason. A missing route to one network is not local: that is how a
/// lost path looks from here.
pub(crate) fn is_local_error(error: &Error, to: IpAddr) -> bool {
    let exhausted = [Errno::EMFILE, Errno::ENFILE, Errno::ENOBUFS, Errno::ENOMEM, Errno::EAFNOSUPPORT];
    if error.raw_os_error().is_some_and(|code| exhausted.contains(&Errno::from_raw(code))) {
        return true;
    }
    match error.kind() {
        // No source address or port is available.
        ErrorKind::AddrNotAvailable => true,
        ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable => !AddressFamilies::now().can_reach(to),
        _ => false,
    }
}

/// Whether the process or the host has no file descriptor left.
pub(crate) fn is_out_of_descriptors(error: &Error) -> bool {
    matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE))
}

/// Logs a lack of file descriptors, at most once a minute. A report cannot carry this cause to the servers.
pub(crate) fn log_descriptor_shortage(error: &Error) {
    static LIMIT: OncePerMinute = OncePerMinute::new();
    if is_out_of_descriptors(error) && LIMIT.admits(SystemTime::now()) {
        tracing::warn!(%error, "out of file descriptors; raise the limit on open files (LimitNOFILE, or ulimit -n)");
    }
}

/// Raises the soft limit on open files as far as the hard limit allows, and returns it. When a provider drops all
/// packets, every probe of it holds a connection until its timeout, and the usual soft limit is too low for that.
pub(crate) fn raise_descriptor_limit() -> usize {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return DESCRIPTORS_ASSUMED };
    let wanted = hard.min(DESCRIPTORS_WANTED);
    let is_raised = soft < wanted && setrlimit(Resource::RLIMIT_NOFILE, wanted, hard).is_ok();
    usize::try_from(if is_raised { wanted } else { soft }).unwrap_or(usize::MAX)
}

/// Whether a lookup failed because the name has no address, and not because the resolver failed.
///
/// The standard library passes on only the text of `getaddrinfo`'s error. These are glibc's and musl's texts for
/// `EAI_NONAME` and `EAI_NODATA`. Any other counts as a failure of the resolver, which changes no target's state.
pub(crate) fn is_name_denied(error: &Error) -> bool {
    const DENIALS: [&str; 3] =
        ["Name or service not known", "No address associated with hostname", "Name does not resolve"];
    let text = error.to_string();
    DENIALS.iter().any(|denial| text.ends_with(denial))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(all: &[&str]) -> Vec<IpAddr> {
        all.iter().map(|ip| ip.parse().expect("an address")).collect()
    }

    #[test]
    fn resolver_failure_is_no_denial_of_the_name() {
        let is_denied =
            |text: &str| is_name_denied(&Error::other(format!("failed to lookup address information: {text}")));
        assert!(is_denied("Name or service not known"));
        assert!(!is_denied("Temporary failure in name resolution"));
    }

    #[test]
    fn only_routable_address_families_count() {
        let here = AddressFamilies::of(ips(&["127.0.0.1", "10.0.0.7", "::1", "fe80::1"]));
        assert_eq!(here, AddressFamilies { v4: true, v6: false });
        assert_eq!(here.pick(ips(&["2001:db8::1", "192.0.2.1"])), ips(&["192.0.2.1"]));
        assert_eq!(here.pick(ips(&["2001:db8::1"])), ips(&["2001:db8::1"]), "better a bad address than none");
        assert_eq!(here.pick(ips(&["::1"])), ips(&["::1"]));
        let both = AddressFamilies::of(ips(&["10.0.0.7", "2001:db8::7"]));
        assert_eq!(both.pick(ips(&["2001:db8::1", "192.0.2.1"])), ips(&["192.0.2.1"]), "as it is for edges");
    }

    #[test]
    fn only_local_resource_errors_are_local() {
        let v4 = ips(&["192.0.2.1"])[0];
        let own = |errno: Errno| is_local_error(&Error::from(errno), v4);
        assert!(own(Errno::EMFILE) && own(Errno::EADDRNOTAVAIL) && own(Errno::EAFNOSUPPORT));
        assert!(!own(Errno::ECONNREFUSED) && !own(Errno::ETIMEDOUT) && !own(Errno::ECONNRESET));
        assert!(is_out_of_descriptors(&Error::from(Errno::EMFILE)));
        assert!(!is_out_of_descriptors(&Error::from(Errno::EAFNOSUPPORT)), "that affects only some targets");
        let lost = Error::from(Errno::ENETUNREACH);
        assert_eq!(is_local_error(&lost, v4), !AddressFamilies::now().v4, "an unreachable network is a lost path");
        assert!(!is_local_error(&lost, ips(&["127.0.0.1"])[0]));
    }
}
