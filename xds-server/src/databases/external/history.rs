//! Decides which member of an external database is the writer.
//!
//! Being writable is not enough: so are a logical subscriber, and a replaced writer that returns with old data. The
//! writer therefore changes only to a member that was seen to follow it, and then to be promoted.
//!
//! A member counts as promoted if it was seen to follow the writer, and is now writable and does not replicate. For a
//! member that was already writable, pausing replication is only maintenance. Promote it with `DROP SUBSCRIPTION` or
//! `ALTER SUBSCRIPTION … SET (slot_name = NONE)`, or in MySQL with `RESET REPLICA ALL`.
//!
//! After a change of writer, each other member follows only once it has the new writer's timeline. Without
//! `pg_read_all_stats`, which also shows other sessions' queries, that can take minutes. It also follows once its
//! position is within ten polls of the writer's, but a standby's position is not trusted while a replaced writer is
//! writable. Until then it gets no route. Without `REPLICATION CLIENT`, a MySQL replica counts as promoted as soon as
//! it is writable, and `tidegate databases` warns. Two addresses of one server count once, and a member that reports
//! too many connections keeps its role.
//!
//! The history is stored, and each cell keeps its own. A restore of the store erases it.

use super::answers::Roles;
use tidegate_domain::{MemberId, MemberSet};
use tidegate_proto::v1::{PeerRoute, Replication, WriterHistory};

/// What the polls have shown. While the writer route stays the same the sets only grow, so servers can merge them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct History {
    /// The member to which the route leads, or led last.
    pub(crate) established: Option<MemberId>,
    /// The members that were seen to follow since it was established.
    followers: MemberSet,
    /// Those that were writable meanwhile. For them, pausing replication is maintenance and no promotion.
    writable_followers: MemberSet,
    /// Physical standbys of a writer that has subscriptions of its own. They keep those when they are promoted.
    copies: MemberSet,
    /// Former writers, their followers, and the other members of a conflict. Such a member follows only once it is in
    /// step with the writer.
    pub(crate) deposed: MemberSet,
    /// The members of a conflict since the route closed.
    pub(crate) contested: MemberSet,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Writer(MemberId),
    /// The established writer does not answer, which changes no route.
    Silent,
    /// Distinct servers could each be the writer.
    Conflict(MemberSet),
    /// One of these silent members could be the writer.
    Awaiting(MemberSet),
    NoWriter,
}

impl History {
    /// A route that was stored before 0.4.0 has no history. If it is open, it names
    /// the writer, and its readers were standbys.
    pub(crate) fn from_report(report: &PeerRoute) -> Self {
        let implied =
            WriterHistory { established: report.primary, followers: report.standbys, ..WriterHistory::default() };
        let stored = report.history.unwrap_or(implied);
        // In a conflict it lists every writable member as deposed, which would leave none to become the writer.
        let is_earlier_conflict =
            report.history.is_none() && report.primary.is_none() && report.deposed.count_ones() > 1;
        Self {
            established: stored.established.and_then(|number| u8::try_from(number).ok()).map(MemberId),
            followers: MemberSet::from_bits(stored.followers),
            writable_followers: MemberSet::from_bits(stored.writable_followers),
            copies: MemberSet::from_bits(stored.copies),
            deposed: if is_earlier_conflict { MemberSet::NONE } else { MemberSet::from_bits(report.deposed) },
            contested: MemberSet::from_bits(stored.contested),
        }
    }

    pub(crate) fn to_report(self) -> WriterHistory {
        WriterHistory {
            established: self.established.map(|id| id.0.into()),
            followers: self.followers.bits(),
            writable_followers: self.writable_followers.bits(),
            copies: self.copies.bits(),
            contested: self.contested.bits(),
        }
    }

    /// Adds what another server has seen under the same route.
    pub(crate) fn merged(self, other: Self) -> Self {
        if self.established != other.established {
            return if self.established > other.established { self } else { other };
        }
        Self {
            established: self.established,
            followers: self.followers.union(other.followers),
            writable_followers: self.writable_followers.union(other.writable_followers),
            copies: self.copies.union(other.copies),
            deposed: self.deposed.union(other.deposed),
            contested: self.contested.union(other.contested),
        }
    }

    pub(crate) fn observe(&mut self, roles: &Roles) {
        let Some(writer) = self.established else { return };
        let own = roles.writable_addresses(writer).union(MemberSet::only(writer));
        let replicating = roles.with(Replication::Active).union(roles.with(Replication::Standby));
        let mut following = replicating.union(roles.read_only.difference(self.deposed)).difference(own);
        // A replaced writer still has the subscriptions that it had, so one shows nothing unless the writer has none.
        if !roles.writable.difference(roles.subscribers()).contains(writer) {
            following = following.difference(self.deposed.difference(roles.with(Replication::Standby)));
        }
        following = following.union(roles.read_only.intersection(roles.advancing).difference(own));
        following = following.difference(self.outdated().difference(roles.in_step));
        self.followers = self.followers.union(following);
        self.writable_followers = self.writable_followers.union(following.intersection(roles.writable));
        self.copies = self.copies.union(roles.standbys_like(writer).intersection(roles.subscribers()));
    }

    /// The history without the evidence that `member` follows the writer.
    pub(crate) fn without_follower(self, member: MemberId) -> Self {
        let without = |set: MemberSet| set.difference(MemberSet::only(member));
        Self {
            followers: without(self.followers),
            writable_followers: without(self.writable_followers),
            copies: without(self.copies),
            ..self
        }
    }

    /// The writable members that do not replicate from another.
    pub(crate) fn independent(&self, roles: &Roles) -> MemberSet {
        let paused = roles.with(Replication::Paused).intersection(self.writable_followers);
        roles.writable.difference(roles.with(Replication::Active).union(paused).difference(self.copies))
    }

    /// The deposed members that have not become followers.
    pub(crate) fn outdated(&self) -> MemberSet {
        self.deposed.difference(self.followers)
    }

    /// The members that take writes beside the established writer, without having been promoted.
    pub(crate) fn strays(&self, roles: &Roles) -> MemberSet {
        let Some(writer) = self.established else { return MemberSet::NONE };
        let own = roles.writable_addresses(writer);
        // A replaced writer may have subscriptions, but then so does its successor.
        let subscribers = if roles.subscribers().contains(writer) { MemberSet::NONE } else { roles.subscribers() };
        roles.writable.difference(self.followers).difference(own).difference(subscribers)
    }

    pub(crate) fn verdict(&self, roles: &Roles) -> Verdict {
        let Some(writer) = self.established else { return self.first_writer(roles) };
        let promoted = self.independent(roles).intersection(self.followers);
        let candidates = promoted.union(roles.writable.intersection(MemberSet::only(writer)));
        if candidates.len() > 1 && roles.one_server(candidates).is_none() {
            return Verdict::Conflict(candidates);
        }
        // A member of a conflict that only fell silent may still take writes.
        // Between two promoted members, a restart must not decide.
        let withdrawn = if candidates.contains(writer) {
            roles.stopped
        } else {
            roles.stopped.intersection(MemberSet::only(writer))
        };
        let silent = self.contested.intersection(roles.all).difference(roles.answering).difference(withdrawn);
        if !silent.is_empty() {
            return Verdict::Awaiting(silent);
        }
        match candidates.iter().next() {
            Some(_) if candidates.contains(writer) => Verdict::Writer(writer),
            Some(successor) => Verdict::Writer(successor),
            None if !roles.all.contains(writer) => self.first_writer(roles),
            None if roles.read_only.contains(writer) => Verdict::NoWriter,
            None => Verdict::Silent,
        }
    }

    /// Without a history, any member could have the newest data, so all must answer and only one may qualify.
    fn first_writer(&self, roles: &Roles) -> Verdict {
        // If all other members are its physical standbys, it subscribes to another database.
        let heads_all = |id: &MemberId| {
            let copies = roles.standbys_like(*id).intersection(roles.subscribers());
            copies.union(roles.writable_addresses(*id)) == roles.all
        };
        let qualified = self.independent(roles).union(roles.writable.iter().filter(heads_all).collect());
        let qualified = qualified.difference(self.outdated());
        let silent = roles.all.difference(roles.answering);
        match qualified.iter().next() {
            None => Verdict::NoWriter,
            Some(_) if qualified.len() > 1 && roles.one_server(qualified).is_none() => Verdict::Conflict(qualified),
            Some(_) if !silent.is_empty() => Verdict::Awaiting(silent),
            Some(writer) => Verdict::Writer(writer),
        }
    }

    /// The history once `writer` is the writer. Every other candidate may have other data from now on.
    pub(crate) fn establish(self, writer: MemberId, roles: &Roles) -> Self {
        let own = roles.writable_addresses(writer);
        let previous: MemberSet = self.established.into_iter().collect();
        let candidates = self.contested.union(self.independent(roles)).union(previous);
        let has_replaced = self.established != Some(writer) && !candidates.difference(own).is_empty();
        let doubtful = if has_replaced { roles.all } else { candidates };
        let deposed = self.outdated().union(doubtful).difference(own);
        // A follower of another writer must be seen again, because it may have been promoted too.
        let kept =
            if self.established == Some(writer) { self.followers.difference(candidates) } else { MemberSet::NONE };
        let mut next = Self {
            established: Some(writer),
            followers: kept,
            writable_followers: self.writable_followers.intersection(kept),
            copies: self.copies.intersection(kept),
            deposed,
            contested: MemberSet::NONE,
        };
        next.observe(roles);
        next
    }
}
