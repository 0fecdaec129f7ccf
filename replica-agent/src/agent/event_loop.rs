//! The agent's event loop: feeds events to the state machine and executes its effects in order.
//!
//! INVARIANT: the new state is published to the gate before any effect runs, and after a stamp fails to persist, no
//! effect other than a stop runs.

use super::claims::ClaimThrottle;
use super::data_dir::{ReplicationConfig, Upstream, standby_names};
use super::link::{LinkEvent, WatchdogLink};
use super::old_copy::ExpectedData;
use super::promote::promote;
use super::rejoin::RejoinAction;
use super::sign_of_life::SignOfLife;
use super::{AgentDeps, AgentInput, TIMES};
use crate::clock;
use crate::gate::GateState;
use crate::member::slot_name;
use crate::watchdog::{WatchdogCommand, WatchdogStatus, reload};
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tidegate_domain::{DataLoss, EpochStamp, FailoverPhase, MemberId, MemberSet, Millis, Mono, SyncMode};
use tidegate_failover::core::agent::{Agent, AgentEffect, AgentEvent, AgentReport, ConfirmationRequest, PostgresRole};
use tidegate_failover::core::{LeaseClaim, LeaseDeniedError};
use tidegate_failover::{DatabaseRecordError, DatabaseRecordStore, StoredDatabaseRecord};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until};

/// Maximum time between clock checks, because timers do not advance while the host is suspended.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between unprompted reads of the record. `READ_INTERVAL_FAILOVER` applies during a failover.
const READ_INTERVAL: Duration = Duration::from_secs(1);
const READ_INTERVAL_FAILOVER: Duration = Duration::from_millis(100);
/// Read interval while a new primary is about to serve, since its writes may be waiting for this member.
const READ_INTERVAL_PROMOTING: Duration = Duration::from_millis(20);
/// Interval between comparisons of the local standby with its primary.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after PostgreSQL fails to start.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Each failed base backup doubles that delay, up to this limit. Every attempt forces a checkpoint on the primary.
const COPY_RETRY_MAX: Duration = Duration::from_secs(64);
const COPY_BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(RETRY_DELAY).with_max_delay(COPY_RETRY_MAX).without_max_times();
/// A primary that shuts down stops sending its WAL once none has arrived for this long.
const DRAIN_IDLE_MAX: Millis = Millis(2_000);
/// The longest time for which it sends WAL in a switchover, while writers wait.
const SWITCHOVER_DRAIN_MAX: Millis = Millis(60_000);

/// The event loop's channels to the agent's other tasks.
pub(super) struct Signals {
    pub(super) inputs: mpsc::Sender<AgentInput>,
    /// Signals the heartbeat task that no write can be acknowledged until the next heartbeat. The value is the time that
    /// the store takes to renew the lease.
    pub(super) heartbeat_urgent: watch::Sender<Option<Duration>>,
    /// Why the last attempt to start PostgreSQL failed.
    pub(super) start_error: watch::Sender<Option<String>>,
}

pub(super) struct EventLoop {
    machine: Agent,
    gate_state: Arc<GateState>,
    deps: AgentDeps,
    watchdog: WatchdogLink,
    signals: Signals,
    /// Effects not yet executed.
    pending: VecDeque<AgentEffect>,
    /// Coordinators waiting for all pending effects to finish.
    waiters: Vec<oneshot::Sender<AgentReport>>,
    /// Primaries waiting for this member's promise not to become primary.
    hold_requests: Vec<(ConfirmationRequest, oneshot::Sender<()>)>,
    /// The most recently seen record.
    last_record: Option<StoredDatabaseRecord>,
    claims: ClaimThrottle<LeaseClaim>,
    last_read_at: Instant,
    /// While a read is in flight, the newest stamp seen before it started.
    reading: Option<EpochStamp>,
    /// The last record read was older than the stamp in `reading`, and this has been logged.
    record_is_stale: bool,
    /// A stop was requested, and PostgreSQL has not exited yet.
    is_stopping: bool,
    /// The data directory is being prepared for a standby.
    is_preparing: bool,
    /// When the state machine learns that a start as primary was refused. Any later start cancels this, or the state
    /// machine would take a running PostgreSQL for stopped, and have its data directory rewound or moved aside.
    retry_at: Option<Instant>,
    /// How long the last renewal took.
    renewal_time: Duration,
    /// Time of the next comparison with the primary. `None` while one is running.
    compare_at: Option<Instant>,
    /// The watchdog's deadline for running as primary.
    watchdog_deadline: Mono,
    /// The synchronous standbys that PostgreSQL was configured to wait for.
    sync: SyncMode,
    /// Writing that setting or the upstream failed. It is retried, because commits may depend on it.
    config_write_failed: bool,
    /// The stamp under which the primary has no usable slot for this standby.
    no_slot_under: Option<EpochStamp>,
    /// The pauses after consecutive failures to copy the primary.
    copy_delays: ExponentialBackoff,
    /// When the primary last began to shut down.
    drain_began: Mono,
    /// Dropped when the agent may exit.
    exit_blocker: Option<oneshot::Sender<()>>,
    /// As it is on disk.
    saved_alive: Option<SignOfLife>,
    promotion: Option<AbortHandle>,
    jobs: JoinSet<()>,
}

impl EventLoop {
    pub(super) fn new(
        machine: Agent,
        gate_state: Arc<GateState>,
        deps: AgentDeps,
        watchdog: WatchdogLink,
        signals: Signals,
    ) -> Self {
        Self {
            sync: SyncMode { quorum: machine.settings.sync.quorum, standbys: MemberSet::NONE },
            saved_alive: machine.alive,
            drain_began: Mono(0),
            exit_blocker: None,
            machine,
            gate_state,
            deps,
            watchdog,
            signals,
            pending: VecDeque::new(),
            waiters: Vec::new(),
            hold_requests: Vec::new(),
            last_record: None,
            claims: ClaimThrottle::NONE,
            last_read_at: Instant::now(),
            reading: None,
            record_is_stale: false,
            is_stopping: false,
            is_preparing: false,
            retry_at: None,
            renewal_time: Duration::ZERO,
            compare_at: Some(Instant::now()),
            watchdog_deadline: Mono(0),
            config_write_failed: false,
            no_slot_under: None,
            copy_delays: COPY_BACKOFF.build(),
            promotion: None,
            jobs: JoinSet::new(),
        }
    }

    /// Runs until the watchdog link closes.
    pub(super) async fn run(
        mut self,
        effects: Vec<AgentEffect>,
        mut input_rx: mpsc::Receiver<AgentInput>,
        mut link_events: mpsc::Receiver<LinkEvent>,
    ) {
        self.pending.extend(effects);
        self.run_effects().await;
        let mut last_tick = Instant::now();
        loop {
            if self.exit_blocker.is_some() && !self.is_draining() {
                self.exit_blocker = None;
                // Another event could start PostgreSQL again.
                return std::future::pending().await;
            }
            let now = clock::now();
            let until_deadline = match self.machine.deadline(now) {
                Some(deadline) => Duration::from_nanos(deadline.0.saturating_sub(now.0)),
                None => CLOCK_CHECK_INTERVAL,
            };
            // Measured from the last tick, so that frequent requests cannot postpone it.
            let next_tick = last_tick + CLOCK_CHECK_INTERVAL.min(self.read_interval());
            let due = next_tick.min(Instant::now() + until_deadline);
            tokio::select! {
                event = link_events.recv() => match event {
                    Some(event) => self.on_link_event(event).await,
                    None => return,
                },
                Some(input) = input_rx.recv() => self.on_input(input).await,
                Some(_) = self.jobs.join_next() => {}
                () = sleep_until(due) => {
                    last_tick = Instant::now();
                    self.tick().await;
                }
            }
        }
    }

    async fn handle(&mut self, event: AgentEvent) {
        let former_mark = self.machine.recorded_at_start;
        let effects = self.machine.handle(event, clock::now());
        self.gate_state.publish(&self.machine);
        if self.machine.recorded_at_start != former_mark
            && let Err(error) = self.deps.data_dir.write_start_mark(self.machine.recorded_at_start)
        {
            tracing::warn!("cannot save the position that was recorded at PostgreSQL's start: {error}");
        }
        self.pending.extend(effects);
        self.run_effects().await;
        if self.machine.alive.is_none() {
            // An obsolete sign of life can only make a failover more cautious, and the next event tries again.
            let _ = self.save_sign_of_life().await;
        }
    }

    async fn save_sign_of_life(&mut self) -> io::Result<()> {
        let alive = self.machine.alive;
        if alive != self.saved_alive {
            let data_dir = self.deps.data_dir.clone();
            tokio::task::spawn_blocking(move || data_dir.write_sign_of_life(alive)).await??;
            self.saved_alive = alive;
        }
        Ok(())
    }

    /// While the primary shuts down: until when it may send WAL. In a switchover only the target is worth waiting for.
    fn drain_deadline(&self) -> Option<Mono> {
        if !self.machine.handing_over {
            return None;
        }
        let database = self.deps.me.database();
        let target = self.last_record.as_ref().and_then(|stored| database.member(stored.record.switchover_target?));
        let progress = self.gate_state.feedback.last_progress(target.map(|member| member.name.as_str()));
        let idle_at = progress.unwrap_or(self.drain_began) + DRAIN_IDLE_MAX;
        Some(idle_at.min(self.drain_began + SWITCHOVER_DRAIN_MAX))
    }

    fn is_draining(&self) -> bool {
        self.drain_deadline().is_some_and(|deadline| clock::now() < deadline)
    }

    async fn tick(&mut self) {
        self.handle(AgentEvent::Tick).await;
        // After a stop, the watchdog reports it instead.
        if !self.is_stopping && self.retry_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.handle(AgentEvent::Stopped).await;
        }
        let is_starting =
            self.machine.postgres == PostgresRole::Primary(self.machine.seen) && self.machine.lease.is_none();
        if is_starting && !self.is_stopping {
            // There is no heartbeat until it accepts writes. Replay may take long, which is safe while the gate is
            // closed and the agent is alive.
            self.extend_watchdog(clock::now() + TIMES.lease);
        }
        if let Some(deadline) = self.drain_deadline()
            && self.is_stopping
        {
            self.watchdog.send(WatchdogCommand::Allow(deadline));
        }
        let lacks_standbys = self.machine.lease.is_some() && self.sync.standbys.len() < u32::from(self.sync.quorum);
        let urgent = if is_starting { Some(Duration::ZERO) } else { lacks_standbys.then_some(self.renewal_time) };
        // A notification starts a heartbeat at once, so one is sent only when urgency begins or ends.
        self.signals.heartbeat_urgent.send_if_modified(|current| {
            let was_urgent = current.is_some();
            *current = urgent;
            was_urgent != urgent.is_some()
        });
        if self.config_write_failed && !self.is_preparing {
            self.write_config();
        }
        if self.last_read_at.elapsed() >= self.read_interval() {
            self.read();
        }
    }

    /// Reads more often during a failover, so that standbys follow a new primary as soon as it exists.
    fn read_interval(&self) -> Duration {
        let Some(StoredDatabaseRecord { record, .. }) = &self.last_record else { return READ_INTERVAL_FAILOVER };
        match record.phase {
            FailoverPhase::Promoting(_) => READ_INTERVAL_PROMOTING,
            FailoverPhase::Fencing if record.switchover_target.is_some() => READ_INTERVAL_PROMOTING,
            FailoverPhase::Steady | FailoverPhase::Routing | FailoverPhase::Rebuilding
                if record.stamp == self.machine.seen =>
            {
                READ_INTERVAL
            }
            FailoverPhase::Steady
            | FailoverPhase::Routing
            | FailoverPhase::Rebuilding
            | FailoverPhase::Fencing
            | FailoverPhase::Blocked(_) => READ_INTERVAL_FAILOVER,
        }
    }

    async fn on_link_event(&mut self, link_event: LinkEvent) {
        match link_event {
            LinkEvent::Lost => tracing::error!("the watchdog is gone, so PostgreSQL is shutting down"),
            LinkEvent::Connected(WatchdogStatus::Running) if self.machine.postgres == PostgresRole::Stopped => {
                self.stop()
            }
            LinkEvent::Connected(WatchdogStatus::Running) => {
                self.watchdog.send(WatchdogCommand::Allow(self.watchdog_deadline))
            }
            LinkEvent::Changed(WatchdogStatus::Running) => {}
            LinkEvent::Connected(WatchdogStatus::Stopped) | LinkEvent::Changed(WatchdogStatus::Stopped) => {
                self.is_stopping = false;
                if let Some(promotion) = self.promotion.take() {
                    promotion.abort();
                }
                // PostgreSQL is expected to be stopped while the data directory is being prepared.
                if !self.is_preparing {
                    self.handle(AgentEvent::Stopped).await;
                }
            }
        }
    }

    async fn on_input(&mut self, input: AgentInput) {
        match input {
            AgentInput::Event(AgentEvent::Heartbeat(mut status)) => {
                if self.sync.quorum == 0 {
                    // In asynchronous mode it waits for no standby, whatever it was configured with.
                    status.waits_for = self.sync.standbys;
                }
                self.handle(AgentEvent::Heartbeat(status)).await;
            }
            AgentInput::Event(event) => self.handle(event).await,
            AgentInput::Command(event, reply) => {
                self.waiters.push(reply);
                match event {
                    Some(event) => self.handle(event).await,
                    None => self.run_effects().await,
                }
            }
            AgentInput::HoldRequest(request, reply) => {
                self.hold_requests.push((request, reply));
                self.handle(AgentEvent::ConfirmationRequested(request)).await;
            }
            AgentInput::Terminate(blocker) => {
                self.exit_blocker = Some(blocker);
                self.handle(AgentEvent::Terminate).await;
            }
            AgentInput::Read(read) => self.on_record_read(read).await,
            AgentInput::Claimed(sent, result) => {
                self.renewal_time = Duration::from_millis(clock::now().since(sent).0);
                self.on_claim_result(sent, result).await;
                let due = self.claims.on_response(sent);
                self.claim(due);
            }
            AgentInput::Compared(stamp, action) => self.rejoin(stamp, action),
            AgentInput::Prepared(done) => {
                self.is_preparing = false;
                match done {
                    Ok(()) if self.machine.postgres == PostgresRole::Stopped => {}
                    Ok(()) => self.watchdog.send(WatchdogCommand::Start(None)),
                    Err(_) => self.handle(AgentEvent::Stopped).await,
                }
            }
        }
    }

    fn claim(&mut self, due: Option<(LeaseClaim, Mono)>) {
        let Some((claim, sent)) = due else { return };
        let records = self.deps.records.clone();
        let known = self.last_record.clone();
        let inputs = self.signals.inputs.clone();
        self.jobs.spawn(async move {
            let claimed = records.with(move |records| records.renew(known, &claim)).await;
            let _ = inputs.send(AgentInput::Claimed(sent, claimed)).await;
        });
    }

    async fn on_claim_result(&mut self, sent: Mono, result: Result<StoredDatabaseRecord, DatabaseRecordError>) {
        match result {
            Ok(stored) => {
                let summary = stored.summary();
                self.note_record(stored);
                if let Some(summary) = summary {
                    self.handle(AgentEvent::Renewed { sent, summary }).await;
                }
            }
            Err(DatabaseRecordError::Denied(
                why @ (LeaseDeniedError::OtherSystem | LeaseDeniedError::WalRegressed),
            )) => {
                tracing::error!("lease denied: {why}");
                // Stop an old copy, because its heartbeats would soon take its divergent WAL past the recorded
                // position.
                let is_starting =
                    matches!(self.machine.postgres, PostgresRole::Primary(_)) && self.machine.lease.is_none();
                if why == LeaseDeniedError::WalRegressed && is_starting {
                    if let Err(error) = self.deps.data_dir.mark(RejoinAction::Copy) {
                        tracing::error!("cannot mark the data directory as unusable: {error}");
                    }
                    self.stop();
                }
            }
            // Otherwise the other members would keep confirming this primary while the old record names another one.
            Err(DatabaseRecordError::Denied(why @ LeaseDeniedError::StoreRolledBack(_))) => {
                tracing::error!("stopping this primary: {why}");
                self.stop();
            }
            // The record has more detail than the refusal.
            Err(DatabaseRecordError::Denied(_) | DatabaseRecordError::Conflict) => self.read(),
            Err(error) => tracing::warn!("lease renewal failed: {error}"),
        }
    }

    async fn on_record_read(&mut self, read: Result<StoredDatabaseRecord, DatabaseRecordError>) {
        let seen = self.reading.take();
        let stored = match read {
            Ok(stored) => stored,
            Err(error) => return tracing::warn!("cannot read the record: {error}"),
        };
        let summary = stored.summary();
        // The stamp was known before the read began, so a record with an older one means that the store went back in
        // time.
        if let Some(summary) = summary
            && let Some(seen) = seen
            && !summary.stamp.follows(seen)
        {
            if !self.record_is_stale {
                self.record_is_stale = true;
                let why = LeaseDeniedError::StoreRolledBack(summary.stamp);
                tracing::error!("this member has seen epoch {} and ignores the older record: {why}", seen.epoch);
            }
            return;
        }
        self.note_record(stored);
        self.record_is_stale = false;
        let Some(summary) = summary else { return };
        self.handle(AgentEvent::Recorded(summary)).await;
        let database = self.deps.me.database();
        let primary = summary.primary.and_then(|id| database.member(id));
        self.gate_state.set_primary_hint(primary.map(|member| format!("{} at {}", member.name, member.writer)));
        // During a switchover, stay with the old primary, which is still sending WAL.
        if self.is_standby() && !summary.handover {
            self.write_config();
            self.compare(summary.stamp);
        }
    }

    fn note_record(&mut self, stored: StoredDatabaseRecord) {
        let is_outdated = self.last_record.as_ref().is_some_and(|last| stored.precedes(last));
        if !is_outdated {
            self.gate_state.set_barred(stored.record.membership.barred);
        }
        self.last_record = Some(stored);
    }

    fn is_barred(&self) -> bool {
        self.gate_state.barred().contains(self.deps.me.id)
    }

    fn is_standby(&self) -> bool {
        self.machine.postgres == PostgresRole::Standby && !self.is_preparing && !self.is_stopping
    }

    /// Checks in the background whether this standby can follow the primary, if a comparison is due.
    fn compare(&mut self, stamp: EpochStamp) {
        let upstream = self.upstream();
        let has_slot = self.no_slot_under != Some(stamp);
        if self.compare_at.is_some_and(|at| at <= Instant::now()) {
            self.compare_at = None;
            let data_dir = self.deps.data_dir.clone();
            let sql = self.deps.sql.clone();
            let inputs = self.signals.inputs.clone();
            self.jobs.spawn(async move {
                // It may have just been pointed at this primary, and usually follows on its own.
                sleep(COMPARE_INTERVAL / 2).await;
                let comparison = data_dir.compare(&sql, upstream.as_ref(), has_slot);
                let outcome = tokio::time::timeout(COMPARE_INTERVAL * 10, comparison).await;
                let action = outcome.ok().flatten().unwrap_or(RejoinAction::Wait);
                let _ = inputs.send(AgentInput::Compared(stamp, action)).await;
            });
        }
    }

    fn rejoin(&mut self, stamp: EpochStamp, action: RejoinAction) {
        self.compare_at = Some(Instant::now() + COMPARE_INTERVAL);
        if stamp != self.machine.seen || !self.is_standby() {
            return;
        }
        if let Err(error) = self.deps.data_dir.mark(action) {
            tracing::error!(?action, "cannot persist this standby's rejoin action: {error}");
            return;
        }
        match action {
            RejoinAction::Streaming | RejoinAction::Wait => {}
            RejoinAction::UseSlot(usable) => {
                tracing::info!("replicating {} a slot", if usable { "with" } else { "without" });
                self.no_slot_under = (!usable).then_some(stamp);
                self.write_config();
            }
            RejoinAction::Restart => {
                tracing::warn!("restarting this standby: it cannot replay WAL with limits below the primary's");
                self.shut_down();
            }
            RejoinAction::Rewind | RejoinAction::Copy => {
                tracing::warn!(
                    ?action,
                    "stopping this standby: it cannot follow the primary without a rewind or a new copy"
                );
                self.shut_down();
            }
        }
    }

    /// The primary to follow, according to the record.
    fn upstream(&self) -> Option<Upstream> {
        if self.is_barred() {
            return None;
        }
        let summary = self.last_record.as_ref()?.summary()?;
        let primary = summary.primary.filter(|id| *id != self.deps.me.id)?;
        self.deps.me.database().member(primary).map(Upstream::of)
    }

    fn expected_data(&self) -> ExpectedData {
        let Some(stored) = &self.last_record else { return ExpectedData::default() };
        let own_replacement = stored.record.last_promotion.as_ref().filter(|last| last.from == Some(self.deps.me.id));
        let was_lossless = own_replacement.is_some_and(|last| last.loss == DataLoss::Nothing);
        ExpectedData {
            system_id: stored.record.sample.map(|sample| sample.system_id),
            position: stored.summary().and_then(|summary| summary.required_position(self.deps.me.id)),
            is_loss_ruled_out: was_lossless && self.sync.quorum > 0,
        }
    }

    fn config(&self, standbys: MemberSet) -> ReplicationConfig {
        let database = self.deps.me.database();
        let standbys = || database.members.iter().filter(|member| standbys.contains(member.id));
        let counted = standbys().filter(|member| !self.machine.excluded.contains(member.id));
        ReplicationConfig {
            upstream: self.upstream(),
            has_slot: self.no_slot_under != Some(self.machine.seen),
            standbys: standby_names(self.sync.quorum, &counted.map(|m| m.name.as_str()).collect::<Vec<_>>()),
            standby_slots: standbys().map(|member| slot_name(member.id)).collect(),
            is_barred: self.is_barred(),
        }
    }

    /// Configures PostgreSQL's upstream and synchronous standbys.
    fn write_config(&mut self) {
        let standbys =
            if self.machine.postgres == PostgresRole::Standby { MemberSet::NONE } else { self.sync.standbys };
        let written = self.deps.data_dir.write_config(&self.config(standbys));
        let failed_before = std::mem::replace(&mut self.config_write_failed, written.is_err());
        match written {
            Ok(changed) if changed || failed_before => reload(&self.deps.data_dir.data),
            Err(error) if !failed_before => tracing::error!("cannot write PostgreSQL's replication settings: {error}"),
            Ok(_) | Err(_) => {}
        }
    }

    fn read(&mut self) {
        if self.reading.is_none() {
            self.reading = Some(self.machine.seen);
            self.last_read_at = Instant::now();
            let records = self.deps.records.clone();
            let inputs = self.signals.inputs.clone();
            self.jobs.spawn(async move {
                let read = records.with(DatabaseRecordStore::read).await;
                // Sending fails only if the loop has ended.
                let _ = inputs.send(AgentInput::Read(read)).await;
            });
        }
    }

    fn stop(&mut self) {
        if !self.is_stopping {
            self.is_stopping = true;
            self.watchdog.send(WatchdogCommand::Stop);
        }
    }

    fn shut_down(&mut self) {
        self.is_stopping = true;
        self.watchdog.send(WatchdogCommand::ShutDown);
    }

    fn extend_watchdog(&mut self, until: Mono) {
        self.watchdog_deadline = self.watchdog_deadline.max(until);
        self.watchdog.send(WatchdogCommand::Allow(until));
    }

    /// Executes pending effects in order, then replies to the waiting callers.
    async fn run_effects(&mut self) {
        while let Some(effect) = self.pending.front().copied() {
            if let Err(error) = self.run_one(effect).await {
                tracing::error!("cannot persist the newest epoch; the agent is blocked until it can: {error}");
                if matches!(self.machine.postgres, PostgresRole::Primary(mine) if mine != self.machine.seen) {
                    // The gate is closed, but local jobs would keep committing (rule 6).
                    self.stop();
                }
                return;
            }
            self.pending.pop_front();
        }
        let status = AgentReport { draining: self.is_draining(), ..self.machine.status(clock::now()) };
        for waiter in self.waiters.drain(..) {
            // The caller may have stopped waiting.
            let _ = waiter.send(status);
        }
        // Dropping the senders refuses every hold request that was not confirmed.
        self.hold_requests.clear();
    }

    async fn run_one(&mut self, effect: AgentEffect) -> io::Result<()> {
        match effect {
            AgentEffect::Persist(stamp) => {
                let stamp_file = self.deps.stamp_file.clone();
                let stored = tokio::task::spawn_blocking(move || stamp_file.persist(stamp)).await;
                return stored.unwrap_or_else(|error| Err(io::Error::other(error)));
            }
            // Already done by publishing the state to the gate.
            AgentEffect::Cut => {}
            AgentEffect::Stop => self.stop(),
            AgentEffect::ShutDown => {
                self.drain_began = clock::now();
                self.gate_state.feedback.clear();
                self.shut_down();
            }
            AgentEffect::Read => self.read(),
            AgentEffect::StartStandby => self.start_standby(),
            AgentEffect::StartPrimary => match self.deps.data_dir.to_primary(self.expected_data()).await {
                Ok(()) => {
                    self.retry_at = None;
                    self.signals.start_error.send_replace(None);
                    // Checking the WAL may have outlasted the deadline. The gate is still closed.
                    self.extend_watchdog(clock::now() + TIMES.lease);
                    self.watchdog.send(WatchdogCommand::Start(Some(self.watchdog_deadline)));
                }
                Err(error) => {
                    let error = format!("cannot start PostgreSQL as primary: {error}");
                    tracing::error!("{error}");
                    self.signals.start_error.send_replace(Some(error));
                    self.retry_at = Some(Instant::now() + RETRY_DELAY);
                }
            },
            AgentEffect::Promote => {
                let sql = self.deps.sql.clone();
                let data_dir = self.deps.data_dir.clone();
                let epoch = self.machine.seen.epoch;
                self.promotion = Some(self.jobs.spawn(promote(sql, data_dir, epoch)));
            }
            AgentEffect::WaitFor(sync) => {
                self.sync = sync;
                self.write_config();
            }
            AgentEffect::ExtendWatchdog(until) => self.extend_watchdog(until),
            AgentEffect::Claim { claim, sent } => {
                let due = self.claims.submit(claim, sent);
                self.claim(due);
            }
            AgentEffect::RequestConfirmation(request, members) => {
                members.iter().for_each(|member| self.request_confirmation(member, request));
            }
            AgentEffect::Confirm(request) => {
                if let Err(error) = self.save_sign_of_life().await {
                    tracing::error!("cannot confirm the primary, because --state-dir cannot be written: {error}");
                } else if let Some(at) =
                    self.hold_requests.iter().position(|(pending_call, _)| *pending_call == request)
                {
                    let (_, reply) = self.hold_requests.swap_remove(at);
                    let _ = reply.send(());
                }
            }
        }
        Ok(())
    }

    fn request_confirmation(&mut self, member: MemberId, request: ConfirmationRequest) {
        let agents = self.deps.agents.load_full();
        let inputs = self.signals.inputs.clone();
        self.jobs.spawn(async move {
            if let Err(error) = agents.request_confirmation(member, request).await {
                let why = error.to_string();
                tracing::warn!(%member, why, "a member did not confirm this primary while the store is unavailable");
                return;
            }
            let confirmed = AgentEvent::Confirmed { from: member, stamp: request.stamp, sent: request.sent };
            let _ = inputs.send(AgentInput::Event(confirmed)).await;
        });
    }

    fn start_standby(&mut self) {
        self.retry_at = None;
        if self.is_preparing {
            return;
        }
        self.is_preparing = true;
        let data_dir = self.deps.data_dir.clone();
        let config = self.config(MemberSet::NONE);
        let expected = self.expected_data();
        let inputs = self.signals.inputs.clone();
        let start_error = self.signals.start_error.clone();
        let needs_copy = config.upstream.is_some() && data_dir.ensure_complete().is_err();
        if !needs_copy || start_error.borrow().is_none() {
            self.copy_delays = COPY_BACKOFF.build();
        }
        let delay = self.copy_delays.next().unwrap_or(COPY_RETRY_MAX);
        self.jobs.spawn(async move {
            let done = data_dir.to_standby(config.upstream.as_ref(), expected).await;
            let done = done.and_then(|()| data_dir.write_config(&config).map(drop));
            let error = done.as_ref().err().map(|error| format!("cannot start PostgreSQL as a standby: {error}"));
            start_error.send_replace(error.clone());
            if let Some(error) = error {
                tracing::error!("{error}; retrying in {delay:?}");
                sleep(delay).await;
            }
            let _ = inputs.send(AgentInput::Prepared(done)).await;
        });
    }
}
