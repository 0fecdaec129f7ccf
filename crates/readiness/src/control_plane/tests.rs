//! Breaks one part of the control plane at a time, on three providers with a server and a store member each.

use super::*;
use tidegate_api::readiness::Protection::{self, Protected, Unprotected, Unverified};
use tidegate_domain::{
    ControlPlane, Fleet, HostLocation, Millis, Name, Plan, RegionIx, Replicas, Subject, WorkloadRole,
};

const PROVIDERS: [&str; 3] = ["aws", "azure", "gcp"];
const NOW: Mono = Mono(1_000_000_000_000);
const LONG_AGO: Mono = Mono(0);

fn provider(fleet: &Fleet, name: &str) -> Subject {
    Subject::Provider(fleet.provider(&Name::new(name).unwrap()).unwrap())
}

/// Servers and store members are named after their provider.
fn fleet() -> Fleet {
    let mut fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
    let mut control_plane = ControlPlane::default();
    for name in PROVIDERS {
        let mut regions = (0..fleet.regions.len()).map(RegionIx::from);
        let region = regions.find(|r| Subject::Provider(fleet.provider_of(*r)) == provider(&fleet, name)).unwrap();
        control_plane.servers.push(region);
        control_plane.store.push(region);
        control_plane.locations.push(HostLocation { name: name.to_owned(), region });
    }
    fleet.control_plane = Some(control_plane);
    fleet
}

fn without_locations() -> Fleet {
    let mut fleet = fleet();
    fleet.control_plane.as_mut().unwrap().locations.clear();
    fleet
}

fn healthy(fleet: &Fleet) -> ControlPlaneEvidence {
    let members = PROVIDERS.map(|name| Member::new(name, ComponentHealth::Working));
    let server = |member| Server { member, certificate_days: Some(90), ..Server::default() };
    ControlPlaneEvidence {
        observed: Some(NOW),
        servers: members.clone().map(server).to_vec(),
        store: Some(StoreEvidence { observed: NOW, members: members.to_vec(), ..StoreEvidence::default() }),
        probers: fleet
            .vantages
            .iter()
            .map(|vantage| Member::new(vantage.name.as_str(), ComponentHealth::Working))
            .collect(),
        ..ControlPlaneEvidence::default()
    }
}

/// The protection against the loss of each of [`PROVIDERS`].
fn protections(fleet: &Fleet, evidence: &ControlPlaneEvidence) -> [Protection; 3] {
    let plan = Plan::default();
    PROVIDERS.map(|name| {
        let lost = [provider(fleet, name)];
        let loss = Loss { fleet, lost: &lost, before: &plan, after: Some(&plan), starts: &[], gaps: &[] };
        let mut all = items(&loss, evidence, &serving_regions(fleet), NOW);
        all.extend(global_store_item(&loss, evidence, NOW));
        Protection::of(&all)
    })
}

fn warnings(fleet: &Fleet, evidence: &ControlPlaneEvidence) -> Vec<String> {
    let lines = checks(fleet, evidence, NOW).into_iter().filter(|line| line.is_active());
    lines.map(|line| line.evidence).collect()
}

fn store_of(evidence: &mut ControlPlaneEvidence) -> &mut StoreEvidence {
    evidence.store.as_mut().unwrap()
}

#[test]
fn healthy_control_plane_is_protected_with_or_without_locations() {
    for fleet in [fleet(), without_locations()] {
        assert_eq!(protections(&fleet, &healthy(&fleet)), [Protected; 3]);
        assert_eq!(warnings(&fleet, &healthy(&fleet)), Vec::<String>::new());
    }
}

#[test]
fn missing_stale_or_undeclared_evidence_is_unverified() {
    let mut fleet = fleet();
    assert_eq!(protections(&fleet, &ControlPlaneEvidence::default()), [Unverified; 3]);
    let mut stale = healthy(&fleet);
    store_of(&mut stale).observed = LONG_AGO;
    store_of(&mut stale).condition = ComponentHealth::broken("NOSPACE", LONG_AGO);
    assert_eq!(protections(&fleet, &stale), [Unverified; 3]);
    fleet.control_plane = None;
    assert_eq!(protections(&fleet, &healthy(&fleet)), [Unverified; 3]);
}

#[test]
fn single_server_outside_the_fleet_needs_no_declaration() {
    let fleet = Fleet { control_plane: None, ..fleet() };
    let mut evidence = healthy(&fleet);
    evidence.servers.truncate(1);
    store_of(&mut evidence).members.clear();
    assert_eq!(protections(&fleet, &evidence), [Unverified; 3]);
    evidence.is_outside_fleet = true;
    assert_eq!(protections(&fleet, &evidence), [Protected; 3]);
}

#[test]
fn dead_store_member_fails_the_losses_of_the_other_two_after_the_grace() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    store_of(&mut evidence).members[0].condition = ComponentHealth::broken("no answer", NOW);
    assert_eq!(protections(&fleet, &evidence), [Protected, Unverified, Unverified]);
    assert!(broken_store_members(&evidence, NOW).is_empty());

    store_of(&mut evidence).members[0].condition = ComponentHealth::broken("no answer", LONG_AGO);
    assert_eq!(protections(&fleet, &evidence), [Protected, Unprotected, Unprotected]);
    assert_eq!(protections(&without_locations(), &evidence), [Unverified; 3]);
    assert_eq!(broken_store_members(&evidence, NOW), ["store member aws: no answer"]);
    assert_eq!(warnings(&fleet, &evidence), ["aws: no answer"]);
}

#[test]
fn global_store_is_judged_by_the_locations_of_its_members() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    evidence.global_store = evidence.store.clone();
    assert_eq!(protections(&fleet, &evidence), [Protected; 3]);
    assert_eq!(protections(&without_locations(), &evidence), [Unverified; 3]);
    evidence.global_store.as_mut().unwrap().members.truncate(1);
    assert_eq!(protections(&fleet, &evidence), [Unprotected, Protected, Protected]);
}

#[test]
fn store_alarm_fails_every_loss() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    store_of(&mut evidence).condition = ComponentHealth::broken("NOSPACE", LONG_AGO);
    assert_eq!(protections(&fleet, &evidence), [Unprotected; 3]);
}

#[test]
fn servers_that_shut_down_fail_the_loss_of_the_last_one_after_the_grace() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    evidence.servers.truncate(1);
    assert_eq!(protections(&fleet, &evidence), [Unprotected, Protected, Protected]);
    assert_eq!(warnings(&fleet, &evidence), ["only 1 of 3 declared servers are running"]);
    evidence.servers_changed = NOW;
    assert_eq!(protections(&fleet, &evidence), [Unverified, Protected, Protected]);
}

#[test]
fn loss_needs_one_server_that_both_works_and_has_a_valid_certificate() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    evidence.servers[1].certificate_days = Some(-1);
    assert_eq!(protections(&fleet, &evidence), [Protected; 3]);
    assert_eq!(warnings(&fleet, &evidence), ["azure: expired"]);
    evidence.servers[2].member.condition = ComponentHealth::broken("down", LONG_AGO);
    assert_eq!(protections(&fleet, &evidence), [Unprotected, Protected, Protected]);
}

#[test]
fn expired_client_certificate_matters_only_if_its_server_is_lost() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    evidence.servers[2].expired_clients.push("edge/edge-de".to_owned());
    assert_eq!(protections(&fleet, &evidence), [Protected, Protected, Unverified]);
}

#[test]
fn silent_probers_fail_the_loss_that_takes_the_remaining_ones() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    for (since, expected) in [(NOW, Unverified), (LONG_AGO, Unprotected)] {
        for (vantage, prober) in fleet.vantages.iter().zip(&mut evidence.probers) {
            if Subject::Provider(fleet.provider_of(vantage.region)) != provider(&fleet, "aws") {
                prober.condition = ComponentHealth::broken("never reported", since);
            }
        }
        assert_eq!(protections(&fleet, &evidence), [expected, Protected, Protected]);
    }
}

#[test]
fn duplicate_name_is_reported_once_it_lasts() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    let addresses = vec!["192.0.2.1:1".to_owned(), "192.0.2.2:1".to_owned()];
    evidence.duplicates.push(DuplicateName { name: "twin".to_owned(), addresses, since: NOW });
    assert!(warnings(&fleet, &evidence).is_empty());
    evidence.duplicates[0].since = LONG_AGO;
    assert_eq!(warnings(&fleet, &evidence), ["twin runs at 192.0.2.1:1 and 192.0.2.2:1"]);
}

#[test]
fn fault_counts_from_its_first_observation_until_it_ends() {
    let mut history = FaultHistory::default();
    let mut has_failed = |is_broken: bool, after_ms: u64| {
        let now = NOW + Millis(after_ms);
        let condition = if is_broken { ComponentHealth::broken("silent", now) } else { ComponentHealth::Working };
        let mut evidence = ControlPlaneEvidence { probers: vec![Member::new("p", condition)], ..Default::default() };
        history.apply(&mut evidence, now);
        evidence.probers[0].condition.has_failed(now)
    };
    assert!(!has_failed(true, 0));
    assert!(!has_failed(true, GRACE.0 - 1));
    assert!(has_failed(true, GRACE.0));
    assert!(!has_failed(false, GRACE.0 + 1));
    assert!(!has_failed(true, GRACE.0 + 2));
}

#[test]
fn loss_of_this_cell_needs_the_other_cells_instead_of_its_own_servers() {
    let mut fleet = fleet();
    for name in PROVIDERS {
        let is_own = |region: &RegionIx| Subject::Provider(fleet.provider_of(*region)) == provider(&fleet, name);
        let regions = (0..fleet.regions.len()).map(RegionIx::from).filter(is_own).collect();
        fleet.cells.push(Cell { name: Name::new(name).unwrap(), groups: Vec::new(), regions, servers: Vec::new() });
    }
    fleet.local_cell = Some(Name::new("aws").unwrap());
    let mut evidence = healthy(&fleet);
    evidence.servers.truncate(1);
    store_of(&mut evidence).members.truncate(1);
    evidence.cells = vec![Member::new("azure", ComponentHealth::Working), Member::new("gcp", ComponentHealth::Working)];
    assert_eq!(protections(&fleet, &evidence), [Protected; 3]);
    evidence.cells[1].condition = ComponentHealth::broken("silent", LONG_AGO);
    assert_eq!(protections(&fleet, &evidence), [Unprotected, Protected, Protected]);
}

#[test]
fn workers_need_probers_of_two_providers_although_one_moves_traffic() {
    let (_, files) = tidegate_config::EXAMPLES.into_iter().find(|(name, _)| *name == "payroll-kubernetes").unwrap();
    let documents = files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect();
    let mut fleet = tidegate_config::load_documents(documents).unwrap().fleet;
    for placement in &mut fleet.kubernetes.placements {
        placement.role = WorkloadRole::Worker { replicas: 1, safe_to_run_twice: true };
    }
    let replicas = (0..fleet.kubernetes.pools.len()).map(|pool| Replicas { pool: pool.into(), count: 1 }).collect();
    let plan = Plan { replicas, ..Plan::default() };
    let lost = [provider(&fleet, "aws")];
    let loss = Loss { fleet: &fleet, lost: &lost, before: &plan, after: Some(&plan), starts: &[], gaps: &[] };
    let serving = serving_regions(&fleet);
    let of_probers = |evidence: &ControlPlaneEvidence| -> Vec<Protection> {
        let all = items(&loss, evidence, &serving, NOW).into_iter().filter(|item| item.kind == ItemKind::Probers);
        all.map(|item| Protection::of(&[item])).collect()
    };
    let mut evidence = healthy(&fleet);
    assert_eq!(of_probers(&evidence), [Protected, Protected]);
    for (vantage, prober) in fleet.vantages.iter().zip(&mut evidence.probers) {
        if Subject::Provider(fleet.provider_of(vantage.region)) != provider(&fleet, "gcp") {
            prober.condition = ComponentHealth::broken("never reported", LONG_AGO);
        }
    }
    assert_eq!(of_probers(&evidence), [Protected, Unprotected]);
}

#[test]
fn two_clouds_that_cannot_reach_each_other_leave_the_loss_of_the_third_unverified() {
    let fleet = fleet();
    let mut evidence = healthy(&fleet);
    evidence.servers[1].unreachable_store_members.push("gcp".to_owned());
    assert_eq!(protections(&fleet, &evidence), [Protected; 3], "the server in gcp reaches both members");
    evidence.servers[2].unreachable_store_members.push("azure".to_owned());
    assert_eq!(protections(&fleet, &evidence), [Unverified, Protected, Protected]);
    assert_eq!(protections(&without_locations(), &evidence), [Unverified; 3]);
}
