//! Switches a database's primary over after a cost move relocates its single-site class. The switchover is validated
//! like an operator's.
//!
//! Only cost moves are followed. After an outage, failover chooses the primary, and a primary moved by an operator
//! stays where it is.
//!
//! A new leader does not resume the switchover, and an alarm is raised while class and primary are apart.

use crate::databases::commands::DatabaseHandle;
use crate::databases::finding_input;
use crate::runtime::{InputSender, ModelWatch};
use std::time::Duration;
use tidegate_api::{ApiError, Code, DatabaseOrder, DatabaseRequest};
use tidegate_config::Database;
use tidegate_controller::Model;
use tidegate_domain::{ClassIx, EpochStamp, Millis, Mono, RegionName};
use tidegate_failover::DatabaseSnapshot;

/// Interval between checks, and therefore between attempts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the move a switchover is attempted. A later one would be unexpected, so it is left to an operator.
const SWITCHOVER_WINDOW: Millis = Millis(60_000);

/// The region that serves all of a single-site class.
struct Site<'a> {
    region: &'a RegionName,
    /// When a cost move put the class there. `None` if its last move had another cause.
    cost_move_at: Option<Mono>,
}

/// The site of the database's class, if it is a single-site class and is not between two regions.
fn site<'a>(database: &Database, model: &'a Model) -> Option<Site<'a>> {
    let fleet = &model.fleet;
    let economics = fleet.economics.as_ref()?;
    let mut single_site = economics.workloads.iter().filter(|w| w.single_site).map(|w| w.class);
    let class: ClassIx = single_site.find(|class| Some(fleet.class_name(*class)) == database.class)?;
    let plan = model.plan.as_ref()?;
    let splits = (0..fleet.groups.len()).filter_map(|group| plan.split(class, group.into()));
    let mut weights = splits.flat_map(|split| &split.weights);
    let region = weights.next()?.region;
    if weights.any(|weight| weight.region != region) {
        return None;
    }
    let moved_at = model.state.moved.get(class.at()).copied().flatten();
    let forced_at = model.state.forced.get(class.at()).copied().flatten();
    // `moved` is the last move of any kind, and `forced` the last that was not for cost. So the last move was for cost
    // if it is the later one. `None` is earlier than any time.
    let cost_move_at = if moved_at > forced_at { moved_at } else { None };
    Some(Site { region: &fleet.regions[region.at()].name, cost_move_at })
}

/// Returns an alarm if the primary and its class are in different regions.
pub(crate) fn colocation_alarm(database: &Database, snapshot: &DatabaseSnapshot, model: &Model) -> Option<String> {
    let site = site(database, model)?.region;
    let name = &database.name;
    let record = snapshot.record.as_ref()?;
    let primary_id = record.primary?;
    let member = database.member(primary_id)?;
    let primary = member.region.as_ref()?;
    let remedy = "run `tidegate switchover DB --to LOCATION --reason WHY` to colocate them";
    (primary != site)
        .then(|| format!("database {name}: its primary is in {primary}, and its class in {site}; {remedy}"))
}

/// A cost move that the primary should follow.
#[derive(Debug, Clone, Copy)]
struct CostMove {
    at: Mono,
    /// The database's epoch when the move was first seen.
    stamp: Option<EpochStamp>,
}

struct Follower {
    handle: DatabaseHandle,
    inputs: InputSender,
    models: ModelWatch,
}

/// Runs while this server is the leader.
pub(crate) async fn follow(handle: DatabaseHandle, inputs: InputSender, models: ModelWatch) {
    let follower = Follower { handle, inputs, models };
    let mut last_move: Option<CostMove> = None;
    // The code of the last refusal that was journaled for that move.
    let mut refusal = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(model) = follower.models.latest() else { continue };
        let Some(Site { region, cost_move_at: Some(at) }) = site(&follower.handle.database, &model) else { continue };
        let cost_move = match last_move {
            Some(known) if known.at == at => known,
            _ => {
                refusal = None;
                *last_move.insert(CostMove { at, stamp: follower.stamp() })
            }
        };
        if !follower.is_due(cost_move) || model.cycled.since(at) > SWITCHOVER_WINDOW {
            continue;
        }
        let reason = format!("an economic move took its class to {region}");
        let Err(why) = follower.switch_over(region, cost_move, &reason).await else { continue };
        if refusal.as_ref() == Some(&why.code) {
            continue;
        }
        refusal = Some(why.code.clone());
        if !follower.journal("staying", format!("{reason}, but {}; {}", why.message, why.remedy)).await {
            return;
        }
    }
}

impl Follower {
    fn stamp(&self) -> Option<EpochStamp> {
        self.handle.snapshot.borrow().record.as_ref().map(|record| record.stamp)
    }

    /// A new epoch since the move means that this switchover, or another change of primary, has already happened.
    fn is_due(&self, cost_move: CostMove) -> bool {
        cost_move.stamp == self.stamp() && self.models.latest().is_some_and(|model| model.economic_moves_allowed())
    }

    async fn switch_over(&self, to: &RegionName, cost_move: CostMove, reason: &str) -> Result<(), Box<ApiError>> {
        let command = DatabaseOrder::Switchover { to: to.to_string() };
        let request = DatabaseRequest { command, reason: reason.to_owned(), dry_run: false };
        // Check again at the last moment, because the preceding checkpoint can be slow.
        let recheck = async {
            if !self.is_due(cost_move) {
                let why = "the primary was moved or automation was paused in the meantime";
                return Err(ApiError::new(Code::BadRequest, why, "switch over manually if needed").into());
            }
            self.journal("following", reason.to_owned()).await;
            Ok(())
        };
        self.handle.execute(&request, recheck).await.map(drop)
    }

    /// Returns false if the main loop has ended.
    async fn journal(&self, finding: &str, evidence: String) -> bool {
        self.inputs.send(finding_input(&self.handle.database, finding, evidence)).await.is_ok()
    }
}
