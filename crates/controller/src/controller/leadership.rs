//! Starts and ends this server's terms as the leader.

use super::Controller;
use crate::protocol::effect::{Denial, DenialKind, Effect};
use crate::protocol::input::{CampaignResult, Now, StoreState, WriteResult};
use crate::reconcile::election::Takeover;
use crate::reconcile::transaction::PendingWrite;
use std::sync::Arc;
use tidegate_store::record::EventKind;

impl Controller {
    /// Records store health on a follower. A leader learns it from its own writes and heartbeats.
    pub(super) fn on_store_health(&mut self, store: StoreState) {
        if !self.is_leader() {
            self.committer.store = store;
        }
    }

    /// Loads the stored state and starts a term after winning an election.
    pub(super) fn on_campaign_result(&mut self, answer: CampaignResult, now: Now) {
        let takeover = self.election.on_campaign_result(answer, self.decisions.generation, now);
        let Some(Takeover { name, term, loaded }) = takeover else { return };
        let store_empty = loaded.committed.is_none();
        let orphaned_drains = self.apply_loaded(*loaded, now);
        if store_empty {
            // An empty store has no record of what edges were served, so the next cycle writes the whole plan and the
            // intents.
            self.decisions.published = None;
        }
        self.take_term(&name, term, &orphaned_drains, now);
        self.findings.reannounce = true;
        // Restart all settle times, because no leader has watched the last moves. This does not delay safety moves.
        let just_moved = vec![Some(now.mono); self.current.state.moved.len()];
        let state = Arc::make_mut(&mut self.current.state);
        state.moved = just_moved.clone();
        state.forced = just_moved;
        self.schedule.mark_dirty();
    }

    /// Starts a term, in which this server writes the journal.
    pub(super) fn take_term(&mut self, name: &str, term: u64, orphaned_drains: &[u64], now: Now) {
        self.election.term = term;
        self.election.observe_term(term);
        self.out.journal.read_only = false;
        self.out.note(now, name, "", EventKind::TermTaken { term });
        self.rollouts.roll_back_orphaned_canary(&mut self.out, now);
        for id in orphaned_drains {
            let alarm = format!("drain #{id} has ended: its location is no longer in the fleet");
            self.out.note(now, "server", "", EventKind::AlarmRaised { alarm });
        }
    }

    /// Handles a heartbeat's result, which is how an idle leader learns the store's health.
    pub(super) fn on_heartbeat_result(&mut self, number: u64, answer: &WriteResult, now: Now) {
        if !self.election.on_heartbeat_result(number, answer) {
            return;
        }
        match answer {
            WriteResult::Conflict => self.step_down(None, now),
            WriteResult::Done { .. } | WriteResult::Full { .. } | WriteResult::Unavailable { .. } => {
                self.committer.on_heartbeat_result(answer)
            }
        }
    }

    /// Becomes a follower because another server is the leader, and reloads persisted state.
    pub(super) fn step_down(&mut self, pending: Option<PendingWrite>, now: Now) {
        if !self.election.step_down(now) {
            return;
        }
        // Write failures are now the new leader's concern.
        self.committer.store = StoreState::Healthy;
        let pending = pending.or_else(|| self.committer.pending.take());
        // The new leader rolls the canary back and records that.
        self.rollouts.end_canary(&mut self.out, now);
        self.rollouts.drop_unwritten();
        self.out.journal.abandon();
        let why = "another server has taken over before this was recorded";
        self.deny_all(pending, &Denial::new(DenialKind::NotLeader, why, "nothing was changed; try again"));
        self.out.push(Effect::Follow);
        self.schedule.mark_dirty();
    }
}
