//! Tests which uses are found, and when they are journaled.

use super::inventory::{self, UnmanagedPods};
use super::uses::{Collector, pods};
use super::*;
use tidegate_domain::{BackupLocation, ClassIx, Fencing, Fleet, Millis, Placement, PoolIx, VolumeSettings};
use tidegate_proto::v1::workload_problem::Kind;
use tidegate_proto::v1::{NodeLocation, WorkloadProblem, WorkloadReport};
use tidegate_store::record::{CountryUse, UseKind};
use tidegate_volumes::{Backup, VolumeRecord};

const FLEET: &str = include_str!("../../../tests/simulator/scenarios/fleets/kubernetes/fleet.yaml");
const FIRST_TERM: Delivery = Delivery { term: 1, dropped: 0 };

fn fleet() -> Fleet {
    tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), FLEET.to_owned())]).unwrap().fleet
}

fn pool(fleet: &Fleet, name: &str) -> PoolIx {
    fleet.pools().map(|(pool, _)| pool).find(|pool| fleet.pool_name(*pool) == name).unwrap()
}

/// Each use as its country, with `?` for an unknown one and `!` after a foreign node.
fn countries(uses: &[CountryUse]) -> String {
    let describe = |used: &CountryUse| {
        let mark = if used.is_foreign_node { "!" } else { "" };
        format!("{}{mark}", used.country.as_deref().unwrap_or("?"))
    };
    uses.iter().map(describe).collect::<Vec<_>>().join(" ")
}

fn backups(fleet: &Fleet, placement: &Placement, record: Option<&VolumeRecord>) -> Vec<CountryUse> {
    inventory::backups(fleet, placement, record).into_iter().flat_map(|holder| holder.uses).collect()
}

fn running_on(label: &str, forbidden_country: &str) -> WorkloadReport {
    let location =
        NodeLocation { label: label.to_owned(), forbidden_country: forbidden_country.to_owned(), node: "n".to_owned() };
    WorkloadReport { running: 2, node_locations: vec![location], ..WorkloadReport::default() }
}

#[test]
fn pods_are_in_the_country_of_their_nodes() {
    let fleet = fleet();
    let found = |report: &WorkloadReport| countries(&pods(&fleet, pool(&fleet, "shop/eu in aws-de"), Some(report)));
    assert_eq!(found(&running_on("eu-central-1", "")), "DE");
    assert_eq!(found(&running_on("westeurope", "")), "NL");
    assert_eq!(found(&running_on("us-east-1", "US")), "US!");
    assert_eq!(found(&running_on("", "")), "DE ?");
    assert_eq!(found(&WorkloadReport::default()), "");
}

#[test]
fn silent_or_older_agent_leaves_the_country_unknown() {
    let fleet = fleet();
    let restricted = pool(&fleet, "shop/eu in aws-de");
    assert_eq!(countries(&pods(&fleet, restricted, None)), "?");

    let mut report = WorkloadReport { running: 2, ..WorkloadReport::default() };
    assert_eq!(countries(&pods(&fleet, restricted, Some(&report))), "DE ?");
    assert_eq!(countries(&pods(&fleet, pool(&fleet, "shop/open in aws-de"), Some(&report))), "DE");
    report.problems.push(WorkloadProblem { kind: Kind::ForbiddenNode.into(), message: String::new() });
    assert_eq!(countries(&pods(&fleet, restricted, Some(&report))), "DE ?!");
}

#[test]
fn selector_has_a_country_while_any_member_has_pods() {
    let text = FLEET.replace("scaledBy: tidegate # eu", "scaledBy: tidegate\n  followers: [{ labels: { a: b } }]");
    let fleet = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)]).unwrap().fleet;
    let found =
        |report: &WorkloadReport| countries(&pods(&fleet, pool(&fleet, "shop/eu+{a=b} in aws-de"), Some(report)));
    assert_eq!(found(&WorkloadReport::default()), "");

    let members = vec!["empty".to_owned(), "running".to_owned()];
    let report = WorkloadReport { members, running: 0, ..running_on("eu-central-1", "") };
    assert_eq!(found(&report), "DE");
}

#[test]
fn backup_in_an_earlier_bucket_has_an_unknown_country() {
    let fleet = fleet();
    let pool = pool(&fleet, "shop/eu in aws-de");
    let regions = vec![fleet.cluster_of(pool).region];
    let mut placement = fleet.placement_of(pool).clone();
    placement.volumes = Some(VolumeSettings {
        replicas: 1,
        backup_location: BackupLocation { name: "de".to_owned(), bucket: "new".to_owned(), regions, store: None },
        backup_every: Millis(1),
        keep_for: Millis(1),
        loss_max: Millis(1),
        failover_after: Millis(1),
        fencing: Fencing::Lease,
        lease: Millis(1),
        copy_rate: 1,
        copy_timeout: Millis(1),
    });
    let backup = |bucket: &str| Backup { name: "b".to_owned(), bucket: bucket.to_owned(), ..Backup::default() };
    let record = VolumeRecord { backups: vec![backup("new"), backup("old")], ..VolumeRecord::default() };
    assert_eq!(countries(&backups(&fleet, &placement, Some(&record))), "DE ?");
    assert_eq!(countries(&backups(&fleet, &placement, Some(&VolumeRecord::default()))), "");
    assert_eq!(countries(&backups(&fleet, &placement, None)), "?");
}

fn pods_in(country: &str, name: &str) -> CountryUse {
    CountryUse { kind: UseKind::Pods, country: Some(country.to_owned()), is_foreign_node: false, name: name.to_owned() }
}

#[test]
fn limit_on_names_drops_no_country() {
    let fleet = fleet();
    let class = ClassIx::from(0_usize);
    let mut all: Vec<CountryUse> = (0..9).map(|number| pods_in("DE", &format!("cluster {number}"))).collect();
    all.push(pods_in("NL", "cluster last"));
    let mut collector = Collector::default();
    collector.add(&[class], &all);
    assert_eq!(countries(&collector.by_name(&fleet)[&fleet.class_name(class)]), "DE DE DE NL");
}

fn class(name: &str, countries: &[&str]) -> ClassUses {
    ClassUses { class: name.to_owned(), uses: countries.iter().map(|country| pods_in(country, "cluster")).collect() }
}

fn observed(classes: &[ClassUses]) -> Uses {
    classes.iter().map(|item| (item.class.clone(), item.uses.clone())).collect()
}

#[test]
fn only_changes_are_journaled_between_heartbeats() {
    let mut recorder = UseRecorder::default();
    let first = vec![class("a", &["DE"]), class("b", &["DE"]), class("c", &["DE"])];
    let records = recorder.records(FIRST_TERM, observed(&first), Mono(0));
    assert_eq!(records, [AuditRecord::InUse { replaces_all: true, classes: first.clone() }]);
    assert!(recorder.records(FIRST_TERM, observed(&first), Mono(1)).is_empty());

    let second = vec![class("a", &["DE"]), class("b", &["DE", "NL"])];
    let classes = vec![class("b", &["DE", "NL"]), class("c", &[])];
    let records = recorder.records(FIRST_TERM, observed(&second), Mono(2));
    assert_eq!(records, [AuditRecord::InUse { replaces_all: false, classes }]);

    let records = recorder.records(FIRST_TERM, observed(&second), Mono(0) + IN_USE_HEARTBEAT);
    assert_eq!(records, [AuditRecord::InUse { replaces_all: true, classes: second }]);
}

#[test]
fn new_term_or_dropped_event_repeats_everything() {
    let mut recorder = UseRecorder::default();
    for delivery in [FIRST_TERM, Delivery { term: 1, dropped: 1 }, Delivery { term: 3, dropped: 1 }] {
        let records = recorder.records(delivery, Uses::new(), Mono(0));
        assert_eq!(records, [AuditRecord::InUse { replaces_all: true, classes: Vec::new() }], "{delivery:?}");
    }
}

#[test]
fn period_without_a_leader_starts_no_later_than_its_last_heartbeat() {
    let watched = |heartbeats: &[u64]| {
        let mut watch = LeaderWatch::default();
        for (second, heartbeat) in (0..).zip(heartbeats) {
            let heartbeat = *heartbeat;
            let row = LeaderRow { term: 4, heartbeat, name: String::new(), api: String::new(), stepping_down: false };
            watch.follow(Some(&row), Wall(second * 1_000));
        }
        watch.follow(None, Wall(9_000));
        watch
    };
    let mut watch = watched(&[1, 2, 3, 3, 3]);
    assert_eq!(watch.take_over(5), Some(AuditRecord::Leaderless { since_ms: 1_000 }));
    assert_eq!(watch.take_over(5), None, "it is written once");
    assert_eq!(watched(&[3, 3]).take_over(5), None, "the row may be a dead leader's");
    assert_eq!(watched(&[1, 2]).take_over(6), None, "term 5 was not seen");
}

#[test]
fn contradicted_region_leaves_the_country_in_doubt() {
    let mut fleet = fleet();
    let german = pool(&fleet, "shop/eu in aws-de");
    let region = fleet.cluster_of(german).region;
    fleet.regions[region.at()].jurisdiction = tidegate_domain::Jurisdiction::new("NL").unwrap();
    assert_eq!(countries(&pods(&fleet, german, Some(&running_on("eu-central-1", "")))), "? NL");
}

#[test]
fn only_unmanaged_pods_in_a_forbidden_cluster_are_a_doubt() {
    let mut fleet = fleet();
    let german = pool(&fleet, "shop/eu in aws-de");
    let class = fleet.placement_of(german).classes[0];
    let dutch = tidegate_domain::Jurisdiction::new("NL").unwrap();
    fleet.classes[class.at()].permitted = tidegate_domain::Permitted::Only([dutch].into());
    let managed = fleet.placement_of(german).deployment.name.clone();
    let mut unmanaged = UnmanagedPods::default();
    let report = WorkloadReport { other_pod_owners: vec![String::new(), managed], ..WorkloadReport::default() };
    unmanaged.note(&fleet, german, report);
    let [holder] = &unmanaged.holders(&fleet)[..] else { panic!("{unmanaged:?}") };
    assert_eq!(holder.identity.classes, ["shop/eu"]);
    let found = &holder.uses;
    assert_eq!(countries(found), "?");
    assert!(found[0].name.contains("Jobs") && found[0].name.ends_with("in DE"), "{found:?}");
}
