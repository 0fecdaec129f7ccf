//! Checks that a server with valid certificates could lead after a loss.

use super::evidence::{ComponentHealth, ControlPlaneEvidence, GRACE, Member, Server};
use super::survivors::{self, Survivors};
use crate::Loss;
use tidegate_api::readiness::{ItemKind, ReadinessItem};
use tidegate_api::render::counted;
use tidegate_domain::{Mono, RegionIx};

pub(super) const LEADER: &str = "a server that can lead";
const CERTIFICATES: &str = "server certificates";
const CLIENT_CERTIFICATES: &str = "certificates of the servers' clients";

pub(super) const RENEW: &str = "run `tidegate pki rotate` where it was issued, then replace the old file";

pub(super) fn items(loss: &Loss<'_>, evidence: &ControlPlaneEvidence, age_ms: u64, now: Mono) -> Vec<ReadinessItem> {
    if evidence.servers.is_empty() {
        return vec![ReadinessItem::unverified(ItemKind::Servers, LEADER, "no server has been observed yet")];
    }
    let mut items = vec![leader(loss, evidence, age_ms, now)];
    items.extend(certificates(loss, evidence, age_ms, now));
    items.extend(client_certificates(loss, evidence));
    items
}

fn declared(loss: &Loss<'_>) -> Vec<RegionIx> {
    let Some(control_plane) = &loss.fleet.control_plane else { return Vec::new() };
    survivors::in_own_cell(loss.fleet, &control_plane.servers)
}

/// A `ControlPlane` document overrides the server's flag.
fn is_outside_fleet(loss: &Loss<'_>, evidence: &ControlPlaneEvidence) -> bool {
    evidence.is_outside_fleet && loss.fleet.control_plane.is_none()
}

pub(super) fn count(loss: &Loss<'_>, evidence: &ControlPlaneEvidence, members: &[Member], now: Mono) -> Survivors {
    if is_outside_fleet(loss, evidence) {
        let at_least = members.iter().filter(|member| member.condition.works()).count();
        let at_most = members.iter().filter(|member| !member.condition.has_failed(now)).count();
        return Survivors { at_least, at_most, has_unlocated: false };
    }
    let declared = declared(loss);
    let may_be_restarting = now.since(evidence.servers_changed) < GRACE;
    let returning = if may_be_restarting { declared.len().saturating_sub(members.len()) } else { 0 };
    survivors::count(loss, members, &declared, returning, now)
}

fn leader(loss: &Loss<'_>, evidence: &ControlPlaneEvidence, age_ms: u64, now: Mono) -> ReadinessItem {
    let members: Vec<Member> = evidence.servers.iter().map(|server| server.member.clone()).collect();
    let left = count(loss, evidence, &members, now);
    if left.at_least > 0 {
        let found = format!("{} outside {} could lead", counted(left.at_least, "server"), loss.location());
        return ReadinessItem::verified(ItemKind::Servers, LEADER, found, age_ms);
    }
    let mut causes = Vec::new();
    let declared = declared(loss).len();
    if members.len() < declared {
        causes.push(format!("only {} of {declared} declared servers are running", members.len()));
    }
    if left.at_most > 0 {
        causes.insert(0, format!("it is not known whether {LEADER} would be left"));
        causes.extend(survivors::explain_range(loss.fleet, &members, left));
        return ReadinessItem::unverified(ItemKind::Servers, LEADER, causes.join("; "));
    }
    causes.insert(0, "no server would be left to move its traffic".to_owned());
    causes.extend(members.iter().filter_map(Member::problem));
    let fix = format!("start or repair a server outside {}; `tidegate members` lists them", loss.location());
    ReadinessItem::failed(ItemKind::Servers, LEADER, causes.join("; "), fix)
}

fn has_expired(server: &Server) -> bool {
    server.certificate_days.is_some_and(|days| days < 0)
}

/// No proxy or operator can connect to a server whose certificate has expired. `None` if no server uses TLS.
fn certificates(loss: &Loss<'_>, evidence: &ControlPlaneEvidence, age_ms: u64, now: Mono) -> Option<ReadinessItem> {
    let kind = ItemKind::Certificates;
    let days = evidence.servers.iter().filter_map(|server| server.certificate_days).min()?;
    if days >= 0 {
        let found = format!("none has expired, and the first has {days} days left");
        return Some(ReadinessItem::verified(kind, CERTIFICATES, found, age_ms));
    }
    let mut members = Vec::new();
    for server in &evidence.servers {
        let mut member = server.member.clone();
        if has_expired(server) {
            // No restart looks like an expiry, so it gets no grace.
            member.condition = ComponentHealth::broken("its certificate has expired", Mono(0));
        }
        members.push(member);
    }
    let left = count(loss, evidence, &members, now);
    if left.at_least > 0 {
        let found = format!("valid on {} outside {}", counted(left.at_least, "server"), loss.location());
        return Some(ReadinessItem::verified(kind, CERTIFICATES, found, age_ms));
    }
    if left.at_most > 0 {
        let reasons = survivors::explain_range(loss.fleet, &members, left);
        return Some(ReadinessItem::unverified(kind, CERTIFICATES, reasons.join("; ")));
    }
    let causes: Vec<String> = members.iter().filter_map(Member::problem).collect();
    let problem = format!("no server with a valid certificate would be left; {}", causes.join("; "));
    Some(ReadinessItem::failed(kind, CERTIFICATES, problem, RENEW))
}

/// A connection outlives its client's certificate. If the loss takes the server, the client must connect to another,
/// and only then does it show whether it has a renewed certificate.
fn client_certificates(loss: &Loss<'_>, evidence: &ControlPlaneEvidence) -> Option<ReadinessItem> {
    let declared = declared(loss);
    let may_take_unlocated = declared.is_empty() || declared.iter().any(|region| loss.includes(*region));
    let mut clients: Vec<&str> = Vec::new();
    for server in &evidence.servers {
        let region = survivors::region_of(loss.fleet, &server.member);
        if region.map_or(may_take_unlocated, |region| loss.includes(region)) {
            clients.extend(server.expired_clients.iter().map(String::as_str));
        }
    }
    if clients.is_empty() || is_outside_fleet(loss, evidence) {
        return None;
    }
    let reason = format!(
        "{} connected with a certificate that has expired since, and could not reach another server with it; renew it \
         if that has not been done, then restart the client",
        clients.join(", ")
    );
    Some(ReadinessItem::unverified(ItemKind::Certificates, CLIENT_CERTIFICATES, reason))
}
