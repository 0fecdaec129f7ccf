//! The control loop as a state machine: `handle(Input, now)` applies an input, and `step(now)` runs one decision and
//! returns effects.
//!
//! Each decision follows a fixed order: apply the policy mask, run the planner, authorise the plan, persist it, then
//! publish it. The crate uses no sockets, threads or clocks, so the server and the simulator run the same code. All
//! weights are computed and validated by the planner.

mod controller;
mod observe;
pub mod policy;
mod protocol;
mod reconcile;
mod state;
mod storage;

pub use controller::Controller;
pub use observe::arrivals::MissingUsers;
pub use observe::cells::{CELL_REACHABLE_WITHIN, region_resource};
pub use observe::economy::Economy;
pub use observe::edge_drains::RemainingShare;
pub use observe::endpoints::{AddressChange, AddressSet};
pub use observe::entry_votes::{EdgeEntry, NameEntry};
pub use observe::errors::{RequestCounts, RequestTotals};
pub use observe::failing_sites::FailingSite;
pub use observe::loads::progress::{ConnectedEdges, DrainPhase, DrainProgress, Remainder, RemainderState, Traffic};
pub use observe::loads::{Loads, ServiceRequests};
pub use observe::reports::DiscardReason;
pub use observe::wants::safe_limit;
pub use protocol::effect::{
    CanaryPlan, CommandReply, Denial, DenialKind, DetectionLatency, Effect, EventNotification, HeadProposal,
    LeaderClaim, ProbeRequest, ServerIdentity,
};
pub use protocol::entry::{ClassRate, EdgeRates, EntryReport, NameReport, TargetReport};
pub use protocol::input::{
    CampaignResult, CanaryEdgeState, Candidate, CellInput, ClassLoad, ClusterUpdate, ConnectedEdge, DrainCommand,
    DrainOwner, DrillCommand, EndpointLoad, EndpointLoads, GivenApproval, HeadRead, IncomingReport, IncomingSweep,
    Input, Judgement, LoadEvent, LoadedState, Now, OperatorCommand, ProxyStatuses, QueriedFailure, RampCommand,
    RegionLoad, ReloadCommand, RestoreCommand, RolloutMode, StoreState, Ticket, VolumeHolder, WriteResult,
};
pub use reconcile::approval::changes_needing_approval;
pub use reconcile::drains::takes_whole_location;
pub use state::cell_pods::{replicas_to_run, scaling_term, sync_layouts};
pub use state::decisions::LastDecision;
pub use state::drills::DrillForecast;
pub use state::model::{ActiveTerm, AlarmLine, CellSnapshot, EdgeMeasurements, Model};
pub use state::stages;
pub use state::what_if::{ForecastMove, PriceChange, WhatIf, WhatIfForecast};
pub use storage::drill_end::{EndCause, EndedDrill};
pub use storage::journal::{clip, notification_from_entry};
pub use storage::{history, keys, persist, recorded_plan};
