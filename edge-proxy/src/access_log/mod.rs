//! Access logs: one line of JSON for each request, WebSocket or TCP session.

mod entry;
mod file;
mod writer;

pub(crate) use entry::{Destination, Entry, HttpFields};
pub(crate) use file::open;
pub(crate) use writer::AccessLogs;
