//! Fields that stored records may have, but that nothing writes or uses any more.
//!
//! The decoder refuses a record that it cannot encode to the same bytes. So it first drops these fields.

use tidegate_proto::record::record::Body;
use tidegate_proto::record::{self as w, EntryView};

/// Clears the retired fields. Returns whether any was set.
pub(super) fn clear(record: &mut w::Record) -> bool {
    let view = match &mut record.body {
        Some(Body::View(view)) => Some(view),
        Some(Body::CycleInput(input)) => input.view.as_mut(),
        Some(Body::InputParts(parts)) => parts.view.as_mut(),
        _ => None,
    };
    view.is_some_and(clear_view)
}

fn clear_view(view: &mut w::View) -> bool {
    let mut was_set = std::mem::take(&mut view.lists_down_backends);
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
