//! Takes operators' commands from the queue to their answer or their write.

use super::Controller;
use crate::protocol::effect::{Denial, DenialKind};
use crate::protocol::input::{Now, OperatorCommand};
use crate::reconcile::transaction::{self, PendingWrite};
use crate::reconcile::{admission, cell_requests, drains, drills, modes, overrides, reload, requests};
use crate::state::change::{CommandAction, Requester, StateChange};
use crate::state::current::ActiveConfig;
use crate::state::stages::CanaryEvent;
use tidegate_store::record::{AuditRecord, EventKind};

impl Controller {
    /// Queues a request, or rejects it at once.
    pub(super) fn enqueue(&mut self, requester: Requester, command: OperatorCommand, now: Now) {
        if let Some(denial) = self.election.follower_denial(&self.committer.store, now) {
            if denial.leader_url.is_none()
                && let Some(preview) = self.preview_without_leader(&requester, &command, now)
            {
                return match preview {
                    Ok(reply) => requester.grant(reply, &mut self.out),
                    Err(refusal) => requester.deny(refusal, &mut self.out),
                };
            }
            return requester.deny(denial, &mut self.out);
        }
        let loaded = self.current.live.is_some();
        match admission::rejection(&self.election, &self.committer, loaded, self.commands.len()) {
            // `refuse` also journals the refusal, which a server that is not loaded or has stopped cannot do.
            Some(denial) if !loaded || self.election.stopped => requester.deny(denial, &mut self.out),
            Some(denial) => self.refuse(&requester, denial, now),
            None => self.commands.push_back((requester, command)),
        }
    }

    pub(super) fn begin_command(&mut self, requester: Requester, command: OperatorCommand, now: Now) {
        let Some(live) = self.current.live.clone() else { return };
        if matches!(command, OperatorCommand::Database { .. }) {
            self.observed.errors.expect_switchover(now.mono);
        }
        let cx = self.context();
        // A joining cell refuses commands until it has heard every other cell. If one of those is gone for good, only
        // its eviction ends the wait, so that command is let through.
        let is_evict = matches!(command, OperatorCommand::Evict { .. });
        if !is_evict && let Err(denial) = cell_requests::check_active(cx) {
            return self.refuse(&requester, denial, now);
        }
        if let Err(denial) = modes::check_command(&live.fleet, &command) {
            return self.refuse(&requester, denial, now);
        }
        let action = match command {
            OperatorCommand::Reload(_)
            | OperatorCommand::Withdraw { .. }
            | OperatorCommand::Lift { .. }
            | OperatorCommand::Evict { .. }
                if self.cell.is_proposing() =>
            {
                Err(Denial::new(DenialKind::Raced, "another change is being committed", "try again in a moment"))
            }
            OperatorCommand::Deny { country, scope, dry_run } => {
                cell_requests::request_deny(cx, &live, &requester, &country, scope, dry_run, now)
            }
            OperatorCommand::Lift { deny, approval } => {
                cell_requests::request_lift(cx, &self.rollouts, &live, &requester, deny, approval)
            }
            OperatorCommand::Evict { cell } => cell_requests::request_evict(cx, &requester, cell, now),
            OperatorCommand::Drain(drain) => drains::request_drain(cx, &live, &requester, &drain, now),
            OperatorCommand::Restore(restore) => drains::request_restore(cx, &live, &requester, &restore, now),
            OperatorCommand::Drill(drill) => drills::request_drill(cx, &self.findings, &live, &requester, &drill, now),
            OperatorCommand::StopDrill => Ok(drills::request_stop(cx, &live.fleet, &requester, now)),
            OperatorCommand::Automation { pause, safety, economic, duration } => {
                overrides::request_automation(cx, &requester, pause, safety, economic, duration, now.wall)
            }
            OperatorCommand::Invite { vantage, ttl } => {
                requests::request_invite(&live.fleet, &requester, &vantage, now.wall + ttl, &mut self.out, now)
            }
            OperatorCommand::ProviderApi { provider, impaired, duration } => {
                overrides::request_provider_api(cx, &live, &requester, &provider, impaired, duration, now.wall)
            }
            OperatorCommand::Database { database, command } => {
                Ok(requests::journal_command(cx, &requester, EventKind::DatabaseCommand { database, command }))
            }
            OperatorCommand::Volumes { workload, command } => {
                Ok(requests::journal_command(cx, &requester, EventKind::VolumeCommand { workload, command }))
            }
            OperatorCommand::Attest { evacuation, statements } => {
                let record = AuditRecord::EvacuationAttested { evacuation, statements };
                Ok(requests::journal_command(cx, &requester, EventKind::Audit(record)))
            }
            OperatorCommand::Ramp(ramp) => Ok(overrides::request_ramp(cx, &requester, ramp, now)),
            OperatorCommand::Reload(reload) => {
                reload::request_reload(cx, &self.rollouts, &live, &requester, *reload, now)
            }
            OperatorCommand::Withdraw { id } => self.rollouts.request_withdraw(&requester, id, &mut self.out, now),
        };
        self.act(&live, requester, action, now);
    }

    /// Carries out the action that a command resulted in, or refuses the command.
    pub(super) fn act(
        &mut self,
        live: &ActiveConfig,
        requester: Requester,
        action: Result<CommandAction, Denial>,
        now: Now,
    ) {
        match action {
            Ok(CommandAction::Propose(proposal, answer)) => {
                let Some(state) = self.current.cell.clone() else { return };
                let agreeing = self.observed.cells.agreeing(&state, now.mono);
                self.cell.propose(state, agreeing, *proposal, requester, answer, &mut self.out);
            }
            Ok(CommandAction::Reply(answer)) => requester.grant(answer, &mut self.out),
            Ok(CommandAction::Persist(change, answer)) => {
                self.decide(StateChange { reply: Some((requester, answer)), ..*change }, now)
            }
            Ok(CommandAction::Canary(proposal, answer)) => {
                let (validated, change) = *proposal;
                let cx = self.context();
                let term = self.election.term;
                match transaction::propose_canary(cx, term, live, validated, &change, &requester, now) {
                    Ok(mut transaction) => {
                        transaction.pending.reply = Some((requester, answer));
                        self.send(transaction, now);
                    }
                    Err(denial) => self.refuse(&requester, denial, now),
                }
            }
            Err(denial) => self.refuse(&requester, denial, now),
        }
    }

    /// Rejects a request. A canary's promotion has no caller to answer, so the canary is rolled back instead.
    pub(super) fn refuse(&mut self, requester: &Requester, denial: Denial, now: Now) {
        if requester.ticket.is_none() {
            return self.on_canary_event(CanaryEvent::Declined, &denial.describe(), now);
        }
        requester.refuse(denial, &mut self.out, now);
    }

    /// Rejects the request of an abandoned write and all queued requests.
    pub(super) fn deny_all(&mut self, pending: Option<PendingWrite>, denial: &Denial) {
        let writing = pending.and_then(|write| write.reply).map(|(requester, _)| requester);
        let queued = self.commands.drain(..).map(|(requester, _)| requester);
        for requester in writing.into_iter().chain(queued) {
            requester.deny(denial.clone(), &mut self.out);
        }
    }
}
