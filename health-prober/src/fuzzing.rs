//! Entry points for fuzzers and corpus tests. Only built with the `fuzzing` feature, which no program enables.
//!
//! Each accepts arbitrary bytes, returns whether they were accepted, and panics on failure.

use crate::probe::{Ask, status};
use crate::targets::{checked, from_json, from_kept, to_keep};
use prost::Message;
use std::path::Path;
use tidegate_detector::probe::Ended;
use tidegate_domain::Check;
use tidegate_proto::v1;

/// Parses a target list. The first byte selects the form: 0 wire, 1 cache file, 2 JSON. An accepted list must be within
/// bounds and produce valid requests, and a wire list must round-trip through the cache.
pub fn target_list(data: &[u8]) -> bool {
    let Some((form, data)) = data.split_first() else { return false };
    let path = Path::new("targets.bin");
    let list = match form {
        0 => v1::TargetList::decode(data).ok().and_then(|wire| checked(&wire).ok()),
        1 => from_kept(path, data).ok(),
        2 => from_json(data).ok(),
        _ => None,
    };
    let Some(list) = list else { return false };
    if *form == 0 {
        assert_eq!(from_kept(path, &to_keep(data)).ok().as_ref(), Some(&list), "the list must round-trip through the cache");
    }
    assert!(list.targets.len() <= Check::TARGETS_MAX);
    for target in &list.targets {
        assert!(target.port != 0 && !target.host.is_empty());
        assert!((Check::INTERVAL_MIN..=Check::INTERVAL_MAX).contains(&target.check.interval));
        assert!((Check::TIMEOUT_MIN..=Check::TIMEOUT_MAX).contains(&target.check.timeout));
        assert!(target.check.unhealthy_after > 0 && target.check.healthy_after > 0);
        // No list may inject a line break into a request.
        let user_path = target.check.user_path.as_ref();
        let more = usize::from(user_path.is_some_and(|user| user.header.is_some()));
        let user_path = user_path.and_then(|user| Ask::of_user_path(user, &target.host, target.port));
        for (ask, headers) in [(Ask::new(&target.check.kind, &target.host, target.port), 0), (user_path, more)] {
            let Some(Ask::Http { request, .. }) = ask else { continue };
            let lines = request.windows(2).filter(|pair| *pair == b"\r\n").count();
            assert_eq!(
                (lines, request.iter().filter(|b| **b == b'\n').count()),
                (6 + headers, 6 + headers),
                "{target:?}"
            );
        }
    }
    list.references.iter().for_each(|reference| assert!(!reference.host.is_empty(), "{reference:?}"));
    true
}

/// Parses a backend's response. The result must not depend on how the bytes are split. Returns true if it has a status.
pub fn probe_status(data: &[u8]) -> bool {
    let judge = |size: usize| {
        let mut head = Vec::new();
        data.chunks(size).find_map(|chunk| {
            head.extend_from_slice(chunk);
            status(&mut head)
        })
    };
    let whole = judge(data.len().max(1));
    for size in [1, 3] {
        assert_eq!(judge(size), whole, "pieces of {size}");
    }
    matches!(whole, Some(Ended::Ok | Ended::Status(_)))
}
