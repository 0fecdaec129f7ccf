//! Tells the controller when a database begins to change its primary, so that its application's traffic does not
//! return from a detour to a region that the primary has left.

use crate::runtime::InputSender;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidegate_config::Database;
use tidegate_controller::Input;
use tidegate_domain::{EpochStamp, Name};

/// Each database's epoch as last reported. Every change of primary starts a new one.
#[derive(Debug, Default)]
pub(super) struct Epochs(BTreeMap<Name, EpochStamp>);

impl Epochs {
    /// Reports the changes in `current`. One that does not fit in the queue is reported by the next call.
    pub(super) fn report(&mut self, current: Vec<(Arc<Database>, EpochStamp)>, inputs: &InputSender) {
        for (database, stamp) in current {
            let known = self.0.entry(database.name.clone()).or_insert(stamp);
            if *known != stamp
                && let Some(class) = database.class.clone()
                && inputs.try_send(Input::PrimaryMoved { class }).is_ok()
            {
                *known = stamp;
            }
        }
    }
}
