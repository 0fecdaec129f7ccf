//! The xDS server: turns snapshots into delta responses. [`DeltaStreamState`] is the per-stream state machine, [`Engine`]
//! holds the shared state, and [`AdsService`] does the I/O. State-of-the-world xDS is not supported; it would need a
//! second state machine over the same tables, status registry and body.

mod admission;
mod body;
mod engine;
#[cfg(all(feature = "lrs", any(test, feature = "fuzzing")))]
pub mod fuzzing;
mod inbound;
mod lag;
#[cfg(feature = "lrs")]
pub mod lrs;
mod resource;
mod session;
mod snapshot;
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
pub use engine::{
    Clock, Engine, EngineConfig, FreshnessBound, Limits, PeerGeneration, Progress, PublishError, TokioClock,
};
pub use lag::LagDetector;
pub use resource::{Resource, ResourceError};
pub use snapshot::{Published, Snapshot, SnapshotBuilder, Variant};
pub use status::{GenerationAge, NackStatus, NodeStatus, TypeStatus};
pub use stream_state::{ClientReply, DeltaStreamState, StreamError};
pub use wire::Response;
