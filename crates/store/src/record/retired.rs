//! Fields that stored records may have, but that nothing writes or uses any more.
//!
//! The decoder refuses a record that it cannot encode to the same bytes. So it first drops these fields. They are only
//! inputs of rules that no longer exist: what was decided, and why, is never retired.

use prost::Message;
use std::mem::take;
use tidegate_proto::record::record::Body;
use tidegate_proto::record::{self as w, EntryView};

/// The bytes that this build writes for a stored record. Anything that is not a record is returned as it is.
#[must_use]
pub fn without_retired_fields(bytes: &[u8]) -> Vec<u8> {
    let Ok(mut record) = w::Record::decode(bytes) else { return bytes.to_vec() };
    if clear(&mut record) { record.encode_to_vec() } else { bytes.to_vec() }
}

/// Clears the retired fields. Returns whether any was set.
pub(super) fn clear(record: &mut w::Record) -> bool {
    let (state, view) = match &mut record.body {
        Some(Body::State(state)) => (Some(state), None),
        Some(Body::View(view)) => (None, Some(view)),
        Some(Body::CycleInput(input)) => (input.state.as_mut(), input.view.as_mut()),
        Some(Body::InputParts(parts)) => (parts.state.as_mut(), parts.view.as_mut()),
        Some(Body::CycleOutput(output)) => (output.state.as_mut(), None),
        _ => return false,
    };
    let mut was_set = state.is_some_and(clear_state);
    was_set |= view.is_some_and(clear_view);
    was_set
}

/// A failure that was found by latency stays, as one with its few errors.
fn clear_state(state: &mut w::State) -> bool {
    let mut was_set = false;
    let of_outliers = state.outliers.iter_mut().filter_map(|outlier| outlier.failure.as_mut());
    for failure in state.passive_failures.iter_mut().chain(of_outliers) {
        was_set |= failure.slowness.take().is_some();
    }
    for followed in &mut state.followed_failures {
        was_set |= take(&mut followed.slow);
    }
    was_set
}

fn clear_view(view: &mut w::View) -> bool {
    let mut was_set = take(&mut view.lists_down_backends);
    let of_endpoints = view.endpoints.iter_mut().filter_map(|endpoint| endpoint.traffic.as_mut());
    for row in view.traffic.iter_mut().chain(of_endpoints) {
        was_set |= take(&mut row.slow) > 0;
        for sum in [&mut row.slow_requests, &mut row.slow_ms, &mut row.baseline_ms] {
            was_set |= take(sum) > 0;
        }
    }
    if let Some(entries) = &mut view.entries
        && entries.starts_small
    {
        was_set = true;
        entries.starts_small = false;
        // Empty entries are stored as an unset field.
        if *entries == EntryView::default() {
            view.entries = None;
        }
    }
    was_set
}
