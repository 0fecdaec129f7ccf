//! Doors for fuzzers, and the test that runs their corpus again. Behind the feature `fuzzing`: no program has it.
//!
//! Each takes any bytes, says whether they were taken, and fails by a panic alone.

use super::wire::{self, Frames, Opening};

/// What a client sends first, with its length. A refusal is one whole message, whatever of the packet it quotes.
pub fn opening(data: &[u8]) -> bool {
    let Some((length, rest)) = data.split_first_chunk::<4>() else { return false };
    match wire::rest_of(*length).and_then(|length| rest.get(..length).map(wire::opening).transpose()) {
        Ok(Some(Opening::Session(asked))) => {
            assert!(!asked.user.contains(&0), "PostgreSQL would read another role than {:?}", asked.user);
            true
        }
        Ok(other) => other.is_some(),
        Err(refused) => {
            assert!(frames(&refused.bytes()), "{refused}");
            false
        }
    }
}

/// What PostgreSQL sends. However it is cut, its messages end at the same places. Taken are whole messages.
pub fn frames(data: &[u8]) -> bool {
    let read = |size: usize| {
        let mut frames = Frames::default();
        data.chunks(size).try_for_each(|chunk| frames.take(chunk)).map(|()| frames)
    };
    let whole = read(data.len().max(1));
    for size in [1, 3, 7] {
        assert_eq!(read(size), whole, "pieces of {size}");
    }
    whole.is_ok_and(|frames| frames.is_between())
}

#[cfg(test)]
#[path = "../../../fuzz/replay.rs"]
mod replay;

#[test]
fn the_corpus_is_taken_or_refused_as_its_names_say() {
    replay::replay("gate_opening", opening);
    replay::replay("gate_frames", frames);
}
