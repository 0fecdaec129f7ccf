//! Persists when this member last saw a primary that served without the store (rule 29).
//!
//! Nothing else shows that such a primary went on taking writes, so the stated loss and the lag limit depend on it.

use super::data_dir::{DataDir, remove};
use std::io;
use tidegate_domain::{Epoch, EpochStamp, Incarnation, Wall};
use tidegate_process::file::{Mode, replace_file};

/// In the state directory: the incarnation, the epoch and the time.
const FILE: &str = "primary-alive";

/// A time by the clock of the primary that had this stamp.
pub(super) type SignOfLife = (EpochStamp, Wall);

impl DataDir {
    /// Blocks.
    pub(super) fn write_sign_of_life(&self, sign: Option<SignOfLife>) -> io::Result<()> {
        let file = self.state.join(FILE);
        let Some((stamp, at)) = sign else { return remove(&file) };
        replace_file(&file, format!("{} {} {}\n", stamp.incarnation.0, stamp.epoch, at.0), Mode::DEFAULT)
    }

    pub(super) fn sign_of_life(&self) -> io::Result<Option<SignOfLife>> {
        let file = self.state.join(FILE);
        let text = match std::fs::read_to_string(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            text => text?,
        };
        let damaged = || format!("{} is damaged: delete it once the database has a serving primary", file.display());
        parse(&text).map(Some).ok_or_else(|| io::Error::other(damaged()))
    }
}

fn parse(text: &str) -> Option<SignOfLife> {
    let mut fields = text.split_whitespace();
    let incarnation = Incarnation(fields.next()?.parse().ok()?);
    let epoch = Epoch(fields.next()?.parse().ok()?);
    Some((EpochStamp { incarnation, epoch }, Wall(fields.next()?.parse().ok()?)))
}
