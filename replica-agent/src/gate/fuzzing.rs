//! Fuzzing entry points, and a test that replays their corpus. Behind the `fuzzing` feature, so not part of any binary.
//!
//! Each accepts arbitrary bytes, returns whether they were valid, and signals a bug by panicking.

use super::wire::{self, Frames, Opening};

/// Parses a client's first packet, including its length. An error must be one complete message, whatever part of the
/// packet it quotes.
pub fn opening(data: &[u8]) -> bool {
    let Some((length, rest)) = data.split_first_chunk::<4>() else { return false };
    match wire::body_len(*length).and_then(|length| rest.get(..length).map(wire::opening).transpose()) {
        Ok(Some(Opening::Session(startup))) => {
            assert!(!startup.user.contains(&0), "PostgreSQL would read a different role than {:?}", startup.user);
            true
        }
        Ok(other) => other.is_some(),
        Err(refused) => {
            assert!(frames(&refused.bytes()), "{refused}");
            false
        }
    }
}

/// Parses PostgreSQL's output, which must give the same message boundaries however it is chunked. Valid input consists
/// of complete messages.
pub fn frames(data: &[u8]) -> bool {
    let read = |size: usize| {
        let mut frames = Frames::default();
        data.chunks(size).try_for_each(|chunk| frames.feed(chunk)).map(|()| frames)
    };
    let whole = read(data.len().max(1));
    for size in [1, 3, 7] {
        assert_eq!(read(size), whole, "pieces of {size}");
    }
    whole.is_ok_and(|frames| frames.at_boundary())
}

#[cfg(test)]
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn corpus_is_accepted_or_rejected_as_named() {
    replay::replay("gate_opening", opening);
    replay::replay("gate_frames", frames);
}
