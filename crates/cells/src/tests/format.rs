//! The stored bytes of a cell, which include its Automerge document.

use crate::CellState;
use crate::codec::{self, DecodeError};

/// Format 1, from a cell with a drain, a deny, quotas and a layout. Never regenerate it.
const STATE: &[u8] = include_bytes!("state-1.bin");

#[test]
fn first_format_opens_whole() {
    let state: CellState = codec::decode(STATE).unwrap();
    assert!(state.may_publish());
    assert_eq!(Vec::from_iter(state.denies().map(|(.., deny)| deny.country.to_string())), ["US"]);
    assert_eq!(state.shared.intents().drains[0].location.to_string(), "b/1");
    assert_eq!(state.worker_replicas("mailer", "a/1", "a/1"), Some(2));
    assert!(state.quota("a/1") >= 25);
    assert_eq!(codec::decode(&codec::encode(&state)), Ok(state));
}

#[test]
fn truncated_or_newer_state_is_refused() {
    for end in 0..STATE.len() {
        assert!(matches!(codec::decode::<CellState>(&STATE[..end]), Err(DecodeError::Malformed(_))), "{end} bytes");
    }
    assert_eq!(codec::decode::<CellState>(&[&[2], &STATE[1..]].concat()), Err(DecodeError::Format(2)));
}
