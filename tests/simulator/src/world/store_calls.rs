//! Carries several servers' requests to their store over the simulated network.
//!
//! The timeouts mirror `crates/store-etcd` and the polling mirrors `xds-server`. Production code issues the requests
//! and interprets the responses.

use crate::check::terms::{StoreWrite, only_newest_term_writes};
use crate::faults::{self, HostState};
use crate::scenario::FaultKind;
use crate::server::{Call, StoreBlock, StoreWork};
use crate::servers::{PausePoint, ServerIoEvent, StoreCallRequest};
use crate::steps::{ReplayStore, StoreOp, StoreOpResult};
use crate::store::WrittenKeys;
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{ProcessEvent, World, WorldEvent};
use anyhow::Result;
use rand::RngExt;
use std::sync::Arc;
use tidegate_controller::{Controller, Effect, Input, ServerIdentity, StoreState, persist};
use tidegate_domain::RegionIx;
use tidegate_store::{Store, StoreError, UnavailableReason, WriteEffect};

/// Timeout after which a read, or any request without a connection, is retried on another member.
const READ_TIMEOUT: Nanos = 750 * MILLI;
/// Timeout after which a write's outcome is unknown.
const WRITE_TIMEOUT: Nanos = 2 * SECOND;
/// Total time after which no further member is tried.
const CALL_TIMEOUT: Nanos = 4 * SECOND;
/// Time to give up on a member that refuses connections.
const REFUSAL_LATENCY: Nanos = 20 * MILLI;
/// How long a member holds a request while there is no leader.
const HOLD_TIMEOUT: Nanos = 7 * SECOND;
/// Retry interval for a held request.
const HOLD_RETRY: Nanos = 50 * MILLI;
/// Time for a write to reach the disk.
const DISK_LATENCY: Nanos = 2 * MILLI;
/// Poll interval when no watch event arrives.
const POLL_INTERVAL: Nanos = 500 * MILLI;
/// Retry interval for opening an unavailable store.
const REOPEN_INTERVAL: Nanos = SECOND;

/// Interval between freshness checks for waiting edges.
const CONFIRM_INTERVAL: Nanos = 50 * MILLI;

impl World {
    /// Whether several servers share the store.
    pub(crate) fn is_clustered(&self) -> bool {
        self.quorum.is_some()
    }

    /// Schedules an event for a server's I/O task.
    pub(crate) fn send_io(&mut self, after: Nanos, server: usize, event: ServerIoEvent) {
        self.send(after, self.server_at() + server, ProcessEvent::Io(event));
    }

    /// The region of a store member, with `number` wrapping around.
    fn member_at(&self, number: usize) -> Option<RegionIx> {
        self.quorum.as_ref().map(|q| q.regions[number % q.regions.len()])
    }

    /// Starts one of several servers, which first loads the stored state.
    pub(crate) fn start_clustered(&mut self, server: usize) -> Result<()> {
        let name = format!("server-{}", server + 1);
        let api = format!("http://{name}:8400");
        let state = &mut self.servers[server];
        state.controller = Controller::clustered(ServerIdentity { name, api });
        state.io.end();
        state.io.fence = self.store.fences[server];
        self.work(server, StoreWork::Load)
    }

    /// Turns a controller's effect into store work.
    pub(crate) fn clustered_effect(&mut self, server: usize, effect: Effect) -> Result<()> {
        let work = match effect {
            Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                StoreWork::Write { number, end_revision, puts, blobs, safety, term }
            }
            Effect::ReadHead { number } => StoreWork::Head { number },
            Effect::Campaign { claim, me } => StoreWork::Lead { seen: claim, me },
            Effect::Heartbeat { number, row } => StoreWork::Heartbeat { number, row },
            Effect::Follow => {
                self.servers[server].io.reload = true;
                return self.poll_store(server);
            }
            Effect::Publish { .. } | Effect::Targets(_) | Effect::Notify(_) | Effect::Acked { .. } => return Ok(()),
            Effect::Detected { .. }
            | Effect::Suspects(_)
            | Effect::Reply { .. }
            | Effect::Stop { .. }
            | Effect::Canary(_)
            | Effect::CommitHead(_) => return Ok(()),
        };
        self.work(server, work)
    }

    fn work(&mut self, server: usize, work: StoreWork) -> Result<()> {
        let io = &mut self.servers[server].io;
        io.numbers += 1;
        let number = io.numbers;
        let known = Arc::clone(&io.known);
        io.calls.insert(number, Call { work, answers: Vec::new(), known, open: None });
        self.resume_work(server, number)
    }

    /// Runs a piece of work as far as the store has answered.
    fn resume_work(&mut self, server: usize, number: u64) -> Result<()> {
        let state = &mut self.servers[server];
        let (is_leader, mut heads) = (state.controller.is_leader(), state.io.heads);
        let Some(call) = state.io.calls.get_mut(&number) else { return Ok(()) };
        let steps = ReplayStore::new(&self.store.memory, &call.known, &call.answers);
        let done = call.work.run(&steps, &self.candidate, (&mut heads, is_leader));
        let committed =
            matches!(call.work, StoreWork::ConfirmFresh { .. }).then(|| persist::committed(&steps).ok()).flatten();
        if let Some(op) = steps.open() {
            call.open = Some((op, self.now));
            self.send_request(server, number);
            return Ok(());
        }
        let Some(Call { work, answers, .. }) = state.io.calls.remove(&number) else { return Ok(()) };
        for answer in answers {
            if let StoreOpResult::Blobs(hashes) = answer {
                Arc::make_mut(&mut state.io.known).extend(hashes);
            }
        }
        match work {
            StoreWork::Load => self.loaded(server, done),
            StoreWork::ConfirmFresh { streams } => {
                self.confirm_freshness(server, streams, committed.flatten().map(|plan| plan.generation));
                self.send_io(CONFIRM_INTERVAL, server, ServerIoEvent::ConfirmPending);
                Ok(())
            }
            StoreWork::Poll { .. } => {
                state.io.heads = heads;
                self.poll_finished(server, done)
            }
            StoreWork::Write { .. } | StoreWork::Head { .. } | StoreWork::Lead { .. } | StoreWork::Heartbeat { .. } => {
                done.into_iter().flatten().try_for_each(|input| self.feed(server, input))
            }
        }
    }

    /// Starts a freshness check for all waiting edges, unless one is in flight.
    fn confirm_waiting_edges(&mut self, server: usize) -> Result<()> {
        let io = &mut self.servers[server].io;
        let in_flight = io.calls.values().any(|call| matches!(call.work, StoreWork::ConfirmFresh { .. }));
        if in_flight || !std::mem::take(&mut io.confirm_pending) {
            return Ok(());
        }
        let streams = io.streams;
        self.work(server, StoreWork::ConfirmFresh { streams })
    }

    fn loaded(&mut self, server: usize, done: Result<Vec<Input>, String>) -> Result<()> {
        let Ok(inputs) = done else {
            self.send_io(REOPEN_INTERVAL, server, ServerIoEvent::Load);
            return Ok(());
        };
        self.servers[server].io.loaded = true;
        inputs.into_iter().try_for_each(|input| self.feed(server, input))?;
        let early = std::mem::take(&mut self.servers[server].io.early);
        early.into_iter().try_for_each(|report| self.report(server, report))?;
        self.poll_store(server)
    }

    /// Polls for other servers' writes. If a poll is in flight, schedules another after it.
    fn poll_store(&mut self, server: usize) -> Result<()> {
        let io = &mut self.servers[server].io;
        if std::mem::replace(&mut io.polling, true) {
            io.notified = true;
            return Ok(());
        }
        let reload = std::mem::take(&mut io.reload);
        if reload {
            io.heads.forget();
        }
        io.notified = false;
        self.work(server, StoreWork::Poll { reload })
    }

    /// Handles the result of a poll.
    fn poll_finished(&mut self, server: usize, polled: Result<Vec<Input>, String>) -> Result<()> {
        let io = &mut self.servers[server].io;
        let was_unavailable = std::mem::replace(&mut io.unavailable, polled.is_err());
        let mut inputs = match polled {
            Ok(inputs) => inputs,
            Err(_) if was_unavailable => Vec::new(),
            Err(reason) => vec![Input::StoreHealth(StoreState::Unavailable { message: reason })],
        };
        if was_unavailable && !io.unavailable {
            inputs.push(Input::StoreHealth(StoreState::Healthy));
        }
        (io.polling, io.polls) = (false, io.polls + 1);
        inputs.into_iter().try_for_each(|input| self.feed(server, input))?;
        let io = &self.servers[server].io;
        if io.polling {
            return Ok(());
        }
        if io.notified || io.reload {
            return self.poll_store(server);
        }
        self.send_io(POLL_INTERVAL, server, ServerIoEvent::Poll(io.polls));
        Ok(())
    }

    /// Handles an event for a server's I/O task.
    pub(crate) fn handle_io_event(&mut self, server: usize, event: ServerIoEvent) -> Result<()> {
        match event {
            ServerIoEvent::Answered { call, step, answer } if self.waits(server, call, step) => {
                self.servers[server].io.connected = true;
                self.answered(server, call, answer)
            }
            ServerIoEvent::Missed { call, step, member, maybe_executed } if self.waits(server, call, step) => {
                self.missed(server, call, member, maybe_executed)
            }
            ServerIoEvent::Unsent { call, step } if self.waits(server, call, step) => {
                self.send_request(server, call);
                Ok(())
            }
            ServerIoEvent::Answered { .. } | ServerIoEvent::Missed { .. } | ServerIoEvent::Unsent { .. } => Ok(()),
            ServerIoEvent::Load => self.work(server, StoreWork::Load),
            ServerIoEvent::Poll(number) => {
                let io = &self.servers[server].io;
                if io.polling || io.polls != number { Ok(()) } else { self.poll_store(server) }
            }
            ServerIoEvent::ConfirmPending => self.confirm_waiting_edges(server),
            ServerIoEvent::WatchEvent => self.poll_store(server),
            ServerIoEvent::Acked => self.progress(server).map_or(Ok(()), |progress| self.feed(server, progress)),
        }
    }

    /// Whether this request is still pending.
    fn waits(&self, server: usize, call: u64, step: usize) -> bool {
        self.servers[server].io.calls.get(&call).is_some_and(|c| c.answers.len() == step)
    }

    fn answered(&mut self, server: usize, number: u64, answer: StoreOpResult) -> Result<()> {
        if let Some(call) = self.servers[server].io.calls.get_mut(&number) {
            call.answers.push(answer);
            call.open = None;
        }
        self.resume_work(server, number)
    }

    /// Handles a timeout by trying the next member, unless the request was a write that may have executed.
    fn missed(&mut self, server: usize, number: u64, member: usize, maybe_executed: bool) -> Result<()> {
        let io = &mut self.servers[server].io;
        // Only the first of several calls that waited for this member switches to the next.
        if io.member == member {
            (io.member, io.connected) = (member + 1, false);
        }
        let since = io.calls.get(&number).and_then(|c| c.open.as_ref()).map_or(0, |(_, since)| *since);
        if !maybe_executed && since + CALL_TIMEOUT > self.now {
            self.send_request(server, number);
            return Ok(());
        }
        io.fence += u64::from(maybe_executed);
        let changed = if maybe_executed { WriteEffect::Perhaps } else { WriteEffect::No };
        let fault = StoreError::unavailable(UnavailableReason::TimedOut, "no answer", changed);
        self.answered(server, number, StoreOpResult::Error(fault))
    }

    /// Sends a call's pending request to the current member.
    fn send_request(&mut self, server: usize, call: u64) {
        let (process, now) = (self.server_at() + server, self.now);
        self.pause_before_write(process, call);
        let io = &self.servers[server].io;
        let Some(Call { work, answers, open: Some((op, _)), .. }) = io.calls.get(&call) else { return };
        let (op, step, term) = (op.clone(), answers.len(), work.term());
        if self.processes[process].paused > 0 {
            return self.processes[process].held.push(ProcessEvent::Io(ServerIoEvent::Unsent { call, step }));
        }
        let (member, connected, blocked, fence) = (io.member, io.connected, io.blocked, io.fence);
        let Some(region) = self.member_at(member) else { return };
        let writes = matches!(op, StoreOp::Write(_));
        // Opening a connection needs both directions.
        let reached = blocked != Some(StoreBlock::Both) && (connected || !self.network.is_lost(process, region));
        let latency = if reached { self.network.there(process, region, now) } else { None };
        let missed = |maybe_executed| ServerIoEvent::Missed { call, step, member, maybe_executed };
        if latency.is_some() && faults::host_state(&self.faults, &self.fleet, region) == HostState::Gone {
            return self.send_io(REFUSAL_LATENCY, server, missed(false));
        }
        if latency.is_none() && !connected {
            return self.send_io(READ_TIMEOUT, server, missed(false));
        }
        self.send_io(if writes { WRITE_TIMEOUT } else { READ_TIMEOUT }, server, missed(writes));
        if let Some(after) = latency {
            let (incarnation, sent, queued) = (self.incarnation(process), now, false);
            let request = StoreCallRequest { server, incarnation, call, step, member, sent, fence, term, op, queued };
            self.push(now + after, WorldEvent::Store(Box::new(request)));
        }
    }

    /// Handles a request at a member. It is answered once the member can reach a store leader.
    pub(crate) fn at_store(&mut self, mut request: Box<StoreCallRequest>) {
        let (now, again) = (self.now, self.now + HOLD_RETRY);
        let Some(region) = self.member_at(request.member) else { return };
        match faults::host_state(&self.faults, &self.fleet, region) {
            HostState::Gone => return,
            HostState::Frozen => {
                request.queued = true;
                return self.push(again, WorldEvent::Store(request));
            }
            // A quarter of the requests queued at a frozen member execute when it resumes.
            HostState::Runs if std::mem::take(&mut request.queued) && self.rng.random_range(0..4) > 0 => return,
            HostState::Runs => {}
        }
        let Some(after) = self.commit_latency(region) else {
            if now < request.sent + HOLD_TIMEOUT {
                self.push(again, WorldEvent::Store(request));
            }
            return;
        };
        let (call, step, process) = (request.call, request.step, self.server_at() + request.server);
        let event = match self.execute(&request) {
            Some(answer) => ServerIoEvent::Answered { call, step, answer },
            None => ServerIoEvent::Unsent { call, step },
        };
        let open = self.servers[request.server].io.blocked.is_none();
        let Some(back) = self.network.back(process, region, now).filter(|_| open) else { return };
        let (incarnation, next) = (request.incarnation, ProcessEvent::Io(event));
        self.push(now + after + back, WorldEvent::To { process, incarnation, next });
    }

    /// Time for the member in `region` to get a majority's agreement. `None` if it cannot reach a leader.
    fn commit_latency(&mut self, region: RegionIx) -> Option<Nanos> {
        let stalls = self.faults.iter().any(|f| f.active && f.fault.what == FaultKind::StoreStall);
        let quorum = self.quorum.as_mut().filter(|_| !stalls)?;
        let leader = quorum.leader(self.now)?;
        let network = &self.network;
        if !network.is_open(region, leader) {
            return None;
        }
        let mut round_trips: Vec<Nanos> = quorum.regions.iter().map(|p| network.round_trip(leader, *p)).collect();
        round_trips.sort_unstable();
        Some(network.round_trip(region, leader) + round_trips[round_trips.len() / 2] + DISK_LATENCY)
    }

    /// Executes a request. Returns `None` for a write whose fence has since been raised.
    fn execute(&mut self, request: &StoreCallRequest) -> Option<StoreOpResult> {
        let fence = &mut self.store.fences[request.server];
        let late = request.fence < *fence;
        *fence = request.fence.max(*fence);
        let store = &self.store.memory;
        let (label, answer) = match &request.op {
            StoreOp::Get(key) => (key.as_str(), store.get(key).map(StoreOpResult::Row)),
            StoreOp::GetAll(keys) => {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                ("several", store.get_all(&keys).map(StoreOpResult::Each))
            }
            StoreOp::Blobs(hashes) => ("blobs", Ok(StoreOpResult::Blobs(hashes.clone()))),
            StoreOp::Range(prefix) => {
                (prefix.as_str(), store.range(prefix).map(|(at, rows)| StoreOpResult::Rows(at, rows)))
            }
            StoreOp::Write(_) if late => return None,
            StoreOp::Write(txn) => {
                let (wrote, outcome) = (WrittenKeys::by(txn), self.store.transact(txn.clone()));
                self.check_store_write(request, wrote, outcome.as_ref().is_ok_and(|o| o.succeeded));
                ("", outcome.map(StoreOpResult::Written))
            }
        };
        self.trace.event(self.now, "store", request.server, label.as_bytes());
        Some(answer.unwrap_or_else(StoreOpResult::Error))
    }

    /// Checks I2 on a write and notifies watchers.
    fn check_store_write(&mut self, request: &StoreCallRequest, wrote: WrittenKeys, accepted: bool) {
        let (now, terms) = (self.now, &mut self.monitor.terms);
        terms.late += u64::from(wrote.term.is_none() && request.term.is_some_and(|t| t < terms.newest));
        if !accepted {
            return;
        }
        let (term, acquires) = (wrote.term.or(request.term).unwrap_or(0), wrote.term.is_some());
        let checked = only_newest_term_writes(terms.newest, StoreWrite { term, acquires });
        if acquires {
            terms.term_acquired(term, request.server, now);
            self.trace.note(now, || format!("server-{} takes term {term}", request.server + 1));
        }
        self.monitor.check(now, checked);
        for server in (0..self.servers.len()).filter(|_| wrote.leader || wrote.plan) {
            self.notify_watch(server);
        }
    }

    /// Sends a watch event to a server.
    fn notify_watch(&mut self, server: usize) {
        let (process, io) = (self.server_at() + server, &self.servers[server].io);
        let watches = io.loaded && io.blocked.is_none();
        let Some(region) = self.member_at(io.member).filter(|_| watches) else { return };
        if self.commit_latency(region).is_some()
            && let Some(after) = self.network.back(process, region, self.now)
        {
            self.send_io(after, server, ServerIoEvent::WatchEvent);
        }
    }

    /// Whether a server is running, loaded and connected to the store.
    pub(crate) fn can_lead(&mut self, server: usize) -> bool {
        let process = self.server_at() + server;
        let (state, io) = (&self.processes[process], &self.servers[server].io);
        if state.node.is_none() || state.paused > 0 || !io.loaded || io.blocked.is_some() {
            return false;
        }
        let regions = self.quorum.as_ref().map_or_else(Vec::new, |q| q.regions.clone());
        regions.into_iter().any(|region| {
            let runs = faults::host_state(&self.faults, &self.fleet, region) == HostState::Runs;
            runs && !self.network.is_lost(process, region) && self.commit_latency(region).is_some()
        })
    }

    /// Applies a pending pause between deciding on a write and sending it.
    fn pause_before_write(&mut self, process: usize, number: u64) {
        let io = &self.servers[process - self.server_at()].io;
        let Some(call) = io.calls.get(&number).filter(|c| matches!(c.open, Some((StoreOp::Write(_), _)))) else {
            return;
        };
        let state = &mut self.processes[process];
        let here = match state.pause_at {
            Some(PausePoint::DecisionWrite) => matches!(call.work, StoreWork::Write { .. }),
            Some(PausePoint::AnyWrite) => true,
            None => false,
        };
        if here {
            (state.pause_at, state.paused) = (None, state.paused + 1);
            self.trace.note(self.now, || format!("process {process} pauses just before sending a write"));
            self.update_connections();
        }
    }

    /// Re-evaluates the store's leader after hosts or paths change.
    pub(crate) fn update_store_leader(&mut self) {
        let Some(quorum) = &mut self.quorum else { return };
        let (faults, fleet, network) = (&self.faults, &self.fleet, &self.network);
        let runs = |region| faults::host_state(faults, fleet, region) == HostState::Runs;
        quorum.reevaluate(self.now, &mut self.rng, |a, b| runs(a) && runs(b) && network.is_open(a, b));
    }
}
