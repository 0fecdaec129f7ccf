//! Problems of Tidegate's own parts: the store and its members, the servers and the probers.

use super::board::Board;
use super::inputs::Inputs;
use super::symptom::{Symptom, Tag};
use tidegate_api::ItemKind;
use tidegate_api::problems::{Origin, ProblemSeverity, ReferenceKind};
use tidegate_controller::StoreState;
use tidegate_domain::RegionIx;
use tidegate_readiness::control_plane::{ComponentHealth, Member, StoreEvidence, region_of};

/// The impact of a fault that stops decisions.
const NO_DECISIONS: &str = "Proxies keep their routes, but Tidegate could not move traffic in an outage.";

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
    let evidence = inputs.control_plane;
    let declared = inputs.model.fleet.control_plane.as_ref();
    add_store(board, inputs);
    if let Some(store) = &evidence.store {
        let regions = declared.map(|declared| declared.store.as_slice()).unwrap_or_default();
        add_store_members(board, inputs, "store", store, regions);
    }
    if let Some(store) = &evidence.global_store {
        add_store_members(board, inputs, "global store", store, &[]);
    }
    add_leader(board, inputs);
    add_servers(board, inputs, declared.map(|declared| declared.servers.as_slice()).unwrap_or_default());
    add_probers(board, inputs);
}

fn add_store(board: &mut Board, inputs: &Inputs<'_>) {
    let state = &inputs.status.store;
    if state == "ok" {
        return;
    }
    let (title, runbook, impact) = match inputs.model.store {
        StoreState::Unavailable { .. } => ("The store does not answer", "store-away", NO_DECISIONS),
        StoreState::RolledBack { .. } => ("The store is older than what the proxies know", "restore", NO_DECISIONS),
        // The store's own alarm shows that it is full before the controller's next write does.
        StoreState::Full { .. } | StoreState::Healthy => {
            ("The store is full", "store-full", "Proxies keep their routes, but operators' changes are refused.")
        }
    };
    let symptom = Symptom::new("store", ProblemSeverity::Major, runbook)
        .title(title)
        .cause(state)
        .impact(impact)
        .explains([Tag::runbook("store-full")])
        .explains([ItemKind::Store, ItemKind::Servers].into_iter().flat_map(Tag::weakens));
    board.add(symptom);
}

/// The regions whose loss would explain one of `broken` members. `declared` has a region for each member.
///
/// A member whose location the fleet does not give is taken for part of an outage only if the outage took at least as
/// many declared members as are broken.
fn lost_regions(board: &Board, inputs: &Inputs<'_>, member: &Member, broken: usize, declared: &[RegionIx]) -> Vec<Tag> {
    if let Some(region) = region_of(&inputs.model.fleet, member) {
        return vec![Tag::Lost(region)];
    }
    let lost: Vec<Tag> = declared.iter().copied().map(Tag::Lost).filter(|tag| board.explains(tag)).collect();
    if broken <= lost.len() { lost } else { Vec::new() }
}

fn is_broken(member: &Member) -> bool {
    matches!(member.condition, ComponentHealth::Broken { .. })
}

fn add_store_members(board: &mut Board, inputs: &Inputs<'_>, noun: &str, store: &StoreEvidence, declared: &[RegionIx]) {
    let total = store.members.len();
    let broken = store.members.iter().filter(|member| is_broken(member)).count();
    let working = store.members.iter().filter(|member| member.condition == ComponentHealth::Working).count();
    let majority = total / 2 + 1;
    let (impact, response) = if working > majority {
        (
            "This does not affect requests. The store can lose another member.",
            "Tidegate keeps working with the other members.",
        )
    } else if working == majority {
        (
            "This does not affect requests. If one more member fails, the failovers that need this store stop.",
            "Tidegate keeps working with the other members. It does not restart or replace a member.",
        )
    } else {
        ("The failovers that need this store may not work.", "Tidegate needs a majority of the members to write.")
    };
    for member in &store.members {
        let ComponentHealth::Broken { problem, since } = &member.condition else { continue };
        let name = &member.name;
        // A restart is no incident.
        let has_failed = member.condition.has_failed(inputs.now.mono);
        let severity = if has_failed { ProblemSeverity::Major } else { ProblemSeverity::Warning };
        let address = if member.address.is_empty() { String::new() } else { format!(" at {}", member.address) };
        let cause =
            format!("Tidegate keeps its own state in etcd. The member {name}{address} cannot be used: {problem}");
        let next = format!("Start the member {name} again. If its host or its data is lost, replace it.");
        let id = format!("{}-member:{name}", noun.replace(' ', "-"));
        let symptom = Symptom::new(id, severity, "store-member-down")
            .title(format!("Tidegate's {noun} member {name} is down"))
            .cause(cause)
            .evidence([format!("{working} of {total} members answer, and {majority} are needed")])
            .since(*since)
            .about(ReferenceKind::StoreMember, name)
            .impact(impact)
            .response(response)
            .next_step(next, "tidegate explain runbook store-member-down")
            .caused_by(lost_regions(board, inputs, member, broken, declared))
            .caused_by([Tag::runbook("store-away")])
            .explains(Tag::weakens(ItemKind::Store));
        board.add(symptom);
    }
}

fn add_leader(board: &mut Board, inputs: &Inputs<'_>) {
    let status = inputs.status;
    if status.leader.as_ref().is_some_and(tidegate_api::LeaderStatus::is_vacant) {
        let symptom = Symptom::new("leader", ProblemSeverity::Major, "no-driver")
            .title("No Tidegate server is the leader")
            .cause("No server is the leader, so no decisions are made.")
            .impact(NO_DECISIONS)
            .response("Any running server that can write to the store takes over.")
            .next_step("Check the store, and then the servers' logs.", "tidegate members")
            .caused_by([Tag::runbook("store-away")]);
        board.add(symptom);
    }
    let safety = &status.automation_safety;
    if !safety.on {
        let by = safety.by.as_deref().unwrap_or("an operator");
        let symptom = Symptom::new("automation", ProblemSeverity::Major, "automation-off")
            .title("Safety automation is paused")
            .cause(format!("{by} paused it: {}", safety.reason.as_deref().unwrap_or_default()))
            .impact("Traffic would stay in a region that fails.")
            .response("Tidegate makes no safety moves until the pause ends.")
            .next_step(format!("Ask {by}, then resume it."), "tidegate automation resume --reason \"no longer needed\"")
            .explains(Tag::weakens(ItemKind::Plan));
        board.add(symptom);
    }
}

fn add_servers(board: &mut Board, inputs: &Inputs<'_>, declared: &[RegionIx]) {
    let members = || inputs.control_plane.servers.iter().map(|server| &server.member);
    let broken = members().filter(|member| is_broken(member)).count();
    for member in members() {
        let ComponentHealth::Broken { problem, since } = &member.condition else { continue };
        let name = &member.name;
        let symptom = Symptom::new(format!("server:{name}"), ProblemSeverity::Warning, "server-unheard")
            .title(format!("The server {name} cannot act as the leader"))
            .cause(format!("The server {name} cannot act as the leader: {problem}"))
            .since(*since)
            .about(ReferenceKind::Server, name)
            .next_step(format!("Check that {name} runs, and read its log."), "tidegate members")
            .caused_by(lost_regions(board, inputs, member, broken, declared))
            .caused_by([Tag::runbook("store-away")])
            .explains(Tag::weakens(ItemKind::Servers));
        board.add(symptom);
    }
}

/// The probers that no outage explains are one problem, because they usually share a cause.
fn add_probers(board: &mut Board, inputs: &Inputs<'_>) {
    let vantages = &inputs.model.fleet.vantages;
    let is_blind = inputs.control_plane.probers.iter().all(is_broken);
    for member in &inputs.control_plane.probers {
        let ComponentHealth::Broken { problem, since } = &member.condition else { continue };
        let name = &member.name;
        let vantage = vantages.iter().find(|vantage| vantage.name.as_str() == name);
        let mut symptom = Symptom::new("probers", ProblemSeverity::Warning, "prober-not-eligible")
            .title("Not every prober can vote")
            .origin(Origin::Blind)
            .cause(format!("prober {name} cannot vote: {problem}"))
            .since(*since)
            .about(ReferenceKind::Prober, name)
            .response("Tidegate counts the votes of the probers that are left. Silence moves no traffic.")
            .next_step("Check that each of these probers runs, and read its log.", "tidegate members")
            .caused_by(vantage.map(|vantage| Tag::Lost(vantage.region)))
            .explains([Tag::Finding("prober", name.clone())])
            .explains(Tag::weakens(ItemKind::Probers));
        if is_blind {
            symptom = symptom
                .title("No prober can vote")
                .impact("Tidegate would not see an outage.")
                .response("Silence moves no traffic.");
        }
        board.add(symptom);
    }
}
