//! Entry points for fuzzers and corpus tests. Only built with the `fuzzing` feature, which no program enables.
//!
//! Each accepts arbitrary bytes, returns whether they were accepted, and panics on failure.

use crate::probe::body::{Progress, progress};
use crate::probe::{ProbeRequest, status};
use crate::targets::{checked, from_cache_bytes, from_json, to_cache_bytes};
use prost::Message;
use std::path::Path;
use tidegate_detector::probe::ProbeResult;
use tidegate_domain::HealthCheck;
use tidegate_proto::v1;

/// Parses a target list. The first byte selects the form: 0 wire, 1 cache file, 2 JSON. An accepted list must be within
/// bounds and produce valid requests, and a wire list must round-trip through the cache.
pub fn target_list(data: &[u8]) -> bool {
    let Some((form, data)) = data.split_first() else { return false };
    let path = Path::new("targets.bin");
    let list = match form {
        0 => v1::TargetList::decode(data).ok().and_then(|wire| checked(&wire).ok()),
        1 => from_cache_bytes(path, data).ok(),
        2 => from_json(data).ok(),
        _ => None,
    };
    let Some(list) = list else { return false };
    if *form == 0 {
        let cached = from_cache_bytes(path, &to_cache_bytes(data)).ok();
        assert_eq!(cached.as_ref(), Some(&list), "the list must round-trip through the cache");
    }
    assert!(list.targets.len() <= HealthCheck::TARGETS_MAX);
    for target in &list.targets {
        assert!(target.port != 0 && !target.host.is_empty());
        assert!((HealthCheck::INTERVAL_MIN..=HealthCheck::INTERVAL_MAX).contains(&target.check.interval));
        assert!((HealthCheck::TIMEOUT_MIN..=HealthCheck::TIMEOUT_MAX).contains(&target.check.timeout));
        assert!(target.check.unhealthy_after > 0 && target.check.healthy_after > 0);
        // No list may inject a line break into a request.
        let user_path = target.check.user_path.as_ref();
        let extra_headers = usize::from(user_path.is_some_and(|user| user.header.is_some()));
        let user_path = user_path.and_then(|user| ProbeRequest::of_user_path(user, &target.host, target.port));
        let health = ProbeRequest::new(&target.check.kind, &target.check.options, &target.host, target.port);
        // A header `accept` replaces the probe's own.
        let added = target.check.options.headers.iter().filter(|header| header.name != "accept").count();
        for (probe_request, headers) in [(health, added), (user_path, extra_headers)] {
            let Some(ProbeRequest::Http { request, .. }) = probe_request else { continue };
            let lines = request.windows(2).filter(|pair| *pair == b"\r\n").count();
            let line_feeds = request.iter().filter(|b| **b == b'\n').count();
            assert_eq!((lines, line_feeds), (6 + headers, 6 + headers), "{target:?}");
        }
    }
    list.references.iter().for_each(|reference| assert!(!reference.host.is_empty(), "{reference:?}"));
    true
}

/// Parses a backend's response. The result must not depend on how the bytes are split. Returns true if it has a status.
pub fn probe_status(data: &[u8]) -> bool {
    let parse = |size: usize| {
        let mut head = Vec::new();
        data.chunks(size).find_map(|chunk| {
            head.extend_from_slice(chunk);
            status(&mut head, &[])
        })
    };
    let whole = parse(data.len().max(1));
    for size in [1, 3] {
        assert_eq!(parse(size), whole, "pieces of {size}");
    }
    if progress(&data[..data.len() / 2]) == Progress::Done {
        assert_eq!(progress(data), Progress::Done, "more bytes do not reopen a response");
    }
    matches!(whole, Some(ProbeResult::Ok | ProbeResult::Status(_)))
}
