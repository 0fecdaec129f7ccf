//! Judges from a server's member list entry whether it could take over as the leader.
//!
//! A leader hands over on shutdown, or to a better-connected server when it loses half of the probers. If one of its
//! certificates expires, it hands over to a server with valid ones. Once its `--tls-cert` has expired, its `/readyz`
//! fails too. A takeover restarts `settle` and `minDwell`.

use tidegate_domain::Mono;
use tidegate_proto::v1::ServerHealth;
use tidegate_readiness::control_plane::{ComponentHealth, Member, Server};

/// Describes the server `name` at the gRPC URL `grpc`. `health` is `None` if it reports none.
pub(super) fn server(name: &str, grpc: &str, health: Option<&ServerHealth>, condition: ComponentHealth) -> Server {
    let address = grpc.split_once("://").map_or(grpc, |(_, address)| address).to_owned();
    Server {
        member: Member { name: name.to_owned(), address, condition },
        certificate_days: health.and_then(|health| health.certificate_days),
        expired_clients: health.map(|health| health.expired_clients.clone()).unwrap_or_default(),
        unreachable_store_members: health.map(|health| health.unreachable_store_members.clone()).unwrap_or_default(),
    }
}

/// The condition of a running server. It is compared with `own`, this server's health, because a prober that no server
/// hears is the prober's fault.
pub(super) fn condition(health: Option<&ServerHealth>, own: &ServerHealth, now: Mono) -> ComponentHealth {
    let Some(health) = health else {
        return ComponentHealth::Unknown("it reports no health, because it is starting".to_owned());
    };
    if health.is_behind {
        return ComponentHealth::broken("it cannot load the current plan", now);
    }
    if health.probers_heard < own.probers_heard {
        let problem = format!("it hears only {} of {} probers", health.probers_heard, own.probers_heard);
        // With half of them or more it may still notice a loss, unless it hears only those that are lost.
        let is_blind = health.probers_heard.saturating_mul(2) < own.probers_heard;
        return if is_blind { ComponentHealth::broken(problem, now) } else { ComponentHealth::Unknown(problem) };
    }
    if own.has_databases && !health.has_databases {
        return ComponentHealth::Unknown("it runs without --databases, so it would fail no database over".to_owned());
    }
    if !health.unlisted_store_members.is_empty() {
        let members = health.unlisted_store_members.join(", ");
        return ComponentHealth::Unknown(format!("its --store does not list {members}, so it may lose the store"));
    }
    ComponentHealth::Working
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_could_lead_only_if_it_is_as_well_equipped_as_this_one() {
        let own = ServerHealth { probers_heard: 6, has_databases: true, ..ServerHealth::default() };
        let judge = |health: &ServerHealth| condition(Some(health), &own, Mono(0));
        assert_eq!(judge(&own), ComponentHealth::Working);
        assert!(matches!(judge(&ServerHealth { probers_heard: 3, ..own.clone() }), ComponentHealth::Unknown(_)));
        for broken in
            [ServerHealth { probers_heard: 2, ..own.clone() }, ServerHealth { is_behind: true, ..own.clone() }]
        {
            assert!(matches!(judge(&broken), ComponentHealth::Broken { .. }), "{broken:?}");
        }
        let without_databases = ServerHealth { has_databases: false, ..own.clone() };
        let with_one_member = ServerHealth { unlisted_store_members: vec!["m1".to_owned()], ..own.clone() };
        for unknown in [judge(&without_databases), judge(&with_one_member), condition(None, &own, Mono(0))] {
            assert!(matches!(unknown, ComponentHealth::Unknown(_)), "{unknown:?}");
        }
    }
}
