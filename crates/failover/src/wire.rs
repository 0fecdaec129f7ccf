//! Wire conversions for messages between agents and coordinators. An incomplete message is rejected.

mod group;

use crate::core::ReplicaStatus;
use crate::core::agent::{AgentReport, ConfirmationRequest};
use crate::core::group::{DataCommand, GroupStatus};
use group::{decode_data_command, decode_group, encode_data_command, encode_group};
use std::collections::BTreeMap;
use tidegate_domain::{Epoch, EpochStamp, Incarnation, Lsn, MemberId, Mono, Wall};
use tidegate_proto::v1::agent_request::Command as WireCommand;
use tidegate_proto::v1::{AgentReply, AgentRequest, EpochStamp as WireStamp, HoldRequest, StandbyStatus};
use tidegate_proto::v1::{LogReceiver as WireReceiver, LogReceivers};

/// The protocol version.
pub const FORMAT: u32 = 1;

/// A coordinator's command to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentCommand {
    /// Report status.
    Status,
    /// Adopt this stamp as current.
    Seal(EpochStamp),
    /// Like `Seal`, during a switchover. A MySQL member asks its group to elect it.
    HandOver(EpochStamp),
    /// Write a checkpoint before answering. Implies no promise.
    Checkpoint,
    /// Become primary.
    Promote(EpochStamp),
    /// MySQL: join the group.
    Join(EpochStamp),
    /// MySQL: leave the group.
    Leave(EpochStamp),
    /// MySQL: start the group again.
    Bootstrap(EpochStamp),
    /// MySQL: compare, label or replace the member's data.
    Data(EpochStamp, DataCommand),
}

impl AgentCommand {
    /// The stamp that the command is valid under. Commands without one change nothing.
    #[must_use]
    pub fn stamp(self) -> Option<EpochStamp> {
        match self {
            Self::Status | Self::Checkpoint => None,
            Self::Seal(stamp)
            | Self::HandOver(stamp)
            | Self::Promote(stamp)
            | Self::Join(stamp)
            | Self::Leave(stamp)
            | Self::Bootstrap(stamp)
            | Self::Data(stamp, _) => Some(stamp),
        }
    }
}

/// An agent's findings about its database server's configuration.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberAudit {
    /// Conditions that could make a failover fail or lose data, each with its fix.
    pub warnings: Vec<String>,
    /// Settings that should be equal on all members.
    pub settings: BTreeMap<String, String>,
    /// One message for each report of discarded writes that nobody has reviewed.
    pub lost_writes: Vec<String>,
    /// `None` if the agent cannot tell who receives its log.
    pub receivers: Option<Vec<LogReceiver>>,
}

/// A replication client that a gate has admitted in the last minutes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogReceiver {
    /// Its `application_name`, or a member's name.
    pub name: String,
    pub address: String,
    /// Set for a member of the database, also for one that was removed.
    pub member: Option<MemberId>,
    pub is_connected: bool,
}

impl MemberAudit {
    /// The setting that lists, with spaces between them, the logical slots that would work here after a promotion.
    pub const FAILOVER_SLOTS: &str = "failover slots";
}

/// An agent's response: its status and its standby's position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentResponse {
    /// The agent's own status.
    pub status: AgentReport,
    /// Read after the status.
    pub replica: Option<ReplicaStatus>,
    /// Set by a MySQL member whose state is known.
    pub group: Option<GroupStatus>,
    pub audit: MemberAudit,
}

/// A message is incomplete, of another version, or for another member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WireError(String);

fn encode_stamp(stamp: EpochStamp) -> WireStamp {
    WireStamp { incarnation: stamp.incarnation.0, epoch: stamp.epoch.0 }
}
fn decode_stamp(wire: WireStamp) -> EpochStamp {
    EpochStamp { incarnation: Incarnation(wire.incarnation), epoch: Epoch(wire.epoch) }
}

#[must_use]
pub fn encode_command(database: &str, member: MemberId, command: AgentCommand) -> AgentRequest {
    let hand_over = matches!(command, AgentCommand::HandOver(_));
    let command = match command {
        AgentCommand::Checkpoint => Some(WireCommand::Checkpoint(true)),
        AgentCommand::Status => None,
        AgentCommand::Seal(stamp) | AgentCommand::HandOver(stamp) => Some(WireCommand::Seal(encode_stamp(stamp))),
        AgentCommand::Promote(stamp) => Some(WireCommand::Promote(encode_stamp(stamp))),
        AgentCommand::Join(stamp) => Some(WireCommand::Join(encode_stamp(stamp))),
        AgentCommand::Leave(stamp) => Some(WireCommand::Leave(encode_stamp(stamp))),
        AgentCommand::Bootstrap(stamp) => Some(WireCommand::Bootstrap(encode_stamp(stamp))),
        AgentCommand::Data(stamp, command) => Some(WireCommand::Data(encode_data_command(stamp, command))),
    };
    AgentRequest { format: FORMAT, database: database.to_owned(), member: u32::from(member.0), command, hand_over }
}

/// Rejects a message for another member or of another version.
fn check_recipient(format: u32, database: &str, member: u32, me: (&str, MemberId)) -> Result<(), WireError> {
    if format != FORMAT {
        return Err(WireError(format!("protocol version {format} is not supported; this agent uses version {FORMAT}")));
    }
    let (own_database, own_id) = me;
    if database != own_database || member != u32::from(own_id.0) {
        return Err(WireError(format!(
            "this is the agent of `{own_database}`, {own_id}, and not of `{database}`, member {member}"
        )));
    }
    Ok(())
}

/// Decodes a command addressed to `me`.
pub fn decode_command(wire: AgentRequest, me: (&str, MemberId)) -> Result<AgentCommand, WireError> {
    let AgentRequest { format, database, member, command, hand_over } = wire;
    check_recipient(format, &database, member, me)?;
    Ok(match command {
        None => AgentCommand::Status,
        Some(WireCommand::Checkpoint(_)) => AgentCommand::Checkpoint,
        Some(WireCommand::Seal(wire)) if hand_over => AgentCommand::HandOver(decode_stamp(wire)),
        Some(WireCommand::Seal(wire)) => AgentCommand::Seal(decode_stamp(wire)),
        Some(WireCommand::Promote(wire)) => AgentCommand::Promote(decode_stamp(wire)),
        Some(WireCommand::Join(wire)) => AgentCommand::Join(decode_stamp(wire)),
        Some(WireCommand::Leave(wire)) => AgentCommand::Leave(decode_stamp(wire)),
        Some(WireCommand::Bootstrap(wire)) => AgentCommand::Bootstrap(decode_stamp(wire)),
        Some(WireCommand::Data(wire)) => decode_data_command(&wire)?,
    })
}

#[must_use]
pub fn encode_response(response: AgentResponse) -> AgentReply {
    let AgentResponse {
        status: AgentReport { seen, promised, leased, primary, draining, alive },
        replica,
        group,
        audit,
    } = response;
    let standby = replica.map(encode_standby);
    let seen = Some(encode_stamp(seen));
    let alive_ms = alive.map(|at| at.0);
    let group = group.map(encode_group);
    let MemberAudit { warnings, settings, lost_writes, receivers } = audit;
    let receivers = receivers.map(encode_receivers);
    let settings = settings.into_iter().collect();
    AgentReply {
        seen,
        promised,
        leased,
        primary,
        alive_ms,
        standby,
        group,
        warnings,
        settings,
        draining,
        lost_writes,
        receivers,
    }
}

fn encode_receivers(all: Vec<LogReceiver>) -> LogReceivers {
    let encode = |LogReceiver { name, address, member, is_connected }: LogReceiver| WireReceiver {
        name,
        address,
        member: member.map(|id| u32::from(id.0)),
        connected: is_connected,
    };
    LogReceivers { receivers: all.into_iter().map(encode).collect() }
}

fn decode_receivers(wire: LogReceivers) -> Vec<LogReceiver> {
    let decode = |WireReceiver { name, address, member, connected }: WireReceiver| LogReceiver {
        name,
        address,
        member: member.and_then(|number| u8::try_from(number).ok()).map(MemberId),
        is_connected: connected,
    };
    wire.receivers.into_iter().map(decode).collect()
}

/// Decodes a response, which must carry the stamp that the agent has seen.
pub fn decode_response(wire: AgentReply) -> Result<AgentResponse, WireError> {
    let AgentReply {
        seen,
        promised,
        leased,
        primary,
        alive_ms,
        standby,
        group,
        warnings,
        settings,
        draining,
        lost_writes,
        receivers,
    } = wire;
    let seen = decode_stamp(seen.ok_or_else(|| WireError("the agent's response has no stamp".to_owned()))?);
    let status = AgentReport { seen, promised, leased, primary, draining, alive: alive_ms.map(Wall) };
    let replica = standby.map(decode_standby);
    let receivers = receivers.map(decode_receivers);
    let audit = MemberAudit { warnings, lost_writes, receivers, settings: settings.into_iter().collect() };
    Ok(AgentResponse { status, replica, group: group.map(decode_group).transpose()?, audit })
}

fn encode_standby(status: ReplicaStatus) -> StandbyStatus {
    let ReplicaStatus { system_id, timeline, received, replayed, heartbeat, may_be_old_copy } = status;
    StandbyStatus {
        system_id,
        timeline,
        received: received.map(|lsn| lsn.0),
        replayed: replayed.map(|lsn| lsn.0),
        heartbeat_ms: heartbeat.map(|at| at.0),
        may_be_old_copy,
    }
}

fn decode_standby(wire: StandbyStatus) -> ReplicaStatus {
    let StandbyStatus { system_id, timeline, received, replayed, heartbeat_ms, may_be_old_copy } = wire;
    ReplicaStatus {
        system_id,
        timeline,
        received: received.map(Lsn),
        replayed: replayed.map(Lsn),
        heartbeat: heartbeat_ms.map(Wall),
        may_be_old_copy,
    }
}

/// Encodes a primary's confirmation request to `member`.
#[must_use]
pub fn encode_hold(database: &str, member: MemberId, call: ConfirmationRequest) -> HoldRequest {
    let ConfirmationRequest { from, stamp, sent, alive } = call;
    HoldRequest {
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
pub fn decode_hold(wire: HoldRequest, me: (&str, MemberId)) -> Result<ConfirmationRequest, WireError> {
    let HoldRequest { format, database, member, from, stamp: wire_stamp, sent, alive_ms } = wire;
    check_recipient(format, &database, member, me)?;
    let from = u8::try_from(from)
        .ok()
        .filter(|from| *from < 64)
        .ok_or_else(|| WireError("the sender's member number is out of range".to_owned()))?;
    let stamp = decode_stamp(wire_stamp.ok_or_else(|| WireError("the request has no stamp".to_owned()))?);
    Ok(ConfirmationRequest { from: MemberId(from), stamp, sent: Mono(sent), alive: alive_ms.map(Wall) })
}

#[cfg(test)]
mod tests {
    use super::group::GROUP_STATES;
    use super::*;
    use crate::core::group::{DataDigest, DataOrigin, DataReport, OriginKind, WriteBlock};
    use proptest::prelude::*;

    const ME: (&str, MemberId) = ("payroll", MemberId(3));

    fn stamps() -> impl Strategy<Value = EpochStamp> {
        (any::<u64>(), any::<u64>()).prop_map(|(i, e)| EpochStamp { incarnation: Incarnation(i), epoch: Epoch(e) })
    }

    proptest! {
        #[test]
        fn messages_round_trip(s in stamps(), bits in any::<[bool; 5]>(), n in any::<u64>(), at in any::<i64>()) {
            for command in [AgentCommand::Status, AgentCommand::Checkpoint, AgentCommand::Seal(s), AgentCommand::HandOver(s), AgentCommand::Promote(s), AgentCommand::Join(s), AgentCommand::Leave(s), AgentCommand::Bootstrap(s)] {
                prop_assert_eq!(decode_command(encode_command(ME.0, ME.1, command), ME), Ok(command));
            }
            let origin = DataOrigin { id: n, kind: [OriginKind::Founded, OriginKind::Adopted, OriginKind::Differs][n as usize % 3] };
            for command in [DataCommand::Compare, DataCommand::SetOrigin(origin), DataCommand::CloneFrom(MemberId(8))] {
                let command = AgentCommand::Data(s, command);
                prop_assert_eq!(decode_command(encode_command(ME.0, ME.1, command), ME), Ok(command));
            }
            let [promised, leased, primary, some, whole] = bits;
            let report = AgentReport { seen: s, promised, leased, primary, draining: some, alive: some.then_some(Wall(at)) };
            let replica = ReplicaStatus {
                system_id: n,
                timeline: 7,
                received: some.then_some(Lsn(n)),
                replayed: Some(Lsn(0)),
                heartbeat: whole.then_some(Wall(at)),
                may_be_old_copy: promised,
            };
            let group = GroupStatus {
                state: GROUP_STATES[n as usize % 4].0,
                uuid: "a".to_owned(),
                primary: some.then(|| "b".to_owned()),
                view: [("b".to_owned(), leased)].into(),
                writable: primary,
                transactions: "a:1-5".parse().unwrap(),
                heartbeat: some.then_some(Wall(at)),
                election_failed: promised,
                executed: some.then_some(n),
                data: leased.then_some(DataReport {
                    origin: some.then_some(origin),
                    has_tables: primary,
                    was_member: promised,
                    digest: primary.then_some(DataDigest { value: n, position: some.then_some(5) }),
                }),
                write_block: [None, Some(WriteBlock::Frozen), Some(WriteBlock::Stalled), Some(WriteBlock::DiskFull)][n as usize % 4],
                ddl_session: primary.then_some(n),
                has_unshared_rows: leased,
                purged: some.then(|| "a:1-2".parse().unwrap()),
            };
            let settings = [("k".to_owned(), "v".to_owned())].into();
            let receiver = LogReceiver { name: "n".to_owned(), address: "a".to_owned(), member: some.then_some(ME.1), is_connected: leased };
            let receivers = whole.then(|| vec![receiver]);
            let audit = MemberAudit { warnings: vec!["w".to_owned()], settings, lost_writes: vec!["l".to_owned()], receivers };
            let both = AgentResponse { status: report, replica: whole.then_some(replica), group: whole.then_some(group), audit };
            prop_assert_eq!(decode_response(encode_response(both.clone())), Ok(both));
            let request = ConfirmationRequest { from: MemberId(63), stamp: s, sent: Mono(n), alive: some.then_some(Wall(at)) };
            prop_assert_eq!(decode_hold(encode_hold(ME.0, ME.1, request), ME), Ok(request));
        }
    }

    #[test]
    fn message_for_another_member_or_version_is_rejected() {
        let command = |database: &str, member| {
            decode_command(encode_command(database, MemberId(member), AgentCommand::Status), ME)
        };
        assert!(command("payroll", 3).is_ok());
        assert!(command("payroll", 2).unwrap_err().to_string().contains("this is the agent of `payroll`, member 3"));
        assert!(command("ledger", 3).is_err());
        let newer = AgentRequest { format: 2, ..encode_command(ME.0, ME.1, AgentCommand::Status) };
        assert!(decode_command(newer, ME).unwrap_err().to_string().contains("version 2"));
    }
}
