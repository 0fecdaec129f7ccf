//! When a cell confirms a deny to the others.

use crate::{Acknowledged, CellState, Confirmed, Facts, Inbox, codec};
use std::collections::BTreeSet;

#[test]
fn deny_is_not_confirmed_while_resolvers_may_hold_a_withdrawn_answer() {
    let mut state: CellState = codec::decode(include_bytes!("state-1.bin")).unwrap();
    state.own.confirmed = Confirmed::default();
    let confirmed = |has_cached_answers| {
        let acknowledged = Acknowledged { drains: BTreeSet::from([7]), has_cached_answers, ..Acknowledged::default() };
        let facts = Facts { acknowledged: Some(acknowledged), ..Facts::default() };
        state.advance(&Inbox::default(), &facts).own.confirmed
    };
    assert_eq!(confirmed(true), Confirmed { drains: BTreeSet::from([7]), ..Confirmed::default() });
    assert_eq!(confirmed(false).denies.len(), 1);
    assert_eq!(confirmed(false).revised, state.head.revised);
}
