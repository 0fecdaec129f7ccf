//! Tests that records round-trip, that non-canonical bytes are rejected, and that formats do not change unnoticed.

mod corpus;
mod edge;
mod fleet;
#[path = "../../../../../fuzz/replay.rs"]
mod replay;
mod values;

use proptest::prelude::*;
use std::collections::BTreeMap;
use tidegate_domain::*;
use tidegate_store::record::*;
use values::draw;

fn bytes() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<u8>(), 0..1500)
}

macro_rules! round_trips {
    ($($name:ident: $draw:ident, $encode:ident, $decode:ident;)*) => {
        proptest! {
            #![proptest_config(ProptestConfig::with_cases(256))]
            $(#[test]
            fn $name(bytes in bytes(), cut in any::<prop::sample::Index>(), flip in 1_u8..) {
                let value = draw(&bytes).$draw();
                let encoded = $encode(&value);
                prop_assert_eq!($decode(&encoded), Ok(value.clone()));
                // A damaged record is either rejected or decodes fully as another record. It never panics.
                let mut damaged = encoded.clone();
                let at = cut.index(damaged.len());
                damaged[at] ^= flip;
                if let Ok(other) = $decode(&damaged) {
                    prop_assert_eq!($encode(&other), without_retired_fields(&damaged));
                }
                if let Ok(other) = $decode(&encoded[..at]) {
                    prop_assert_eq!($encode(&other), &encoded[..at]);
                }
                // A field that no version knows.
                let unknown = [encoded.as_slice(), &[0xf8, 0x06, 0x01]].concat();
                prop_assert_eq!($decode(&unknown), Err(RecordError::NotCanonical));
            })*
        }
    };
}
round_trips! {
    fleet: fleet, encode_fleet, decode_fleet;
    mask: mask, encode_mask, decode_mask;
    view: view, encode_view, decode_view;
    state: state, encode_state, decode_state;
    plan: plan, encode_plan, decode_plan;
    report: report, encode_report, decode_report;
    verdict: verdict, encode_verdict, decode_verdict;
    intents: intents, encode_intents, decode_intents;
    cycle_input: input, encode_cycle_input, decode_cycle_input;
    input_parts: input_parts, encode_input_parts, decode_input_parts;
    cycle_output: output, encode_cycle_output, decode_cycle_output;
    decision: decision, encode_decision, decode_decision;
    committed_plan: committed, encode_committed_plan, decode_committed_plan;
    entry: entry, encode_entry, decode_entry;
    row: row, encode_row, decode_row;
    batch: batch, encode_batch, decode_batch;
    lease: lease, encode_lease, decode_lease;
    leader_row: leader_row, encode_leader_row, decode_leader_row;
    rollout: rollout, encode_rollout, decode_rollout;
    database: database, encode_database, decode_database;
    cost_view: cost_view, encode_view, decode_view;
    cost_output: cost_output, encode_cycle_output, decode_cycle_output;
    application_fleet: application_fleet, encode_fleet, decode_fleet;
    batch_fleet: batch_fleet, encode_fleet, decode_fleet;
    kubernetes_fleet: kubernetes_fleet, encode_fleet, decode_fleet;
    kubernetes_view: kubernetes_view, encode_view, decode_view;
    kubernetes_output: kubernetes_output, encode_cycle_output, decode_cycle_output;
    edge_fleet: edge_fleet, encode_fleet, decode_fleet;
    edge_output: edge_output, encode_cycle_output, decode_cycle_output;
    cell_input: cell_input, encode_cycle_input, decode_cycle_input;
    cell_entry: cell_entry, encode_entry, decode_entry;
    cost_state: saved_cost_state, encode_cost_state, decode_cost_state;
    named_intents: named, encode_named_intents, decode_named_intents;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn chain_detects_any_changed_entry(seeds in prop::collection::vec(bytes(), 2..8), at in any::<prop::sample::Index>()) {
        let mut last = ChainLink::default();
        let mut entries = Vec::new();
        for seed in &seeds {
            let entry = Entry::following(&last, Wall(1), draw(seed).body());
            prop_assert!(!entry.sentence().is_empty());
            last = entry.link();
            entries.push(entry);
        }
        prop_assert_eq!(verify_chain(&entries), Ok(()));
        prop_assert_eq!(verify_chain_from(ChainLink::default(), &entries), Ok(last));
        // Changing any entry but the last breaks its successor's hash.
        let i = at.index(entries.len() - 1);
        let mut changed = entries.clone();
        changed[i].at = Wall(2);
        let broken = BrokenChainError { sequence: changed[i].sequence + 1, kind: ChainBreak::Hash };
        prop_assert_eq!(verify_chain(&changed), Err(broken));
        let mut shorter = entries.clone();
        shorter.remove(i);
        prop_assert!(verify_chain(&shorter).is_err());
        // Changing the last entry is detected only by comparing with the stored end.
        let mut tail = entries.clone();
        tail.last_mut().unwrap().at = Wall(2);
        prop_assert_ne!(verify_chain_from(ChainLink::default(), &tail), Ok(last));
    }
}

#[test]
fn another_version_or_kind_is_refused() {
    let plan = encode_plan(&Plan::default());
    assert_eq!(&plan[..2], [0x08, 0x01], "the version comes first");
    let newer = [&[0x08, 0x02], &plan[2..]].concat();
    assert_eq!(decode_plan(&newer), Err(RecordError::Version { found: 2, known: 1 }));
    assert_eq!(decode_state(&plan), Err(RecordError::Kind { expected: "planner state" }));
    assert!(matches!(decode_plan(&plan[..plan.len() - 1]), Err(RecordError::Malformed(_))));
    assert!(decode_plan(&[]).is_err());
}

/// Checks the format 1 bytes of values drawn from a fixed seed. Any change here alters data on users' disks and needs a
/// new format version.
#[test]
fn golden_bytes() {
    let seed: Vec<u8> = (0..600).map(|i: u32| (i * 37 % 251) as u8).collect();
    let draw = || draw(&seed);
    let found: BTreeMap<&str, Vec<u8>> = BTreeMap::from([
        ("fleet", encode_fleet(&draw().fleet())),
        ("grpc", encode_fleet(&grpc_check_fleet())),
        ("user-path", encode_fleet(&user_path_fleet())),
        ("user-path-seen", encode_view(&user_path_view())),
        ("mask", encode_mask(&draw().mask())),
        ("view", encode_view(&draw().view())),
        ("state", encode_state(&draw().state())),
        ("plan", encode_plan(&draw().plan())),
        ("report", encode_report(&draw().report())),
        ("verdict", encode_verdict(&draw().verdict())),
        ("intents", encode_intents(&draw().intents())),
        ("input", encode_cycle_input(&draw().input())),
        ("parts", encode_input_parts(&draw().input_parts())),
        ("output", encode_cycle_output(&draw().output())),
        ("decision", encode_decision(&draw().decision())),
        ("committed", encode_committed_plan(&draw().committed())),
        ("entry", encode_entry(&draw().entry())),
        ("row", encode_row(&draw().row())),
        ("batch", encode_batch(&draw().batch())),
        ("lease", encode_lease(&draw().lease())),
        ("driver", encode_leader_row(&draw().leader_row())),
        ("rollout", encode_rollout(&draw().rollout())),
        ("database", encode_database(&draw().database())),
        ("rollout-moved", encode_entry(&rolled_back())),
        ("named", encode_named_intents(&draw().named())),
        ("weighed-view", encode_view(&draw().cost_view())),
        ("weighed-output", encode_cycle_output(&draw().cost_output())),
        ("kubernetes-fleet", encode_fleet(&draw().kubernetes_fleet())),
        ("kubernetes-view", encode_view(&draw().kubernetes_view())),
        ("kubernetes-output", encode_cycle_output(&draw().kubernetes_output())),
        ("books", encode_cost_state(&draw().saved_cost_state())),
        ("blob", chunk(b"blob").unwrap().blobs.remove(0).1),
    ]);
    let lines: String = found.iter().map(|(name, bytes)| format!("{name} {}\n", hex::encode(bytes))).collect();
    let current = |line: &str| {
        let (name, digits) = line.split_once(' ').unwrap();
        format!("{name} {}\n", hex::encode(without_retired_fields(&hex::decode(digits).unwrap())))
    };
    let golden: String = include_str!("golden.txt").lines().map(current).collect();
    assert!(lines == golden, "found:\n{lines}");
}

/// These two lines are unchanged since 0.1.0, whose backup fixture has neither kind of record.
#[test]
fn golden_database_and_cost_state_open_whole() {
    let golden = |name: &str| {
        let digits = include_str!("golden.txt").lines().find_map(|line| line.strip_prefix(name));
        hex::decode(digits.unwrap()).unwrap()
    };
    let database = golden("database ");
    assert_eq!(encode_database(&decode_database(&database).unwrap()), database);
    let books = golden("books ");
    assert_eq!(encode_cost_state(&decode_cost_state(&books).unwrap()), books);
}

#[test]
fn input_with_retired_latencies_still_decodes() {
    let seed: Vec<u8> = (0..600).map(|i: u32| (i * 37 % 251) as u8).collect();
    let digits = include_str!("golden.txt").lines().find_map(|line| line.strip_prefix("parts "));
    let stored = hex::decode(digits.unwrap()).unwrap();
    assert_ne!(without_retired_fields(&stored), stored);
    assert_eq!(decode_input_parts(&stored), Ok(draw(&seed).input_parts()));
}

/// A journal entry for a rolled-back canary.
fn rolled_back() -> Entry {
    let (to, edge, message) = (Revision([7; 32]), "edge-1".to_owned(), "it refused it".to_owned());
    let kind = EventKind::RolloutMoved { id: 12, to, edge, stage: RolloutStage::RolledBack, message };
    let event = Event { subject: Principal("rollout".to_owned()), reason: String::new(), kind, decision: Some(3) };
    Entry::following(&ChainLink::default(), Wall(5), EntryBody::Event(event))
}

/// Records written before newer fields existed still decode, and re-encode to the same bytes but for retired fields.
#[test]
fn older_golden_bytes_round_trip() {
    let bytes = |line: &str| hex::decode(line).unwrap();
    for line in include_str!("golden_before.txt").lines() {
        let (name, digits) = line.split_once(' ').unwrap();
        let old = bytes(digits);
        let again = match name {
            "view" => encode_view(&decode_view(&old).unwrap()),
            "state" => encode_state(&decode_state(&old).unwrap()),
            "report" => encode_report(&decode_report(&old).unwrap()),
            "input" => encode_cycle_input(&decode_cycle_input(&old).unwrap()),
            "parts" => encode_input_parts(&decode_input_parts(&old).unwrap()),
            "output" => encode_cycle_output(&decode_cycle_output(&old).unwrap()),
            "fleet" => encode_fleet(&decode_fleet(&old).unwrap()),
            "intents" => encode_intents(&decode_intents(&old).unwrap()),
            "named" => encode_named_intents(&decode_named_intents(&old).unwrap()),
            "committed" => encode_committed_plan(&decode_committed_plan(&old).unwrap()),
            "entry" => encode_entry(&decode_entry(&old).unwrap()),
            "database" => encode_database(&decode_database(&old).unwrap()),
            other => panic!("{other} is not read here"),
        };
        assert_eq!(again, without_retired_fields(&old), "{name}");
    }
}

/// A fleet of one service with a gRPC health check.
fn grpc_check_fleet() -> Fleet {
    let mut service = draw(&[]).service();
    let host = Some("h.example".to_owned());
    service.check.kind = CheckKind::Grpc { service: "a.B".to_owned(), tls: true, host };
    Fleet { services: vec![service], ..Fleet::default() }
}

/// The same fleet with a user-path check as well.
fn user_path_fleet() -> Fleet {
    let mut fleet = grpc_check_fleet();
    fleet.services[0].check.user_path = Some(UserPath {
        path: "/ping".to_owned(),
        tls: true,
        host: Some("h.example".to_owned()),
        header: Some(("x-class".to_owned(), "eu".to_owned())),
        interval: Millis(2_000),
        timeout: Millis(1_000),
    });
    fleet
}

/// One vantage that sees each state.
fn user_path_view() -> Observations {
    use TargetState::{Failing, Ok, Slow, Unseen, UserPath};
    let report = VantageReport {
        vantage: VantageIx(1),
        incarnation: 2,
        sequence: 3,
        revision: Revision([4; 32]),
        arrived: Mono(5),
        local_health: VantageHealth::default(),
        targets: vec![Unseen, Ok, Slow, Failing, UserPath],
        rtt: Vec::new(),
        causes: vec![(3, ProbeFailure::Refused), (4, ProbeFailure::Status(503))],
    };
    Observations { reports: vec![Some(report)], ..Observations::default() }
}

#[test]
fn user_path_fields_round_trip() {
    let (fleet, view) = (user_path_fleet(), user_path_view());
    assert_eq!(decode_fleet(&encode_fleet(&fleet)), Ok(fleet));
    assert_eq!(decode_view(&encode_view(&view)), Ok(view));
    let vote = Vote { vantage: VantageIx(1), kind: VoteKind::UserPath, age: None };
    let verdict = Verdict { votes: vec![vote], ..draw(&[]).verdict() };
    assert_eq!(decode_verdict(&encode_verdict(&verdict)), Ok(verdict));
    let cause = Reason::UserPath { affected: 5, eligible: 7 };
    let step = Move { class: ClassIx(0), group: GroupIx(0), kind: MoveKind::Voluntary, share: Bps::FULL, cause };
    let report = CycleReport { moves: vec![step], ..CycleReport::default() };
    assert_eq!(decode_report(&encode_report(&report)), Ok(report));
}

#[test]
fn stored_reason_of_the_latency_rule_opens_whole() {
    let cause = Reason::Slow { affected: 3, edges: 4, mean: Millis(410), baseline: Millis(20) };
    let step = Move { class: ClassIx(0), group: GroupIx(0), kind: MoveKind::Voluntary, share: Bps::FULL, cause };
    let report = CycleReport { moves: vec![step], ..CycleReport::default() };
    let stored = encode_report(&report);
    assert_eq!(without_retired_fields(&stored), stored);
    assert_eq!(decode_report(&stored), Ok(report));
}

#[test]
fn detour_fields_round_trip() {
    let (service, region) = (ServiceIx(1), RegionIx(2));
    let fault = ShortFault { service, region, since: Mono(3), passing_since: Some(Mono(4)), is_harmless: true };
    let home = vec![Weight { region, share: Bps::FULL }];
    let detour = Detour { class: ClassIx(5), group: GroupIx(6), region, fault_since: Mono(3), home };
    let state = PlannerState { short_faults: vec![fault], detours: vec![detour], ..PlannerState::default() };
    assert_eq!(decode_state(&encode_state(&state)), Ok(state));

    let signal = SiteSignal { region, service, group: None, failing: false, partly_failing: false, has_errors: true };
    let moved_primaries = vec![MovedPrimary { service, at: Mono(7) }];
    let view = Observations { signals: vec![signal], moved_primaries, ..Observations::default() };
    assert_eq!(decode_view(&encode_view(&view)), Ok(view));

    let waits = vec![Reason::Detour { region, left: Millis(8) }, Reason::DetourEnded { region }];
    let split = SplitReport { class: ClassIx(5), group: GroupIx(6), regions: Vec::new(), waits };
    let report = CycleReport { splits: vec![split], ..CycleReport::default() };
    assert_eq!(decode_report(&encode_report(&report)), Ok(report));
}

#[test]
fn large_values_are_chunked_and_reassembled() {
    for len in [0, 1, BLOB_MAX - 17, BLOB_MAX - 16, BLOB_MAX - 15, BLOB_MAX, 3 * BLOB_MAX + 5] {
        let value: Vec<u8> = (0..len).map(|i| (i / 7) as u8).collect();
        let chunked = chunk(&value).unwrap();
        let mut store: BTreeMap<BlobHash, Vec<u8>> = chunked.blobs.iter().cloned().collect();
        assert!(store.iter().all(|(hash, b)| b.len() <= BLOB_MAX && BlobHash::of(b) == *hash));
        assert_eq!(assemble(chunked.root, |h| store.get(&h).cloned()), Ok(value));
        let parts = parts_of(chunked.root, |h| store.get(&h).cloned()).unwrap();
        assert_eq!(parts, chunked.blobs.iter().map(|b| b.0).collect::<Vec<_>>());
        let first = chunked.blobs[0].0;
        store.get_mut(&first).unwrap()[0] ^= 1;
        assert_eq!(assemble(chunked.root, |h| store.get(&h).cloned()), Err(BlobError::Damaged(first)));
        store.remove(&first);
        assert_eq!(assemble(chunked.root, |h| store.get(&h).cloned()), Err(BlobError::Missing(first)));
    }
}

type Blobs = BTreeMap<BlobHash, Vec<u8>>;

fn replay_seed() -> Vec<u8> {
    (0..900).map(|i: u32| (i * 91 % 253) as u8).collect()
}

fn recorded_decision(input: &CycleInput, output: &CycleOutput) -> (Decision, Blobs) {
    let chunked = chunk_input(input).unwrap();
    let mut decision = draw(&[]).decision();
    decision.input = chunked.root;
    decision.fleet = input.fleet.revision;
    decision.policy = input.mask.bundle;
    decision.output_hash = output_hash(output);
    (decision, chunked.blobs.into_iter().collect())
}

#[test]
fn replay_detects_a_different_output() {
    let seed = replay_seed();
    let (input, output) = (draw(&seed).input(), draw(&seed[300..]).output());
    let (decision, blobs) = recorded_decision(&input, &output);
    let get = |h| blobs.get(&h).cloned();
    let run = |got: &CycleInput| {
        assert_eq!(got, &input);
        output.clone()
    };
    let outcome = replay(&decision, get, &decision.planner_version, run).unwrap();
    assert_eq!(outcome.other_planner, None);
    assert!(outcome.same && outcome.got_hash == outcome.expected_hash && outcome.output == output);
    let other = |_: &CycleInput| CycleOutput { wake: Some(Mono(77)), ..output.clone() };
    let outcome = replay(&decision, get, "another", other).unwrap();
    assert_eq!(outcome.other_planner.as_ref(), Some(&decision.planner_version));
    assert!(!outcome.same && outcome.got_hash != outcome.expected_hash);
    assert!(matches!(replay(&decision, |_| None, "another", other), Err(ReplayError::Input { .. })));
    let elsewhere = Decision { fleet: Revision([9; 32]), ..decision };
    assert!(matches!(replay(&elsewhere, get, "another", other), Err(ReplayError::Mismatch { .. })));
}

#[test]
fn input_stored_as_one_value_is_still_read() {
    let seed = replay_seed();
    let (input, output) = (draw(&seed).input(), draw(&seed[300..]).output());
    let (mut decision, _) = recorded_decision(&input, &output);
    let whole = chunk(&encode_cycle_input(&input)).unwrap();
    let blobs: Blobs = whole.blobs.into_iter().collect();
    decision.input = whole.root;
    let get = |h| blobs.get(&h).cloned();
    assert_eq!(read_input(decision.input, get), Ok(input));
    assert!(replay(&decision, get, &decision.planner_version, |_| output.clone()).unwrap().same);
}

#[test]
fn inputs_share_fleet_and_mask_blobs_and_report_missing_ones() {
    let seed = replay_seed();
    let first = draw(&seed).input();
    let second = CycleInput { now: Mono(first.now.0 ^ 1), ..first.clone() };
    let (one, two) = (chunk_input(&first).unwrap(), chunk_input(&second).unwrap());
    let hashes = |c: &ChunkedInput| c.blobs.iter().map(|b| b.0).collect::<Vec<_>>();
    let (a, b) = (hashes(&one), hashes(&two));
    assert_eq!((a.len(), &a[..2]), (3, &b[..2]));
    assert_ne!(one.root, two.root);
    let blobs: Blobs = one.blobs.into_iter().chain(two.blobs).collect();
    assert_eq!(read_input(one.root, |h| blobs.get(&h).cloned()), Ok(first));
    assert_eq!(read_input(two.root, |h| blobs.get(&h).cloned()), Ok(second));
    for missing in a {
        let get = |h| blobs.get(&h).filter(|_| h != missing).cloned();
        assert_eq!(read_input(one.root, get), Err(InputError::Blob(BlobError::Missing(missing))));
    }
}

#[test]
fn intents_survive_a_fleet_change() {
    let name = |n: &str| Name::new(n).unwrap();
    let fleet = |providers: &[&str]| Fleet {
        providers: providers.iter().map(|p| Provider { name: name(p) }).collect(),
        ..Fleet::default()
    };
    let drain = |id, provider| Drain {
        id,
        scope: Scope::Provider(ProviderIx(provider)),
        service: None,
        until: None,
        grace: Millis(0),
        break_glass: id == 1,
        drill: id == 2,
        moves_databases: false,
        reason: "test".into(),
        by: Principal("ann".into()),
        at: Wall(5),
    };
    let intents = Intents { drains: vec![drain(1, 0), drain(2, 1)], ..Intents::default() };
    let api_override = |provider| ApiOverride {
        provider: ProviderIx(provider),
        impaired: true,
        reason: "test".into(),
        by: Principal("ann".into()),
        until: Wall(9),
    };
    let intents = Intents { api_overrides: vec![api_override(0), api_override(1)], ..intents };
    let named = NamedIntents::of(&intents, &fleet(&["aws", "gcp"]));
    let (moved, missing) = named.resolve(&fleet(&["azure", "aws"]));
    assert_eq!((moved.drains, moved.api_overrides, missing), (vec![drain(1, 1)], vec![api_override(1)], vec![2]));
}

#[test]
fn events_are_described_in_one_sentence() {
    let describe = |subject: &str, reason: &str, kind| {
        Event { subject: Principal(subject.into()), reason: reason.into(), kind, decision: None }.sentence()
    };
    let location = Location::new("aws/us-east-1").unwrap();
    let until = Some(Wall(1_772_352_000_000));
    let drain = EventKind::DrainRequested {
        id: 7,
        location,
        service: Some(Name::new("payroll").unwrap()),
        until,
        break_glass: false,
    };
    assert_eq!(
        describe("ann", "kernel upgrade", drain),
        "ann asked to drain aws/us-east-1 for payroll until 2026-03-01 08:00:00 UTC (drain 7): kernel upgrade."
    );
    let changed = EventKind::VerdictChanged {
        subject: "aws".into(),
        from: Health::Healthy,
        to: Health::Down,
        evidence: "6 of 6 votes".into(),
    };
    let refused = |reason: &str| {
        let (request, why) = ("the drain of aws".into(), "shop/eu has no other place".into());
        describe("anna", reason, EventKind::Refused { request, why })
    };
    assert_eq!(refused(""), "anna was refused the drain of aws: shop/eu has no other place.");
    assert_eq!(
        refused("upgrade"),
        "anna was refused the drain of aws (reason given: upgrade): shop/eu has no other place."
    );
    assert_eq!(describe("kernel", "", changed), "aws went from healthy to down (6 of 6 votes).");
}

#[test]
fn fuzz_corpus_is_accepted_or_rejected_as_named() {
    replay::replay("record", corpus::check);
    let files = std::fs::read_dir(replay::folder("record")).unwrap();
    let decoders: std::collections::BTreeSet<_> =
        files.filter_map(|file| corpus::decoder_of(&std::fs::read(file.unwrap().path()).unwrap())).collect();
    assert_eq!(decoders.len(), corpus::COUNT, "every decoder has a corpus file");
}

#[test]
fn proxy_settings_round_trip() {
    use tidegate_domain::{
        ClassMatch, KeyPairFiles, ListenerTls, Millis, Route, RouteOptions, Sidecar, TrustedHops, UpstreamProtocol,
        UpstreamSettings,
    };
    let mut fleets = (0..=u8::MAX).map(|byte| draw(&[byte; 4096]).fleet());
    let mut fleet = fleets
        .find(|fleet| !fleet.regions.is_empty() && !fleet.services.is_empty() && !fleet.classes.is_empty())
        .unwrap();
    fleet.regions[0].address_ranges = ["10.0.0.0/8", "2001:db8::/32"].map(|range| range.parse().unwrap()).to_vec();
    fleet.services[0].upstream = UpstreamSettings {
        protocol: Some(UpstreamProtocol::Http2),
        idle_timeout: Some(Millis(4)),
        // Present but empty must not read as absent.
        tls: Some(Default::default()),
        eject_after: Some(0),
        ..Default::default()
    };
    let (service, files) =
        (&mut fleet.services[0], KeyPairFiles { certificate_file: "/a".into(), key_file: "/b".into() });
    service.listener.settings.trusted_hops = Some(TrustedHops::default());
    service.listener.settings.clients_set_class = true;
    service.listener.settings.keeps_paths = true;
    service.check.options.port = Some(9_000);
    service.check.options.headers = vec![tidegate_domain::Header { name: "a".into(), value: "b".into() }];
    service.check.options.expected_statuses = vec![200, 302];
    service.listener.settings.tls = Some(ListenerTls { certificates: vec![files.clone()], ..Default::default() });
    service.routes.push(Route {
        options: RouteOptions { redirect: Some(Default::default()), ..Default::default() },
        ..Default::default()
    });
    add_public_settings(service);
    let name = service.name.clone();
    fleet.classes[0].rate_limit = Some(RateLimit { per_second: 5, burst: 6 });
    fleet.sidecars.push(Sidecar { name, identity: Some(files), outbound: vec![], inbound: None, access_log: None });
    let claim = |parents: Vec<String>, in_array: bool| ClassMatch::Claim {
        parents,
        name: "a".into(),
        value: "b".into(),
        in_array,
    };
    let claims = [claim(vec![], false), claim(vec![], true), claim(vec!["org".into()], false)];
    let text = String::from("c");
    let others = [ClassMatch::PathPrefix(text.clone()), ClassMatch::ClientCertificate(text), ClassMatch::All];
    for selector in claims.into_iter().chain(others) {
        fleet.classes[0].matched_by = selector;
        assert_eq!(decode_fleet(&encode_fleet(&fleet)).as_ref(), Ok(&fleet));
    }
}

/// Sets the limits, token settings and route options that a service on the internet uses.
fn add_public_settings(service: &mut Service) {
    let texts = |text: &str| vec![text.to_owned()];
    let ranges = |text: &str| -> Vec<IpNet> { vec![text.parse().unwrap()] };
    let settings = &mut service.listener.settings;
    let requests = Some(RateLimit { per_second: 1, burst: 2 });
    settings.client_limits = Some(ClientLimits { requests, connections: Some(3), ipv6_prefix: 56 });
    settings.addresses = Some(AddressLists { allow: ranges("10.0.0.0/8"), deny: ranges("2001:db8::/32") });
    let remote = RemoteKeys { jwks_uri: None, ca_file: Some("/ca".into()), refresh_interval: Millis(4) };
    let from = TokenLocations { cookie: Some("a".into()), query_param: Some("b".into()), allowed_origins: texts("c") };
    service.jwt = Some(JwtProvider { remote_keys: Some(remote), from, ..Default::default() });
    let options = RouteOptions {
        weighted_backends: vec![WeightedBackend { service: service.name.clone(), weight: 0 }],
        query_params: vec![QueryParam { name: "d".into(), value: "e".into() }],
        idle_timeout: Some(Millis(5)),
        cors: Some(Cors { allow_origins: texts("*"), max_age_seconds: 6, ..Default::default() }),
        ..Default::default()
    };
    service.routes.push(Route { options, ..Default::default() });
}
