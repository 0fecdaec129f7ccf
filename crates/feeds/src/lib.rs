//! External feeds of prices, carbon intensity, demand and eviction notices, and their history
//! (`docs/reference/feeds.md`).
//!
//! [`Settings::load`] reads a server's settings file, [`Feeds::start`] polls the feeds it declares, and [`History`]
//! stores readings and cost records. With the feature `fake`, `fake::FakeFeeds` imitates every provider. This crate
//! makes no decisions; the planner validates each reading again.

mod clock;
mod credentials;
mod decimal;
mod error;
#[cfg(feature = "fake")]
pub mod fake;
mod feeds;
mod focus;
mod health_query;
mod history;
mod http;
mod kind;
mod providers;
mod secret;
mod settings;
mod trace;
mod transport;
mod validate;

pub use error::{FeedError, FeedErrorKind, InvalidSetting, SettingsError};
pub use feeds::{FeedStatus, Feeds, ReadingBatch};
pub use focus::{CostRecord, write_focus};
pub use health_query::{FailingSeries, HealthQuery};
pub use history::{History, HistoryStatus, RingReader};
pub use kind::{FeedKind, FileValue};
pub use providers::file::{CheckedPriceFile, check_price_file};
pub use secret::KeyGuard;
pub use settings::{Feed, HistorySettings, Settings};
pub use trace::write_trace;
