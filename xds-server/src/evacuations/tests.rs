//! Tests what the ledger remembers, and how attestations end.

use super::holder::Classes;
use super::record::Record;
use super::*;
use crate::databases::{Manager, MemberSighting};
use tidegate_api::evacuations::{EvacuationResult, ItemAction, ItemAttestation, ItemKind, ItemState};
use tidegate_config::DatabaseEngine;
use tidegate_controller::keys;
use tidegate_domain::{Jurisdiction, Permitted, Wall};
use tidegate_store::{Memory, Op, Store, Txn};

fn permitting(countries: &[&str]) -> Fleet {
    let mut fleet = tidegate_config::load_documents(tidegate_config::example_payroll()).unwrap().fleet;
    let countries = countries.iter().map(|code| Jurisdiction::new(code).unwrap());
    fleet.classes[0].permitted = Permitted::Only(countries.collect());
    fleet
}

fn holder(id: &str, kind: ItemKind, sighting: Sighting) -> Holder {
    let class = permitting(&[]).class_name(0_usize.into());
    let identity = Identity::new(id.to_owned(), kind, id.to_owned(), vec![class]);
    Holder { identity: Identity { country: Some("DE".to_owned()), ..identity }, sighting, uses: Vec::new() }
}

fn standby(name: &str, change: impl FnOnce(&mut MemberSighting)) -> Holder {
    let mut sighting = MemberSighting {
        manager: Manager::ThisServer(DatabaseEngine::Postgresql),
        is_primary: false,
        was_requested: false,
        is_barred: false,
        is_receiving: Some(true),
        is_running: true,
    };
    change(&mut sighting);
    let sighting = Sighting::Member { sighting, is_configured: true };
    let mut member = holder(&format!("member:db/{name}"), ItemKind::DatabaseMember, sighting);
    member.identity.member = Some(MemberRef { database: "db".to_owned(), name: name.to_owned(), number: 1 });
    member
}

#[derive(Default)]
struct Case {
    ledger: Ledger,
    record: Record,
    evicted: usize,
}

impl Case {
    /// The states of the items after a round.
    fn round(&mut self, countries: &[&str], mut holders: Vec<Holder>) -> Vec<ItemState> {
        let fleet = permitting(countries);
        let mask = PolicyMask::default();
        let classes = Classes::new(&fleet, &mask);
        self.ledger.update(&mut holders, &classes);
        self.evicted = holders.iter().filter(|holder| residency::is_evicted(holder, &classes)).count();
        let items = holders.iter().filter_map(|holder| residency::item(holder, &classes)).collect();
        self.record.update(items, |_| false, Wall(0));
        self.record.evacuation.items.iter().map(|item| item.state).collect()
    }

    fn attest_first(&mut self) {
        let item = self.record.evacuation.items[0].clone();
        assert_eq!(item.action, Some(ItemAction::Attest), "{item:?}");
        self.record.attest(&item.id, &ItemAttestation { by: "anna".to_owned(), reason: "wiped".to_owned(), at_ms: 0 });
    }
}

#[test]
fn holder_that_left_the_configuration_earlier_is_listed_when_its_country_is_forbidden() {
    for (kind, sighting, state) in [
        (ItemKind::Runs, Sighting::Jobs(vec!["monthly-1".to_owned()]), ItemState::Unknown),
        (ItemKind::Volumes, Sighting::CurrentVolumes, ItemState::Staying),
        (ItemKind::Backups, Sighting::Backups, ItemState::Staying),
        (ItemKind::DatabaseMember, standby("a", |_| {}).sighting, ItemState::Unknown),
    ] {
        let mut case = Case::default();
        assert_eq!(case.round(&["DE"], vec![holder("x", kind, sighting)]), []);
        assert_eq!(case.round(&["DE"], Vec::new()), []);
        assert_eq!(case.round(&["NL"], Vec::new()), [state], "{kind:?}");
        case.attest_first();
        assert_eq!(case.round(&["NL"], Vec::new()), [ItemState::Gone], "{kind:?}");
    }
}

#[test]
fn jobs_are_gone_when_their_cluster_is_seen_empty_and_not_when_it_is_silent() {
    let jobs = |sighting| vec![holder("runs", ItemKind::Runs, sighting)];
    let mut case = Case::default();
    assert_eq!(case.round(&["NL"], jobs(Sighting::Jobs(Vec::new()))), [ItemState::Moving]);
    assert_eq!(case.round(&["NL"], jobs(Sighting::Silent("its agent is silent"))), [ItemState::Unknown]);
    assert_eq!(case.record.evacuation.result, EvacuationResult::Unknown);
    assert_eq!(case.round(&["NL"], jobs(Sighting::Empty)), [ItemState::Gone]);
    assert_eq!(case.round(&["NL"], Vec::new()), [ItemState::Gone]);
}

#[test]
fn silent_pods_that_leave_the_configuration_are_not_gone() {
    let mut case = Case::default();
    let silent = vec![holder("pods", ItemKind::Pods, Sighting::Silent("its agent is silent"))];
    assert_eq!(case.round(&["DE"], silent), []);
    assert!(case.ledger.unsaved.is_empty(), "a restart must not write a row for each pool");
    assert_eq!(case.round(&["NL"], Vec::new()), [ItemState::Unknown]);
    assert!(case.ledger.unsaved.contains("pods"));
}

#[test]
fn pods_on_foreign_nodes_are_gone_only_if_their_agent_reports_that() {
    let pool = |sighting| {
        let mut pool = holder("pods", ItemKind::Pods, sighting);
        pool.identity.country = Some("NL".to_owned());
        pool
    };
    let mut foreign = holder("pods/DE", ItemKind::Pods, Sighting::ForeignNodes);
    foreign.identity.reported_with = Some("pods".to_owned());
    let mut case = Case::default();
    assert_eq!(case.round(&["NL"], vec![foreign]), [ItemState::Staying]);
    assert_eq!(case.round(&["NL"], vec![pool(Sighting::Silent("its agent is silent"))]), [ItemState::Unknown]);
    assert_eq!(case.round(&["NL"], vec![pool(Sighting::Empty)]), [ItemState::Gone]);
}

#[test]
fn member_that_is_given_another_region_leaves_its_copy_behind() {
    let member_in = |region: &str, country: &str| {
        let mut member = standby("a", |_| {});
        member.identity.region = Some(region.to_owned());
        member.identity.country = Some(country.to_owned());
        vec![member]
    };
    let mut case = Case::default();
    assert_eq!(case.round(&["DE", "NL"], member_in("aws/de", "DE")), []);
    assert_eq!(case.round(&["NL"], member_in("gcp/nl", "NL")), [ItemState::Unknown]);
    assert_eq!(case.record.evacuation.items[0].id, "member:db/a/DE");
}

#[test]
fn member_of_a_renamed_class_is_unknown_if_any_successor_forbids_its_country() {
    let mut member = standby("a", |_| {});
    member.identity.classes[0].push_str("-before");
    let mut case = Case::default();
    assert_eq!(case.round(&["NL"], vec![member]), [ItemState::Unknown]);
    assert_eq!(case.record.evacuation.items[0].action, None);
}

#[test]
fn attestation_of_a_copy_ends_when_its_database_server_runs_again() {
    let barred = |is_running| {
        vec![standby("a", |member| {
            member.is_barred = true;
            member.is_receiving = Some(false);
            member.is_running = is_running;
        })]
    };
    let mut case = Case::default();
    assert_eq!(case.round(&["NL"], barred(false)), [ItemState::Staying]);
    case.attest_first();
    assert_eq!(case.round(&["NL"], barred(false)), [ItemState::Gone]);
    assert_eq!(case.round(&["NL"], barred(true)), [ItemState::Staying]);
    assert_eq!(case.record.evacuation.items[0].action, None);
    assert_eq!(case.round(&["NL"], barred(false)), [ItemState::Staying]);
}

#[test]
fn only_a_member_that_was_abroad_when_its_database_was_first_seen_waits_for_an_admin() {
    let mut case = Case::default();
    assert_eq!(case.round(&["NL"], vec![standby("a", |_| {})]), [ItemState::Staying]);
    assert_eq!(case.evicted, 0);
    let both = || vec![standby("a", |_| {}), standby("b", |_| {})];
    assert_eq!(case.round(&["NL"], both()), [ItemState::Moving, ItemState::Staying]);
    assert_eq!(case.evicted, 1);
    case.ledger.confirm("member:db/a");
    assert_eq!(case.round(&["NL"], both()), [ItemState::Moving, ItemState::Moving]);
    assert_eq!(case.evicted, 2);
}

#[test]
fn large_evacuation_is_stored_with_its_result_and_its_most_urgent_items() {
    let item = |number: usize| {
        let state = if number == 9_999 { ItemState::Unknown } else { ItemState::Staying };
        EvacuationItem::new(format!("pods:{number}"), ItemKind::Pods, state, "a detail of some length")
    };
    let mut record = Record::default();
    record.update((0..10_000).map(item).collect(), |_| false, Wall(0));
    let store = Memory::new(1);
    store.txn(Txn::of(vec![Op::put(keys::TERM, 2_u64.to_be_bytes())])).unwrap();
    let ops = || vec![storage::record_ops("7", Some(&record))];
    assert!(write(&store, ops(), 1).is_err(), "a former leader writes nothing");
    write(&store, ops(), 2).unwrap();

    let stored = read_drains(&store).unwrap().remove("7").unwrap();
    assert_eq!(stored.result, EvacuationResult::Unknown);
    assert_eq!(stored.items[0].id, "pods:9999");
    write(&store, vec![storage::record_ops("7", None)], 2).unwrap();
    assert!(read_drains(&store).unwrap().is_empty());
}
