//! Tests of upstream settings and address ranges.

use super::{SERVICE, assert_one_diagnostic, diagnostics, fleet};
use tidegate_domain::{Millis, UpstreamProtocol};

const PLACES: &str = "places.yaml";
const FRANKFURT: &str = "costPerMillion: $0.30";

#[test]
fn upstream_settings_change_the_revision_only_if_set() {
    let with = |settings: &str| fleet(&[(SERVICE, "  routes:", &format!("  upstream: {settings}\n  routes:"))]);
    let (plain, set) = (fleet(&[]), with("{ protocol: http2, idleTimeout: 4s }"));
    assert_eq!(with("{}").revision, plain.revision);
    assert_ne!(set.revision, with("{ protocol: http2 }").revision);
    let [plain_service, service] = [&plain.services[0], &set.services[0]];
    assert_eq!(
        (plain_service.upstream_protocol(), plain_service.upstream_idle_timeout()),
        (UpstreamProtocol::Http1, Millis(1_500))
    );
    assert_eq!(
        (service.upstream_protocol(), service.upstream_idle_timeout()),
        (UpstreamProtocol::Http2, Millis(4_000))
    );
    assert_one_diagnostic(&[(SERVICE, "  routes:", "  upstream: { idleTimeout: 0s }\n  routes:")], "must not be 0");
}

#[test]
fn address_ranges_are_checked_against_endpoints_and_other_countries() {
    let ranges = |list: &str| format!("{FRANKFURT}, addressRanges: [{list}]");
    let with = |list: &str| fleet(&[(PLACES, FRANKFURT, &ranges(list))]).revision;
    assert_ne!(with("127.0.11.0/24"), fleet(&[]).revision);
    assert_eq!(with("127.0.11.0/24, 10.0.0.1"), with("10.0.0.1/32, 127.0.11.0/24"));
    for (list, expected) in [
        (
            "127.0.11.1/24",
            "addressRanges[0]: `127.0.11.1/24` has address bits set beyond its prefix; write `127.0.11.0/24`",
        ),
        ("frankfurt", "`frankfurt` is not an address range"),
        ("127.0.11.11", "127.0.11.12 is outside the address ranges of aws/eu-central-1"),
        ("127.0.11.0/24, 127.0.12.11", "127.0.12.11 is in the address ranges of aws/eu-central-1 (DE)"),
    ] {
        assert_one_diagnostic(&[(PLACES, FRANKFURT, &ranges(list))], expected);
    }
    let virginia =
        (PLACES, "costPerMillion: $0.28", "costPerMillion: $0.28, addressRanges: [127.0.12.0/24, 10.1.0.0/16]");
    let errors = diagnostics(&[(PLACES, FRANKFURT, &ranges("127.0.11.0/24, 10.0.0.0/8")), virginia]).concat();
    assert!(errors.contains("`10.1.0.0/16` overlaps a range of aws/eu-central-1 (DE)"), "{errors}");
}
