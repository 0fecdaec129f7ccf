//! Store keys, and the encodings of the journal end and the configuration documents.

use tidegate_store::record::ChainLink;

/// End of the journal: every transaction compares and rewrites it, so that two servers can never both write.
pub const END: &str = "tidegate/v1/end";
/// Root blob of the committed plan, 32 bytes.
pub const PLAN: &str = "tidegate/v1/plan";
/// Active intents, by name.
pub const INTENTS: &str = "tidegate/v1/intents";
/// Term of the newest server, eight bytes big-endian.
pub const TERM: &str = "tidegate/v2/term";
/// The term before layout 2, in the same encoding. From then on it holds 0, which keeps servers of those layouts from
/// leading.
pub const TERM_BEFORE_LAYOUT_2: &str = "tidegate/v1/term";
/// The leader and its heartbeat.
pub const LEADER: &str = "tidegate/v1/driver";
/// Prefix of the member list: one row per server that shares the store, keyed by name.
pub const SERVERS: &str = "tidegate/v1/server/";
/// Root blob of the configuration's documents, 32 bytes.
pub const DOCUMENTS: &str = "tidegate/v1/documents";
/// A copy of the most recent rollout's row.
pub const ROLLOUT: &str = "tidegate/v1/rollout";
/// Prefix of submitted configurations, one row each.
pub const CONFIG: &str = "tidegate/v1/config/";
/// Last resolved addresses of endpoint host names, as documents of name and address lines. Large sets continue under
/// `/01` and so on. Written outside the journal, because no decision depends on it.
pub const RESOLVED: &str = "tidegate/v1/resolved";
/// The measured connect timeouts with TLS, as JSON. Written outside the journal, because no decision depends on them.
pub const CONNECT_TIMEOUTS: &str = "tidegate/v1/connect-timeouts";
/// Prefix of the key sets fetched from token issuers, one row each. Written outside the journal, and not backed up.
pub const TOKEN_KEYS: &str = "tidegate/v1/token-keys/";
/// Followed by `CLUSTER/NAMESPACE/DEPLOYMENT`: a pool's last known state, for a server that starts while the agent is
/// down.
pub const POOLS: &str = "tidegate/v1/pool/";
/// The state of this store's cell, cut into values. Unused ones are empty, and all are absent without cells.
pub const CELL: [&str; 8] = [
    "tidegate/v1/cell/0",
    "tidegate/v1/cell/1",
    "tidegate/v1/cell/2",
    "tidegate/v1/cell/3",
    "tidegate/v1/cell/4",
    "tidegate/v1/cell/5",
    "tidegate/v1/cell/6",
    "tidegate/v1/cell/7",
];
/// The fleet that owns the store. Absent in stores that only older versions have used.
pub const OWNER: &str = "tidegate/v1/owner";
/// In the global store: the fleet whose cells own it. Backups hold it, and a restore writes it before `cells/head`.
pub const CELLS_OWNER: &str = "cells/fleet-owner";
/// The permissions that narrowings of residency have taken away. They outlast the history.
pub const NARROWINGS: &str = "tidegate/v1/narrowings";
/// Prefix of the changes that wait for a second admin, one row each. Written outside the journal, and not backed up.
pub const APPROVALS: &str = "tidegate/v1/approval/";
/// The identity of the global store from which this store's cell has its head.
pub const GLOBAL_STORE: &str = "tidegate/v1/global-store";
/// The store's layout version, four bytes big-endian. Absent in stores that predate versioning.
pub const LAYOUT: &str = "tidegate/v1/layout";
/// The only layout on which this build leads. It follows on earlier ones. Raise it in each release whose leader stores
/// or sends anything that the servers of the last release cannot use.
pub const CURRENT_LAYOUT: u32 = 2;
/// Present while a backup is being restored, so that no server starts on a partial store.
pub const RESTORING: &str = "tidegate/v1/restoring";
/// Present from a restore until its configuration has been compared with a server's files.
pub const UNCOMPARED_RESTORE: &str = "tidegate/v1/uncompared-restore";
/// The known proxies, each with the narrowings and drains that it has not confirmed, as JSON.
pub const UNCONFIRMED_NARROWINGS: &str = "tidegate/v1/unconfirmed-narrowings";
/// Prefix of the evacuations, one row of JSON each. Written outside the journal.
pub const EVACUATION: &str = "tidegate/v1/evacuation/";
/// Prefix of everything that was seen to hold a class's data and is not known to be gone, one row of JSON each.
pub const HOLDER: &str = "tidegate/v1/holder/";
/// Prefix of each server's start counter, eight bytes big-endian.
pub const START: &str = "tidegate/v1/start/";
/// Prefix of journal entries.
pub const JOURNAL: &str = "tidegate/v1/journal/";
/// Prefix of decisions: the sequence of their journal entry, eight bytes big-endian.
pub const DECISION: &str = "tidegate/v1/decision/";
/// Prefix of the reports of drills, one row each. Written outside the journal, because no decision depends on them.
pub const DRILL: &str = "tidegate/v1/drill/";
/// When and why the last drill ended.
pub const DRILL_END: &str = "tidegate/v1/drill-end";
/// The retention setting. Absent in stores that predate it, which are never pruned.
pub const RETENTION: &str = "tidegate/v1/retention";
/// The last pruned position of the journal. Absent if nothing was pruned.
pub const CUT: &str = "tidegate/v1/cut";
/// Prefix of the journal's sealed segments that are not pruned yet.
pub const SEGMENT: &str = "tidegate/v1/segment/";
/// Followed by a server's name: the position up to which it has archived the journal.
pub const ARCHIVED: &str = "tidegate/v1/archived/";
/// Prefix of the audit records that followers leave for the leader, which journals and then deletes them.
pub const AUDIT_OUTBOX: &str = "tidegate/v1/audit-outbox/";

/// Key of the journal entry with this sequence; keys sort as sequences do.
#[must_use]
pub fn journal(sequence: u64) -> String {
    format!("{JOURNAL}{sequence:016x}")
}
#[must_use]
pub fn decision(id: u64) -> String {
    format!("{DECISION}{id:016x}")
}

/// Key of the submitted configuration with this id.
#[must_use]
pub fn config(id: u64) -> String {
    format!("{CONFIG}{id:016x}")
}

/// Encodes the journal end: format 1, sequence, hash.
#[must_use]
pub fn encode_end(end: &ChainLink) -> Vec<u8> {
    [&[1][..], &end.sequence.to_be_bytes(), &end.hash].concat()
}
/// Decodes the journal end. `None` for another format.
#[must_use]
pub fn decode_end(bytes: &[u8]) -> Option<ChainLink> {
    let (sequence, hash) = bytes.strip_prefix(&[1])?.split_first_chunk()?;
    Some(ChainLink { sequence: u64::from_be_bytes(*sequence), hash: hash.try_into().ok()? })
}

/// Encodes documents: format 1, then name and text, each after its length in four bytes big-endian.
#[must_use]
pub fn encode_documents(documents: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = vec![1];
    for (name, text) in documents {
        for part in [name.as_bytes(), text.as_slice()] {
            bytes.extend(u32::try_from(part.len()).unwrap_or(u32::MAX).to_be_bytes());
            bytes.extend_from_slice(part);
        }
    }
    bytes
}
/// Decodes documents. `None` if they are truncated or of another format.
#[must_use]
pub fn decode_documents(bytes: &[u8]) -> Option<Vec<(String, Vec<u8>)>> {
    let mut rest = bytes.strip_prefix(&[1])?;
    let mut next_part = || -> Option<Vec<u8>> {
        let (length, after) = rest.split_first_chunk()?;
        let (value, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        rest = after;
        Some(value.to_vec())
    };
    let mut documents = Vec::new();
    while let Some(name) = next_part() {
        let name = String::from_utf8(name).ok()?;
        let text = next_part()?;
        documents.push((name, text));
    }
    rest.is_empty().then_some(documents)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_and_documents_round_trip() {
        let end = ChainLink { sequence: 7, hash: [9; 32] };
        assert_eq!(decode_end(&encode_end(&end)), Some(end));
        assert_eq!(decode_end(&[1, 2]), None);
        let documents = vec![("a.yaml".to_owned(), b"x: 1".to_vec()), ("b".to_owned(), Vec::new())];
        let bytes = encode_documents(&documents);
        assert_eq!(decode_documents(&bytes), Some(documents));
        for cut in 1..bytes.len() {
            let whole = decode_documents(&bytes[..cut]).is_some_and(|d| encode_documents(&d) == bytes[..cut]);
            assert!(whole || decode_documents(&bytes[..cut]).is_none(), "cut at {cut}");
        }
    }
    /// Stores of earlier releases hold these.
    #[test]
    fn encodings_and_keys_are_stable() {
        let end = [&[1, 0, 0, 0, 0, 0, 0, 1, 2][..], &[9; 32]].concat();
        assert_eq!(encode_end(&ChainLink { sequence: 258, hash: [9; 32] }), end);
        assert_eq!(encode_documents(&[("a".to_owned(), b"x: 1".to_vec())]), b"\x01\0\0\0\x01a\0\0\0\x04x: 1");
        let numbered = [journal(255), decision(16), config(1)];
        let term = TERM_BEFORE_LAYOUT_2;
        let named = [END, PLAN, INTENTS, term, LEADER, SERVERS, DOCUMENTS, ROLLOUT, RESOLVED, LAYOUT, RESTORING, START];
        assert_eq!(TERM, "tidegate/v2/term");
        let all =
            named.into_iter().chain(numbered.iter().map(String::as_str)).chain([RETENTION, CUT, SEGMENT, ARCHIVED]);
        assert_eq!(
            all.filter_map(|key| key.strip_prefix("tidegate/v1/")).collect::<Vec<_>>().join(" "),
            "end plan intents term driver server/ documents rollout resolved layout restoring start/ \
             journal/00000000000000ff decision/0000000000000010 config/0000000000000001 retention cut segment/ archived/"
        );
    }
    #[test]
    fn journal_keys_sort_as_numbers() {
        assert!(journal(9) < journal(10) && journal(255) < journal(256));
    }
}
