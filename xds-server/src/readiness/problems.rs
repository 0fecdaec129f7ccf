//! The alerts that follow from readiness, and from the certificates of proxies' listeners.

use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::render::readiness::loss_lines;
use tidegate_api::{LossReadiness, Protection, Readiness};
use tidegate_domain::Wall;
use tidegate_proto::v1::PeerCertificate;

const DAY_SECONDS: i64 = 86_400;
/// Matches the rule `TidegateCertificateEnds`.
const WARN_SECONDS: i64 = 21 * DAY_SECONDS;
/// Matches the rule `TidegateCertificateEndsNow`.
const ALARM_SECONDS: i64 = 3 * DAY_SECONDS;

/// One problem for each loss that is not protected. Only the leader's count: a follower cannot verify databases, and one
/// that is cut off sees every loss fail. A fleet without a leader has an alert of its own.
pub(crate) fn loss_problems(readiness: &Readiness, is_leader: bool) -> Vec<Condition> {
    if !is_leader {
        return Vec::new();
    }
    let losses = readiness.losses.iter().map(LossReadiness::without_manual_items).collect();
    let repairable = Readiness { losses, ..Readiness::default() };
    let problems = |protection, kind: Kind| {
        loss_lines(&repairable, protection).into_iter().map(move |message| Condition::failed(kind, message))
    };
    let unprotected = problems(Protection::Unprotected, Kind::LossUnprotected);
    unprotected.chain(problems(Protection::Unverified, Kind::LossUnverified)).collect()
}

/// The listeners' certificates that expire soon.
#[derive(Debug, Default)]
pub(crate) struct CertificateProblems {
    /// Within three weeks.
    pub(crate) warning: Option<Condition>,
    /// Within three days, or already.
    pub(crate) alarm: Option<Condition>,
}

/// Names the proxy whose certificate expires first, and counts the others. Proxies usually share their certificates.
pub(crate) fn certificate_problems(certificates: &[PeerCertificate], now: Wall) -> CertificateProblems {
    let now_seconds = now.0.div_euclid(1_000);
    let Some(first) = certificates.iter().min_by_key(|certificate| certificate.ends) else {
        return CertificateProblems::default();
    };
    let problem = |kind: Kind, within: i64| {
        let count = certificates.iter().filter(|certificate| certificate.ends < now_seconds + within).count();
        let others = match count.checked_sub(1)? {
            0 => String::new(),
            more => format!(" (and {more} more expire soon)"),
        };
        let verb = if first.ends < now_seconds { "expired" } else { "expires" };
        let node = first.node.escape_debug();
        let day = tidegate_identity::day(first.ends);
        let message = format!("a listener's certificate on proxy {node} {verb} on {day}{others}: replace its file");
        Some(Condition::warning(kind, message).with_fix("the proxy reads the new file without a restart"))
    };
    CertificateProblems {
        warning: problem(Kind::ListenerCertificateEnds, WARN_SECONDS),
        alarm: problem(Kind::CertificateEndsNow, ALARM_SECONDS),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_api::{ItemKind, ReadinessItem};

    #[test]
    fn manual_failover_raises_no_alert_and_hides_none() {
        let failed = ReadinessItem::failed(ItemKind::Backup, "ledger", "an admin must attest", "run csi-gate");
        let manual = ReadinessItem { is_manual: true, ..failed };
        let alerts_with = |other: ReadinessItem| -> Vec<Kind> {
            let items = vec![manual.clone(), other];
            let protection = Protection::of(&items);
            let loss = LossReadiness {
                location: "aws".to_owned(),
                protection,
                items,
                last_drilled_ms: None,
                accepted_gaps: Vec::new(),
            };
            let readiness = Readiness { losses: vec![loss], ..Readiness::default() };
            loss_problems(&readiness, true).iter().map(|problem| problem.kind).collect()
        };
        assert!(alerts_with(ReadinessItem::verified(ItemKind::Store, "etcd", "3 of 3 answer", 1)).is_empty());
        let unverified = ReadinessItem::unverified(ItemKind::Store, "etcd", "no member is declared");
        assert_eq!(alerts_with(unverified), [Kind::LossUnverified]);
        let broken = ReadinessItem::failed(ItemKind::Store, "etcd", "a member is dead", "replace it");
        assert_eq!(alerts_with(broken), [Kind::LossUnprotected]);
    }

    fn problems(days_left: &[i64]) -> CertificateProblems {
        let now = 100 * DAY_SECONDS;
        let certificate = |days: &i64| PeerCertificate { node: format!("edge-{days}"), ends: now + days * DAY_SECONDS };
        certificate_problems(&Vec::from_iter(days_left.iter().map(certificate)), Wall(now * 1_000))
    }

    #[test]
    fn listener_certificate_warns_at_three_weeks_and_alarms_at_three_days() {
        for (days, warns, alarms) in [(21, false, false), (20, true, false), (2, true, true), (-1, true, true)] {
            let found = problems(&[days]);
            assert_eq!((found.warning.is_some(), found.alarm.is_some()), (warns, alarms), "{days} days");
        }
        assert!(problems(&[]).warning.is_none());
    }

    #[test]
    fn first_certificate_to_expire_is_named() {
        let alarm = problems(&[2, -1, 30]).alarm.unwrap();
        assert!(alarm.evidence.contains("edge--1 expired on 1970-04-10 (and 1 more"), "{}", alarm.evidence);
    }
}
