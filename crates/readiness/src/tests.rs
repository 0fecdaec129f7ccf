//! Breaks one prerequisite of traffic, ingress or data at a time. The plans are the planner's own.

use crate::data::{Outcome, Prediction};
use crate::ingress::{DnsServerEvidence, DnsServerState};
use crate::traffic::{ProxyState, ProxyStream};
use crate::{Evidence, Grace, Loss, assess, data, ingress, single_losses, traffic};
use tidegate_api::Protection::{self, Protected, Unprotected, Unverified};
use tidegate_api::{ItemKind, LossReadiness, ReadinessItem};
use tidegate_controller::FailingSite;
use tidegate_domain::{
    Alarm, Bps, ClassIx, EdgeIx, Fleet, GroupIx, Health, Millis, Mono, MoveKind, PathFailure, PathFrom, Plan,
    PolicyAnswer, PolicyMask, RegionIx, ServiceIx, Subject, TrafficStats, Weight,
};
use tidegate_planner::why::alarm_message;
use tidegate_planner::{Contingency, Gap, GapKind, contingencies};

const NOW: Mono = Mono(1_000_000_000_000);
/// The traffic is in `one/a`, which is the cheaper region. Each region has an edge and a DNS server.
const FLEET: &str = include_str!("tests/fleet.yaml");
const PLACEMENT: &str = "---
apiVersion: tidegate/v1
kind: Placement
name: shop/eu
spec:
  target: { namespace: shop, deployment: shop, service: shop }
  perPod: 500 rps
  replicas: 1
  scaledBy: tidegate
  volumes: { backupLocation: { name: eu, bucket: eu, regions: [two/a] }, lossMax: 1h }
";

/// The loss of provider `one`.
struct Case {
    fleet: Fleet,
    before: Plan,
    outage: Contingency,
    evidence: Evidence,
}

impl Case {
    fn healthy() -> Self {
        Self::of(FLEET)
    }

    fn of(text: &str) -> Self {
        let fleet = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text.to_owned())]).unwrap().fleet;
        let lost = vec![single_losses(&fleet, &[])[0]];
        let mut planned = contingencies(&fleet, &open_mask(&fleet), &[Vec::new(), lost]);
        let outage = planned.pop().unwrap();
        let before = planned.pop().unwrap().plan.unwrap();
        let evidence = healthy_evidence(&fleet);
        Self { fleet, before, outage, evidence }
    }

    fn loss(&self) -> Loss<'_> {
        let Contingency { lost, plan, gaps, starts, .. } = &self.outage;
        Loss { fleet: &self.fleet, lost, before: &self.before, after: plan.as_ref(), starts, gaps }
    }

    fn items(&self, now: Mono) -> Vec<ReadinessItem> {
        let regions = traffic::Regions::of(self.loss().fleet, &self.evidence.traffic);
        let mut items = traffic::items(&self.loss(), &self.evidence.traffic, &regions, now);
        items.extend(ingress::items(&self.loss(), &self.evidence.ingress, now));
        items.extend(data::items(&self.loss(), &self.evidence.data, now));
        items
    }

    /// The kind and the result of each item that is not verified.
    fn findings(&self) -> Vec<(ItemKind, Protection)> {
        let finding = |item: ReadinessItem| (item.kind, Protection::of(&[item]));
        self.items(NOW).into_iter().map(finding).filter(|(_, result)| *result != Protected).collect()
    }

    fn with_grace(&self, grace: &mut Grace, seconds: u64) -> Protection {
        let items = self.items(NOW);
        let location = self.loss().location();
        let mut losses = [LossReadiness {
            location,
            protection: Protection::of(&items),
            items,
            last_drilled_ms: None,
            accepted_gaps: Vec::new(),
        }];
        grace.apply(&mut losses, &self.evidence, NOW + Millis(seconds * 1_000));
        losses[0].protection
    }

    fn set_receiver(&mut self, health: Health) {
        let endpoint = self.fleet.endpoints.iter().position(|endpoint| endpoint.region == RECEIVER).unwrap();
        self.evidence.traffic.endpoints[endpoint] = health;
    }

    fn set_dns_server(&mut self, name: &str, state: DnsServerState) {
        self.evidence.ingress.dns_servers.insert(name.to_owned(), DnsServerEvidence { state, observed_at: NOW });
    }

    fn set_database(&mut self, outcome: Outcome) {
        self.evidence.data.databases.insert("one".to_owned(), vec![Prediction { name: "ledger".to_owned(), outcome }]);
    }
}

const RECEIVER: RegionIx = RegionIx(1);
const SURVIVING_EDGE: EdgeIx = EdgeIx(1);
const SURVIVING_GROUP: GroupIx = GroupIx(1);

fn open_mask(fleet: &Fleet) -> PolicyMask {
    let mut mask = PolicyMask::default();
    for region in &fleet.regions {
        for kind in MoveKind::ALL {
            let answer = PolicyAnswer { allow: true, reason: String::new() };
            mask.answers.insert((ClassIx(0), region.jurisdiction, kind), answer);
        }
    }
    mask
}

#[test]
fn observing_fleet_is_unprotected_with_nothing_more_to_repair() {
    let mut case = Case::healthy();
    let acting = crate::assess(&case.loss(), &case.evidence, NOW);
    case.fleet.rules.mode = tidegate_domain::Mode::Observe;
    let observing = crate::assess(&case.loss(), &case.evidence, NOW);
    assert_eq!(observing.protection, Protection::Unprotected);
    assert_eq!(observing.items[0].kind, ItemKind::Mode);
    assert_eq!(observing.without_manual_items(), acting);
}

fn proxy(node: &str, group: &str, state: ProxyState) -> ProxyStream {
    let node = node.to_owned();
    ProxyStream {
        node,
        group: group.to_owned(),
        is_edge: true,
        state,
        has_expired_certificate: false,
        observed_at: NOW,
    }
}

fn healthy_evidence(fleet: &Fleet) -> Evidence {
    let mut evidence = Evidence::default();
    evidence.traffic.observed_at = Some(NOW);
    evidence.traffic.endpoints = vec![Health::Healthy; fleet.endpoints.len()];
    evidence.traffic.proxies =
        vec![proxy("de-1", "edge-de", ProxyState::Synced), proxy("nl-1", "edge-nl", ProxyState::Synced)];
    evidence.ingress.observed_at = Some(NOW);
    evidence.ingress.edges = (0..fleet.ingress.edges.len()).map(|edge| (EdgeIx::from(edge), Health::Healthy)).collect();
    evidence.ingress.addresses = vec![Health::Healthy; fleet.ingress.target_count()];
    let mut entry = tidegate_controller::NameEntry::default();
    for server in fleet.ingress.zones.iter().flat_map(|zone| &zone.servers) {
        entry.dns_servers.insert(server.name.to_string(), tidegate_domain::EntryFinding::Passed);
        let synced = DnsServerEvidence { state: DnsServerState::Synced, observed_at: NOW };
        evidence.ingress.dns_servers.insert(server.name.to_string(), synced);
    }
    let entries = fleet.ingress.names.iter().map(|name| (name.name.clone(), entry.clone()));
    evidence.ingress.entries = std::sync::Arc::new(entries.collect());
    evidence
}

#[test]
fn healthy_fleet_has_a_verified_item_of_each_kind() {
    let case = Case::healthy();
    let kinds: Vec<ItemKind> = case.items(NOW).iter().map(|item| item.kind).collect();
    assert_eq!(kinds, [ItemKind::Plan, ItemKind::Receivers, ItemKind::Proxies, ItemKind::Edges, ItemKind::DnsServers]);
    assert_eq!(case.findings(), []);
}

#[test]
fn missing_evidence_verifies_nothing_and_fails_nothing() {
    let mut case = Case::healthy();
    case.evidence = Evidence::default();
    assert_eq!(case.findings().len(), case.items(NOW).len());
    let assessed = assess(&case.loss(), &case.evidence, NOW);
    assert_eq!((assessed.location.as_str(), assessed.protection), ("one", Unverified), "{assessed:?}");
}

#[test]
fn stale_verdicts_are_unverified_even_if_they_were_bad() {
    let mut case = Case::healthy();
    case.set_receiver(Health::Down);
    assert_eq!(Protection::of(&case.items(NOW + Millis(15_000))), Unprotected);
    assert_eq!(Protection::of(&case.items(NOW + Millis(15_001))), Unverified);
}

#[test]
fn receiver_that_is_too_small_fails_the_plan() {
    let case = Case::of(&FLEET.replace("capacity: 900 rps", "capacity: 100 rps"));
    assert_eq!(case.findings(), [(ItemKind::Plan, Unprotected)]);
}

/// The surviving group has 100 req/s now, and 200 after the loss.
fn with_rate_limit(per_second: u32) -> Case {
    Case::of(&FLEET.replace("priority: 0", &format!("priority: 0\n      rateLimit: {{ perSecond: {per_second} }}")))
}

#[test]
fn rate_limit_must_cover_the_inherited_demand() {
    assert_eq!(with_rate_limit(199).findings(), [(ItemKind::Proxies, Unprotected)]);
    let case = with_rate_limit(200);
    assert_eq!(case.findings(), []);
    assert!(case.items(NOW).iter().any(|item| item.subject == "rate limit of shop/eu at edge-nl"));
}

#[test]
fn rate_limit_counts_once_for_each_edge_proxy() {
    let mut case = with_rate_limit(100);
    let sidecar = ProxyStream { is_edge: false, ..proxy("sidecar", "edge-nl", ProxyState::Synced) };
    case.evidence.traffic.proxies.extend([sidecar, proxy("nl-1", "edge-nl", ProxyState::Synced)]);
    assert_eq!(case.findings(), [(ItemKind::Proxies, Unprotected)]);
    case.evidence.traffic.proxies.push(proxy("nl-2", "edge-nl", ProxyState::Synced));
    assert_eq!(case.findings(), []);
}

#[test]
fn receiver_is_judged_by_its_verdict() {
    for (health, expected) in
        [(Health::Degraded, Unprotected), (Health::Down, Unprotected), (Health::Unknown, Unverified)]
    {
        let mut case = Case::healthy();
        case.set_receiver(health);
        assert_eq!(case.findings(), [(ItemKind::Receivers, expected)], "{health:?}");
    }
}

#[test]
fn healthy_receiver_fails_if_most_of_its_requests_do() {
    for (errors, findings) in [(50, 0), (51, 1)] {
        let mut case = Case::healthy();
        case.evidence.traffic.requests.push(TrafficStats {
            service: ServiceIx(0),
            region: RECEIVER,
            group: SURVIVING_GROUP,
            edges: 1,
            degraded: 0,
            failing: 1,
            verdicts: 0,
            succeeding: 0,
            issued: 100,
            errors,
        });
        assert_eq!(case.findings(), vec![(ItemKind::Receivers, Unprotected); findings]);
    }
}

#[test]
fn receiver_whose_last_requests_failed_is_not_verified_by_its_probes() {
    for (region, last_error, expected) in
        [("two/a", NOW, Some(Unprotected)), ("two/a", Mono(0), Some(Unverified)), ("one/a", NOW, None)]
    {
        let mut case = Case::healthy();
        case.evidence.traffic.failing_sites.push(failing_site(region, 11, last_error));
        assert_eq!(case.findings(), Vec::from_iter(expected.map(|result| (ItemKind::Receivers, result))), "{region}");
    }
}

#[test]
fn one_failed_request_leaves_a_receiver_unverified_unless_a_success_soon_follows() {
    for (ago_ms, findings) in [(500, 0), (3_000, 1)] {
        let mut case = Case::healthy();
        let failed_at = Mono(NOW.0 - ago_ms * 1_000_000);
        case.evidence.traffic.failing_sites.push(failing_site("two/a", 1, failed_at));
        assert_eq!(case.findings(), vec![(ItemKind::Receivers, Unverified); findings], "{ago_ms} ms ago");
    }
}

fn failing_site(region: &str, errors: u64, at: Mono) -> FailingSite {
    FailingSite { class: "shop/eu".to_owned(), region: region.to_owned(), errors, first_error: at, last_error: at }
}

#[test]
fn receivers_are_still_checked_once_the_loss_has_happened() {
    let mut case = Case::healthy();
    case.before = case.outage.plan.clone().unwrap();
    case.evidence.traffic.endpoints.fill(Health::Down);
    case.set_receiver(Health::Degraded);
    assert_eq!(case.findings(), [(ItemKind::Receivers, Unprotected)]);
}

#[test]
fn receiver_counts_even_if_its_share_does_not_grow() {
    let mut case = Case::healthy();
    let mut after = case.outage.plan.clone().unwrap();
    after.dns.demand.clear();
    // The receiver has all of its later share already, and only the lost region's weight goes away.
    case.before = after.clone();
    for split in &mut case.before.splits {
        split.weights.insert(0, Weight { region: RegionIx(0), share: Bps::clamped(1) });
    }
    case.outage.plan = Some(after);
    case.set_receiver(Health::Degraded);
    assert_eq!(case.findings(), [(ItemKind::Receivers, Unprotected)]);
}

#[test]
fn gap_of_a_class_with_volumes_is_left_to_the_backup_item() {
    let cluster = |name: &str, region: &str| {
        format!(
            "---\napiVersion: tidegate/v1\nkind: Cluster\nname: {name}\nspec: {{ region: {region}, podsMax: 10, reach: pods }}\n"
        )
    };
    let without_endpoints = FLEET.split("  endpoints:").next().unwrap();
    let text = format!("{without_endpoints}{}{}{PLACEMENT}", cluster("de", "one/a"), cluster("nl", "two/a"));
    let mut case = Case::healthy();
    case.fleet = tidegate_config::load_documents(vec![("fleet.yaml".to_owned(), text)]).unwrap().fleet;
    let alarm = Alarm::AllDown { class: ClassIx(0) };
    let message = alarm_message(&alarm, &case.fleet);
    case.outage.gaps = vec![Gap { kind: GapKind::Alarm(alarm), message }];
    assert_eq!(case.findings(), [(ItemKind::Backup, Unverified)]);

    case.outage.gaps[0].kind = GapKind::Drained;
    assert!(case.findings().contains(&(ItemKind::Plan, Unprotected)), "a restore does not end a drain");
}

#[test]
fn failing_path_counts_only_from_a_surviving_group() {
    for (group, findings) in [(GroupIx(0), 0), (SURVIVING_GROUP, 1)] {
        let mut case = Case::healthy();
        case.evidence.traffic.failing_paths.push(PathFailure {
            from: PathFrom::Group(group),
            to: RECEIVER,
            service: None,
            since: NOW,
            healthy_since: None,
            recoveries: 0,
            failing: 2,
            near: 2,
            healthy: 2,
            elsewhere: 2,
        });
        assert_eq!(case.findings(), vec![(ItemKind::Receivers, Unprotected); findings]);
    }
}

#[test]
fn one_broken_proxy_fails_its_group_unless_the_group_is_lost() {
    let expired = ProxyStream { has_expired_certificate: true, ..proxy("nl-2", "edge-nl", ProxyState::Synced) };
    for (stream, findings) in [
        (proxy("nl-2", "edge-nl", ProxyState::Behind), 1),
        (proxy("nl-2", "edge-nl", ProxyState::Rejecting("bad route".to_owned())), 1),
        (expired, 1),
        (proxy("de-2", "edge-de", ProxyState::Behind), 0),
        // A copy with the name of a healthy proxy.
        (proxy("nl-1", "edge-nl", ProxyState::Behind), 1),
    ] {
        let mut case = Case::healthy();
        case.evidence.traffic.proxies.push(stream.clone());
        assert_eq!(case.findings(), vec![(ItemKind::Proxies, Unprotected); findings], "{stream:?}");
    }
}

#[test]
fn group_without_a_proxy_is_unverified_even_without_declared_demand() {
    let mut case = Case::healthy();
    case.fleet.classes[0].demand.clear();
    case.evidence.traffic.proxies.retain(|proxy| proxy.group != "edge-nl");
    assert_eq!(case.findings(), [(ItemKind::Proxies, Unverified)]);
}

#[test]
fn surviving_edge_without_a_verdict_or_a_region_is_unverified() {
    let mut unknown = Case::healthy();
    unknown.evidence.ingress.edges.insert(SURVIVING_EDGE, Health::Unknown);
    assert_eq!(unknown.findings(), [(ItemKind::Edges, Unverified)]);
    let undeclared = Case::of(&FLEET.replace("region: two/a, addresses", "addresses"));
    assert_eq!(undeclared.findings(), [(ItemKind::Edges, Unverified)]);
}

#[test]
fn gaps_of_names_and_zones_are_reported_once_by_their_own_items() {
    let no_edge = Case::of(&FLEET.replace("NL, region: two/a, addresses", "DE, region: one/a, addresses"));
    assert_eq!(no_edge.findings(), [(ItemKind::Edges, Unprotected)]);
    let no_server = Case::of(&FLEET.replace("[127.0.2.53], region: two/a", "[127.0.2.53], region: one/a"));
    assert_eq!(no_server.findings(), [(ItemKind::DnsServers, Unprotected)]);
}

#[test]
fn name_fails_if_the_only_live_address_of_an_ip_version_is_lost() {
    let only_ipv6 = Case::of(&FLEET.replace("[127.0.1.10]", "[127.0.1.10, \"2001:db8::1\"]"));
    assert_eq!(only_ipv6.findings(), [(ItemKind::Edges, Unprotected)]);

    let mut dead_ipv4 = Case::of(&FLEET.replace("[127.0.2.10]", "[127.0.2.10, \"2001:db8::2\"]"));
    assert_eq!(dead_ipv4.findings(), []);
    let address = dead_ipv4.fleet.ingress.target_range(SURVIVING_EDGE).start;
    dead_ipv4.evidence.ingress.addresses[address] = Health::Down;
    assert_eq!(dead_ipv4.findings(), [(ItemKind::Edges, Unprotected)]);
}

#[test]
fn broken_dns_server_counts_only_if_it_survives() {
    for state in [DnsServerState::Behind, DnsServerState::Rejecting, DnsServerState::Disconnected] {
        let mut case = Case::healthy();
        case.set_dns_server("dns-one", state);
        assert_eq!(case.findings(), [], "{state:?}");
        case.set_dns_server("dns-two", state);
        assert_eq!(case.findings(), [(ItemKind::DnsServers, Unprotected)], "{state:?}");
    }
}

#[test]
fn database_follows_the_prediction_while_that_is_fresh() {
    let recovers = |observed_at| Outcome::Recovers { how: "pg-1 would be promoted".to_owned(), observed_at };
    for (outcome, expected) in [
        (Outcome::Unaffected, None),
        (recovers(NOW), Some(Protected)),
        (recovers(Mono(0)), Some(Unverified)),
        (Outcome::Unknown { reason: "a follower".to_owned() }, Some(Unverified)),
        (Outcome::Stops { problem: "no standby".to_owned(), fix: "start one".to_owned() }, Some(Unprotected)),
    ] {
        let mut case = Case::healthy();
        case.set_database(outcome.clone());
        let item = case.items(NOW).into_iter().find(|item| item.kind == ItemKind::Database);
        assert_eq!(item.map(|item| Protection::of(&[item])), expected, "{outcome:?}");
    }
}

#[test]
fn manual_failover_is_unprotected_at_once_and_hides_no_other_finding() {
    for (afterwards, expected) in [
        (Outcome::Recovers { how: "nl has the backup".to_owned(), observed_at: NOW }, Protected),
        (Outcome::Unknown { reason: "nl is silent".to_owned() }, Unverified),
        (Outcome::Stops { problem: "no backup".to_owned(), fix: "take one".to_owned() }, Unprotected),
    ] {
        let mut case = Case::healthy();
        let problem = "an admin must attest".to_owned();
        case.set_database(Outcome::Manual {
            problem,
            fix: "run csi-gate".to_owned(),
            afterwards: Box::new(afterwards),
        });
        assert_eq!(case.with_grace(&mut Grace::default(), 0), Unprotected);
        let repairable: Vec<_> = case.items(NOW).into_iter().filter(|item| !item.is_manual).collect();
        assert_eq!(Protection::of(&repairable), expected);
    }
}

#[test]
fn loss_that_takes_only_a_database_member_needs_a_leader() {
    let mut case = Case::healthy();
    // No endpoint is lost, so the control plane has no item of its own.
    case.fleet.endpoints.retain(|endpoint| endpoint.region == RECEIVER);
    let needs_leader = |case: &Case| {
        let assessed = assess(&case.loss(), &case.evidence, NOW);
        assessed.items.iter().any(|item| item.kind == ItemKind::Servers)
    };
    assert!(!needs_leader(&case));
    case.set_database(Outcome::Recovers { how: "pg-1 would be promoted".to_owned(), observed_at: NOW });
    assert!(needs_leader(&case));
}

#[test]
fn failure_is_unverified_until_it_has_lasted_and_a_recovery_resets_the_period() {
    let mut case = Case::healthy();
    let mut grace = Grace::default();
    case.set_dns_server("dns-two", DnsServerState::Disconnected);
    assert_eq!([0, 9, 10].map(|seconds| case.with_grace(&mut grace, seconds)), [Unverified, Unverified, Unprotected]);
    case.set_dns_server("dns-two", DnsServerState::Synced);
    assert_eq!(case.with_grace(&mut grace, 11), Protected);
    case.set_dns_server("dns-two", DnsServerState::Disconnected);
    assert_eq!(case.with_grace(&mut grace, 12), Unverified);
}

#[test]
fn gap_that_an_operator_caused_has_no_grace_period() {
    let mut case = Case::of(&FLEET.replace("capacity: 900 rps", "capacity: 100 rps"));
    assert_eq!(case.with_grace(&mut Grace::default(), 0), Unverified);
    case.evidence.traffic.is_overridden = true;
    assert_eq!(case.with_grace(&mut Grace::default(), 0), Unprotected);
    case.evidence.traffic.is_overridden = false;
    case.evidence.traffic.declared_gaps = tidegate_planner::declared_gaps(&case.fleet, &open_mask(&case.fleet));
    assert_eq!(case.with_grace(&mut Grace::default(), 0), Unprotected);
}

#[test]
fn region_that_holds_only_a_database_member_is_a_loss_too() {
    let region = "apiVersion: tidegate/v1\nkind: Region\nname: two/b\n\
                  spec: { jurisdiction: NL, area: europe, capacity: 1 rps, costPerMillion: $0.3 }\n";
    let fleet = Case::of(&format!("{FLEET}---\n{region}")).fleet;
    let extra = Subject::Region(RegionIx(2));
    assert!(!single_losses(&fleet, &[]).contains(&extra));
    assert_eq!(single_losses(&fleet, &[RegionIx(2)]).last(), Some(&extra));
}
