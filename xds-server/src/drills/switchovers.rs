//! Moves the primaries out of a drilled location and back. Each move is an operator's switchover, with all its checks.
//!
//! The new primary is the database's first member outside the location that can take over. After an outage, primaries
//! stay where they are. A refused switchover is tried again for two minutes.

use crate::runtime::{ModelWatch, clock};
use std::time::Duration;
use tidegate_api::{
    ApiError, Code, DatabaseLine, Databases, DrillOutcome, DrillReport, DrillSwitchover, DrilledDatabase,
};
use tidegate_domain::{Millis, Mono};
use tidegate_incidents::drills::pause_ms;

/// How long a refused switchover is tried again. A former primary can take over only once it has been rebuilt.
const RETRY_FOR: Millis = Millis(120_000);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a switchover that has begun may take.
const FINISH_WITHIN: Millis = Millis(120_000);
/// The precision of the measured pause.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The databases that this server coordinates.
#[tonic::async_trait]
pub(crate) trait DrillDatabases: Send + Sync {
    /// Fails on a follower.
    fn status(&self) -> Result<Databases, Box<ApiError>>;
    /// Validates, journals and starts a switchover. A dry run only validates it.
    async fn switch_over(&self, switchover: Switchover) -> Result<SwitchoverStart, Box<ApiError>>;
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Switchover {
    pub(crate) database: String,
    /// A member.
    pub(crate) to: String,
    pub(crate) by: String,
    pub(crate) reason: String,
    pub(crate) dry_run: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct SwitchoverStart {
    /// Writes were served until this time at least.
    pub(crate) at: Mono,
    /// The new primary's epoch. `None` if the member is the primary already.
    pub(crate) epoch: Option<u64>,
}

/// What a drill does with the databases whose primary is in its location.
#[derive(Debug, Default)]
pub(super) struct Chosen {
    pub(super) moved: Vec<DrilledDatabase>,
    /// The others, each with the reason.
    pub(super) skipped: Vec<String>,
}

fn is_inside(region: &str, location: &str) -> bool {
    region == location || region.split('/').next() == Some(location)
}

/// Chooses a new primary for each database that has its own in `location`. Fails if one has no member to move to.
pub(super) async fn choose(
    databases: &dyn DrillDatabases,
    location: &str,
    is_requested: bool,
) -> Result<Chosen, Box<ApiError>> {
    let status = databases.status()?;
    let mut chosen = Chosen { skipped: status.elsewhere.into_values().collect(), ..Chosen::default() };
    for line in &status.databases {
        let Some(primary) = line.members.iter().find(|member| Some(&member.name) == line.primary.as_ref()) else {
            chosen.skipped.push(format!("database {} has no known primary", line.name));
            continue;
        };
        if !is_inside(&primary.region, location) {
            continue;
        }
        if line.engine == tidegate_api::EXTERNAL_ENGINE {
            chosen.skipped.push(format!("database {} is external, so only its owner can move it", line.name));
            continue;
        }
        if !is_requested {
            chosen.skipped.push(format!("database {} moves only with --databases", line.name));
            continue;
        }
        let to = successor(databases, line, location).await?;
        chosen.moved.push(DrilledDatabase {
            name: line.name.clone(),
            from: primary.name.clone(),
            to,
            away: None,
            back: None,
        });
    }
    Ok(chosen)
}

/// The first member outside `location` to which a switchover would be accepted.
async fn successor(
    databases: &dyn DrillDatabases,
    line: &DatabaseLine,
    location: &str,
) -> Result<String, Box<ApiError>> {
    let mut refusals = Vec::new();
    for member in &line.members {
        if is_inside(&member.region, location) {
            continue;
        }
        let to = member.name.clone();
        let dry_run = Switchover { database: line.name.clone(), to, dry_run: true, ..Switchover::default() };
        match databases.switch_over(dry_run).await {
            Ok(_) => return Ok(member.name.clone()),
            Err(error) => refusals.push(format!("{}: {}", member.name, describe_refusal(&error))),
        }
    }
    let why = format!("database {} has no member outside {location} that could take over", line.name);
    let remedy = format!("see `tidegate explain database {}`, or omit --databases", line.name);
    Err(Box::new(ApiError::new(Code::DrillRefused, why, remedy).with_details(refusals)))
}

pub(crate) fn describe_refusal(error: &ApiError) -> String {
    // The message of a blocked promotion says only that nothing was changed.
    if error.details.is_empty() { error.message.clone() } else { error.details.join("; ") }
}

/// The longest pause that these databases had in their last drills. `None` unless each of them has had one.
pub(super) fn last_pause(newest_first: &[DrillReport], moved: &[DrilledDatabase]) -> Option<u64> {
    let mut longest = None;
    for database in moved {
        let all = newest_first.iter().flat_map(|report| &report.databases);
        let mut earlier = all.filter(|earlier| earlier.name == database.name);
        let pause = earlier.find_map(|earlier| earlier.away.iter().chain(&earlier.back).filter_map(pause_ms).max())?;
        longest = longest.max(Some(pause));
    }
    longest
}

/// Moves a database away or, if the drill has ended, back. Returns it with the result, or `None` if it was interrupted.
pub(super) async fn move_database(
    mut database: DrilledDatabase,
    report: &DrillReport,
    databases: &dyn DrillDatabases,
    model: &ModelWatch,
) -> Option<DrilledDatabase> {
    let mover = Mover { databases, model, report, name: database.name.clone() };
    if report.end.is_none() {
        // The drill may end meanwhile. The return then finds out where the primary is.
        let away = mover.switch(&database.from, &database.to).await?;
        database.away = Some(away);
    } else if database.back.is_none() {
        mover.bring_back(&mut database).await?;
    }
    Some(database)
}

/// Moves one database. Its methods return `None` if this server has stopped leading, or the drill's phase has changed.
struct Mover<'a> {
    databases: &'a dyn DrillDatabases,
    model: &'a ModelWatch,
    report: &'a DrillReport,
    name: String,
}

impl Mover<'_> {
    fn is_current(&self) -> bool {
        let Some(model) = self.model.latest() else { return false };
        let is_running = model.drill().is_some_and(|drill| drill.id == self.report.id);
        model.is_leader && (is_running || self.report.end.is_some())
    }

    /// Waits until a primary of `epoch` or later serves writes and has its routes, and returns its name.
    async fn settled_primary(&self, epoch: u64) -> Option<Result<String, String>> {
        let deadline = clock::mono() + FINISH_WITHIN;
        while clock::mono() < deadline {
            let lines = self.databases.status().ok()?.databases;
            let is_settled = |line: &DatabaseLine| {
                let has_routes = matches!(line.phase.as_str(), "steady" | "rebuilding");
                line.name == self.name && line.epoch >= epoch && line.serves && has_routes
            };
            if let Some(primary) = lines.into_iter().find(is_settled).and_then(|line| line.primary) {
                return Some(Ok(primary));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Some(Err(format!("it served no writes for {FINISH_WITHIN}")))
    }

    async fn bring_back(&self, database: &mut DrilledDatabase) -> Option<()> {
        let primary = match self.settled_primary(0).await? {
            Ok(primary) => primary,
            Err(why) => {
                database.back = Some(DrillSwitchover::Failed { why });
                return Some(());
            }
        };
        let has_moved = matches!(database.away, Some(DrillSwitchover::Done { .. }));
        if !has_moved && primary == database.from {
            return Some(());
        }
        if database.away.is_none() && primary == database.to {
            // The previous leader began the switchover, and died before it stored the result.
            database.away = Some(DrillSwitchover::Done { pause_ms: None });
        }
        let is_outage = self.report.end.as_ref().is_some_and(|end| end.outcome == DrillOutcome::Outage);
        database.back = Some(if is_outage && primary != database.from {
            DrillSwitchover::Failed { why: format!("the primary stays on {primary}, because of the outage") }
        } else {
            self.switch(&database.to, &database.from).await?
        });
        Some(())
    }

    /// Switches the primary from the member `from` to the member `to`. It leaves a primary that is on neither, because
    /// an operator or a failover has then put it there.
    async fn switch(&self, from: &str, to: &str) -> Option<DrillSwitchover> {
        let deadline = clock::mono() + RETRY_FOR;
        let start = loop {
            match self.settled_primary(0).await? {
                Ok(primary) if primary == from => {}
                Ok(primary) if primary == to => return Some(DrillSwitchover::Done { pause_ms: None }),
                Ok(primary) => {
                    return Some(DrillSwitchover::Failed { why: format!("its primary has moved to {primary}") });
                }
                Err(why) => return Some(DrillSwitchover::Failed { why }),
            }
            if !self.is_current() {
                return None;
            }
            match self.databases.switch_over(self.request(to)).await {
                Ok(start) => break start,
                Err(error) if clock::mono() >= deadline => {
                    return Some(DrillSwitchover::Failed { why: describe_refusal(&error) });
                }
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        };
        let Some(epoch) = start.epoch else { return Some(DrillSwitchover::Done { pause_ms: None }) };
        Some(match self.settled_primary(epoch).await? {
            Ok(primary) if primary == to => DrillSwitchover::Done { pause_ms: Some(clock::mono().since(start.at).0) },
            Ok(primary) => DrillSwitchover::Failed { why: format!("{to} did not take over, and {primary} serves") },
            Err(why) => DrillSwitchover::Failed { why },
        })
    }

    fn request(&self, to: &str) -> Switchover {
        Switchover {
            database: self.name.clone(),
            to: to.to_owned(),
            by: self.report.by.clone(),
            reason: format!("drill #{} of {}", self.report.id, self.report.location),
            dry_run: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moved(name: &str, pause_ms: Option<u64>) -> DrilledDatabase {
        DrilledDatabase { name: name.to_owned(), away: Some(DrillSwitchover::Done { pause_ms }), ..Default::default() }
    }

    #[test]
    fn pause_is_predicted_only_from_measurements_of_every_database() {
        let report = |databases| DrillReport { databases, ..DrillReport::default() };
        let newest_first = [
            report(vec![moved("orders", None), moved("users", Some(300))]),
            report(vec![moved("orders", Some(700)), moved("users", Some(900))]),
        ];
        assert_eq!(last_pause(&newest_first, &[moved("orders", None), moved("users", None)]), Some(700));
        assert_eq!(last_pause(&newest_first, &[moved("orders", None), moved("new", None)]), None);
        assert_eq!(last_pause(&newest_first, &[]), None);
    }
}
