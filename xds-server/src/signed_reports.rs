//! Reports which probers sign and when their certificates expire, for `check`, `status` and alerts.

use tidegate_api::conditions::{Condition, Kind, State};
use tidegate_detector::gossip::SignatureStatus;
use tidegate_detector::gossip::task::Snapshot;
use tidegate_domain::{Name, Wall};

const DAY_SECONDS: i64 = 86_400;
/// Matches the alert `TidegateProberCertificateEnds`.
const WARN_SECONDS: i64 = 21 * DAY_SECONDS;
/// Matches the alert `TidegateCertificateEndsNow`.
const ALARM_SECONDS: i64 = 3 * DAY_SECONDS;

/// The signatures of the fleet's probers, as this server sees them.
#[derive(Debug)]
pub(crate) struct SignedReports {
    is_required: bool,
    reporting: Vec<(Name, SignatureStatus)>,
    silent: Vec<Name>,
}

impl SignedReports {
    /// Only `vantages` are considered, because anyone with the gossip key can invent other names.
    pub(crate) fn of<'a>(vantages: impl IntoIterator<Item = &'a Name>, gossip: &Snapshot) -> Self {
        let mut reporting = Vec::new();
        let mut silent = Vec::new();
        for vantage in vantages {
            match gossip.signatures.get(vantage) {
                Some(status) => reporting.push((vantage.clone(), status.clone())),
                None => silent.push(vantage.clone()),
            }
        }
        Self { is_required: gossip.requires_signatures, reporting, silent }
    }

    /// Why this server refuses the reports of `vantage`. `None` if it accepts them, or gets none.
    pub(crate) fn refusal(&self, vantage: &Name) -> Option<String> {
        let (_, status) = self.reporting.iter().find(|(name, _)| name == vantage)?;
        let problem = status.problem.as_ref()?;
        self.is_required.then(|| format!("its reports have no valid signature: {problem}"))
    }

    /// Accepting unsigned reports is no warning, so that an upgrade does not change the result of `check`.
    pub(crate) fn signature_check(&self) -> Condition {
        let mut unsigned = Vec::new();
        for (vantage, status) in &self.reporting {
            if let Some(problem) = &status.problem {
                unsigned.push(format!("{vantage} ({problem})"));
            }
        }
        let mut grade = State::Ok;
        let mut hint = "";
        let found = if self.is_required && unsigned.is_empty() {
            "required".to_owned()
        } else if self.is_required {
            grade = State::Warning;
            hint = "run `tidegate explain runbook certificates`";
            format!("no vote without a valid signature: {}", unsigned.join(", "))
        } else if unsigned.is_empty() && self.silent.is_empty() {
            "every prober signs: turn unsigned reports off with --require-signed-reports".to_owned()
        } else {
            unsigned.extend(self.silent.iter().map(|vantage| format!("{vantage} (it is silent)")));
            format!("not required; before you require them, fix {}", unsigned.join(", "))
        };
        Condition::new(Kind::ReportsUnsigned, grade, found).with_fix(hint)
    }

    /// The problem of a certificate that expires within three weeks.
    pub(crate) fn warning(&self, now: Wall) -> Option<Condition> {
        let message = self.expiring(WARN_SECONDS, now)?;
        let fix = "run `tidegate pki rotate` where it was issued, then replace the old file";
        Some(Condition::warning(Kind::ProberCertificateEnds, message).with_fix(fix))
    }

    /// The problem of a vote that ends within three days.
    pub(crate) fn alarm(&self, now: Wall) -> Option<Condition> {
        if !self.is_required {
            return None;
        }
        let message = self.expiring(ALARM_SECONDS, now)?;
        Some(Condition::failed(Kind::CertificateEndsNow, message))
    }

    /// Names the probers whose certificates have expired, or expire within this many seconds.
    fn expiring(&self, within: i64, now: Wall) -> Option<String> {
        let now_seconds = now.0.div_euclid(1_000);
        let mut expired = Vec::new();
        let mut expiring = Vec::new();
        for (vantage, status) in &self.reporting {
            if let Some(ends) = status.certificate_ends
                && ends < now_seconds + within
            {
                let probers = if ends < now_seconds { &mut expired } else { &mut expiring };
                probers.push(format!("{vantage} on {}", tidegate_identity::day_and_time(ends)));
            }
        }
        let loss = if self.is_required { "vote" } else { "signature" };
        let mut messages = Vec::new();
        for (verb, probers) in [("has ended", expired), ("ends", expiring)] {
            if !probers.is_empty() {
                messages.push(format!("a prober's {loss} {verb} with its certificate: {}", probers.join(", ")));
            }
        }
        (!messages.is_empty()).then(|| messages.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A fleet of `a`, which signs until day 30, and `b`, which is silent without a status.
    fn fleet(is_required: bool, b: Option<SignatureStatus>) -> SignedReports {
        let names = [Name::new("a").unwrap(), Name::new("b").unwrap()];
        let mut gossip = Snapshot { requires_signatures: is_required, ..Snapshot::default() };
        gossip.signatures.insert(names[0].clone(), signs());
        gossip.signatures.extend(b.map(|status| (names[1].clone(), status)));
        SignedReports::of(&names, &gossip)
    }

    fn signs() -> SignatureStatus {
        SignatureStatus { problem: None, certificate_ends: Some(30 * DAY_SECONDS) }
    }

    #[test]
    fn check_says_when_unsigned_reports_can_be_turned_off() {
        let unsigned = SignatureStatus { problem: Some("it does not sign".to_owned()), certificate_ends: None };
        for (is_required, b, grade, fragment) in [
            (false, Some(signs()), State::Ok, "--require-signed-reports"),
            (false, None, State::Ok, "fix b (it is silent)"),
            (false, Some(unsigned.clone()), State::Ok, "fix b (it does not sign)"),
            (true, Some(unsigned), State::Warning, "signature: b (it does not sign)"),
            (true, Some(signs()), State::Ok, "required"),
        ] {
            let check = fleet(is_required, b).signature_check();
            assert_eq!(check.state, grade, "{check:?}");
            assert!(check.evidence.contains(fragment), "{check:?}");
        }
    }

    #[test]
    fn refusal_is_named_only_if_signatures_are_required() {
        let expired = SignatureStatus { problem: Some("it expired".to_owned()), certificate_ends: None };
        let refusal = |is_required, name: &str| {
            let reports = fleet(is_required, Some(expired.clone()));
            reports.refusal(&Name::new(name).unwrap())
        };
        assert_eq!(refusal(true, "b").as_deref(), Some("its reports have no valid signature: it expired"));
        assert_eq!(refusal(true, "a"), None);
        assert_eq!(refusal(false, "b"), None);
    }

    #[test]
    fn alarm_separates_expired_certificates_from_expiring_ones() {
        let expired = SignatureStatus { problem: None, certificate_ends: Some(28 * DAY_SECONDS + 3_900) };
        let alarm = fleet(true, Some(expired)).alarm(Wall(29 * DAY_SECONDS * 1_000)).unwrap();
        let expected = "a prober's vote has ended with its certificate: b on 1970-01-29 at 01:05 UTC; \
                        a prober's vote ends with its certificate: a on 1970-01-31 at 00:00 UTC";
        assert_eq!(alarm.evidence, expected);
    }

    #[test]
    fn expiry_warns_at_three_weeks_and_alarms_at_three_days() {
        let on_day = |day: i64| Wall(day * DAY_SECONDS * 1_000);
        let required = fleet(true, None);
        assert!(required.warning(on_day(9)).is_none());
        assert!(required.warning(on_day(10)).unwrap().evidence.ends_with("a on 1970-01-31 at 00:00 UTC"));
        assert!(required.alarm(on_day(27)).is_none());
        assert!(required.alarm(on_day(28)).is_some());
        assert!(fleet(false, None).alarm(on_day(28)).is_none(), "the vote goes on without a signature");
    }
}
