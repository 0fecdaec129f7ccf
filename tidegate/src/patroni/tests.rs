//! Tests every refusal against responses in Patroni's format. End-to-end tests against Patroni itself are in `tests/`.

use crate::patroni::PromotionCheckError::*;
use crate::patroni::checks::{lag, missing_demotion_proof, refusals};
use crate::patroni::rest::{ClusterView, Status};
use crate::patroni::{PromoteRequest, PromotionCheckError};
use serde_json::{Value, from_value, json};
use tidegate_domain::{LossBound, Millis, Wall};

const LIMIT: Millis = Millis(10_000);

fn view(name: &str, role: &str, xlog: &Value, config: Value) -> ClusterView {
    let status = json!({ "patroni": { "name": name }, "timeline": 1, "database_system_identifier": "7", "xlog": xlog });
    let listed = json!([{ "name": name, "role": role, "tags": { "tidegate_region": "aws/eu-central-1" } }]);
    let answers = vec![Status { url: name.to_owned(), ..from_value(status).unwrap() }];
    let (listed, config) = (from_value(listed).unwrap(), Some((name.to_owned(), config)));
    ClusterView { answers, silent: Vec::new(), listed, config }
}

fn primary() -> ClusterView {
    view("a", "leader", &json!({ "location": 900 }), json!({}))
}

fn standby(name: &str, received: u64) -> ClusterView {
    let committed = "1970-01-01 01:00:40.250000+01:00";
    let xlog = json!({ "received_location": received, "replayed_location": 500, "replayed_timestamp": committed });
    view(name, "standby_leader", &xlog, json!({ "standby_cluster": { "port": 5432 } }))
}

fn request() -> PromoteRequest {
    let (permitted, now) = (["aws/eu-central-1".to_owned()].into(), Wall(60_250));
    PromoteRequest { permitted, max_lag: LIMIT, fenced: false, loss: None, dry_run: false, timeout: LIMIT, now }
}

#[test]
fn operator_flags_cannot_override_these_refusals() {
    let check = |change: fn(&mut ClusterView, &mut ClusterView), expected: &[PromotionCheckError]| {
        let (mut old, mut new) = (primary(), standby("b", 900));
        change(&mut old, &mut new);
        let lenient = PromoteRequest { fenced: true, loss: Some(LossBound::Unbounded), ..request() };
        assert_eq!(refusals(&old, &new, &lenient), expected);
    };
    check(|_, _| {}, &[]);
    check(|_, new| new.answers.clear(), &[NoLeader(Vec::new())]);
    check(|_, new| new.listed[0].tags = Value::Null, &[RegionUnknown("b".into())]);
    check(|_, new| new.listed[0].tags["tidegate_region"] = json!("x/y"), &[Forbidden("b".into(), "x/y".into())]);
    check(|old, _| old.config = Some(("a".into(), json!({ "pause": true }))), &[Paused("primary")]);
    check(|old, _| *old = standby("a", 900), &[PromotionCheckError::FollowsAnother]);
    check(|old, _| old.config = None, &[NoStore]);
    check(|old, _| old.answers[0].database_system_identifier = None, &[OtherSystem("a".into())]);
    check(|old, _| old.listed.extend(standby("c", 0).listed), &[NotQueried("c".into())]);
    check(|old, new| new.config = old.config.clone(), &[TwoPrimaries("a".into())]);
}

#[test]
fn silent_primary_needs_both_fenced_and_loss_bound() {
    let (old, mut new) = (ClusterView { silent: vec!["a".into()], ..ClusterView::default() }, standby("b", 900));
    assert_eq!(refusals(&old, &new, &request()), [Unfenced("a".into()), LagUnknown]);
    let up_to = |ms| PromoteRequest { fenced: true, loss: Some(LossBound::UpTo(Millis(ms))), ..request() };
    assert_eq!(refusals(&old, &new, &up_to(19_999)), [OverBound(Millis(20_000), Millis(19_999))]);
    assert_eq!(refusals(&old, &new, &up_to(20_000)), []);
    new.answers[0].xlog.replayed_timestamp = None;
    assert_eq!(refusals(&old, &new, &up_to(20_000)), [NoCommit]);
}

#[test]
fn paused_replay_is_reported() {
    let mut new = standby("b", 900);
    new.answers[0].xlog = serde_json::from_value(json!({ "received_location": 900, "paused": true })).unwrap();
    assert_eq!(refusals(&primary(), &new, &request()), [ReplayPaused("b".into())]);
}

#[test]
fn lag_is_what_was_neither_received_nor_replayed_on_the_same_timeline() {
    assert_eq!(lag(&primary(), &standby("b", 900), LIMIT), None);
    assert_eq!(lag(&primary(), &standby("b", 0), LIMIT), Some(Lagging(400, LIMIT)));
    let mut diverged = standby("b", 2000);
    diverged.answers[0].timeline = Some(2);
    assert_eq!(lag(&primary(), &diverged, LIMIT), Some(OtherTimeline));
}

#[test]
fn a_demotion_is_proven_only_by_the_old_primary_in_recovery() {
    let missing = |now: ClusterView| {
        missing_demotion_proof(&primary(), &now, &PromoteRequest { fenced: true, ..request() }).unwrap_or_default()
    };
    assert_eq!(missing(standby("a", 1000)), "");
    assert_eq!(missing(primary()), "a still takes writes");
    let silent = ClusterView { silent: vec!["a".into()], ..ClusterView::default() };
    assert_eq!(missing(silent), "a is not back in recovery");
    assert!(missing(ClusterView { config: primary().config, ..standby("a", 1000) }).contains("no `standby_cluster`"));
}
