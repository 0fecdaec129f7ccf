//! The xDS server: turns snapshots into ADS responses. [`StreamState`] is the per-stream state machine for both delta
//! and state-of-the-world xDS, [`Engine`] holds the shared state, and [`AdsService`] does the I/O.

mod abandoned;
mod admission;
mod body;
mod csds;
mod engine;
#[cfg(all(feature = "lrs", any(test, feature = "fuzzing")))]
pub mod fuzzing;
mod inbound;
mod lag;
#[cfg(feature = "lrs")]
pub mod lrs;
mod request;
mod resource;
mod session;
mod snapshot;
mod sotw;
mod status;
mod stream_state;
mod subscription;
mod wire;

#[cfg(all(test, feature = "lrs"))]
mod corpus;

pub use admission::{
    AckEvent, Admission, AdmissionError, AdmitAll, ChannelObserver, Event, NackEvent, NoObserver, NodeInfo, Observer,
    PeerInfo,
};
pub use body::AdsService;
pub use csds::ClientStatusService;
pub use engine::{
    Clock, Engine, EngineConfig, FreshnessBound, Limits, PeerGeneration, Progress, PublishError, TokioClock,
};
pub use lag::LagDetector;
pub use request::Request;
pub use resource::{ALTERNATE_ENDPOINTS_SUFFIX, Resource, ResourceError};
pub use snapshot::{Published, ResourceSet, Snapshot, SnapshotBuilder, Variant};
pub use status::{GenerationAge, NackStatus, NodeStatus, StreamSummary, TypeStatus};
pub use stream_state::{ClientReply, StreamError, StreamState, Synced};
pub use wire::Response;
