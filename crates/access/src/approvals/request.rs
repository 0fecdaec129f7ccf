//! A request for a second admin, and the rules for approving it. Requests are stored as JSON, so only add fields.

use serde::{Deserialize, Serialize};
use tidegate_api::access::{Principal, is_same_user};
use tidegate_api::tokens::hex;
use tidegate_api::{ApiError, Code};
use tidegate_controller::{Candidate, Model, ReloadCommand, RolloutMode, persist};
use tidegate_domain::{Millis, Wall};

/// The time within which a request must be approved.
const LIFETIME: Millis = Millis(24 * Millis::HOUR.0);
/// Nobody can approve or reject a request for this long after an approval, unless that fails earlier. The mark must
/// end by itself, because the server that set it may die.
const APPLY_TIMEOUT: Millis = Millis(120_000);
/// Maximum listed changes, and characters of each. A request must fit in one store value.
const CHANGES_MAX: usize = 32;
const CHANGE_MAX: usize = 300;

/// The configuration against which a change was requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Basis {
    pub revision: String,
    /// The policy's hash, which the revision does not cover.
    policy: String,
    /// The ID of the newest rollout, or 0. A configuration can become active a second time, as when a widening is
    /// rolled back, and a request from its first time must not undo that.
    pub rollout: u64,
}

impl Basis {
    pub fn of(model: &Model) -> Self {
        let rollout = model.rollout.as_ref().map_or(0, |rollout| rollout.id);
        Self { revision: model.fleet.revision.to_string(), policy: hex(&model.mask.bundle), rollout }
    }

    /// The basis once the rollout with this ID has applied `candidate`.
    pub fn after(candidate: &Candidate, rollout: u64) -> Self {
        Self { revision: candidate.fleet.revision.to_string(), policy: hex(&candidate.bundle.hash()), rollout }
    }
}

/// A configuration, with the options that its requester chose. The second admin cannot change them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedRollout {
    pub revision: String,
    /// The root hash of its files, which are stored as blobs.
    pub documents: [u8; 32],
    pub at_once: bool,
    pub edge: Option<String>,
    pub yes_remove: bool,
    pub accept_gap: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_refusals: bool,
    pub skip_probes: bool,
    pub is_rollback: bool,
}

impl RequestedRollout {
    pub fn of(command: &ReloadCommand, skip_probes: bool, is_rollback: bool) -> Self {
        let edge = match &command.mode {
            RolloutMode::All => None,
            RolloutMode::Canary { named, .. } => named.clone(),
        };
        Self {
            revision: command.candidate.fleet.revision.to_string(),
            // Files without a root are too large, and storing them fails.
            documents: persist::root_of(&command.candidate.sources).map_or([0; 32], |root| root.0),
            at_once: command.mode == RolloutMode::All,
            edge,
            yes_remove: command.yes_remove,
            accept_gap: command.accept_gap,
            accept_refusals: command.accept_refusals,
            skip_probes,
            is_rollback,
        }
    }

    fn description(&self) -> String {
        let flags = [
            (self.at_once, "--at-once"),
            (self.yes_remove, "--yes-remove"),
            (self.accept_gap, "--accept-gap"),
            (self.accept_refusals, "--accept-refusals"),
            (self.skip_probes, "--skip-probes"),
        ];
        let set = flags.into_iter().filter(|(is_set, _)| *is_set);
        let mut options: Vec<String> = set.map(|(_, flag)| flag.to_owned()).collect();
        options.extend(self.edge.iter().map(|edge| format!("--edge {edge}")));
        let noun = if self.is_rollback { "the rollback to" } else { "the configuration" };
        let with = if options.is_empty() { "" } else { " with " };
        format!("{noun} {}{with}{}", self.revision, options.join(" "))
    }
}

/// The change that an approval makes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Rollout(RequestedRollout),
    Lift { deny: String },
}

impl Action {
    /// A noun phrase.
    pub fn description(&self) -> String {
        match self {
            Self::Rollout(rollout) => rollout.description(),
            Self::Lift { deny } => format!("the lift of deny {deny}"),
        }
    }
}

/// The facts on which the state of a request depends.
#[derive(Debug, Clone)]
pub struct Situation {
    pub basis: Basis,
    /// The IDs of the active denies.
    denies: Vec<String>,
    pub now: Wall,
}

impl Situation {
    pub fn of(model: &Model, now: Wall) -> Self {
        let denies = model.cell.iter().flat_map(|cell| cell.state.denies());
        Self { basis: Basis::of(model), denies: denies.map(|(id, ..)| id.to_owned()).collect(), now }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestState {
    Pending,
    /// An approval is being carried out.
    Applying,
    Expired,
    /// The configuration has changed, or the deny has ended.
    Outdated,
}

impl RequestState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Applying => "applying",
            Self::Expired => "expired",
            Self::Outdated => "outdated",
        }
    }

    /// Whether the change may still be made.
    pub fn is_open(self) -> bool {
        matches!(self, Self::Pending | Self::Applying)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub id: String,
    /// The requester's [`Principal::subject`] and [`Principal::user`].
    pub subject: String,
    pub user: String,
    pub reason: String,
    pub at_ms: i64,
    pub until_ms: i64,
    pub basis: Basis,
    pub action: Action,
    /// The parts of the change that need a second admin.
    pub changes: Vec<String>,
    /// Set while an approval is being carried out.
    applying_until_ms: Option<i64>,
}

impl Request {
    pub fn new(
        id: String,
        requester: &Principal,
        reason: &str,
        action: Action,
        changes: &[String],
        situation: &Situation,
    ) -> Self {
        let shorten = |change: &String| format!("{:.CHANGE_MAX$}", change.replace(char::is_control, " "));
        let mut listed: Vec<String> = changes.iter().take(CHANGES_MAX).map(shorten).collect();
        if changes.len() > CHANGES_MAX {
            listed.push(format!("and {} more", changes.len() - CHANGES_MAX));
        }
        Self {
            id,
            subject: requester.subject.clone(),
            user: requester.user.clone(),
            reason: reason.to_owned(),
            at_ms: situation.now.0,
            until_ms: (situation.now + LIFETIME).0,
            basis: situation.basis.clone(),
            action,
            changes: listed,
            applying_until_ms: None,
        }
    }

    pub fn state(&self, situation: &Situation) -> RequestState {
        let has_lost_deny = matches!(&self.action, Action::Lift { deny } if !situation.denies.contains(deny));
        if self.basis != situation.basis || has_lost_deny {
            RequestState::Outdated
        } else if self.applying_until_ms.is_some_and(|until| situation.now.0 < until) {
            RequestState::Applying
        } else if self.until_ms <= situation.now.0 {
            RequestState::Expired
        } else {
            RequestState::Pending
        }
    }

    /// Whether `other` asks for the same, as a pipeline does that retries until the change is approved.
    pub fn is_repeated_by(&self, other: &Self) -> bool {
        self.subject == other.subject && self.basis == other.basis && self.action == other.action
    }

    /// This request, marked as being carried out from `now`.
    pub fn applying(&self, now: Wall) -> Self {
        Self { applying_until_ms: Some((now + APPLY_TIMEOUT).0), ..self.clone() }
    }

    /// Fails unless `user` may approve the request now. The caller checks the role.
    pub fn check_approver(&self, user: &str, situation: &Situation) -> Result<(), Box<ApiError>> {
        let id = &self.id;
        if is_same_user(user, &self.user) {
            let why = format!("request {id} was made by {}, who cannot also approve it", self.user);
            let remedy = "ask another admin; a stored token counts as the user who created it";
            return Err(Box::new(ApiError::new(Code::SelfApproval, why, remedy)));
        }
        let why = match self.state(situation) {
            RequestState::Pending => return Ok(()),
            RequestState::Applying => return Err(self.busy()),
            RequestState::Expired => format!("request {id} has expired"),
            RequestState::Outdated if self.basis == situation.basis => format!("the deny of request {id} has ended"),
            RequestState::Outdated => format!("another rollout began or ended after request {id} was made"),
        };
        let remedy = "nothing was changed; request the change again if it is still needed";
        Err(Box::new(ApiError::new(Code::ApprovalOutdated, why, remedy)))
    }

    /// The error for a request that another admin is acting on.
    pub fn busy(&self) -> Box<ApiError> {
        let why = format!("request {} is being approved or rejected already", self.id);
        Box::new(ApiError::new(Code::ApprovalOutdated, why, "`tidegate approval list` shows its state").retryable())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::access::{AuthMethod, Grants};

    fn situation(now: Wall) -> Situation {
        let basis = Basis { revision: "c03b".to_owned(), policy: "77".to_owned(), rollout: 4 };
        Situation { basis, denies: vec!["aws-1".to_owned()], now }
    }

    /// A lift that a token of Anna has requested at time 0.
    fn request(changes: &[String]) -> Request {
        let token = Principal {
            subject: "token:ci/anna@example.org".to_owned(),
            user: "anna@example.org".to_owned(),
            grants: Grants::default(),
            method: AuthMethod::StoredToken,
            until: None,
        };
        let action = Action::Lift { deny: "aws-1".to_owned() };
        Request::new("1".to_owned(), &token, "a test", action, changes, &situation(Wall(0)))
    }

    #[test]
    fn creator_of_the_requesting_token_cannot_approve() {
        let outcome = |user| request(&[]).check_approver(user, &situation(Wall(1))).map_err(|e| e.catalogued());
        assert_eq!(outcome("Anna@example.org"), Err(Code::SelfApproval));
        assert_eq!(outcome("oidc:anna@example.org"), Err(Code::SelfApproval));
        assert_eq!(outcome("bob@example.org"), Ok(()));
    }

    #[test]
    fn request_ends_with_its_lifetime_its_basis_or_its_deny() {
        let request = request(&[]);
        let expired = situation(Wall(0) + LIFETIME);
        let mut later_rollout = situation(Wall(1));
        later_rollout.basis.rollout += 1;
        let lifted = Situation { denies: Vec::new(), ..situation(Wall(1)) };
        let cases = [
            (expired, RequestState::Expired),
            (later_rollout, RequestState::Outdated),
            (lifted, RequestState::Outdated),
        ];
        for (situation, state) in cases {
            assert_eq!(request.state(&situation), state);
            assert_eq!(request.check_approver("bob", &situation).unwrap_err().catalogued(), Code::ApprovalOutdated);
        }
    }

    #[test]
    fn approval_that_never_finishes_leaves_the_request_pending() {
        let request = request(&[]).applying(Wall(0));
        assert_eq!(request.state(&situation(Wall(1))), RequestState::Applying);
        assert_eq!(request.state(&situation(Wall(0) + APPLY_TIMEOUT)), RequestState::Pending);
    }

    #[test]
    fn any_number_of_changes_fits_in_one_store_value() {
        let request = request(&vec!["\u{1F30A}".repeat(1_000); 5_000]);
        assert_eq!(request.changes.last().map(String::as_str), Some("and 4968 more"));
        assert!(serde_json::to_vec(&request).unwrap().len() <= tidegate_store::VALUE_MAX);
    }
}
