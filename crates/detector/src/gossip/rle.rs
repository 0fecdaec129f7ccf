//! Run-length encoding for vantage reports, which in a large fleet list thousands of unprobed targets.
//!
//! A control byte `n` below 128 is followed by `n + 1` literal bytes. From 128 up, it is followed by one byte repeated
//! `n - 126` times. Decoding rejects output longer than the caller expects.

const LITERAL_MAX: usize = 128;
const RUN_MIN: usize = 2;
const RUN_MAX: usize = 129;
/// A run's control byte is its length plus this, so that the shortest run gets the first value above the literals'.
const RUN_OFFSET: usize = LITERAL_MAX - RUN_MIN;

pub(crate) fn rle_encode(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(bytes.len() / 4 + 8);
    // The bytes since the last run, which have not been written yet.
    let mut literals = 0..0;
    let mut at = 0;
    while at < bytes.len() {
        let run = bytes[at..].iter().take(RUN_MAX).take_while(|b| **b == bytes[at]).count();
        // A run of two between literals saves nothing.
        if run > RUN_MIN || (run == RUN_MIN && literals.is_empty()) {
            put_literals(&mut out, &bytes[literals]);
            out.extend([(run + RUN_OFFSET) as u8, bytes[at]]);
            literals = at + run..at + run;
        } else {
            literals.end = at + run;
        }
        at += run;
    }
    put_literals(&mut out, &bytes[literals]);
    out
}

fn put_literals(out: &mut Vec<u8>, bytes: &[u8]) {
    for part in bytes.chunks(LITERAL_MAX) {
        out.push((part.len() - 1) as u8);
        out.extend_from_slice(part);
    }
}

/// Returns `None` unless `text` decodes to exactly `length` bytes.
pub(crate) fn rle_decode(mut text: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length);
    while let Some((control, rest)) = text.split_first() {
        let control = usize::from(*control);
        if control < LITERAL_MAX {
            let (part, rest) = rest.split_at_checked(control + 1)?;
            out.extend_from_slice(part);
            text = rest;
        } else {
            let (byte, rest) = rest.split_first()?;
            out.resize(out.len() + control - RUN_OFFSET, *byte);
            text = rest;
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}
