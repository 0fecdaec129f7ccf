//! The message that cells exchange, and the inbox in which messages wait to be stored.

use crate::report::Report;
use crate::shared::{Record, SharedSet};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reports and the shared set that one cell has stored. Every message carries all of them, so it does no harm if
/// messages are lost, repeated or reordered.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Message {
    /// The sender's report, and the newest that it has of every other cell.
    pub reports: BTreeMap<String, Report>,
    pub shared: SharedSet,
}

/// The union of the messages that one server has received. It is held only in memory: if it is lost, the next messages
/// bring the same contents again.
#[derive(Debug, Clone, Default)]
pub struct Inbox(pub(crate) Message);

impl Inbox {
    /// Merges the message's shared set, and keeps the newest report of each cell. Returns whether that changed
    /// anything.
    pub fn receive(&mut self, message: Message) -> bool {
        let mut has_news = self.0.shared.merge(&message.shared);
        for (cell, report) in message.reports {
            if self.report(&cell).is_none_or(|known| known.version < report.version) {
                self.0.reports.insert(cell, report);
                has_news = true;
            }
        }
        has_news
    }

    #[must_use]
    pub fn report(&self, cell: &str) -> Option<&Report> {
        self.0.reports.get(cell)
    }

    /// The record that ended an entry of the shared set, if a message has brought it.
    #[must_use]
    pub fn end_of(&self, id: &str) -> Option<&Record> {
        self.0.shared.end_of(id)
    }
}
