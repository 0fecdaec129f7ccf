//! Model-based tests of the stream state machine, and black-box protocol tests over loopback.

mod alone;
mod client;
mod lrs;
mod model;
mod rows;
mod support;
