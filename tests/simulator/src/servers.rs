//! Several servers on one store: their questions to it, over the network, and what comes of each.
//!
//! Owns the ways and the time-outs, which are those of `crates/store-etcd`, and the regular look of `xds-server`. What is asked, and
//! what an answer means, is the code that ships. Refuses to let an answer come by a way that is shut.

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

/// A read without an answer for so long is asked of another member, as is whatever finds no connection.
const READ: Nanos = 750 * MILLI;
/// A write without an answer for so long is in doubt.
const WRITE: Nanos = 2 * SECOND;
/// After so long no other member is asked.
const CALL: Nanos = 4 * SECOND;
/// A member that nobody listens at is left after so long.
const REFUSED: Nanos = 20 * MILLI;
/// A member keeps a request for so long while there is no leader.
const HELD: Nanos = 7 * SECOND;
/// And tries again so often.
const POLL: Nanos = 50 * MILLI;
/// Until a write lies on a disk.
const DISK: Nanos = 2 * MILLI;
/// Without a word of the store it is looked at so often.
const LOOK: Nanos = 500 * MILLI;
/// Between two tries to open a store that is away.
const AGAIN: Nanos = SECOND;

/// With what in hand a process is to stand still.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stops {
    /// Any write to the store: a beat, a wish to take over.
    Asking,
    /// What its loop has decided.
    Writing,
}

/// What comes to the shell of one of several servers.
#[derive(Debug)]
pub(crate) enum Said {
    /// The store answers the question that a call has open after so many answers.
    Answered { call: u64, step: usize, answer: Answer },
    /// The member of this number has not for too long. `doubt`: it may have done what was asked.
    Missed { call: u64, step: usize, member: usize, doubt: bool },
    /// This question goes out only now, or once more: the process stood still with it in hand, or the store had seen a raised fence.
    Unsent { call: u64, step: usize },
    /// Time to try again to open the store.
    Load,
    /// Time for a regular look, if there was none since the one of this number.
    Look(u64),
    /// A watch says that something has changed.
    Told,
    /// A subscriber that came with a plan may be waiting.
    Doubted,
    /// A subscriber took what was published, came, or went.
    Acked,
}

/// Between two questions for edges that wait.
const VOUCH: Nanos = 50 * MILLI;

/// A question on its way, and in the hands of a member.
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
    /// The member stood still when it came.
    lay: bool,
}

impl World {
    /// Whether several servers share the store.
    pub(crate) fn several(&self) -> bool {
        self.quorum.is_some()
    }

    /// Where a member of the store stands, counted round and round.
    fn member_at(&self, number: usize) -> Option<RegionIx> {
        self.quorum.as_ref().map(|q| q.places[number % q.places.len()])
    }

    /// One of several servers starts: it waits until it has read what stands.
    pub(crate) fn begin_among(&mut self, server: usize) -> Result<()> {
        let name = format!("server-{}", server + 1);
        let api = format!("http://{name}:8400");
        let of = &mut self.servers[server];
        of.controller = Controller::among(Identity { name, api });
        of.shell.end();
        of.shell.fence = self.shelf.fences[server];
        self.work(server, Work::Load)
    }

    /// What the loop of one of several wants of the store.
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

    /// Asks the store for all edges that wait, one question at a time.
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

    /// Looks at what others wrote; where it does already, once more afterwards.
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

    /// A look has ended.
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

    /// Something comes to the shell of a server.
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

    /// Whether this question is still open.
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

    /// A member gave no answer: the next one is asked, unless the question may have been a write that was done.
    fn missed(&mut self, server: usize, number: u64, member: usize, doubt: bool) -> Result<()> {
        let shell = &mut self.servers[server].shell;
        // Of several calls that waited for one member the first turns to the next, and the others go along.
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

    /// Sends the open question of a call to the member that is asked now.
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
        // Who has no connection needs both ways to make one.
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

    /// A question has come to a member. It is answered as soon as there is a leader to whom that has a way.
    pub(crate) fn at_store(&mut self, mut request: Box<Request>) {
        let (now, again) = (self.now, self.now + POLL);
        let Some(place) = self.member_at(request.member) else { return };
        match faults::machine(&self.faults, &self.fleet, place) {
            Machine::Gone => return,
            Machine::Still => {
                request.lay = true;
                return self.push(again, Due::Store(request));
            }
            // Of what lay in the sockets of a member that stood still, a quarter is done when it goes on (decision 0081).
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

    /// How long the member at `place` needs until most members have agreed; none: it has no way to a leader.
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

    /// Does what is asked; none: it is a write that carries a fence which has been raised since.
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

    /// I2 at the store; and whoever watches is told.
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

    /// What a server watches has changed.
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

    /// Whether a server runs, has read what stands, and has a way to the store and back.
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

    /// A process that is to stand still with something in hand does so when it has it: as if the machine stopped between the
    /// decision and the deed.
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
            self.trace.note(self.now, || format!("process {process} stands still with a write in hand"));
            self.notice();
        }
    }

    /// Machines and ways have changed: the members of the store may need another leader.
    pub(crate) fn turn_members(&mut self) {
        let Some(quorum) = &mut self.quorum else { return };
        let (faults, fleet, network) = (&self.faults, &self.fleet, &self.network);
        let runs = |place| faults::machine(faults, fleet, place) == Machine::Runs;
        quorum.turn(self.now, &mut self.rng, |a, b| runs(a) && runs(b) && network.is_open(a, b));
    }
}

#[cfg(test)]
mod tests;
