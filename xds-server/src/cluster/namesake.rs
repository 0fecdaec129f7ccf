//! Whether another server runs under this one's name.
//!
//! Owns that judgement, by the one row of the roster that both of them write. Refuses to take the last word of a server that has ended for
//! a life: whoever starts again after a crash goes on at once.

use tidegate_proto::v1::ServerRow;

/// One that has ended may have left one row on its way to the store. Whoever writes again and again lives.
const LIVES: u8 = 2;

#[derive(Debug, Default)]
pub(crate) struct Namesake {
    /// The store's revision that wrote this server's row last; none: that is not known.
    signed: Option<u64>,
    /// How often in a row somebody else's stood there instead.
    seen: u8,
}

impl Namesake {
    /// This server has signed.
    pub(crate) fn signed(&mut self, revision: u64) {
        self.signed = Some(revision);
    }

    /// Looks at the row of this server's name before it is signed anew, and the store's revision that wrote it. True: another server lives
    /// under this name, and this one must go, which is start `own`: the other one was there first. Of two that cannot tell both go, and
    /// come back as different ones.
    pub(crate) fn is_in_the_way(&mut self, own: u64, row: Option<(u64, &ServerRow)>) -> bool {
        let strange = self.signed.take().zip(row).is_some_and(|(signed, (written, _))| written != signed);
        self.seen = if strange { self.seen.saturating_add(1) } else { 0 };
        self.seen >= LIVES && row.is_some_and(|(_, row)| row.start <= own)
    }
}
