//! Wire conversions for messages between agents and coordinators. An incomplete message is rejected.

use crate::core::Replica;
use crate::core::agent::{Call, Word};
use tidegate_domain::{Epoch, Incarnation, Lsn, MemberId, Mono, Stamp, Wall};
use tidegate_proto::v1::agent_asked::Order as WireOrder;
use tidegate_proto::v1::{AgentAsked, AgentTold, EpochStamp, HoldAsked, StandbyTold};

/// The protocol version.
pub const FORMAT: u32 = 1;

/// A coordinator's command to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Report status.
    Hear,
    /// Accept that this stamp is in force.
    Seal(Stamp),
    /// Like `Seal`, during a switchover.
    HandOver(Stamp),
    /// Write a checkpoint before answering. Implies no promise.
    Checkpoint,
    /// Become primary.
    Promote(Stamp),
}

/// An agent's response: its status and its standby's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Told {
    /// The agent's own status.
    pub word: Word,
    /// Read after the status.
    pub replica: Option<Replica>,
}

fn stamp_out(stamp: Stamp) -> EpochStamp {
    EpochStamp { incarnation: stamp.incarnation.0, epoch: stamp.epoch.0 }
}
fn stamp(wire: EpochStamp) -> Stamp {
    Stamp { incarnation: Incarnation(wire.incarnation), epoch: Epoch(wire.epoch) }
}

/// Encodes a command to `member`.
#[must_use]
pub fn asked_out(database: &str, member: MemberId, order: Order) -> AgentAsked {
    let hand_over = matches!(order, Order::HandOver(_));
    let order = match order {
        Order::Checkpoint => Some(WireOrder::Checkpoint(true)),
        Order::Hear => None,
        Order::Seal(stamp) | Order::HandOver(stamp) => Some(WireOrder::Seal(stamp_out(stamp))),
        Order::Promote(stamp) => Some(WireOrder::Promote(stamp_out(stamp))),
    };
    AgentAsked { format: FORMAT, database: database.to_owned(), member: u32::from(member.0), order, hand_over }
}

/// Rejects a message for another member or of another version.
fn addressed(format: u32, database: &str, member: u32, me: (&str, MemberId)) -> Result<(), String> {
    if format != FORMAT {
        return Err(format!("protocol version {format} is not supported; this agent uses version {FORMAT}"));
    }
    if (database, member) != (me.0, u32::from(me.1.0)) {
        return Err(format!("this is the agent of `{}`, {}, and not of `{database}`, member {member}", me.0, me.1));
    }
    Ok(())
}

/// Decodes a command addressed to `me`.
///
/// # Errors
/// A message for the caller.
pub fn asked(wire: AgentAsked, me: (&str, MemberId)) -> Result<Order, String> {
    let AgentAsked { format, database, member, order, hand_over } = wire;
    addressed(format, &database, member, me)?;
    Ok(match order {
        None => Order::Hear,
        Some(WireOrder::Checkpoint(_)) => Order::Checkpoint,
        Some(WireOrder::Seal(wire)) if hand_over => Order::HandOver(stamp(wire)),
        Some(WireOrder::Seal(wire)) => Order::Seal(stamp(wire)),
        Some(WireOrder::Promote(wire)) => Order::Promote(stamp(wire)),
    })
}

/// Encodes a response.
#[must_use]
pub fn told_out(told: &Told) -> AgentTold {
    let Told { word: Word { seen, promised, leased, primary, alive }, replica } = *told;
    let standby = replica.map(|Replica { system, timeline, received, replayed, heartbeat }| StandbyTold {
        system,
        timeline,
        received: received.map(|lsn| lsn.0),
        replayed: replayed.map(|lsn| lsn.0),
        heartbeat_ms: heartbeat.map(|at| at.0),
    });
    AgentTold { seen: Some(stamp_out(seen)), promised, leased, primary, alive_ms: alive.map(|at| at.0), standby }
}

/// Decodes a response.
///
/// # Errors
/// When it lacks the stamp that the agent has seen.
pub fn told(wire: AgentTold) -> Result<Told, String> {
    let AgentTold { seen, promised, leased, primary, alive_ms, standby } = wire;
    let seen = stamp(seen.ok_or("an agent's answer without a stamp")?);
    let word = Word { seen, promised, leased, primary, alive: alive_ms.map(Wall) };
    let replica = standby.map(|StandbyTold { system, timeline, received, replayed, heartbeat_ms }| Replica {
        system,
        timeline,
        received: received.map(Lsn),
        replayed: replayed.map(Lsn),
        heartbeat: heartbeat_ms.map(Wall),
    });
    Ok(Told { word, replica })
}

/// Encodes a primary's hold request to `member`.
#[must_use]
pub fn call_out(database: &str, member: MemberId, call: Call) -> HoldAsked {
    let Call { from, stamp, sent, alive } = call;
    HoldAsked {
        format: FORMAT,
        database: database.to_owned(),
        member: u32::from(member.0),
        from: u32::from(from.0),
        stamp: Some(stamp_out(stamp)),
        sent: sent.0,
        alive_ms: alive.map(|at| at.0),
    }
}

/// Decodes a primary's hold request addressed to `me`.
///
/// # Errors
/// A message for the caller.
pub fn call(wire: HoldAsked, me: (&str, MemberId)) -> Result<Call, String> {
    let HoldAsked { format, database, member, from, stamp: asked, sent, alive_ms } = wire;
    addressed(format, &database, member, me)?;
    let from = u8::try_from(from).ok().filter(|from| *from < 64).ok_or("no member has this number")?;
    let stamp = stamp(asked.ok_or("a request without a stamp")?);
    Ok(Call { from: MemberId(from), stamp, sent: Mono(sent), alive: alive_ms.map(Wall) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ME: (&str, MemberId) = ("payroll", MemberId(3));

    fn stamps() -> impl Strategy<Value = Stamp> {
        (any::<u64>(), any::<u64>()).prop_map(|(i, e)| Stamp { incarnation: Incarnation(i), epoch: Epoch(e) })
    }

    proptest! {
        #[test]
        fn what_is_sent_is_heard(s in stamps(), bits in any::<[bool; 5]>(), n in any::<u64>(), at in any::<i64>()) {
            for order in [Order::Hear, Order::Checkpoint, Order::Seal(s), Order::HandOver(s), Order::Promote(s)] {
                prop_assert_eq!(asked(asked_out(ME.0, ME.1, order), ME), Ok(order));
            }
            let [promised, leased, primary, some, whole] = bits;
            let word = Word { seen: s, promised, leased, primary, alive: some.then_some(Wall(at)) };
            let replica = Replica {
                system: n,
                timeline: 7,
                received: some.then_some(Lsn(n)),
                replayed: Some(Lsn(0)),
                heartbeat: whole.then_some(Wall(at)),
            };
            let both = Told { word, replica: whole.then_some(replica) };
            prop_assert_eq!(told(told_out(&both)), Ok(both));
            let question = Call { from: MemberId(63), stamp: s, sent: Mono(n), alive: some.then_some(Wall(at)) };
            prop_assert_eq!(call(call_out(ME.0, ME.1, question), ME), Ok(question));
        }
    }

    #[test]
    fn what_is_for_another_is_refused() {
        let order = |database: &str, member| asked(asked_out(database, MemberId(member), Order::Hear), ME);
        assert!(order("payroll", 3).is_ok());
        assert!(order("payroll", 2).unwrap_err().contains("this is the agent of `payroll`, member 3"));
        assert!(order("ledger", 3).is_err());
        let newer = AgentAsked { format: 2, ..asked_out(ME.0, ME.1, Order::Hear) };
        assert!(asked(newer, ME).unwrap_err().contains("version 2"));
    }
}
