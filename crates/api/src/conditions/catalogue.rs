//! Every kind of condition, in the order in which `check` lists them.
//!
//! To add one, give it an entry here, write its page in `docs/runbooks`, and report it from its subsystem.

use super::entry::{Entry, entry};
use crate::problems::Origin;

/// Declares each kind together with its entry, so that neither exists without the other.
macro_rules! catalogue {
    ($($kind:ident => $entry:expr,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($kind,)*
        }

        impl Kind {
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            #[must_use]
            pub fn entry(self) -> &'static Entry {
                const ENTRIES: &[Entry] = &[$($entry,)*];
                &ENTRIES[self as usize]
            }
        }
    };
}

impl Kind {
    /// The first kind that has the check with this name in JSON.
    #[must_use]
    pub fn of_check(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.entry().check.is_some_and(|check| check.name == name))
    }
}

catalogue! {
    // Checks of the fleet as a whole.
    NoPlan => entry("No plan is committed", "plan-refused")
        .check("a plan is committed"),
    TooFewVoters => entry("Too few probers can vote", "prober-not-eligible")
        .check("vantages vote")
        .shown_as("probers can vote")
        .origin(Origin::Blind),
    NoProxies => entry("No proxy is connected", "control-plane-dead")
        .check("edges are connected")
        .shown_as("proxies are connected"),
    ProxiesBehind => entry("Some proxies lack the current plan", "nack")
        .check("edges hold the committed plan")
        .shown_as("proxies have acknowledged the plan"),
    ProxiesRejecting => entry("Some proxies reject their configuration", "nack")
        .check("no edge refuses a resource")
        .shown_as("no proxy rejects its configuration"),
    SomethingDown => entry("Something is down", "provider-down")
        .check("nothing is down"),
    LossUnplanned => entry("Not every loss is known to have a plan", "not-protected")
        .check("every single loss has a plan"),
    AutomationPaused => entry("Safety automation is paused", "automation-off")
        .check("automation acts")
        .shown_as("automation is on"),
    StoreUnwritable => entry("The store accepts no writes", "store-full")
        .check("the store keeps writes")
        .shown_as("the store accepts writes")
        .summary(),
    AnyAlarm => entry("An alarm is active", "README")
        .check("no alarm stands")
        .shown_as("no alarm is active")
        .summary(),
    DirectoryDiffers => entry("The configuration directory differs from what runs", "bad-rollout")
        .check("the configuration directory is what runs")
        .shown_as("the configuration directory matches the active revision"),
    LossUnhandled => entry("An outage might not be handled", "not-protected")
        .check("every single loss would be detected"),
    LossUndetected => entry("An outage might not be handled", "not-protected")
        .check("every single loss would be detected"),
    ControlPlaneUndeclared => entry("The fleet does not say where its servers run", "not-protected")
        .check("every single loss would be detected"),
    PrerequisitesOpen => entry("Not every loss is protected", "not-protected")
        .check("every single loss is protected")
        .summary(),
    OwnCertificateEnds => entry("This server's certificate needs renewing", "certificates")
        .check("the server's certificate lasts")
        .shown_as("the server's certificate is valid"),
    AlertsUndelivered => entry("Alerts do not reach an Alertmanager", "paging")
        .check("alerts reach the Alertmanagers"),
    SomethingDegraded => entry("Something is slow or partly failing", "gray")
        .check("no place is gray")
        .shown_as("no gray failure"),
    AnyPathFailing => entry("Probes fail from some side", "path-failure")
        .check("every place is reached from everywhere")
        .shown_as("probes pass from every side"),
    AnyApiImpaired => entry("A provider's API is impaired", "api-trouble")
        .check("the providers' APIs answer"),
    AnyPartition => entry("The gossip is partitioned", "gossip-cut")
        .check("the gossip is whole")
        .shown_as("gossip is not partitioned")
        .origin(Origin::Blind),
    AnyServiceImpaired => entry("A service fails wherever its traffic goes", "problem-followed")
        .check("no problem follows the traffic")
        .shown_as("no failure recurred where traffic was moved"),
    LeaderUnseen => entry("No Tidegate server is the leader", "no-driver")
        .check("one server drives")
        .shown_as("a leader is elected"),
    ServersUnreachable => entry("The servers cannot reach each other", "server-unheard")
        .check("the servers hear each other")
        .shown_as("the servers reach each other"),
    ClockSkew => entry("The clocks disagree", "clock-skew")
        .check("the clocks agree"),
    MixedVersions => entry("Programs run different versions", "mixed-versions")
        .check("servers and probers are of one version")
        .shown_as("all programs run one version"),

    // Cost.
    FeedFailing => entry("A feed is failing", "feeds")
        .check("the feeds answer"),
    PriceStale => entry("A price is stale", "feeds")
        .check("every price is fresh"),
    ReadingsRejected => entry("Feed readings are rejected", "unbelieved")
        .check("readings are believed")
        .shown_as("feed readings are accepted"),
    CostStateNotSaved => entry("Cost state or history cannot be written", "books")
        .check("books and history are kept")
        .shown_as("cost state and history are saved"),
    OverBudget => entry("A service is over its budget", "budget")
        .check("budgets hold"),
    Eviction => entry("Instances are being evicted", "eviction")
        .check("no machine is being evicted")
        .shown_as("no instance is being evicted"),

    // Users' way in.
    HealthQueryFailing => entry("The health query does not work", "README")
        .check("the health query works"),
    EdgeUnhealthy => entry("An address of an edge is down", "edge-down")
        .check("edges are healthy at every address"),
    DnsServerBehind => entry("A DNS server lacks the current plan", "dns-server-silent")
        .check("DNS servers have the committed plan"),
    EdgeDown => entry("An edge is down", "edge-down")
        .page("TidegateEdgeDown")
        .per_subject()
        .alarm(),
    EdgeCannotServe => entry("An edge is alive but cannot serve", "edge-cannot-serve")
        .page("TidegateEdgeCannotServe")
        .alarm()
        .origin(Origin::Entry),
    UsersMissing => entry("Users who left one edge have not arrived at another", "users-missing")
        .page("TidegateUsersMissing")
        .alarm()
        .origin(Origin::Entry),
    NameFailsOpen => entry("A DNS name has no usable edge", "name-fails-open")
        .page("TidegateNameFailsOpen")
        .per_subject()
        .alarm(),
    NameForbidden => entry("Every edge of a DNS name is forbidden", "name-forbidden")
        .page("TidegateNameForbidden")
        .per_subject()
        .alarm()
        .origin(Origin::OwnChange),

    // Servers, stores and probers.
    ServerUnfit => entry("Not every server could lead", "server-unheard")
        .check("every server could lead"),
    ServerCertificateEnds => entry("A server's certificate needs renewing", "certificates")
        .check("every server's certificate lasts"),
    StoreAlarm => entry("The store reports a problem", "store-full")
        .check("the store reports no problem"),
    StoreMemberSilent => entry("A member of the store does not answer", "store-member-down")
        .check("every member of the store answers"),
    StoreOutdated => entry("The store's etcd version is too old", "mixed-versions")
        .check("the store's version is supported"),
    GlobalStoreAlarm => entry("The global store reports a problem", "global-store-unreachable")
        .check("the global store reports no problem"),
    GlobalStoreMemberSilent => entry("A member of the global store does not answer", "store-member-down")
        .check("every member of the global store answers"),
    GlobalStoreOutdated => entry("The global store's etcd version is too old", "mixed-versions")
        .check("the global store's version is supported"),
    DuplicateName => entry("Two processes use the same name", "README")
        .check("proxies, probers and servers have unique names"),
    RetentionFailing => entry("History is not archived or pruned", "archive")
        .check("history is archived and pruned"),
    ChartsNotSaved => entry("The charts cannot be saved", "README")
        .check("charts survive a restart"),
    ListenerCertificateEnds => entry("A listener's certificate needs renewing", "certificates")
        .ticket("TidegateCertificateEnds")
        .check("the listeners' certificates last"),
    ReportsUnsigned => entry("Probers' reports could be forged or are refused", "certificates")
        .check("reports are signed"),
    ProberCertificateEnds => entry("A prober's certificate needs renewing", "certificates")
        .ticket("TidegateCertificateEnds")
        .check("the probers' certificates last"),
    CertificateEndsNow => entry("A certificate has expired, or does so within three days", "certificates")
        .page("TidegateCertificateEndsNow")
        .alarm(),
    SweepsMissing => entry("Some probers' sweeps do not arrive", "prober-not-eligible")
        .check("the probers' sweeps arrive")
        .origin(Origin::Blind),
    StoreNotWell => entry("The store is full or was rolled back", "store-full")
        .page("TidegateStoreNotWell")
        .summary(),
    StoreAway => entry("The store does not answer", "store-away")
        .page("TidegateStoreAway")
        .summary(),
    StoreMemberDown => entry("A member of a store is down", "store-member-down")
        .ticket("TidegateStoreMemberDown")
        .summary(),
    GlobalStoreUnreachable => entry("The global store cannot be used", "global-store-unreachable")
        .page("TidegateGlobalStoreUnreachable")
        .alarm(),
    NoLeader => entry("No Tidegate server is the leader", "no-driver")
        .page("TidegateNoDriver")
        .summary(),
    ServerSilent => entry("This server makes no decisions", "control-plane-dead")
        .page("TidegateServerSilent"),
    SafetyAutomationOff => entry("Safety automation is paused", "automation-off")
        .page("TidegateSafetyAutomationOff")
        .summary(),
    ClocksApart => entry("This server's clock disagrees with the others", "clock-skew")
        .ticket("TidegateClocksApart")
        .alarm(),
    Plaintext => entry("This server uses plain text", "certificates"),

    // Data.
    DatabaseAtRisk => entry("A database might not fail over", "database-at-risk")
        .ticket("TidegateDatabaseAtRisk")
        .by_prometheus()
        .check("databases can fail over")
        .alarm(),
    SecondWriter => entry("A database has a second writer", "second-writer")
        .page("TidegateSecondWriter")
        .check("databases can fail over")
        .alarm(),
    DatabaseDown => entry("A database takes no writes", "database-down")
        .page("TidegateDatabaseDown")
        .check("databases can fail over")
        .alarm(),
    LostWrites => entry("A failover discarded writes", "lost-writes")
        .check("databases can fail over")
        .alarm(),
    DatabaseHazard => entry("A database needs attention", "database-at-risk")
        .check("databases can fail over"),
    DatabaseRouting => entry("A database's routes or location need attention", "database-at-risk")
        .ticket("TidegateDatabaseAtRisk")
        .by_prometheus()
        .alarm(),
    VolumeBlocked => entry("A move or failover of volumes is blocked", "volume-blocked")
        .page("TidegateVolumeBlocked")
        .check("volumes can fail over")
        .alarm(),
    VolumeAtRisk => entry("Some volumes might not fail over", "volume-at-risk")
        .ticket("TidegateVolumeAtRisk")
        .check("volumes can fail over")
        .alarm(),
    VolumeHazard => entry("Some volumes might not fail over", "volume-at-risk")
        .check("volumes can fail over"),
    VolumeNeedsAdmin => entry("A failover would wait for an admin", "volume-at-risk")
        .check("volumes can fail over"),

    // Batches.
    RunLate => entry("A run has not started", "run-late")
        .page("TidegateRunLate")
        .check("runs start in one cluster")
        .alarm(),
    RunSkipped => entry("A run was skipped", "run-skipped")
        .page("TidegateRunSkipped")
        .check("runs start in one cluster")
        .alarm(),
    RunStranded => entry("A run is stuck in its cluster", "run-stranded")
        .page("TidegateRunStranded")
        .check("runs start in one cluster")
        .alarm(),
    RunUngranted => entry("A run started without a grant", "run-ungranted")
        .page("TidegateRunUngranted")
        .check("runs start in one cluster")
        .alarm(),
    RunFailed => entry("A run ended unfinished", "run-failed")
        .page("TidegateRunFailed")
        .check("runs start in one cluster")
        .alarm(),
    CronJobUnusable => entry("A CronJob cannot be used", "cronjob-unusable")
        .ticket("TidegateCronJobUnusable")
        .check("runs start in one cluster")
        .alarm(),

    // Access.
    TokenKeysFailing => entry("A token issuer's keys do not arrive", "token-keys")
        .ticket("TidegateTokenKeysFailing")
        .check("the token issuers' keys arrive")
        .alarm(),
    TokenFilesDiffer => entry("The servers' token files differ, or were not compared", "README")
        .check("the servers' token files agree"),
    TokensSuspended => entry("A restore has suspended tokens", "restore")
        .check("no stored token is suspended"),

    // Verdicts and requests.
    ProviderDown => entry("A provider's endpoints are down", "provider-down")
        .page("TidegateProviderDown")
        .per_subject()
        .summary(),
    RegionDown => entry("A region's endpoints are down", "region-down")
        .page("TidegateRegionDown")
        .per_subject()
        .summary(),
    RegionUnreachable => entry("No prober sees a region healthy", "path-failure")
        .page("TidegateRegionUnreachable")
        .per_subject()
        .summary(),
    PathFailing => entry("A region fails for some probers", "path-failure")
        .ticket("TidegatePathFailing")
        .per_subject()
        .summary(),
    RequestsFail => entry("Requests to a service fail", "requests-fail")
        .page("TidegateRequestsFail")
        .summary(),
    LossUnprotected => entry("A loss is unprotected", "not-protected")
        .ticket("TidegateLossUnprotected")
        .summary(),
    LossUnverified => entry("The protection against a loss is unverified", "not-protected")
        .ticket("TidegateLossUnverified")
        .summary(),

    // The planner's alarms.
    AllDown => entry("A class has no healthy region", "all-down")
        .page("TidegateAllDown")
        .per_subject()
        .alarm(),
    NoRegion => entry("A class may be served nowhere", "no-place")
        .page("TidegateNoPlace")
        .per_subject()
        .alarm()
        .origin(Origin::OwnChange),
    MassFailureHold => entry("The probers disagree about most of a service", "doubt")
        .page("TidegateDoubt")
        .per_subject()
        .alarm(),
    Shedding => entry("A class has too little capacity", "shedding")
        .page("TidegateShedding")
        .per_subject()
        .alarm()
        .origin(Origin::Capacity),
    LongUnknown => entry("A region has long had no verdict", "long-unknown")
        .page("TidegateLongUnknown")
        .per_subject()
        .alarm(),
    ProberCutOff => entry("A prober is cut off", "prober-not-eligible")
        .ticket("TidegateProberCutOff")
        .per_subject()
        .alarm()
        .origin(Origin::Blind),
    ApiImpaired => entry("A provider's API is impaired", "api-trouble")
        .ticket("TidegateProviderApiTrouble")
        .per_subject()
        .alarm(),
    GossipCut => entry("The gossip is partitioned", "gossip-cut")
        .ticket("TidegateGossipCut")
        .per_subject()
        .alarm()
        .origin(Origin::Blind),
    FailureFollowed => entry("Failures followed the traffic to another region", "problem-followed")
        .page("TidegateProblemFollowed")
        .per_subject()
        .alarm(),
    ClusterUnreachable => entry("A cluster does not answer", "cluster-unreachable")
        .ticket("TidegateClusterUnreachable")
        .per_subject()
        .alarm()
        .origin(Origin::Blind),
    WorkloadProblem => entry("A workload has a problem", "workload-problem")
        .ticket("TidegateWorkloadProblem")
        .per_subject()
        .alarm(),
    ForbiddenPods => entry("Pods run where residency forbids it", "forbidden-pods")
        .page("TidegateForbiddenPods")
        .per_subject()
        .alarm(),
    DatabaseAbroad => entry("A database is in use in a forbidden country", "evacuation")
        .page("TidegateDatabaseAbroad")
        .alarm(),
    EvacuationOpen => entry("Data may remain in a forbidden country", "evacuation")
        .ticket("TidegateEvacuationOpen"),
    PlanRefused => entry("A plan was rejected", "plan-refused")
        .page("TidegatePlanRefused")
        .alarm()
        .origin(Origin::OwnChange),

    // Configuration and policy.
    PublishFailed => entry("The plan cannot be published", "publish-failed")
        .page("TidegatePublishFailed")
        .alarm(),
    HostsUnresolved => entry("Host names of endpoints do not resolve", "publish-failed")
        .page("TidegatePlacesUnresolved")
        .by_prometheus()
        .alarm(),
    AddressRefused => entry("An endpoint's address is not permitted", "publish-failed")
        .page("TidegateAddressRefused")
        .by_prometheus()
        .alarm(),
    ConfigurationRejected => entry("A proxy keeps rejecting its configuration", "nack")
        .page("TidegateNack")
        .by_prometheus()
        .alarm(),
    ProxyStateNotSaved => entry("A proxy cannot save its state", "control-plane-dead")
        .ticket("TidegateEdgeStateNotKept")
        .by_prometheus()
        .alarm(),
    PlanWithheld => entry("A proxy or DNS server runs while the fleet only observes", "control-plane-dead")
        .ticket("TidegatePlanWithheld")
        .alarm()
        .origin(Origin::OwnChange),
    ConfigurationFault => entry("The active configuration needs an admin's attention", "bad-rollout")
        .ticket("TidegateConfigurationFault")
        .alarm()
        .origin(Origin::OwnChange),
    BundleFailing => entry("The policy bundle cannot be fetched or used", "opa")
        .ticket("TidegateBundleFailing")
        .alarm(),
    BundleWaiting => entry("A policy bundle waits for an admin", "opa")
        .ticket("TidegateBundleWaiting")
        .alarm(),
    DecisionLogFailing => entry("The decision log cannot be uploaded", "opa")
        .ticket("TidegateDecisionLogFailing")
        .alarm(),
    EconomicsPolicyFailing => entry("The policy for cost moves fails", "opa")
        .ticket("TidegateEconomicsPolicyFailing")
        .alarm(),

    // Cells.
    CellSilent => entry("A cell is silent", "cell-silent")
        .page("TidegateCellSilent")
        .alarm()
        .origin(Origin::Blind),
    NotEnforced => entry("A change is not yet enforced in every cell", "not-enforced")
        .page("TidegateNotEnforced")
        .alarm(),
    QuotaLent => entry("A silent cell's quota is lent", "quota-lent")
        .ticket("TidegateQuotaLent")
        .alarm(),
    DrainConflict => entry("The drains of several cells conflict", "drain-conflict")
        .page("TidegateDrainConflict")
        .alarm(),
    CellNotActive => entry("This cell is not active", "cell-not-active")
        .page("TidegateCellNotActive")
        .alarm(),
}
