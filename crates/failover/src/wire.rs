//! Wire conversions for messages between agents and coordinators. An incomplete message is rejected.

use crate::core::ReplicaStatus;
use crate::core::agent::{AgentReport, ConfirmationRequest};
use tidegate_domain::{Epoch, EpochStamp, Incarnation, Lsn, MemberId, Mono, Wall};
use tidegate_proto::v1::agent_asked::Order as WireOrder;
use tidegate_proto::v1::{AgentAsked, AgentTold, EpochStamp as WireStamp, HoldAsked, StandbyTold};

/// The protocol version.
pub const FORMAT: u32 = 1;

/// A coordinator's command to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentCommand {
    /// Report status.
    Status,
    /// Adopt this stamp as current.
    Seal(EpochStamp),
    /// Like `Seal`, during a switchover.
    HandOver(EpochStamp),
    /// Write a checkpoint before answering. Implies no promise.
    Checkpoint,
    /// Become primary.
    Promote(EpochStamp),
}

/// An agent's response: its status and its standby's position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgentResponse {
    /// The agent's own status.
    pub status: AgentReport,
    /// Read after the status.
    pub replica: Option<ReplicaStatus>,
}

fn encode_stamp(stamp: EpochStamp) -> WireStamp {
    WireStamp { incarnation: stamp.incarnation.0, epoch: stamp.epoch.0 }
}
fn decode_stamp(wire: WireStamp) -> EpochStamp {
    EpochStamp { incarnation: Incarnation(wire.incarnation), epoch: Epoch(wire.epoch) }
}

#[must_use]
pub fn encode_command(database: &str, member: MemberId, order: AgentCommand) -> AgentAsked {
    let hand_over = matches!(order, AgentCommand::HandOver(_));
    let order = match order {
        AgentCommand::Checkpoint => Some(WireOrder::Checkpoint(true)),
        AgentCommand::Status => None,
        AgentCommand::Seal(stamp) | AgentCommand::HandOver(stamp) => Some(WireOrder::Seal(encode_stamp(stamp))),
        AgentCommand::Promote(stamp) => Some(WireOrder::Promote(encode_stamp(stamp))),
    };
    AgentAsked { format: FORMAT, database: database.to_owned(), member: u32::from(member.0), order, hand_over }
}

/// Rejects a message for another member or of another version.
fn check_recipient(format: u32, database: &str, member: u32, me: (&str, MemberId)) -> Result<(), String> {
    if format != FORMAT {
        return Err(format!("protocol version {format} is not supported; this agent uses version {FORMAT}"));
    }
    if (database, member) != (me.0, u32::from(me.1.0)) {
        return Err(format!("this is the agent of `{}`, {}, and not of `{database}`, member {member}", me.0, me.1));
    }
    Ok(())
}

/// Decodes a command addressed to `me`.
pub fn decode_command(wire: AgentAsked, me: (&str, MemberId)) -> Result<AgentCommand, String> {
    let AgentAsked { format, database, member, order, hand_over } = wire;
    check_recipient(format, &database, member, me)?;
    Ok(match order {
        None => AgentCommand::Status,
        Some(WireOrder::Checkpoint(_)) => AgentCommand::Checkpoint,
        Some(WireOrder::Seal(wire)) if hand_over => AgentCommand::HandOver(decode_stamp(wire)),
        Some(WireOrder::Seal(wire)) => AgentCommand::Seal(decode_stamp(wire)),
        Some(WireOrder::Promote(wire)) => AgentCommand::Promote(decode_stamp(wire)),
    })
}

#[must_use]
pub fn encode_response(response: &AgentResponse) -> AgentTold {
    let AgentResponse { status: AgentReport { seen, promised, leased, primary, alive }, replica } = *response;
    let standby = replica.map(|ReplicaStatus { system_id, timeline, received, replayed, heartbeat }| StandbyTold {
        system: system_id,
        timeline,
        received: received.map(|lsn| lsn.0),
        replayed: replayed.map(|lsn| lsn.0),
        heartbeat_ms: heartbeat.map(|at| at.0),
    });
    AgentTold { seen: Some(encode_stamp(seen)), promised, leased, primary, alive_ms: alive.map(|at| at.0), standby }
}

/// Decodes a response, which must carry the stamp that the agent has seen.
pub fn decode_response(wire: AgentTold) -> Result<AgentResponse, String> {
    let AgentTold { seen, promised, leased, primary, alive_ms, standby } = wire;
    let seen = decode_stamp(seen.ok_or("the agent's response has no stamp")?);
    let status = AgentReport { seen, promised, leased, primary, alive: alive_ms.map(Wall) };
    let replica =
        standby.map(|StandbyTold { system: system_id, timeline, received, replayed, heartbeat_ms }| ReplicaStatus {
            system_id,
            timeline,
            received: received.map(Lsn),
            replayed: replayed.map(Lsn),
            heartbeat: heartbeat_ms.map(Wall),
        });
    Ok(AgentResponse { status, replica })
}

/// Encodes a primary's confirmation request to `member`.
#[must_use]
pub fn encode_hold(database: &str, member: MemberId, call: ConfirmationRequest) -> HoldAsked {
    let ConfirmationRequest { from, stamp, sent, alive } = call;
    HoldAsked {
        format: FORMAT,
        database: database.to_owned(),
        member: u32::from(member.0),
        from: u32::from(from.0),
        stamp: Some(encode_stamp(stamp)),
        sent: sent.0,
        alive_ms: alive.map(|at| at.0),
    }
}

/// Decodes a primary's confirmation request addressed to `me`.
pub fn decode_hold(wire: HoldAsked, me: (&str, MemberId)) -> Result<ConfirmationRequest, String> {
    let HoldAsked { format, database, member, from, stamp: wire_stamp, sent, alive_ms } = wire;
    check_recipient(format, &database, member, me)?;
    let from = u8::try_from(from).ok().filter(|from| *from < 64).ok_or("the sender's member number is out of range")?;
    let stamp = decode_stamp(wire_stamp.ok_or("the request has no stamp")?);
    Ok(ConfirmationRequest { from: MemberId(from), stamp, sent: Mono(sent), alive: alive_ms.map(Wall) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ME: (&str, MemberId) = ("payroll", MemberId(3));

    fn stamps() -> impl Strategy<Value = EpochStamp> {
        (any::<u64>(), any::<u64>()).prop_map(|(i, e)| EpochStamp { incarnation: Incarnation(i), epoch: Epoch(e) })
    }

    proptest! {
        #[test]
        fn messages_round_trip(s in stamps(), bits in any::<[bool; 5]>(), n in any::<u64>(), at in any::<i64>()) {
            for order in [AgentCommand::Status, AgentCommand::Checkpoint, AgentCommand::Seal(s), AgentCommand::HandOver(s), AgentCommand::Promote(s)] {
                prop_assert_eq!(decode_command(encode_command(ME.0, ME.1, order), ME), Ok(order));
            }
            let [promised, leased, primary, some, whole] = bits;
            let report = AgentReport { seen: s, promised, leased, primary, alive: some.then_some(Wall(at)) };
            let replica = ReplicaStatus {
                system_id: n,
                timeline: 7,
                received: some.then_some(Lsn(n)),
                replayed: Some(Lsn(0)),
                heartbeat: whole.then_some(Wall(at)),
            };
            let both = AgentResponse { status: report, replica: whole.then_some(replica) };
            prop_assert_eq!(decode_response(encode_response(&both)), Ok(both));
            let request = ConfirmationRequest { from: MemberId(63), stamp: s, sent: Mono(n), alive: some.then_some(Wall(at)) };
            prop_assert_eq!(decode_hold(encode_hold(ME.0, ME.1, request), ME), Ok(request));
        }
    }

    #[test]
    fn message_for_another_member_or_version_is_rejected() {
        let order = |database: &str, member| {
            decode_command(encode_command(database, MemberId(member), AgentCommand::Status), ME)
        };
        assert!(order("payroll", 3).is_ok());
        assert!(order("payroll", 2).unwrap_err().contains("this is the agent of `payroll`, member 3"));
        assert!(order("ledger", 3).is_err());
        let newer = AgentAsked { format: 2, ..encode_command(ME.0, ME.1, AgentCommand::Status) };
        assert!(decode_command(newer, ME).unwrap_err().contains("version 2"));
    }
}
