//! The model's events. Each one feeds an input to a production state machine and applies the effects that it returns.
//!
//! Throughout this file, `n` and `m` are indexes of nodes, and `c` is the index of a coordinator.

use crate::model::disks::DiskFault;
use crate::model::mutations::Mutation;
use crate::model::search::Model;
use crate::model::world::{
    Bounds, LIMITS, ModelCoordinator, NODES, NOW, Restores, TIMES, WRITES, World, Write, id, sample,
};
use tidegate_domain::{
    DatabaseRecord, Departures, EpochStamp, FailoverBlocker, FailoverPhase, Health, Incarnation, Jurisdiction, Lsn,
    MemberId, MemberSet, MilliRps, Millis, Mono, SyncMode,
};
use tidegate_failover::core::agent::{
    Agent, AgentEffect, AgentEvent, ConfirmationRequest, GateAccess, GateSession, Lease, PostgresRole, PrimaryStatus,
};
use tidegate_failover::core::{
    self as failover, AgentStatus, FailoverFacts, FailoverQuery, LeaseTimes, MemberFacts, OperatorRequest,
    PostgresState, ProxyConfirmations, RecordSummary, StageTimer,
};

/// One event. Its numbers are indexes of nodes, coordinators or writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ModelEvent {
    Tick,
    /// An agent checks its clock.
    ChecksClock(u8),
    /// A primary's renewal reaches the store, and the response is in flight.
    Claims(u8),
    /// The renewal response arrives.
    Renewed(u8),
    /// A primary's confirmation request reaches a member, and the response is in flight.
    RequestsConfirmation(u8, u8),
    /// The confirmation arrives.
    Confirmed(u8, u8),
    /// An agent reads the record.
    Reads(u8),
    /// A coordinator finds the primary or the candidate down.
    Suspects(u8),
    /// An operator requests a switchover to this member.
    RequestsSwitchover(u8),
    /// A primary that is handing over exits, whether or not it has sent its WAL.
    ShutsDown(u8),
    /// A coordinator reads the record.
    Watches(u8),
    /// A coordinator seals a member and receives its status.
    Seals(u8, u8),
    /// A coordinator applies the next step.
    Steps(u8),
    /// A promote command arrives.
    PromoteArrives(u8),
    /// A standby receives everything that another member has.
    Streams(u8, u8),
    Forwards(u8, u8),
    Commits(u8),
    Replies(u8),
    Relays(u8),
    AgentCrashes(u8),
    PostgresCrashes(u8),
    Joins,
    /// A member is removed from the configuration.
    Leaves(u8),
    /// A coordinator has the proxy cut the old primary's clients, and receives the confirmation.
    Cuts(u8),
    /// The proxy routes writers to the new primary.
    SwitchesRoute,
    ProxyCrashes,
    /// The store is backed up.
    Saved,
    /// The backup is restored.
    Restored,
    /// A member's disk is backed up.
    DiskSaved(u8),
    /// A member restarts with its backup, or with an empty disk.
    DiskReplaced(u8),
    /// A standby loses its connection to the primary.
    Disconnects(u8),
    /// An agent gets SIGTERM.
    Terminates(u8),
    /// A coordinator restarts, or another server becomes the leader.
    CoordinatorRestarts(u8),
    /// A primary commits a heartbeat.
    Heartbeats(u8),
}

impl Model for Bounds {
    type State = World;
    type Action = ModelEvent;

    fn first(&self) -> World {
        World::first(self)
    }

    /// A primary of the latest epoch is serving.
    fn is_goal(&self, world: &World) -> bool {
        (0..NODES).any(|n| world.gate(n).is_some_and(|session| session.stamp == world.record.stamp))
    }

    fn actions(&self, world: &World, out: &mut Vec<ModelEvent>) {
        let nodes = 0..self.nodes;
        out.push(ModelEvent::Tick);
        for n in nodes.clone() {
            out.extend([
                ModelEvent::ChecksClock(n),
                ModelEvent::Claims(n),
                ModelEvent::Renewed(n),
                ModelEvent::Reads(n),
            ]);
            for m in nodes.clone().filter(|m| *m != n) {
                out.extend([
                    ModelEvent::RequestsConfirmation(n, m),
                    ModelEvent::Confirmed(n, m),
                    ModelEvent::Streams(n, m),
                ]);
            }
            out.extend((0..self.writes).map(|write| ModelEvent::Forwards(n, write as u8)));
            if world.crashes > 0 {
                out.extend([ModelEvent::AgentCrashes(n), ModelEvent::PostgresCrashes(n), ModelEvent::Terminates(n)]);
            }
            if self.switchovers {
                out.push(ModelEvent::RequestsSwitchover(n));
            }
            out.extend([ModelEvent::ShutsDown(n), ModelEvent::Disconnects(n)]);
            if world.membership_changes > 0 {
                out.push(ModelEvent::Leaves(n));
            }
            if self.disk_fault.is_some() {
                out.extend([ModelEvent::DiskSaved(n), ModelEvent::DiskReplaced(n), ModelEvent::Heartbeats(n)]);
            }
        }
        for c in 0..self.coordinators as u8 {
            out.extend([
                ModelEvent::Suspects(c),
                ModelEvent::Watches(c),
                ModelEvent::Steps(c),
                ModelEvent::CoordinatorRestarts(c),
            ]);
            out.extend(nodes.clone().map(|n| ModelEvent::Seals(c, n)));
        }
        out.extend((0..world.promote_commands.len()).map(|command| ModelEvent::PromoteArrives(command as u8)));
        for write in 0..self.writes as u8 {
            out.extend([ModelEvent::Commits(write), ModelEvent::Replies(write), ModelEvent::Relays(write)]);
        }
        if world.membership_changes > 0 {
            out.push(ModelEvent::Joins);
        }
        if self.proxy {
            out.extend((0..self.coordinators).map(|c| ModelEvent::Cuts(c as u8)));
            out.extend([ModelEvent::SwitchesRoute, ModelEvent::ProxyCrashes]);
        }
        if self.restores != Restores::Never {
            out.extend([ModelEvent::Saved, ModelEvent::Restored]);
        }
    }

    fn after(&self, world: &World, event: ModelEvent) -> Result<Option<World>, &'static str> {
        // Most events are impossible in most states, so run the cheap check before copying the world.
        if !self.is_possible(world, event) {
            return Ok(None);
        }
        let mut next = world.clone();
        match event {
            ModelEvent::Tick => next.tick(),
            ModelEvent::ChecksClock(n) => {
                let effects = next.nodes[n as usize].agent.handle(AgentEvent::Tick, NOW);
                next.apply_effects(n as usize, effects);
            }
            ModelEvent::Claims(n) => self.claims(&mut next, n as usize),
            ModelEvent::Renewed(n) => self.renewed(&mut next, n as usize),
            ModelEvent::RequestsConfirmation(n, m) => self.requests_confirmation(&mut next, n as usize, m as usize),
            ModelEvent::Confirmed(n, m) => self.confirmed(&mut next, n as usize, m as usize),
            ModelEvent::Reads(n) => self.reads(&mut next, n as usize),
            ModelEvent::Suspects(c) => self.steps(&mut next, c as usize, true),
            ModelEvent::RequestsSwitchover(n) => self.requests_switchover(&mut next, n as usize),
            ModelEvent::ShutsDown(n) => next.stop_postgres(n as usize),
            ModelEvent::Watches(c) => self.watches(&mut next, c as usize),
            ModelEvent::Seals(c, n) => self.seals(&mut next, c as usize, n as usize),
            ModelEvent::Steps(c) => self.steps(&mut next, c as usize, false),
            ModelEvent::PromoteArrives(command) => self.promote_arrives(&mut next, command as usize),
            ModelEvent::Streams(n, m) => streams(&mut next, n as usize, m as usize),
            ModelEvent::Forwards(n, write) => self.forwards(&mut next, n as usize, write as usize)?,
            ModelEvent::Commits(write) => commits(&mut next, write as usize),
            ModelEvent::Replies(write) => self.replies(&mut next, write as usize),
            ModelEvent::Relays(write) => self.relays(&mut next, write as usize)?,
            ModelEvent::AgentCrashes(n) => {
                next.crashes -= 1;
                self.agent_restarts(&mut next, n as usize);
            }
            ModelEvent::PostgresCrashes(n) => {
                next.crashes -= 1;
                next.stop_postgres(n as usize);
            }
            ModelEvent::Joins => self.change_membership(&mut next, None),
            ModelEvent::Leaves(n) => self.change_membership(&mut next, Some(n as usize)),
            ModelEvent::Cuts(c) => self.cuts(&mut next, c as usize),
            ModelEvent::SwitchesRoute => next.route = next.record.primary,
            ModelEvent::ProxyCrashes => {
                next.crashes -= 1;
                next.close_sessions();
                next.route = self.has_mutation(Mutation::RoutesFromDisk).then_some(MemberId(0));
            }
            ModelEvent::Saved => next.snapshot = Some(next.record.clone()),
            ModelEvent::Restored => self.restored(&mut next),
            ModelEvent::DiskSaved(n) => next.back_up(n as usize),
            ModelEvent::DiskReplaced(n) => {
                next.replace_disk(n as usize);
                self.agent_restarts(&mut next, n as usize);
            }
            ModelEvent::Disconnects(n) => next.disconnect(n as usize),
            ModelEvent::Terminates(n) => {
                next.crashes -= 1;
                let effects = next.nodes[n as usize].agent.handle(AgentEvent::Terminate, NOW);
                next.apply_effects(n as usize, effects);
            }
            ModelEvent::CoordinatorRestarts(c) => next.coordinators[c as usize] = ModelCoordinator::default(),
            ModelEvent::Heartbeats(n) => next.write_heartbeat(n as usize),
        }
        next.check(self)?;
        next.normalise(self);
        Ok((next != *world).then_some(next))
    }
}

impl Bounds {
    fn is_possible(&self, world: &World, event: ModelEvent) -> bool {
        let node = |n: u8| &world.nodes[n as usize];
        let is_primary = |n: u8| matches!(node(n).agent.postgres, PostgresRole::Primary(_));
        match event {
            ModelEvent::ChecksClock(n) => node(n).agent.lease.is_some_and(|lease| lease.until <= NOW),
            ModelEvent::Claims(n) => is_primary(n),
            ModelEvent::RequestsConfirmation(n, _) => {
                self.confirmations
                    && is_primary(n)
                    && (node(n).agent.lease.is_some() || self.has_mutation(Mutation::ConfirmationsOpen))
            }
            ModelEvent::Renewed(n) => node(n).renewed.is_some(),
            ModelEvent::Confirmed(n, m) => node(n).confirming.is_some_and(|(_, from)| from.contains(MemberId(m))),
            ModelEvent::Streams(n, m) => is_primary(n) && node(m).agent.postgres == PostgresRole::Standby,
            ModelEvent::Forwards(n, write) => {
                world.writes[write as usize] == Write::New && self.session(world, n as usize).is_some()
            }
            ModelEvent::Commits(write) => matches!(world.writes[write as usize], Write::Forwarded(..)),
            ModelEvent::Replies(write) => matches!(world.writes[write as usize], Write::Committed(..)),
            ModelEvent::Relays(write) => matches!(world.writes[write as usize], Write::Replied(..)),
            ModelEvent::PostgresCrashes(n) => node(n).agent.postgres != PostgresRole::Stopped,
            ModelEvent::Watches(c) => {
                is_failing_over(world) && !world.coordinators[c as usize].watches(&world.record, world.store)
            }
            ModelEvent::Seals(c, _) | ModelEvent::Steps(c) => world.coordinators[c as usize].timer.is_some(),
            // Endless restarts would keep a random walk from finishing any failover.
            ModelEvent::CoordinatorRestarts(c) => world.crashes > 0 && world.coordinators[c as usize].timer.is_some(),
            ModelEvent::ShutsDown(n) => node(n).agent.handing_over,
            ModelEvent::Suspects(_) if self.switchovers => false,
            ModelEvent::Suspects(_) | ModelEvent::RequestsSwitchover(_) => {
                !is_failing_over(world) && world.record.stamp.epoch.0 < self.epoch_max
            }
            ModelEvent::Joins | ModelEvent::Leaves(_) => world.record.phase == FailoverPhase::Steady,
            ModelEvent::Cuts(c) => world.coordinators[c as usize].timer.is_some(),
            ModelEvent::SwitchesRoute => world.record.phase == FailoverPhase::Steady,
            ModelEvent::ProxyCrashes => world.crashes > 0,
            ModelEvent::Saved => {
                let fits = self.restores == Restores::Once || world.record.phase == FailoverPhase::Fencing;
                fits && world.snapshot.is_none() && world.store == Incarnation(1)
            }
            ModelEvent::Restored => world.snapshot.is_some(),
            ModelEvent::DiskSaved(_) => {
                self.disk_fault == Some(DiskFault::Restored) && world.backup.is_none() && world.replaced.is_none()
            }
            ModelEvent::DiskReplaced(n) if self.disk_fault == Some(DiskFault::Restored) => {
                world.can_restore(n as usize)
            }
            ModelEvent::DiskReplaced(_) => world.replaced.is_none(),
            ModelEvent::Disconnects(n) => world.disconnections > 0 && !is_primary(n) && world.record.stamp.epoch.0 == 1,
            ModelEvent::Terminates(n) => node(n).agent.lease.is_some(),
            ModelEvent::Heartbeats(n) => world.replaced == Some(MemberId(n)),
            ModelEvent::Tick | ModelEvent::Reads(_) | ModelEvent::PromoteArrives(_) | ModelEvent::AgentCrashes(_) => {
                true
            }
        }
    }

    fn claims(&self, world: &mut World, n: usize) {
        let status = self.primary_status(world, n);
        let effects = self
            .with_promise_mutation(&mut world.nodes[n].agent, |agent| agent.handle(AgentEvent::Heartbeat(status), NOW));
        for effect in world.apply_effects(n, effects) {
            let AgentEffect::Claim { claim, sent } = effect else { continue };
            let Ok(record) = failover::renew(&world.record, world.store, &claim) else { continue };
            world.record = record;
            world.nodes[n].renewed = RecordSummary::of(&world.record, world.store).map(|summary| (sent, summary));
        }
    }

    fn renewed(&self, world: &mut World, n: usize) {
        let Some((mut sent, summary)) = world.nodes[n].renewed.take() else { return };
        if self.has_mutation(Mutation::LeaseFromReceipt) {
            sent = NOW;
        }
        let effects = self.with_promise_mutation(&mut world.nodes[n].agent, |agent| {
            agent.handle(AgentEvent::Renewed { sent, summary }, NOW)
        });
        world.apply_effects(n, effects);
    }

    fn requests_confirmation(&self, world: &mut World, n: usize, m: usize) {
        let status = self.primary_status(world, n);
        let effects = world.nodes[n].agent.handle(AgentEvent::Heartbeat(status), NOW);
        let messages = world.apply_effects(n, effects);
        let mut request = messages.iter().find_map(|effect| match effect {
            AgentEffect::RequestConfirmation(request, to) if to.contains(id(m)) => Some(*request),
            _ => None,
        });
        if self.has_mutation(Mutation::ConfirmationsOpen) && world.nodes[n].agent.lease.is_none() {
            request = request_without_lease(&mut world.nodes[n].agent);
        }
        let Some(request) = request else { return };
        let before = world.nodes[m].agent.promised;
        let effects = world.nodes[m].agent.handle(AgentEvent::ConfirmationRequested(request), NOW);
        for effect in world.apply_effects(m, effects) {
            let AgentEffect::Confirm(request) = effect else { continue };
            if self.has_mutation(Mutation::ShortPromise) {
                world.nodes[m].agent.promised = before.max(NOW + Millis(TIMES.promise().0 - 1));
            }
            let others =
                world.nodes[n].confirming.filter(|(sent, _)| *sent == request.sent).map_or(MemberSet::NONE, |c| c.1);
            world.nodes[n].confirming = Some((request.sent, others.union(MemberSet::only(id(m)))));
        }
    }

    fn confirmed(&self, world: &mut World, n: usize, m: usize) {
        let Some((mut sent, from)) = world.nodes[n].confirming else { return };
        world.nodes[n].confirming =
            Some((sent, from.difference(MemberSet::only(id(m))))).filter(|(_, from)| !from.is_empty());
        let agent = &mut world.nodes[n].agent;
        let PostgresRole::Primary(stamp) = agent.postgres else { return };
        if self.has_mutation(Mutation::ConfirmedFromReceipt) {
            sent = NOW;
            agent.round.iter_mut().for_each(|round| round.sent = NOW);
        }
        let _ = agent.handle(AgentEvent::Confirmed { from: id(m), stamp, sent }, NOW);
        let all = agent.round.is_some_and(|round| agent.required.is_subset(round.confirmed));
        if self.has_mutation(Mutation::ConfirmationsOpen) && agent.lease.is_none() && all {
            agent.lease = Some(Lease { stamp, until: sent + TIMES.lease });
        }
    }

    fn reads(&self, world: &mut World, n: usize) {
        let Some(mut summary) = RecordSummary::of(&world.record, world.store) else { return };
        if world.nodes[n].agent.postgres == PostgresRole::Stopped && !self.may_start(world, n, &summary) {
            return;
        }
        let restarts =
            self.has_mutation(Mutation::CandidatesRestart) && world.nodes[n].agent.postgres == PostgresRole::Stopped;
        if restarts && world.record.phase == FailoverPhase::Promoting(id(n)) {
            summary.primary = Some(id(n));
            world.nodes[n].agent.promised = Mono(0);
        }
        let effects = world.nodes[n].agent.handle(AgentEvent::Recorded(summary), NOW);
        world.apply_effects(n, effects);
    }

    fn promote_arrives(&self, world: &mut World, command: usize) {
        let (stamp, to) = world.promote_commands[command];
        let n = usize::from(to.0);
        if world.nodes[n].is_empty {
            return;
        }
        let effects = self
            .with_promise_mutation(&mut world.nodes[n].agent, |agent| agent.handle(AgentEvent::Promote(stamp), NOW));
        let promoted = effects.contains(&AgentEffect::Promote);
        world.apply_effects(n, effects);
        if promoted && self.has_mutation(Mutation::PromotionOpens) {
            world.nodes[n].agent.lease = Some(Lease { stamp, until: NOW + TIMES.lease });
        }
    }

    /// Runs `act`, with the agent ignoring its promises if that mutation is enabled.
    fn with_promise_mutation(
        &self,
        agent: &mut Agent,
        act: impl FnOnce(&mut Agent) -> Vec<AgentEffect>,
    ) -> Vec<AgentEffect> {
        let promised = agent.promised;
        if self.has_mutation(Mutation::PromisesAreBroken) {
            agent.promised = Mono(0);
        }
        let effects = act(agent);
        agent.promised = promised;
        effects
    }

    fn watches(&self, world: &mut World, c: usize) {
        world.coordinators[c].read(&world.record, world.store);
        if self.has_mutation(Mutation::WaitIsInherited) {
            world.coordinators[c].clock = TIMES.wait().0;
        }
    }

    fn seals(&self, world: &mut World, c: usize, n: usize) {
        let (now, stamp) = (world.coordinators[c].now(), world.record.stamp);
        let restored = stamp.incarnation != world.store;
        if !restored && !self.has_mutation(Mutation::NothingIsSealed) {
            let seal = if world.record.switchover_target.is_some() { AgentEvent::HandOver } else { AgentEvent::Seal };
            let effects = world.nodes[n].agent.handle(seal(stamp), NOW);
            world.apply_effects(n, effects);
        }
        let mut replica = world.replica(n);
        if self.has_mutation(Mutation::OldCopyIsRead) {
            replica.iter_mut().for_each(|replica| replica.may_be_old_copy = false);
        }
        let mut answer = world.nodes[n].agent.status(NOW).into_status(now, now, replica);
        if self.has_mutation(Mutation::NothingIsSealed) && !restored {
            (answer.seen, answer.promised) = (answer.seen.max(stamp), false);
        }
        world.coordinators[c].statuses[n] = Some(answer).filter(|a| restored || self.is_useful(world, c, n, a));
    }

    /// Applies the next step for everything that this coordinator knows. With `down`, the primary or candidate is down.
    fn steps(&self, world: &mut World, c: usize, down: bool) {
        let record = self.mutated_record(world);
        let suspect = match record.phase {
            FailoverPhase::Promoting(candidate) => Some(candidate),
            FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding => record.primary,
            FailoverPhase::Fencing | FailoverPhase::Blocked(_) => None,
        };
        let mut members = self.facts(world, c);
        for m in &mut members {
            if down && Some(m.id) == suspect {
                m.health = Health::Down;
            }
            m.destroyed = self.has_mutation(Mutation::UnreachableAreIgnored)
                && record.stamp.incarnation != world.store
                && m.status.is_none();
        }
        let Some(next) = self.next_record(world, c, &record, &members) else { return };
        if matches!(next.phase, FailoverPhase::Blocked(_)) {
            // Blocked allows the same events as Fencing, so it needs no state of its own.
            return;
        }
        let old = std::mem::replace(&mut world.record, next);
        if let FailoverPhase::Promoting(candidate) = world.record.phase {
            world.record.membership = old.membership;
            world.record.sync = old.sync;
            let command = (world.record.stamp, candidate);
            if !world.promote_commands.contains(&command) {
                world.promote_commands.push(command);
            }
        }
        if self.has_mutation(Mutation::RestoredPrimaryCounts) && old.stamp.incarnation != world.record.stamp.incarnation
        {
            world.record.primary = old.primary;
        }
        world.coordinators[c].read(&world.record, world.store);
    }

    fn requests_switchover(&self, world: &mut World, n: usize) {
        let mut members = self.facts(world, 0);
        members[n].status = Some(world.nodes[n].agent.status(NOW).into_status(NOW, NOW, world.replica(n)));
        let (load, proxies) = (Some(MilliRps(1)), ProxyConfirmations::default());
        let facts = FailoverFacts {
            store: world.store,
            members: &members,
            load,
            alive: None,
            proxies,
            break_glass: None,
            paused: false,
            draining_at: None,
            last_primary: None,
            evictions: tidegate_failover::core::Evictions::default(),
        };
        let query = FailoverQuery::new(
            &world.record,
            StageTimer::begin(&world.record, world.store, NOW),
            &facts,
            &TIMES,
            &LIMITS,
            NOW,
        );
        if let Some(next) =
            query.grant(OperatorRequest::Switchover(MemberSet::only(id(n)))).ok().and_then(|step| step.record)
        {
            world.record = next;
        }
    }

    fn next_record(
        &self,
        world: &World,
        c: usize,
        record: &DatabaseRecord,
        members: &[MemberFacts],
    ) -> Option<DatabaseRecord> {
        let coordinator = &world.coordinators[c];
        let cut = u32::from(coordinator.cut.is_some());
        let proxies = ProxyConfirmations {
            all: 1,
            stamp: record.stamp,
            cut,
            cut_at: coordinator.cut.unwrap_or_default(),
            switched: 0,
        };
        let facts = FailoverFacts {
            store: world.store,
            members,
            load: Some(MilliRps(1)),
            alive: None,
            proxies,
            break_glass: None,
            paused: false,
            draining_at: None,
            last_primary: None,
            evictions: tidegate_failover::core::Evictions::default(),
        };
        let times = self.times();
        let timer = coordinator.timer.unwrap_or_else(|| StageTimer::begin(record, world.store, coordinator.now()));
        let next_step =
            |record: &DatabaseRecord| failover::step(record, timer, &facts, &times, &LIMITS, coordinator.now()).record;
        if !self.has_mutation(Mutation::OnlyCandidateIsRead) || !is_failing_over(world) {
            return next_step(record);
        }
        // Evaluate each candidate alone, as if no other member could have acknowledged writes.
        let alone = |m: &MemberFacts| {
            let sync = SyncMode { standbys: MemberSet::only(m.id), ..record.sync };
            next_step(&DatabaseRecord { sync, ..record.clone() })
                .filter(|next| next.phase == FailoverPhase::Promoting(m.id))
        };
        members.iter().find_map(alone)
    }

    /// Whether a response is worth keeping. One that was requested too early never proves anything, unless it reports a
    /// stop or the coordinator needs a response from every member.
    fn is_useful(&self, world: &World, c: usize, n: usize, answer: &AgentStatus) -> bool {
        let waited = answer.sent_at >= Mono(0) + self.times().wait();
        let stop = |m: usize, a: &AgentStatus| {
            (world.record.primary == Some(id(m)) || world.record.tried.contains(id(m)))
                && a.postgres != PostgresState::Primary
        };
        let stopped = world.coordinators[c].statuses.iter().enumerate().any(|(m, a)| a.is_some_and(|a| stop(m, &a)));
        waited || stopped || world.coordinators[c].cut.is_some() || stop(n, answer) || world.record.primary.is_none()
    }

    /// The lease times that a coordinator assumes.
    fn times(&self) -> LeaseTimes {
        let lease = Millis(TIMES.lease.0 - u64::from(self.has_mutation(Mutation::ShortWait)));
        LeaseTimes { lease, ..TIMES }
    }

    /// The record as a coordinator sees it under the enabled mutations.
    fn mutated_record(&self, world: &World) -> DatabaseRecord {
        let mut record = world.record.clone();
        if self.has_mutation(Mutation::UnacknowledgedMaySucceed) {
            record.membership.acknowledged = record.membership.members;
        }
        record
    }

    fn facts(&self, world: &World, c: usize) -> Vec<MemberFacts> {
        let jurisdiction = Jurisdiction::new("DE").expect("a country");
        let member = |m: MemberId| MemberFacts {
            id: m,
            jurisdiction,
            permitted: true,
            promotable: true,
            health: Health::Healthy,
            capacity: Some(MilliRps(1)),
            silent: Millis(0),
            destroyed: false,
            stopped: None,
            status: world.coordinators[c].statuses[usize::from(m.0)],
        };
        // A restored record may lack members that joined since, but the configuration has them.
        let named =
            if self.membership_changes > 0 && world.record.stamp.incarnation != world.store { NODES } else { 0 };
        let named: MemberSet = (0..named).map(id).collect();
        world.record.membership.members.union(named).iter().map(member).collect()
    }

    /// Changes the membership: the third node joins, or `leaver` is marked as leaving.
    fn change_membership(&self, world: &mut World, leaver: Option<usize>) {
        let mut members = self.facts(world, 0);
        if leaver.is_none() && members.len() < NODES {
            members.push(MemberFacts { id: id(NODES - 1), ..members[0] });
        }
        if let Some(m) = members.iter_mut().find(|m| leaver.map(id) == Some(m.id)) {
            m.silent = LIMITS.silence;
        }
        for m in &mut members {
            m.status = Some(world.nodes[usize::from(m.id.0)].agent.status(NOW).into_status(NOW, NOW, None));
        }
        let record = world.record.clone();
        let Some(mut next) = self.next_record(world, 0, &record, &members) else { return };
        if next.phase != FailoverPhase::Steady {
            return;
        }
        if self.has_mutation(Mutation::RemovedAtOnce) {
            next.membership.acknowledged = next.membership.acknowledged.difference(next.membership.leaving);
            next.sync.standbys = next.sync.standbys.difference(next.membership.leaving);
            next.membership.leaving = MemberSet::NONE;
        }
        world.membership_changes -= 1;
        world.record = next;
    }

    /// The session through which a write reaches PostgreSQL: via the gate or, if there is none, via the proxy.
    fn session(&self, world: &World, n: usize) -> Option<GateSession> {
        let PostgresRole::Primary(stamp) = world.nodes[n].agent.postgres else { return None };
        let routed = (world.route == Some(id(n))).then_some(GateSession { access: GateAccess::Writer, stamp });
        if self.proxy { routed } else { world.gate(n) }
    }

    fn forwards(&self, world: &mut World, n: usize, write: usize) -> Result<(), &'static str> {
        let Some(session) = self.session(world, n) else { return Ok(()) };
        world.writes[write] = Write::Forwarded(id(n), session);
        if session.stamp.epoch < world.forwarded && !self.proxy {
            return Err("I1a");
        }
        world.forwarded = world.forwarded.max(session.stamp.epoch);
        Ok(())
    }

    fn cuts(&self, world: &mut World, c: usize) {
        world.route = None;
        if !self.has_mutation(Mutation::ConfirmedBeforeCut) {
            world.close_sessions();
        }
        let coordinator = &mut world.coordinators[c];
        // Drop earlier responses, and order later ones after the cut even if the clock does not advance.
        coordinator.statuses = [None; NODES];
        coordinator.cut = Some(Mono(coordinator.now().0.saturating_sub(1)));
    }

    fn replies(&self, world: &mut World, write: usize) {
        let Write::Committed(at, session, late) = world.writes[write] else { return };
        let node = &world.nodes[usize::from(at.0)];
        let waits_for =
            if self.has_mutation(Mutation::DepartedCounts) { node.agent.waits_for() } else { node.waits_for };
        let holds = |m: &MemberId| world.nodes[usize::from(m.0)].log & (1 << write) != 0;
        if waits_for.iter().filter(holds).count() >= usize::from(self.quorum) {
            world.writes[write] = Write::Replied(at, session, late);
        }
    }

    fn relays(&self, world: &mut World, write: usize) -> Result<(), &'static str> {
        let Write::Replied(at, mut session, late) = world.writes[write] else { return Ok(()) };
        let n = usize::from(at.0);
        if let Some(now) = world.gate(n).filter(|_| self.has_mutation(Mutation::SessionsOutlive)) {
            session = now;
        }
        // A proxy relays for as long as the session is open.
        if !self.proxy && !world.nodes[n].agent.passes(&session, NOW) && !self.has_mutation(Mutation::RelayedBlindly) {
            world.writes[write] = Write::Unknown;
            return Ok(());
        }
        world.writes[write] = Write::Acknowledged;
        if late { Err("I1c") } else { Ok(()) }
    }

    fn agent_restarts(&self, world: &mut World, n: usize) {
        for write in &mut world.writes {
            if matches!(write, Write::Forwarded(at, _) | Write::Committed(at, ..) | Write::Replied(at, ..) if *at == id(n))
            {
                *write = Write::Unknown;
            }
        }
        let old = world.nodes[n].agent.clone();
        let (agent, effects) = Agent::start(old.settings, old.seen, old.postgres, NOW);
        world.nodes[n].agent = agent;
        world.nodes[n].agent.alive = old.alive;
        if self.has_mutation(Mutation::RestartForgetsPromise) {
            world.nodes[n].agent.promised = Mono(0);
        }
        (world.nodes[n].renewed, world.nodes[n].confirming) = (None, None);
        world.apply_effects(n, effects);
    }

    fn restored(&self, world: &mut World) {
        let Some(old) = world.snapshot.take() else { return };
        world.record = old;
        if !self.has_mutation(Mutation::RestoreUnnoticed) {
            world.store.0 += 1;
        }
    }

    fn primary_status(&self, world: &World, n: usize) -> PrimaryStatus {
        let node = &world.nodes[n];
        let follows = |m: &usize| {
            let other = &world.nodes[*m];
            let streams = *m != n && other.agent.postgres == PostgresRole::Standby && other.timeline == node.timeline;
            streams && other.log & node.log == node.log
        };
        let mut position = node.position();
        if self.disk_fault.is_none() {
            // The recorded LSN only reveals old copies, and would multiply the states.
            position.lsn = Lsn(0);
        }
        PrimaryStatus {
            sample: Some(sample(position)),
            waits_for: node.waits_for,
            overridden: false,
            departures: Departures::among(node.agent.waits_for(), |member| {
                world.nodes[usize::from(member.0)].departed_at
            }),
            caught_up: (0..NODES).filter(follows).map(id).collect(),
        }
    }
}

/// Whether a coordinator has more to do than detect failures.
fn is_failing_over(world: &World) -> bool {
    let fencing = matches!(
        world.record.phase,
        FailoverPhase::Fencing | FailoverPhase::Blocked(FailoverBlocker::MembersUnreachable(_))
    );
    fencing || world.record.stamp.incarnation != world.store
}

/// The confirmation request that a primary without a lease would send, if it were allowed to.
fn request_without_lease(agent: &mut Agent) -> Option<ConfirmationRequest> {
    let PostgresRole::Primary(stamp) = agent.postgres else { return None };
    let me = MemberSet::only(agent.settings.me);
    let fresh = tidegate_failover::core::agent::ConfirmationRound { sent: NOW, confirmed: me };
    let round = *agent.round.get_or_insert(fresh);
    Some(ConfirmationRequest { from: agent.settings.me, stamp, sent: round.sent, alive: None })
}

/// A standby replicates on the same timeline, and is rebuilt once the new primary serves.
fn streams(world: &mut World, n: usize, m: usize) {
    let (from, to) = (world.nodes[n].clone(), &mut world.nodes[m]);
    let PostgresRole::Primary(stamp) = from.agent.postgres else { return };
    to.departed_at = None;
    if from.timeline == to.timeline {
        to.log |= from.log;
    } else if from.agent.seen == stamp && world.record.stamp == stamp && world.record.primary == Some(id(n)) {
        (to.timeline, to.log) = (from.timeline, from.log);
        to.is_empty = false;
    }
}

fn commits(world: &mut World, write: usize) {
    let Write::Forwarded(at, session) = world.writes[write] else { return };
    let node = &mut world.nodes[usize::from(at.0)];
    let PostgresRole::Primary(EpochStamp { epoch, .. }) = node.agent.postgres else { return };
    node.log |= 1 << write;
    world.writes[write] = Write::Committed(at, session, epoch < world.committed);
    world.committed = world.committed.max(epoch);
}

const _: () = assert!(WRITES < 8, "a node's log is one byte: a bit for each write, and one for a heartbeat");
