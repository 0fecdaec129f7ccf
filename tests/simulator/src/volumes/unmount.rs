//! A model check of I18 for `volumes.fencing: unmount`, which moves volumes without `csi-gate`.
//!
//! `kubernetes` models one cluster, `agent` and `coordinator` model the protocol, and `search` tries every order of
//! their events. `real` puts the coordinator that ships under the same search.
//!
//! Nothing happens unless an event makes it, so an event that is never taken is a crash or a partition, and every state
//! is checked with each of them. Anyone may create a pod at any time, as GitOps does when it scales a cluster up again,
//! and every deletion of a pod is a forced one.
//!
//! The model assumes the following, and so cannot check it:
//!
//! - Within `lease` of a change to a Namespace, every API server has seen it, and has finished the requests that it
//!   admitted before.
//! - The attach-detach controller attaches a volume only for a pod that exists.
//! - Attaching a `ReadWriteOnce` volume to a node ends the access of the previous one.
//! - A completed detach ends the access of a node that has left no trace: no Node object lists the volume for it, and
//!   no agent saw that in time.
//! - Nobody removes the admission policy during a move, and the target of a failover has it.
//! - An attestation is true: the nodes are off until their cluster is closed and has no pod, or is the holder again.

mod agent;
mod coordinator;
mod kubernetes;
mod real;
mod rules;
mod search;

use coordinator::{Coordinator, Protocol};
use real::Server;
use rules::{Rule, Rules};
use search::{Budget, Focus, Milestone, search};
use std::rc::Rc;

const ONE_MOVE: Budget = Budget { requests: 1, faults: 2, allows_failover: false };
/// Enough for a move, its abort and another move, so that old reports and timers meet a new attempt.
const REPEATED_MOVES: Budget = Budget { requests: 3, faults: 0, allows_failover: false };
const MOVE_OR_FAILOVER: Budget = Budget { requests: 1, faults: 1, allows_failover: true };

fn assert_safe(focus: Focus, budget: Budget, expected: &[Milestone]) {
    assert_safe_with::<Coordinator>(focus, budget, expected);
}

fn assert_safe_with<P: Protocol>(focus: Focus, budget: Budget, expected: &[Milestone]) {
    let coverage = search::<P>(Rules::ALL, focus, budget).unwrap();
    println!("{focus:?}, {budget:?}: {} states", coverage.states);
    for milestone in expected {
        assert!(coverage.milestones.contains(milestone), "no run reaches {milestone:?}");
    }
}

#[test]
fn i18_holds_in_every_order_of_all_events_without_faults() {
    let budget = Budget { faults: 0, ..MOVE_OR_FAILOVER };
    assert_safe(Focus::Everything, budget, &[Milestone::Moved, Milestone::FailedOver]);
}

#[test]
fn i18_holds_when_nodes_hang_or_are_deleted_or_detached() {
    assert_safe(Focus::Nodes, ONE_MOVE, &[Milestone::Moved, Milestone::MovedAfterLosingNode]);
}

#[test]
fn i18_holds_when_an_agent_or_a_namespace_is_replaced() {
    assert_safe(Focus::Agents, MOVE_OR_FAILOVER, &[Milestone::Moved, Milestone::FailedOver]);
}

#[test]
fn i18_holds_when_moves_are_aborted_repeated_and_reversed() {
    assert_safe(Focus::Agents, REPEATED_MOVES, &[Milestone::MovedBack]);
}

#[test]
fn i18_holds_when_the_source_returns_after_a_failover() {
    let budget = Budget { requests: 2, faults: 0, allows_failover: true };
    assert_safe(Focus::Agents, budget, &[Milestone::MovedBackAfterFailover]);
}

#[test]
fn i18_holds_with_the_real_coordinator() {
    assert_safe_with::<Rc<Server>>(Focus::Agents, MOVE_OR_FAILOVER, &[Milestone::Moved, Milestone::FailedOver]);
    assert_safe_with::<Rc<Server>>(Focus::Agents, REPEATED_MOVES, &[Milestone::MovedBack]);
    let budget = Budget { requests: 2, faults: 0, allows_failover: true };
    assert_safe_with::<Rc<Server>>(Focus::Agents, budget, &[Milestone::MovedBackAfterFailover]);
}

#[test]
fn i18_breaks_without_any_one_rule() {
    for rule in Rule::ALL {
        let (focus, budget) = match rule {
            Rule::DriverAttaches
            | Rule::NoPod
            | Rule::NoAttachment
            | Rule::NoNodeListsVolume
            | Rule::ReadsAreOrdered
            | Rule::LastNodeConfirms
            | Rule::ConfirmingNodeHasSameUid
            | Rule::ConfirmingNodeIsReady
            | Rule::NextNodeIsAttached => (Focus::Nodes, ONE_MOVE),
            Rule::PolicyIsProbed
            | Rule::MarkIsProtected
            | Rule::MarkHasRevision
            | Rule::FormerHolderStaysClosed
            | Rule::ClosingWaits
            | Rule::TargetClosesToo
            | Rule::RestoreWaitsForPods => (Focus::Agents, Budget { faults: 1, ..ONE_MOVE }),
            Rule::WaitIsForOneRevision | Rule::ReportIsCurrent => (Focus::Agents, REPEATED_MOVES),
            Rule::FailoverNeedsAttestation | Rule::FailoverWaitsForTarget => (Focus::Agents, MOVE_OR_FAILOVER),
        };
        let Err(violation) = search::<Coordinator>(Rules::without(rule), focus, budget) else {
            panic!("I18 holds without {rule:?}")
        };
        println!("without {rule:?}: {violation}");
    }
}

/// Run `cargo xtask test --suite models` when the rules change.
mod exhaustive {
    use super::{Budget, Focus, MOVE_OR_FAILOVER, Milestone, ONE_MOVE, REPEATED_MOVES, assert_safe};

    #[test]
    fn i18_holds_with_larger_budgets() {
        assert_safe(Focus::Nodes, Budget { faults: 3, ..ONE_MOVE }, &[Milestone::MovedAfterLosingNode]);
        assert_safe(Focus::Agents, Budget { allows_failover: true, ..REPEATED_MOVES }, &[Milestone::MovedBack]);
        assert_safe(Focus::Agents, Budget { requests: 2, ..MOVE_OR_FAILOVER }, &[Milestone::MovedBack]);
    }
}
