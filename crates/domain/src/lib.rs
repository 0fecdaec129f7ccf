//! Plain data types shared by all Tidegate crates: ids, units, time, observations, plans and reports.
//!
//! This crate contains no decision logic, I/O or serialisation; the adapters (`config`, `record`, `translate`, `api`)
//! do their own conversion. All collections are ordered and all numbers are integers, so the same input always encodes
//! to the same bytes.

#![deny(clippy::float_arithmetic, clippy::lossy_float_literal)]

pub mod books;
pub mod choice;
pub mod database;
pub mod economics;
pub mod fleet;
pub mod ids;
pub mod intent;
pub mod kubernetes;
pub mod market;
pub mod mask;
pub mod observation;
pub mod obstacle;
pub mod plan;
pub mod pods;
pub mod report;
pub mod rollout;
pub mod state;
pub mod time;
pub mod units;
pub mod verdict;
pub mod weighed;

pub use books::{Account, Books, Layout, Left, Spells, Spent, Tally, Totals, Trail};
pub use choice::{Choice, Loss, Proof};
pub use database::{
    Epoch, FencedBy, Incarnation, LossBound, Lsn, MemberId, Members, Phase, Position, Record, Roster, Sample, Stamp,
    SyncMode,
};
pub use economics::{Budget, CarbonMethod, Economics, GB, Pool, Tariff, Tier, Workload};
pub use fleet::{
    Area, Check, CheckKind, Class, ClassMatch, ClientGroup, Demand, Endpoint, Fleet, FreezeWindow, Listener, Permitted,
    Provider, ProviderApi, Reference, Region, Route, Rules, Service, UserPath, Vantage,
};
pub use ids::{
    AreaIx, ClassIx, ClusterIx, EndpointIx, GroupIx, Jurisdiction, Name, NameError, PlacementIx, PoolIx, ProviderIx,
    RegionIx, RegionName, Revision, ServiceIx, VantageIx,
};
pub use intent::{ApiWord, Automation, Drain, Intents, Restore, Scope, Subject, Switch};
pub use kubernetes::{
    Backends, Cluster, DeploymentName, Kubernetes, Placement, PodPool, PoolKey, Reach, Scaler, ServicePort,
    WorkloadRole,
};
pub use market::{Arrived, Fact, Figure, Quote, Reading, Signal, Unbelieved};
pub use mask::{Mask, MoveKind, PolicyAnswer};
pub use observation::{
    Cause, EndpointTraffic, LostMember, RttClass, TargetState, Traffic, VantageReport, VantageSelf, View,
};
pub use obstacle::{Obstacle, Refusal};
pub use plan::{ClassSplit, Plan, Serving, Weight};
pub use pods::{
    ClusterObservation, Discovered, PodStart, PodView, PoolAddresses, PoolObservation, PoolProblem, PoolReport,
    PoolState, PoolStatus, ProblemKind, Replicas,
};
pub use report::{Alarm, Disposition, Move, Reason, Reasons, RegionReport, Report, SplitReport};
pub use rollout::RolloutStage;
pub use state::{CycleInput, CycleOutput, Displaced, EndpointHealth, Pid, Ramp, RampPhase, State, WeightSnapshot};
pub use time::{Millis, Mono, Wall};
pub use units::{Bps, BpsError, MilliRps, PicoDollars, apportion};
pub use verdict::{
    Accused, ApiCause, ApiTrouble, Blame, CutOff, CutOffCause, Finding, Followed, Health, Outlier, Partition,
    PathFailure, PathFrom, Received, Slowness, SuspectedPath, Unheard, Verdict, Vote, VoteKind, user_path_sentence,
};
pub use weighed::{Basis, Evidence, Ruling, Sheet, SheetLine, Stay, Term, Terms, Weighed};
