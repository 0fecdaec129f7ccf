//! Model-based tests of the stream state machine, and black-box protocol tests over loopback.

mod client;
mod lrs;
mod model;
mod node_override;
mod rules;
mod support;
