//! Eviction notices: authorization, and journaling each notice once however often it is repeated.

use crate::cost::Market;
use tidegate_api::tokens::Role;
use tidegate_api::{ApiError, Code, Done, NoticeRequest, VERSION};
use tidegate_controller::{Input, Model};
use tidegate_domain::{Fact, Millis, Reading};

/// Minimum duration of a notice that an instance posts for itself, because each start and end causes a decision and a
/// journal entry.
const OWN_LEAST: Millis = Millis(60_000);

/// The role required for this request. An instance may only evict itself, which it could also do by stopping.
#[must_use]
pub(crate) fn role_for(wish: &NoticeRequest, subject: &str, has: Role) -> Role {
    if has == Role::Machine && wish.endpoint == subject && wish.for_ms > 0 { Role::Machine } else { Role::Operator }
}

fn meant<'a>(model: &'a Model, name: &str) -> Vec<&'a str> {
    let all = model.fleet.endpoints.iter().filter(|e| e.name.as_str() == name || e.host == name);
    all.map(|e| e.name.as_str()).collect()
}

/// Finds a notice under another name (host or endpoint) that covers one of the same endpoints.
fn also<'a>(model: &'a Model, name: &str) -> Option<&'a String> {
    let own = meant(model, name);
    model.economy.notices.keys().find(|other| *other != name && meant(model, other).iter().any(|e| own.contains(e)))
}

impl Market {
    /// Applies a notice from `by`, who must have the role returned by [`role_for`].
    ///
    /// # Errors
    /// Fails without changes if the endpoint or host is unknown, or the duration exceeds an hour.
    pub(crate) async fn notice(&self, model: &Model, by: &str, wish: &NoticeRequest) -> Result<Done, Box<ApiError>> {
        let (endpoint, lasting, names) =
            (wish.endpoint.clone(), Millis(wish.for_ms), meant(model, &wish.endpoint).join(", "));
        if names.is_empty() {
            let why = format!("the fleet has no endpoint or host `{endpoint}`");
            return Err(ApiError::new(Code::NotFound, why, "`tidegate verdicts --all` lists the endpoints").into());
        }
        if lasting > Millis::HOUR {
            let lift = "for a longer absence, remove the endpoint from the configuration";
            return Err(ApiError::new(Code::BadRequest, "a notice can last at most one hour", lift).into());
        }
        let (stood, stands) = (model.economy.notices.contains_key(&endpoint), lasting.0 > 0);
        let lasting = if stands && !stood && by == endpoint { lasting.max(OWN_LEAST) } else { lasting };
        let changed = stood != stands && !wish.dry_run;
        let said = match (wish.dry_run, stands) {
            (true, _) => format!("a notice for {names} would be accepted"),
            (false, true) => format!("no traffic goes to {names} for at least {lasting}"),
            (false, false) => match also(model, &endpoint) {
                Some(other) => format!("a notice for {other} is still active: withdraw it by that name"),
                None => format!("no active notice for {endpoint}"),
            },
        };
        if changed {
            let (by, reason) = (by.to_owned(), wish.reason.clone());
            let _ = self.inputs.send(Input::Noticed { by, reason, endpoint: endpoint.clone(), lasting }).await;
        }
        if (stood || stands) && !wish.dry_run {
            let at = (self.now)().wall;
            self.take(vec![Reading {
                fact: Fact::Eviction { endpoint },
                at,
                available_at: at,
                fresh_until: at + lasting,
            }])
            .await;
        }
        Ok(Done { api_version: VERSION.to_owned(), changed, sentences: vec![said] })
    }

    /// Journals a notice from a feed if it is new.
    pub(crate) async fn heard(&self, model: &Model, feed: &str, reading: &Reading) {
        if let Fact::Eviction { endpoint } = &reading.fact
            && !model.economy.notices.contains_key(endpoint)
            && !meant(model, endpoint).is_empty()
        {
            let (by, reason, lasting) = ("server".to_owned(), format!("feed {feed}"), reading.fresh_until - reading.at);
            let _ = self.inputs.send(Input::Noticed { by, reason, endpoint: endpoint.clone(), lasting }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_speaks_for_itself_alone_and_withdraws_nothing() {
        for (subject, has, for_ms, may) in [
            ("web-1", Role::Machine, 1, true),
            ("web-2", Role::Machine, 1, false),
            ("web-1", Role::Machine, 0, false),
            ("web-1", Role::Viewer, 1, false),
            ("anna", Role::Operator, 0, true),
        ] {
            let wish = NoticeRequest { endpoint: "web-1".to_owned(), for_ms, reason: String::new(), dry_run: false };
            assert_eq!(has >= role_for(&wish, subject, has), may, "{subject} {has:?} {for_ms}");
        }
    }
}
