//! What the world says of prices, carbon, demand and evictions, and the history of it (`docs/signals.md`).
//!
//! [`Settings::load`] reads a server's file, [`Feeds::start`] polls what it declares, [`History`] keeps readings and cost
//! records. [`fake::FakeFeeds`] stands in for every provider. Nothing here decides: the kernel judges each reading again.

mod clock;
mod decimal;
pub mod fake;
mod feeds;
mod focus;
mod history;
mod http;
mod judge;
mod kind;
mod secret;
mod settings;
mod shapes;
mod sigv4;
mod trace;
mod trouble;

pub use feeds::{Batch, FeedStatus, Feeds};
pub use focus::{CostRecord, write_focus};
pub use history::{History, HistoryStatus, RingReader};
pub use kind::Kind;
pub use settings::{Feed, HistorySettings, Settings, SettingsError};
pub use trace::write_trace;
pub use trouble::{Cause, Trouble};
