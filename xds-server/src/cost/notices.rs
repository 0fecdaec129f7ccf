//! Eviction notices: authorization, and journaling each notice once however often it is repeated.

use crate::cost::Market;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code, Done, NoticeRequest, VERSION};
use tidegate_controller::{Input, Model};
use tidegate_domain::{FeedFact, FeedReading, Millis};

/// Minimum duration of a notice that an instance posts for itself, because each start and end causes a decision and a
/// journal entry.
const SELF_NOTICE_MIN: Millis = Millis(60_000);

/// The role required for this request. An instance may only evict itself, which it could also do by stopping.
#[must_use]
pub(crate) fn role_for(request: &NoticeRequest, subject: &str, has: Role) -> Role {
    let evicts_itself = has == Role::Machine && request.endpoint == subject && request.for_ms > 0;
    if evicts_itself { Role::Machine } else { Role::Operator }
}

fn matching_endpoints<'a>(model: &'a Model, name: &str) -> Vec<&'a str> {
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
        let (endpoint, duration) = (request.endpoint.clone(), Millis(request.for_ms));
        let names = matching_endpoints(model, &endpoint).join(", ");
        if names.is_empty() {
            let why = format!("the fleet has no endpoint or host `{endpoint}`");
            return Err(ApiError::new(Code::NotFound, why, "`tidegate verdicts --all` lists the endpoints").into());
        }
        if duration > Millis::HOUR {
            let remedy = "for a longer absence, remove the endpoint from the configuration";
            return Err(ApiError::new(Code::BadRequest, "a notice can last at most one hour", remedy).into());
        }
        let (was_active, active) = (model.economy.notices.contains_key(&endpoint), duration.0 > 0);
        let duration = if active && !was_active && by == endpoint { duration.max(SELF_NOTICE_MIN) } else { duration };
        let changed = was_active != active && !request.dry_run;
        let message = match (request.dry_run, active) {
            (true, _) => format!("a notice for {names} would be accepted"),
            (false, true) => format!("no traffic goes to {names} for at least {duration}"),
            (false, false) => match overlapping_notice(model, &endpoint) {
                Some(other) => format!("a notice for {other} is still active: withdraw it by that name"),
                None => format!("no active notice for {endpoint}"),
            },
        };
        if changed {
            let (by, reason) = (by.to_owned(), request.reason.clone());
            let _ = self.inputs.send(Input::EvictionNotice { by, reason, endpoint: endpoint.clone(), duration }).await;
        }
        if (was_active || active) && !request.dry_run {
            let (fact, at) = (FeedFact::Eviction { endpoint }, (self.now)().wall);
            self.ingest(vec![FeedReading { fact, at, available_at: at, fresh_until: at + duration }]).await;
        }
        Ok(Done { api_version: VERSION.to_owned(), changed, messages: vec![message] })
    }

    /// Journals a notice from a feed if it is new.
    pub(crate) async fn journal_feed_notice(&self, model: &Model, feed: &str, reading: &FeedReading) {
        if let FeedFact::Eviction { endpoint } = &reading.fact
            && !model.economy.notices.contains_key(endpoint)
            && !matching_endpoints(model, endpoint).is_empty()
        {
            let (by, reason, duration) =
                ("server".to_owned(), format!("feed {feed}"), reading.fresh_until - reading.at);
            let _ = self.inputs.send(Input::EvictionNotice { by, reason, endpoint: endpoint.clone(), duration }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
