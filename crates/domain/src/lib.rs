//! Plain data types shared by all Tidegate crates: ids, units, time, observations, plans and reports.
//!
//! This crate contains no decision logic, I/O or serialisation; adapters do their own conversion. All collections are
//! ordered and all numbers are integers, so the same input always encodes to the same bytes.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

mod accepted_gap;
pub mod access;
mod backends;
pub mod blocker;
pub mod cell;
mod cell_fleet;
pub mod cloud_regions;
pub mod cost;
pub mod cost_state;
pub mod database;
mod database_ids;
pub mod dns_plan;
pub mod economics;
pub mod entry;
mod entry_finding;
pub mod fleet;
pub mod ids;
pub mod intent;
pub mod kubernetes;
pub mod lease;
pub mod limits;
pub mod listener;
pub mod market;
pub mod mask;
pub mod observation;
pub mod plan;
pub mod pods;
mod probe_load;
pub mod probing;
pub mod promotion;
pub mod redirect;
pub mod report;
pub mod residency;
mod restore_limits;
pub mod rollout;
pub mod route;
pub mod sidecar;
pub mod state;
pub mod time;
pub mod token;
pub mod units;
pub mod upstream;
pub mod verdict;
pub mod volumes;
mod vote_summary;

pub use access::{Access, AccessRole, Approval, GroupRole, Oidc};
pub use backends::Backends;
pub use blocker::{CandidateRejection, FailoverBlocker};
pub use cell::{Cell, CellView};
pub use cost::{
    CostBreakdown, CostDecision, CostEvaluation, CostLine, CostTerm, CostTerms, GridIntensity, MoveBasis, MoveEvidence,
    StayReason, WorkerDecision,
};
pub use cost_state::{
    CostAccount, CostState, CostTotals, Departure, EventTally, HomeRegion, Layout, MonthlySpend, MoveHistory, Savings,
    SpotHistory,
};
pub use database::{
    DatabaseMembership, DatabaseRecord, DatabaseTraffic, DatabaseWriter, Departures, FailoverNotes, FailoverPhase,
    FencedBy, LossBound, Lsn, PrimarySample, SyncMode, WalPosition,
};
pub use database_ids::{Epoch, EpochStamp, Incarnation, MemberId, MemberSet};
pub use dns_plan::{DnsPlan, EdgeShare, EdgeStatus, Lockout, NamePlan, PlannedDemand};
pub use economics::{Budget, CarbonMethod, Economics, GB, InstancePool, PriceTier, Tariff, Workload};
pub use entry_finding::EntryFinding;
pub use fleet::ingress::{
    ALIVE_PATH, AreaLocations, ClassDemand, DnsName, DnsServer, DnsZone, Edge, EdgeLocation, EdgeTarget, EdgeWeight,
    EntryProbe, Ingress, PublicAddress, SERVE_PATH,
};
pub use fleet::{
    AcceptedGap, Area, CheckKind, CheckOptions, Class, ClassMatch, ClientGroup, ControlPlane, Demand, Endpoint, Fleet,
    FreezeWindow, HealthCheck, HostLocation, Mode, Permitted, Provider, ProviderApi, ReferenceHost, Region,
    SafetyRules, Service, UserPath, Vantage,
};
pub use ids::{
    AreaIx, ClassIx, ClusterIx, DnsNameIx, EdgeIx, EndpointIx, GroupIx, Jurisdiction, Name, NameError, PlacementIx,
    PoolIx, ProviderIx, RegionIx, RegionName, Revision, ServiceIx, VantageIx,
};
pub use intent::{ApiOverride, Automation, AutomationSwitch, Drain, Intents, Principal, Restore, Scope};
pub use ipnet::IpNet;
pub use kubernetes::{
    Batch, Cluster, DeploymentName, FollowerSize, Kubernetes, Leader, Placement, PodPool, PoolKey, Reach, Scaler,
    ServicePort, WorkloadKind, WorkloadRole,
};
pub use lease::LeaseTimes;
pub use limits::{AddressLists, ClientLimits, RateLimit};
pub use listener::{KeyPairFiles, Listener, ListenerSettings, ListenerTls, TrustedHops};
pub use market::{AcceptedValue, AvailableReading, FeedFact, FeedReading, FeedValue, Quote, ReadingRejection};
pub use mask::{MoveKind, PolicyAnswer, PolicyMask};
pub use observation::{
    EndpointTraffic, EntryVerdict, EntryView, LostMember, MovedPrimary, Observations, ProbeFailure, RttClass,
    SiteSignal, TargetState, TrafficStats, UnreachedEdge, VantageHealth, VantageReport,
};
pub use plan::{ClassSplit, Plan, Serving, Weight};
pub use pods::{
    ClusterObservation, Discovered, PodStart, PodView, PoolAddresses, PoolObservation, PoolProblem, PoolReport,
    PoolState, PoolStatus, ProblemKind, Replicas, SpotUse,
};
pub use probing::Probing;
pub use promotion::{DataLoss, FenceProof, PromotionDecision};
pub use redirect::RedirectOutcome;
pub use report::{Alarm, CycleReport, Disposition, Move, NameWait, Reason, Reasons, RegionReport, SplitReport};
pub use residency::Deny;
pub use restore_limits::RestoreLimits;
pub use rollout::RolloutStage;
pub use route::{
    Cors, Header, HeaderEdits, QueryParam, Redirect, RetryStatuses, Route, RouteOptions, UrlChange, WeightedBackend,
};
pub use sidecar::{EnvoyFilter, Sidecar, SidecarInbound, SidecarOutbound};
pub use state::{
    CycleInput, CycleOutput, Detour, DisplacedShare, EdgeState, LoweredWeight, NameStep, PidState, PlannerState, Ramp,
    RampPhase, Reversal, SharedSlowdown, WeightSnapshot,
};
pub use time::{Millis, Mono, UpperBound, Wall};
pub use token::{JwtProvider, RemoteKeys, TokenLocations};
pub use units::{Bps, BpsError, MilliRps, PicoDollars, apportion};
pub use upstream::{Affinity, UpstreamProtocol, UpstreamSettings, UpstreamTls, VerifiedTls};
pub use verdict::{
    ApiCause, ApiImpairment, CutOffCause, CutOffProber, Diversion, EdgeVerdict, EndpointHealth, Finding,
    FollowedFailure, Health, LowVisibility, Outlier, Partition, PassiveFailure, PathFailure, PathFrom, ShortFault,
    Subject, SuspectedPath, Verdict, Vote, VoteKind, user_path_message,
};
pub use volumes::{BackupLocation, ClusterStorage, Fencing, ObjectStore, VolumeSettings, VolumeSite};
