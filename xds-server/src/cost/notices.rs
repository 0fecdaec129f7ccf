//! Eviction notices: authorization, journaling each notice once however often it is repeated, and withdrawals.
//!
//! A notice lasts until five minutes after the eviction, or until the provider withdraws it. One from
//! `tidegate notice give` must also go to all servers. No watcher ends it, but it is lost when a server restarts. A
//! watcher exits if every server rejects its token at startup.

use crate::cost::Market;
use crate::runtime::lock;
use std::collections::BTreeSet;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code, Done, METADATA_NOTICE_REASON, NoticeRequest, VERSION};
use tidegate_controller::{Input, Model};
use tidegate_domain::{FeedFact, FeedReading, Millis, Mono};

/// Minimum duration of a notice that an instance posts for itself. Each start and end of a notice causes a decision
/// and a journal entry, so an instance that posted short ones in a loop could flood the journal.
const SELF_NOTICE_MIN: Millis = Millis(60_000);

/// The role required for this request. An instance's own token may post a notice for that instance, which gives it no
/// more power than stopping would. Any other notice, and any withdrawal by hand, needs an operator.
#[must_use]
pub(crate) fn role_for(request: &NoticeRequest, subject: &str, has: Role) -> Role {
    if request.for_ms > 0 { instance_role(&request.endpoint, subject, has) } else { Role::Operator }
}

/// The role required to speak for `endpoint`.
#[must_use]
pub(crate) fn instance_role(endpoint: &str, subject: &str, has: Role) -> Role {
    if has == Role::Machine && endpoint == subject { Role::Machine } else { Role::Operator }
}

/// Determines whether a metadata service may end the notice of one endpoint name or host.
#[derive(Debug, Default)]
pub(super) struct NoticeHistory {
    /// End of a notice that was given by hand. The metadata service knows nothing of such a notice, so its report that
    /// there is none must not end it.
    manual_until: Option<Mono>,
    last_withdrawal: Option<Mono>,
}

impl NoticeHistory {
    /// Records a withdrawal if it is allowed. An instance could get around [`SELF_NOTICE_MIN`] by withdrawing each
    /// notice at once, so it gets one withdrawal in that time.
    fn try_withdraw(&mut self, now: Mono) -> bool {
        let allowed = self.manual_until.is_none_or(|until| until <= now)
            && self.last_withdrawal.is_none_or(|last| now.since(last) >= SELF_NOTICE_MIN);
        if allowed {
            self.last_withdrawal = Some(now);
        }
        allowed
    }
}

/// The endpoint whose notice a feed's poll has withdrawn. A feed reports that as a lone notice of no duration.
pub(super) fn withdrawn_endpoint(readings: &[FeedReading]) -> Option<&str> {
    match readings {
        [FeedReading { fact: FeedFact::Eviction { endpoint }, at, fresh_until, .. }] if at == fresh_until => {
            Some(endpoint)
        }
        _ => None,
    }
}

pub(super) fn unknown_endpoint(name: &str) -> Box<ApiError> {
    let why = format!("the fleet has no endpoint or host `{name}`");
    ApiError::new(Code::NotFound, why, "`tidegate verdicts --all` lists the endpoints").into()
}

pub(super) fn matching_endpoints<'a>(model: &'a Model, name: &str) -> Vec<&'a str> {
    let all = model.fleet.endpoints.iter().filter(|e| e.name.as_str() == name || e.host == name);
    all.map(|e| e.name.as_str()).collect()
}

/// Finds a notice under another name (host or endpoint) that covers one of the same endpoints.
fn overlapping_notice<'a>(model: &'a Model, name: &str) -> Option<&'a String> {
    let own = matching_endpoints(model, name);
    let overlaps = |other: &str| matching_endpoints(model, other).iter().any(|e| own.contains(e));
    model.economy.notices.keys().find(|other| *other != name && overlaps(other))
}

impl Market {
    /// Applies a notice from `by`, who must have the role returned by [`role_for`].
    pub(crate) async fn notice(&self, model: &Model, by: &str, request: &NoticeRequest) -> Result<Done, Box<ApiError>> {
        let endpoint = request.endpoint.clone();
        let duration = Millis(request.for_ms);
        let names = matching_endpoints(model, &endpoint).join(", ");
        if names.is_empty() {
            return Err(unknown_endpoint(&endpoint));
        }
        if duration > Millis::HOUR {
            let remedy = "for a longer absence, remove the endpoint from the configuration";
            return Err(ApiError::new(Code::BadRequest, "a notice can last at most one hour", remedy).into());
        }
        let was_active = model.economy.notices.contains_key(&endpoint);
        let is_active = duration.0 > 0;
        let is_new_self_notice = is_active && !was_active && by == endpoint;
        let duration = if is_new_self_notice { duration.max(SELF_NOTICE_MIN) } else { duration };
        if request.dry_run {
            let messages = vec![format!("a notice for {names} would be accepted")];
            return Ok(Done { api_version: VERSION.to_owned(), changed: false, messages });
        }
        let message = if is_active {
            format!("no traffic goes to {names} for at least {duration}")
        } else if let Some(other) = overlapping_notice(model, &endpoint) {
            format!("a notice for {other} is still active: withdraw it by that name")
        } else {
            format!("no active notice for {endpoint}")
        };
        if !is_active {
            lock(&self.notice_history).remove(&endpoint);
            // Withdrawing a notice is also how an operator clears the warning about a watcher that was removed.
            lock(&self.watchers).remove(&endpoint);
        } else if request.reason != METADATA_NOTICE_REASON {
            let mut all = lock(&self.notice_history);
            let history = all.entry(endpoint.clone()).or_default();
            history.manual_until = history.manual_until.max(Some((self.now)().mono + duration));
        }
        // A watcher repeats its notice for as long as it lasts, so only a start or an end is journaled.
        let changed = was_active != is_active;
        if changed {
            let by = by.to_owned();
            let reason = request.reason.clone();
            let _ = self.inputs.send(Input::EvictionNotice { by, reason, endpoint: endpoint.clone(), duration }).await;
        }
        if was_active || is_active {
            let fact = FeedFact::Eviction { endpoint };
            let at = (self.now)().wall;
            self.ingest(vec![FeedReading { fact, at, available_at: at, fresh_until: at + duration }]).await;
        }
        Ok(Done { api_version: VERSION.to_owned(), changed, messages: vec![message] })
    }

    /// Ends the notice for `endpoint`, whose metadata service no longer has one. Returns whether it did.
    pub(super) async fn end_withdrawn_notice(&self, model: &Model, by: &str, endpoint: &str) -> bool {
        let endpoint = endpoint.to_owned();
        let now = (self.now)();
        if !model.economy.notices.contains_key(&endpoint) {
            return false;
        }
        let ends = lock(&self.notice_history).entry(endpoint.clone()).or_default().try_withdraw(now.mono);
        if ends {
            let by = by.to_owned();
            let reason = "its metadata service no longer has a notice".to_owned();
            let entry = Input::EvictionNotice { by, reason, endpoint: endpoint.clone(), duration: Millis(0) };
            let _ = self.inputs.send(entry).await;
            let fact = FeedFact::Eviction { endpoint };
            let at = now.wall;
            self.ingest(vec![FeedReading { fact, at, available_at: at, fresh_until: at }]).await;
        }
        ends
    }

    /// Ends the notices of the `withdrawn` endpoints. Those that may not end yet stay in the set, because a feed reports
    /// a withdrawal only once.
    pub(super) async fn apply_withdrawals(&self, model: &Model, withdrawn: &mut BTreeSet<String>) {
        for endpoint in std::mem::take(withdrawn) {
            if model.economy.notices.contains_key(&endpoint)
                && !self.end_withdrawn_notice(model, "server", &endpoint).await
            {
                withdrawn.insert(endpoint);
            }
        }
    }

    /// Journals a notice from a feed if it is new.
    pub(crate) async fn journal_feed_notice(&self, model: &Model, feed: &str, reading: &FeedReading) {
        if let FeedFact::Eviction { endpoint } = &reading.fact
            && !model.economy.notices.contains_key(endpoint)
            && !matching_endpoints(model, endpoint).is_empty()
        {
            let by = "server".to_owned();
            let reason = format!("feed {feed}");
            let duration = reading.fresh_until - reading.at;
            let _ = self.inputs.send(Input::EvictionNotice { by, reason, endpoint: endpoint.clone(), duration }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn withdrawal_waits_for_a_manual_notice_and_is_rate_limited() {
        let mut history = NoticeHistory { manual_until: Some(Mono(0) + Millis(10_000)), last_withdrawal: None };
        let allowed = [9, 10, 69, 70].map(|seconds| history.try_withdraw(Mono(0) + Millis(seconds * 1000)));
        assert_eq!(allowed, [false, true, false, true]);
    }

    #[test]
    fn instance_can_only_evict_itself() {
        for (subject, has, for_ms, may) in [
            ("web-1", Role::Machine, 1, true),
            ("web-2", Role::Machine, 1, false),
            ("web-1", Role::Machine, 0, false),
            ("web-1", Role::Viewer, 1, false),
            ("anna", Role::Operator, 0, true),
        ] {
            let request = NoticeRequest { endpoint: "web-1".to_owned(), for_ms, reason: String::new(), dry_run: false };
            assert_eq!(has >= role_for(&request, subject, has), may, "{subject} {has:?} {for_ms}");
        }
    }
}
