//! Several servers on one store: their requests over the simulated network.
//!
//! The timeouts mirror `crates/store-etcd` and the polling mirrors `xds-server`. Production code issues the requests
//! and interprets the responses.

use crate::check::terms::{Kept, newest_alone_writes};
use crate::faults::{self, Machine};
use crate::scenario::What;
use crate::server::{Call, Shut, Work};
use crate::shelf::Wrote;
use crate::steps::{Answer, Question, Steps};
use crate::units::{MILLI, Nanos, SECOND};
use crate::world::{Due, Next, World};
use anyhow::Result;
use rand::RngExt;
use std::sync::Arc;
use tidegate_controller::{Controller, Effect, Identity, Input, StoreState, persist};
use tidegate_domain::RegionIx;
use tidegate_store::{Changed, Reason, Store, StoreError};

/// Timeout after which a read, or any request without a connection, is retried on another member.
const READ: Nanos = 750 * MILLI;
/// Timeout after which a write's outcome is unknown.
const WRITE: Nanos = 2 * SECOND;
/// Total time after which no further member is tried.
const CALL: Nanos = 4 * SECOND;
/// Time to give up on a member that refuses connections.
const REFUSED: Nanos = 20 * MILLI;
/// How long a member holds a request while there is no leader.
const HELD: Nanos = 7 * SECOND;
/// Retry interval for a held request.
const POLL: Nanos = 50 * MILLI;
/// Time for a write to reach the disk.
const DISK: Nanos = 2 * MILLI;
/// Poll interval when no watch event arrives.
const LOOK: Nanos = 500 * MILLI;
/// Retry interval for opening an unavailable store.
const AGAIN: Nanos = SECOND;

/// The kind of store call at which a process is to be paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stops {
    /// Any write, including a heartbeat or takeover.
    Asking,
    /// A write of the control loop's decisions.
    Writing,
}

/// An event for one server's I/O task.
#[derive(Debug)]
pub(crate) enum Said {
    /// The store answered request number `step` of a call.
    Answered { call: u64, step: usize, answer: Answer },
    /// This member timed out. With `doubt`, it may have executed the request.
    Missed { call: u64, step: usize, member: usize, doubt: bool },
    /// Send this request now: the process was paused before sending it, or the store rejected its fence.
    Unsent { call: u64, step: usize },
    /// Time to try again to open the store.
    Load,
    /// Time for a periodic poll, unless there has been one since this number.
    Look(u64),
    /// A watch reported a change.
    Told,
    /// A subscriber that arrived with a plan may be waiting for confirmation.
    Doubted,
    /// A subscriber acknowledged a plan, connected or left.
    Acked,
}

/// Interval between freshness checks for waiting edges.
const VOUCH: Nanos = 50 * MILLI;

/// A request in flight or held by a member.
#[derive(Debug)]
pub(crate) struct Request {
    server: usize,
    life: u64,
    call: u64,
    step: usize,
    member: usize,
    sent: Nanos,
    fence: u64,
    term: Option<u64>,
    question: Question,
    /// Whether it arrived while the member was frozen.
    lay: bool,
}

impl World {
    /// Whether several servers share the store.
    pub(crate) fn several(&self) -> bool {
        self.quorum.is_some()
    }

    /// The region of a store member, with `number` wrapping around.
    fn member_at(&self, number: usize) -> Option<RegionIx> {
        self.quorum.as_ref().map(|q| q.places[number % q.places.len()])
    }

    /// Starts one of several servers, which first loads the stored state.
    pub(crate) fn begin_among(&mut self, server: usize) -> Result<()> {
        let name = format!("server-{}", server + 1);
        let api = format!("http://{name}:8400");
        let of = &mut self.servers[server];
        of.controller = Controller::among(Identity { name, api });
        of.shell.end();
        of.shell.fence = self.shelf.fences[server];
        self.work(server, Work::Load)
    }

    /// Turns a controller's effect into store work.
    pub(crate) fn effect_among(&mut self, server: usize, effect: Effect) -> Result<()> {
        let work = match effect {
            Effect::Persist { number, end_revision, puts, blobs, safety, term } => {
                Work::Write { number, end_revision, puts, blobs, safety, term }
            }
            Effect::ReadHead { number } => Work::Head { number },
            Effect::Lead { seen, me } => Work::Lead { seen, me },
            Effect::Beat { number, row } => Work::Beat { number, row },
            Effect::Follow => {
                self.servers[server].shell.anew = true;
                return self.look_at_store(server);
            }
            Effect::Publish { .. } | Effect::Targets(_) | Effect::Tell(_) | Effect::Acked { .. } => return Ok(()),
            Effect::Detected { .. } | Effect::Answer { .. } | Effect::Stop { .. } | Effect::Try(_) => return Ok(()),
        };
        self.work(server, work)
    }

    fn work(&mut self, server: usize, work: Work) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        shell.numbers += 1;
        let number = shell.numbers;
        let known = Arc::clone(&shell.known);
        shell.calls.insert(number, Call { work, answers: Vec::new(), known, open: None });
        self.go_on(server, number)
    }

    /// Runs a piece of work as far as the store has answered.
    fn go_on(&mut self, server: usize, number: u64) -> Result<()> {
        let of = &mut self.servers[server];
        let (drives, mut heads) = (of.controller.drives(), of.shell.heads);
        let Some(call) = of.shell.calls.get_mut(&number) else { return Ok(()) };
        let steps = Steps::new(&self.shelf.store, &call.known, &call.answers);
        let done = call.work.run(&steps, &self.candidate, (&mut heads, drives));
        let stands = matches!(call.work, Work::Vouch { .. }).then(|| persist::committed(&steps).ok()).flatten();
        if let Some(question) = steps.open() {
            call.open = Some((question, self.now));
            return self.ask(server, number);
        }
        let Some(Call { work, answers, .. }) = of.shell.calls.remove(&number) else { return Ok(()) };
        for answer in answers {
            if let Answer::Blobs(hashes) = answer {
                Arc::make_mut(&mut of.shell.known).extend(hashes);
            }
        }
        match work {
            Work::Load => self.loaded(server, done),
            Work::Vouch { streams } => {
                self.vouch(server, streams, stands.flatten().map(|plan| plan.generation));
                self.send(VOUCH, self.server_at() + server, Next::Said(Said::Doubted));
                Ok(())
            }
            Work::Look { .. } => {
                of.shell.heads = heads;
                self.seen(server, done)
            }
            Work::Write { .. } | Work::Head { .. } | Work::Lead { .. } | Work::Beat { .. } => {
                done.into_iter().flatten().try_for_each(|input| self.feed(server, input))
            }
        }
    }

    /// Starts a freshness check for all waiting edges, unless one is in flight.
    fn settle_doubts(&mut self, server: usize) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        let asks = shell.calls.values().any(|call| matches!(call.work, Work::Vouch { .. }));
        if asks || !std::mem::take(&mut shell.doubted) {
            return Ok(());
        }
        let streams = shell.streams;
        self.work(server, Work::Vouch { streams })
    }

    fn loaded(&mut self, server: usize, done: Result<Vec<Input>, String>) -> Result<()> {
        let Ok(inputs) = done else {
            self.send(AGAIN, self.server_at() + server, Next::Said(Said::Load));
            return Ok(());
        };
        self.servers[server].shell.loaded = true;
        inputs.into_iter().try_for_each(|input| self.feed(server, input))?;
        let early = std::mem::take(&mut self.servers[server].shell.early);
        early.into_iter().try_for_each(|report| self.report(server, report))?;
        self.look_at_store(server)
    }

    /// Polls for other servers' writes. If a poll is in flight, schedules another after it.
    fn look_at_store(&mut self, server: usize) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        if std::mem::replace(&mut shell.looks, true) {
            shell.told = true;
            return Ok(());
        }
        let anew = std::mem::take(&mut shell.anew);
        if anew {
            shell.heads.forget();
        }
        shell.told = false;
        self.work(server, Work::Look { anew })
    }

    /// Handles the result of a poll.
    fn seen(&mut self, server: usize, news: Result<Vec<Input>, String>) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        let away = std::mem::replace(&mut shell.away, news.is_err());
        let mut inputs = match news {
            Ok(inputs) => inputs,
            Err(_) if away => Vec::new(),
            Err(words) => vec![Input::Looked(StoreState::Unavailable { words })],
        };
        if away && !shell.away {
            inputs.push(Input::Looked(StoreState::Well));
        }
        (shell.looks, shell.looked) = (false, shell.looked + 1);
        inputs.into_iter().try_for_each(|input| self.feed(server, input))?;
        let shell = &self.servers[server].shell;
        let next = Next::Said(Said::Look(shell.looked));
        if shell.looks {
            return Ok(());
        }
        if shell.told || shell.anew {
            return self.look_at_store(server);
        }
        self.send(LOOK, self.server_at() + server, next);
        Ok(())
    }

    /// Handles an event for a server's I/O task.
    pub(crate) fn said(&mut self, server: usize, said: Said) -> Result<()> {
        match said {
            Said::Answered { call, step, answer } => {
                if !self.waits(server, call, step) {
                    return Ok(());
                }
                self.servers[server].shell.connected = true;
                self.answered(server, call, answer)
            }
            Said::Missed { call, step, member, doubt } if self.waits(server, call, step) => {
                self.missed(server, call, member, doubt)
            }
            Said::Missed { .. } => Ok(()),
            Said::Unsent { call, step } if self.waits(server, call, step) => self.ask(server, call),
            Said::Unsent { .. } => Ok(()),
            Said::Load => self.work(server, Work::Load),
            Said::Look(number) => {
                let shell = &self.servers[server].shell;
                if shell.looks || shell.looked != number { Ok(()) } else { self.look_at_store(server) }
            }
            Said::Doubted => self.settle_doubts(server),
            Said::Told => self.look_at_store(server),
            Said::Acked => match self.progress(server) {
                Some(progress) => self.feed(server, progress),
                None => Ok(()),
            },
        }
    }

    /// Whether this request is still pending.
    fn waits(&self, server: usize, call: u64, step: usize) -> bool {
        self.servers[server].shell.calls.get(&call).is_some_and(|c| c.answers.len() == step)
    }

    fn answered(&mut self, server: usize, number: u64, answer: Answer) -> Result<()> {
        if let Some(call) = self.servers[server].shell.calls.get_mut(&number) {
            call.answers.push(answer);
            call.open = None;
        }
        self.go_on(server, number)
    }

    /// Handles a timeout by trying the next member, unless the request was a write that may have executed.
    fn missed(&mut self, server: usize, number: u64, member: usize, doubt: bool) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        // Only the first of several calls that waited for this member switches to the next.
        if shell.member == member {
            (shell.member, shell.connected) = (member + 1, false);
        }
        let since = shell.calls.get(&number).and_then(|c| c.open.as_ref()).map_or(0, |(_, since)| *since);
        if !doubt && since + CALL > self.now {
            return self.ask(server, number);
        }
        shell.fence += u64::from(doubt);
        let changed = if doubt { Changed::Perhaps } else { Changed::No };
        let fault = StoreError::unavailable(Reason::TimedOut, "no answer", changed);
        self.answered(server, number, Answer::Fault(fault))
    }

    /// Sends a call's pending request to the current member.
    fn ask(&mut self, server: usize, number: u64) -> Result<()> {
        let (process, now) = (self.server_at() + server, self.now);
        self.caught(process, number);
        let shell = &self.servers[server].shell;
        let Some(call) = shell.calls.get(&number) else { return Ok(()) };
        let Some((question, _)) = call.open.clone() else { return Ok(()) };
        let step = call.answers.len();
        if self.processes[process].paused > 0 {
            self.processes[process].held.push(Next::Said(Said::Unsent { call: number, step }));
            return Ok(());
        }
        let (member, connected, shut) = (shell.member, shell.connected, shell.shut);
        let (fence, term) = (shell.fence, call.work.term());
        let Some(place) = self.member_at(member) else { return Ok(()) };
        let writes = matches!(question, Question::Write(_));
        // Opening a connection needs both directions.
        let reached = shut != Some(Shut::Both) && (connected || !self.network.is_lost(process, place));
        let way = if reached { self.network.there(process, place, now) } else { None };
        let missed = |doubt| Next::Said(Said::Missed { call: number, step, member, doubt });
        if way.is_some() && faults::machine(&self.faults, &self.fleet, place) == Machine::Gone {
            self.send(REFUSED, process, missed(false));
            return Ok(());
        }
        if way.is_none() && !connected {
            self.send(READ, process, missed(false));
            return Ok(());
        }
        self.send(if writes { WRITE } else { READ }, process, missed(writes));
        if let Some(after) = way {
            let (life, lay) = (self.life(process), false);
            let request = Request { server, life, call: number, step, member, sent: now, fence, term, question, lay };
            self.push(now + after, Due::Store(Box::new(request)));
        }
        Ok(())
    }

    /// Handles a request at a member. It is answered once the member can reach a store leader.
    pub(crate) fn at_store(&mut self, mut request: Box<Request>) {
        let (now, again) = (self.now, self.now + POLL);
        let Some(place) = self.member_at(request.member) else { return };
        match faults::machine(&self.faults, &self.fleet, place) {
            Machine::Gone => return,
            Machine::Still => {
                request.lay = true;
                return self.push(again, Due::Store(request));
            }
            // A quarter of the requests queued at a frozen member execute when it resumes.
            Machine::Runs if std::mem::take(&mut request.lay) && self.rng.random_range(0..4) > 0 => return,
            Machine::Runs => {}
        }
        let Some(after) = self.commits(place) else {
            if now < request.sent + HELD {
                self.push(again, Due::Store(request));
            }
            return;
        };
        let (call, step, process) = (request.call, request.step, self.server_at() + request.server);
        let said = match self.carry_out(&request) {
            Some(answer) => Said::Answered { call, step, answer },
            None => Said::Unsent { call, step },
        };
        let open = self.servers[request.server].shell.shut.is_none();
        let Some(back) = self.network.back(process, place, now).filter(|_| open) else { return };
        self.push(now + after + back, Due::To { process, life: request.life, next: Next::Said(said) });
    }

    /// Time for the member at `place` to get a majority's agreement. `None` if it cannot reach a leader.
    fn commits(&mut self, place: RegionIx) -> Option<Nanos> {
        let stalls = self.faults.iter().any(|f| f.active && f.fault.what == What::StoreStall);
        let quorum = self.quorum.as_mut().filter(|_| !stalls)?;
        let leader = quorum.leader(self.now)?;
        let network = &self.network;
        if !network.is_open(place, leader) {
            return None;
        }
        let mut round_trips: Vec<Nanos> = quorum.places.iter().map(|p| network.round_trip(leader, *p)).collect();
        round_trips.sort_unstable();
        Some(network.round_trip(place, leader) + round_trips[round_trips.len() / 2] + DISK)
    }

    /// Executes a request. Returns `None` for a write whose fence has since been raised.
    fn carry_out(&mut self, request: &Request) -> Option<Answer> {
        let fence = &mut self.shelf.fences[request.server];
        let late = request.fence < *fence;
        *fence = request.fence.max(*fence);
        let store = &self.shelf.store;
        let (asked, answer) = match &request.question {
            Question::Get(key) => (key.as_str(), store.get(key).map(Answer::Row)),
            Question::Several(keys) => {
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                ("several", store.get_all(&keys).map(Answer::Each))
            }
            Question::Blobs(hashes) => ("blobs", Ok(Answer::Blobs(hashes.clone()))),
            Question::Range(prefix) => (prefix.as_str(), store.range(prefix).map(|(at, rows)| Answer::Rows(at, rows))),
            Question::Write(_) if late => return None,
            Question::Write(txn) => {
                let (wrote, outcome) = (Wrote::by(txn), self.shelf.transact(txn.clone()));
                self.judge_write(request, wrote, outcome.as_ref().is_ok_and(|o| o.succeeded));
                ("", outcome.map(Answer::Written))
            }
        };
        self.trace.event(self.now, "store", request.server, asked.as_bytes());
        Some(answer.unwrap_or_else(Answer::Fault))
    }

    /// Checks I2 on a write and notifies watchers.
    fn judge_write(&mut self, request: &Request, wrote: Wrote, kept: bool) {
        let (now, terms) = (self.now, &mut self.watch.terms);
        terms.late += u64::from(wrote.term.is_none() && request.term.is_some_and(|t| t < terms.newest));
        if !kept {
            return;
        }
        let (term, takes) = (wrote.term.or(request.term).unwrap_or(0), wrote.term.is_some());
        let judged = newest_alone_writes(terms.newest, Kept { term, takes });
        if takes {
            terms.taken(term, request.server, now);
            self.trace.note(now, || format!("server-{} takes term {term}", request.server + 1));
        }
        if let Err(fault) = judged {
            self.watch.fault(now, &fault);
        }
        for server in (0..self.servers.len()).filter(|_| wrote.driver || wrote.plan) {
            self.tell_watch(server);
        }
    }

    /// Sends a watch event to a server.
    fn tell_watch(&mut self, server: usize) {
        let (process, shell) = (self.server_at() + server, &self.servers[server].shell);
        let watches = shell.loaded && shell.shut.is_none();
        let Some(place) = self.member_at(shell.member).filter(|_| watches) else { return };
        if self.commits(place).is_some()
            && let Some(after) = self.network.back(process, place, self.now)
        {
            self.send(after, process, Next::Said(Said::Told));
        }
    }

    /// Whether a server is running, loaded and connected to the store.
    pub(crate) fn can_drive(&mut self, server: usize) -> bool {
        let process = self.server_at() + server;
        let (of, shell) = (&self.processes[process], &self.servers[server].shell);
        if of.node.is_none() || of.paused > 0 || !shell.loaded || shell.shut.is_some() {
            return false;
        }
        let places = self.quorum.as_ref().map_or_else(Vec::new, |q| q.places.clone());
        places.into_iter().any(|place| {
            let runs = faults::machine(&self.faults, &self.fleet, place) == Machine::Runs;
            runs && !self.network.is_lost(process, place) && self.commits(place).is_some()
        })
    }

    /// Applies a pending pause between deciding on a write and sending it.
    fn caught(&mut self, process: usize, number: u64) {
        let shell = &self.servers[process - self.server_at()].shell;
        let Some(call) = shell.calls.get(&number).filter(|c| matches!(c.open, Some((Question::Write(_), _)))) else {
            return;
        };
        let of = &mut self.processes[process];
        let here = match of.stops {
            Some(Stops::Writing) => matches!(call.work, Work::Write { .. }),
            Some(Stops::Asking) => true,
            None => false,
        };
        if here {
            (of.stops, of.paused) = (None, of.paused + 1);
            self.trace.note(self.now, || format!("process {process} pauses just before sending a write"));
            self.notice();
        }
    }

    /// Re-evaluates the store's leader after hosts or paths change.
    pub(crate) fn turn_members(&mut self) {
        let Some(quorum) = &mut self.quorum else { return };
        let (faults, fleet, network) = (&self.faults, &self.fleet, &self.network);
        let runs = |place| faults::machine(faults, fleet, place) == Machine::Runs;
        quorum.turn(self.now, &mut self.rng, |a, b| runs(a) && runs(b) && network.is_open(a, b));
    }
}

#[cfg(test)]
mod tests;
