//! Exports history as CSV: cost records in FOCUS columns, and readings in the backtest's input format.

use crate::cost::Market;
use crate::runtime::lock;
use std::sync::Arc;
use tidegate_api::{ApiError, Code};
use tidegate_domain::Wall;
use tidegate_feeds::{write_focus, write_trace};

/// Exports are built in memory, so they are limited to one day.
const SPAN_MAX_MS: i64 = 86_400_000;

/// The time range of an export, in Unix milliseconds. Adjacent ranges never share a record.
#[derive(Debug, Clone, Copy, serde::Deserialize)]
pub(crate) struct Span {
    from: i64,
    /// Defaults to now, including the current partial hour.
    to: Option<i64>,
}

impl Market {
    /// Exports `costs` or `readings`, as named by `what`.
    pub(crate) async fn export(self: &Arc<Self>, what: &str, span: Span) -> Result<Vec<u8>, Box<ApiError>> {
        let from = Wall(span.from);
        let to = span.to.map_or((self.now)().wall, Wall);
        if !(0..=SPAN_MAX_MS).contains(&to.0.saturating_sub(from.0)) {
            let why = "`to` is not within a day after `from`";
            return Err(ApiError::new(Code::BadRequest, why, "request one day at a time").into());
        }
        let none =
            || ApiError::new(Code::NotFound, "this server has no history", "run `tidegate cost feeds` for the cause");
        let history = self.history.get().ok_or_else(none)?;
        let _permit = self.exporting.acquire().await;
        self.flush().await;
        let this = Arc::clone(self);
        let mut csv = Vec::new();
        let written = match what {
            "costs" => {
                let mut records = history.costs(from, to).await.map_err(failed)?;
                tokio::task::spawn_blocking(move || {
                    if span.to.is_none() {
                        records.extend(lock(&this.meter).partial_hour(to));
                    }
                    write_focus(&mut csv, &records).map(|()| csv)
                })
            }
            "readings" => {
                let readings = history.readings(from, to).await.map_err(failed)?;
                tokio::task::spawn_blocking(move || write_trace(&mut csv, &readings).map(|()| csv))
            }
            _ => {
                let why = format!("unknown export `{what}`");
                return Err(ApiError::new(Code::NotFound, why, "use costs or readings").into());
            }
        };
        written.await.map_err(failed)?.map_err(failed)
    }
}

fn failed(why: impl std::fmt::Display) -> Box<ApiError> {
    let why = format!("the history cannot be read: {why}");
    Box::new(ApiError::new(Code::Internal, why, "run `tidegate cost feeds` for details"))
}
