//! Tells the other cells that this one ended a drill because requests failed.
//!
//! Each cell watches a drill by itself, and the first to see errors ends it for all. The operator reads the report of
//! the cell that started the drill, which may have seen nothing. So the cause travels in the author of the record that
//! ends the drill's entry in the shared set.
//!
//! An outage is not passed on. It may concern one cell alone, and would keep the others from switching databases back.

use crate::state::context::Context;
use crate::state::intents::REASON_MAX;
use crate::storage::drill_end::{EndCause, EndedDrill};
use crate::storage::journal::clip;
use tidegate_cells::{Author, Record};
use tidegate_domain::{Intents, Wall};

/// No operator can have this name.
const BY: &str = "server";
/// The start of the author's reason.
const ERRORS: &str = "errors: ";

/// The author of the end of a drill that errors ended. `None` for any other end.
pub(crate) fn author_of_end(ended: &EndedDrill) -> Option<Author> {
    if ended.cause != EndCause::Errors {
        return None;
    }
    let reason = clip(&format!("{ERRORS}{}", ended.why), REASON_MAX);
    Some(Author { by: BY.to_owned(), reason })
}

/// The end of the running drill, if `next` lacks it because another cell saw errors.
pub(crate) fn ended_elsewhere(cx: Context, next: &Intents, now: Wall) -> Option<EndedDrill> {
    let drill = cx.current.intents.drains.iter().find(|drain| drain.drill)?;
    if next.drains.contains(drill) {
        return None;
    }
    let (entry, _) = cx.current.own_cell()?.shared.live().find(|(_, record)| holds_drill(record, drill.id))?;
    // This cell may compact its set in the step that brings the end. The inbox still has the record then.
    let end = cx.observed.cells.inbox.end_of(entry).filter(|end| end.author.by == BY)?;
    let why = end.author.reason.strip_prefix(ERRORS)?;
    Some(EndedDrill { id: drill.id, at: now, cause: EndCause::Errors, why: format!("in cell {}, {why}", end.cell) })
}

fn holds_drill(record: &Record, id: u64) -> bool {
    let Some(intent) = record.body.intent() else { return false };
    intent.drains.iter().any(|drain| drain.drill && drain.id == id)
}
