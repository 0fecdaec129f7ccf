//! Clusters and placements, added to the example.

use crate::{Loaded, compare, example_payroll, guard, load_documents};
use tidegate_domain::{Fleet, WorkloadRole};

const DOCUMENTS: &str = "\
apiVersion: tidegate/v1
kind: Cluster
name: nl
spec: { region: gcp/europe-west4, podsMax: 100 }
---
apiVersion: tidegate/v1
kind: Cluster
name: be
spec: { region: gcp/europe-west1, podsMax: 90 }
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/eu
spec: { target: { namespace: pay, deployment: eu, service: api }, perPod: 10 rps, scaledBy: tidegate }
---
apiVersion: tidegate/v1
kind: Placement
name: payroll/open
spec: { target: { namespace: pay, deployment: open, service: api }, perPod: 10 rps, scaledBy: tidegate }
---
apiVersion: tidegate/v1
kind: Placement
name: mailer
spec: { class: payroll/eu, target: { namespace: pay, deployment: mailer }, replicas: 6 }
";

/// Each edit replaces the first occurrence.
fn load(edits: &[(&str, &str)]) -> Result<Loaded, String> {
    let text = edits.iter().fold(DOCUMENTS.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "no `{from}`");
        text.replacen(from, to, 1)
    });
    let mut files = example_payroll();
    files.push(("clusters.yaml".to_owned(), text));
    load_documents(files).map_err(|errors| errors.to_string())
}

/// The pools that may get traffic.
fn serving(fleet: &Fleet) -> Vec<String> {
    fleet.pools().filter(|(_, pool)| pool.endpoint.is_some()).map(|(index, _)| fleet.pool_name(index)).collect()
}

#[test]
fn forbidden_cluster_is_watched_but_has_no_endpoint() {
    let fleet = load(&[]).unwrap().fleet;
    assert_eq!(serving(&fleet), ["payroll/eu in nl", "payroll/open in be", "payroll/open in nl"]);
    assert!(fleet.pools().any(|(index, _)| fleet.pool_name(index) == "payroll/eu in be"));
}

#[test]
fn listing_a_forbidden_cluster_warns_and_does_not_permit_it() {
    let loaded = load(&[("perPod", "clusters: [nl, be], perPod")]).unwrap();
    assert!(loaded.warnings[0].to_string().contains("forbids the country of cluster `be`"), "{:?}", loaded.warnings);
    assert!(!serving(&loaded.fleet).contains(&"payroll/eu in be".to_owned()));
}

#[test]
fn classes_share_a_deployment_only_inside_all_their_permitted_sets() {
    let error = load(&[("deployment: open", "deployment: eu")]).unwrap_err();
    assert!(error.contains("may run in `be` (BE), which payroll/eu forbids"), "{error}");
    let fleet = load(&[("deployment: open, service: api }", "deployment: eu, service: api }, clusters: [nl]")]);
    let fleet = fleet.unwrap().fleet;
    assert_eq!(serving(&fleet), ["payroll/eu in nl"]);
    assert!(fleet.kubernetes.placements.iter().any(|placement| placement.classes.len() == 2));
}

#[test]
fn same_deployment_name_in_other_clusters_is_another_workload() {
    let fleet = load(&[("deployment: open, service: api }", "deployment: eu, service: api }, clusters: [be]")]);
    assert_eq!(serving(&fleet.unwrap().fleet), ["payroll/eu in nl", "payroll/open in be"]);
}

#[test]
fn every_kind_of_line_ending_gives_the_same_fleet() {
    for ending in ["\r\n", "\r"] {
        let text = format!("# A comment first.\n{DOCUMENTS}").replace('\n', ending);
        assert_eq!(load(&[(DOCUMENTS, &text)]).unwrap().fleet, load(&[]).unwrap().fleet);
    }
}

#[test]
fn port_is_a_name_or_a_number() {
    for (written, read) in [("80", "80"), ("\"80\"", "80"), ("http", "http")] {
        let fleet = load(&[("service: api", &format!("service: api, port: {written}"))]).unwrap().fleet;
        let mut roles = fleet.kubernetes.placements.iter().map(|placement| &placement.role);
        assert!(roles.any(|role| matches!(role, WorkloadRole::Server { service, .. } if service.port == read)));
    }
}

#[test]
fn bad_input_names_the_key_and_the_cause() {
    for (from, to, expected) in [
        ("podsMax: 100", "podsMax: 0", "spec.podsMax: is out of range"),
        ("gcp/europe-west4", "gcp/nowhere", "spec.region: there is no Region `gcp/nowhere`"),
        ("gcp/europe-west4", "outside/frankfurt", "spec.region: this region is vantage-only"),
        ("100", "100, reach: pods, gateway: { namespace: a, service: b }", "`reach: pods` uses no gateway"),
        ("name: payroll/eu", "name: payroll/ue", "there is no class `payroll/ue`"),
        ("deployment: eu", "deployment: EU", "spec.target.deployment: `EU` is not a Kubernetes name"),
        ("deployment: eu", "deployment: ../eu", "`../eu` is not a Kubernetes name"),
        (", service: api", "", "spec.target.service: missing"),
        ("service: api", "service: api, port: 70000", "spec.target.port: `70000` is not a port"),
        ("perPod: 10 rps", "perPod: 0 rps", "spec.perPod: missing or zero"),
        ("perPod", "clusters: [lu], perPod", "there is no Cluster `lu`"),
        ("perPod", "minReplicas: 101, perPod", "is more than `podsMax` of cluster `nl`"),
        ("perPod", "replicas: 3, perPod", "spec.replicas: applies to workers only"),
        ("perPod", "readyTimeout: 0s, perPod", "spec.readyTimeout"),
        ("replicas: 6", "replicas: 6, standby: 50 %", "spec.standby: does not apply to a worker"),
        ("replicas: 6", "replicas: 6, scaledBy: hpa", "spec.scaledBy: an autoscaler would run more"),
        ("class: payroll/eu, ", "", "a worker needs a class"),
        ("deployment: mailer", "deployment: eu", "only classes of one service can share pods"),
    ] {
        let error = load(&[(from, to)]).map(drop).expect_err(to);
        assert!(error.contains(expected) && error.contains("clusters.yaml:"), "{to}: {error}");
    }
}

#[test]
fn taking_a_cluster_from_a_worker_needs_confirmation() {
    let anywhere = ("class: payroll/eu", "class: payroll/open");
    let (before, after) = (load(&[anywhere]), load(&[anywhere, ("replicas: 6", "replicas: 6, clusters: [be]")]));
    let change = compare(&before.unwrap().fleet, &after.unwrap().fleet);
    assert!(guard(&change, false).unwrap_err()[0].to_string().contains("mailer in nl"));
    assert_eq!(guard(&change, true), Ok(()));
}

#[test]
fn every_key_changes_the_revision() {
    let before = load(&[]).unwrap().fleet;
    for (from, to) in [
        ("podsMax: 100", "podsMax: 101"),
        ("100", "100, startRate: 50/s"),
        ("100", "100, reach: pods"),
        ("100", "100, nodeAutoscaling: true"),
        ("100", "100, gateway: { namespace: a, service: b }"),
        ("namespace: pay", "namespace: other"),
        ("service: api", "service: web"),
        ("service: api", "service: api, port: 80"),
        ("10 rps", "10.5 rps"),
        ("scaledBy: tidegate", "scaledBy: keda"),
        ("perPod", "minReplicas: 1, perPod"),
        ("perPod", "standby: 1 %, perPod"),
        ("perPod", "moveWithin: 1min, perPod"),
        ("perPod", "startTime: 1s, perPod"),
        ("perPod", "readyTimeout: 1min, perPod"),
        ("perPod", "scaleDownAfter: 1s, perPod"),
        ("replicas: 6", "replicas: 7"),
        ("replicas: 6", "replicas: 6, safeToRunTwice: true"),
    ] {
        assert!(!compare(&before, &load(&[(from, to)]).unwrap().fleet).same, "{to}");
    }
}

const VOLUMES: &str = "replicas: 6, scaledBy: tidegate, volumes: { \
    backupLocation: { name: eu, bucket: pay-eu, regions: [gcp/europe-west4] }, lossMax: 1h }";

#[test]
fn bad_volume_settings_name_the_key_and_the_cause() {
    load(&[("replicas: 6", VOLUMES)]).unwrap();
    load(&[("replicas: 6", VOLUMES), ("pay-eu", "pay-eu, provider: gcp, urls: [storage-pay.p.googleapis.com]")])
        .unwrap();
    for (from, to, expected) in [
        ("[gcp/europe-west4]", "[gcp/europe-west1]", "backups would be stored in `gcp/europe-west1` (BE)"),
        ("[gcp/europe-west4]", "[]", "backupLocation.regions: is empty"),
        ("[gcp/europe-west4]", "[gcp/nowhere]", "there is no Region `gcp/nowhere`"),
        ("pay-eu", "s3://pay-eu", "backupLocation.bucket: is not a bucket's name"),
        ("pay-eu", "pay-eu, account: payeu", "backupLocation.provider: is missing"),
        ("pay-eu", "pay-eu, provider: velero.io/azure", "backupLocation.account: is missing"),
        ("pay-eu", "pay-eu, provider: aws, urls: [min io]", "backupLocation.urls: `min io` is not a URL"),
        ("lossMax: 1h", "lossMax: 1h, lease: 1s", "volumes.lease: is too short"),
        ("lossMax: 1h", "lossMax: 1h, copyRate: 0 MB", "volumes.copyRate: is zero"),
        ("lossMax: 1h", "lossMax: 1h, keepFor: 10min", "each backup would expire before the next"),
        ("replicas: 6", "replicas: 6, safeToRunTwice: true", "spec.safeToRunTwice: does not apply with `volumes`"),
        ("podsMax: 100", "podsMax: 100, witness: 10.0.0.1", "is not a URL with a host and a port"),
        ("podsMax: 100", "podsMax: 100, snapshots: { regions: [gcp/europe-west1] }", "`nl` stores snapshots in"),
    ] {
        let error = load(&[("replicas: 6", VOLUMES), (from, to)]).unwrap_err();
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[test]
fn risky_backup_schedule_loads_with_a_warning() {
    for (keys, expected) in [("lossMax: 1h, keepFor: 30min", "keepFor"), ("lossMax: 1h, backupEvery: 5min", "Google")] {
        let is_warned = |keys: &str| {
            let loaded = load(&[("replicas: 6", VOLUMES), ("lossMax: 1h", keys)]).unwrap();
            loaded.warnings.iter().any(|warning| warning.to_string().contains(expected))
        };
        assert!(is_warned(keys) && !is_warned("lossMax: 1h"), "{keys}");
    }
}

#[test]
fn only_unmount_fencing_changes_the_revision_and_needs_no_witness() {
    let with = |keys: &str| load(&[("replicas: 6", VOLUMES), ("lossMax: 1h", keys)]).unwrap();
    let omitted = with("lossMax: 1h");
    let by_unmount = with("lossMax: 1h, fencing: unmount");
    assert!(compare(&omitted.fleet, &with("lossMax: 1h, fencing: lease").fleet).same);
    assert!(!compare(&omitted.fleet, &by_unmount.fleet).same);
    assert!(by_unmount.warnings.iter().all(|warning| !warning.to_string().contains("witness")));
}

#[test]
fn only_keep_original_removes_the_floor_or_changes_the_revision() {
    let omitted = load(&[]).unwrap().fleet;
    let zero = load(&[("perPod", "keepOriginal: false, perPod")]).unwrap().fleet;
    let keeping = |fleet: &Fleet| -> Vec<String> {
        let placements = fleet.kubernetes.placements.iter().filter(|placement| placement.keeps_original());
        placements.map(|placement| placement.name.clone()).collect()
    };
    assert_eq!(keeping(&omitted), ["payroll/eu", "payroll/open"]);
    assert_eq!(keeping(&zero), ["payroll/open"]);
    assert_ne!(omitted.revision, zero.revision);

    let stated = load(&[("perPod", "minReplicas: 0, perPod")]).unwrap();
    assert_eq!(stated.fleet, omitted);
    assert!(stated.warnings.iter().any(|warning| warning.to_string().contains("add `keepOriginal: false`")));
    let both = load(&[("perPod", "minReplicas: 2, keepOriginal: true, perPod")]);
    assert!(both.is_err_and(|error| error.contains("remove one of the two keys")));
}
