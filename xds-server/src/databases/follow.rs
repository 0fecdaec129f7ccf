//! Switches a database's primary over after a cost move relocates its single-site class. The switchover is validated
//! like an operator's.
//!
//! Only cost moves are followed. After an outage, failover chooses the primary, and a primary moved by an operator
//! stays where it is.

use crate::databases::commands::DatabaseHandle;
use crate::databases::finding_input;
use crate::runtime::{InputSender, ModelWatch};
use std::time::Duration;
use tidegate_api::{ApiError, Code, DatabaseOrder, DatabaseRequest};
use tidegate_config::Database;
use tidegate_controller::Model;
use tidegate_domain::{ClassIx, Millis, Mono, RegionName};
use tidegate_failover::DatabaseSnapshot;

/// Interval between checks, and therefore between attempts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long after the move a switchover is attempted. A later one would be unexpected, so it is left to an operator.
const SWITCHOVER_WINDOW: Millis = Millis(60_000);

/// For a single-site class, returns the region that serves all of it and the time a cost move put it there.
fn site<'a>(database: &Database, model: &'a Model) -> Option<(&'a RegionName, Option<Mono>)> {
    let fleet = &model.fleet;
    let mut single_site = fleet.economics.as_ref()?.workloads.iter().filter(|w| w.single_site).map(|w| w.class);
    let class: ClassIx = single_site.find(|class| Some(fleet.class_name(*class)) == database.class)?;
    let plan = model.plan.as_ref()?;
    let mut weights = (0..fleet.groups.len()).filter_map(|g| plan.split(class, g.into())).flat_map(|s| &s.weights);
    let region = weights.next()?.region;
    let last = |times: &[Option<Mono>]| times.get(class.at()).copied().flatten();
    let cost_move_at = last(&model.state.moved).filter(|at| Some(*at) > last(&model.state.forced));
    weights.all(|w| w.region == region).then(|| (&fleet.regions[region.at()].name, cost_move_at))
}

/// Returns an alarm if the primary and its class are in different regions.
pub(crate) fn colocation_alarm(database: &Database, snapshot: &DatabaseSnapshot, model: &Model) -> Option<String> {
    let (site, _) = site(database, model)?;
    let name = &database.name;
    let primary = database.member(snapshot.record.as_ref()?.primary?)?.region.as_ref()?;
    let remedy = "run `tidegate switchover DB --to LOCATION --reason WHY` to colocate them";
    (primary != site)
        .then(|| format!("database {name}: its primary is in {primary}, and its class in {site}; {remedy}"))
}

/// Runs while this server is the leader.
pub(crate) async fn follow(handle: DatabaseHandle, inputs: InputSender, models: ModelWatch) {
    let mut seen = None;
    let mut refusal = String::new();
    let journal = |finding: &str, evidence: String| inputs.send(finding_input(&handle.database, finding, evidence));
    let stamp = || handle.snapshot.borrow().record.as_ref().map(|record| record.stamp);
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(model) = models.latest() else { continue };
        let Some((site, Some(moved))) = site(&handle.database, &model) else { continue };
        if seen.is_none_or(|(at, _)| at != moved) {
            (seen, refusal) = (Some((moved, stamp())), String::new());
        }
        // A new epoch since the move means that this switchover, or another change of primary, has already happened.
        let due = || seen == Some((moved, stamp())) && models.latest().is_some_and(|now| now.economic_moves_allowed());
        if !due() || model.cycled.since(moved) > SWITCHOVER_WINDOW {
            continue;
        }
        let reason = format!("an economic move took its class to {site}");
        let command = DatabaseOrder::Switchover { to: site.to_string() };
        let request = DatabaseRequest { command, reason: reason.clone(), dry_run: false };
        // Check again at the last moment, because the preceding checkpoint can be slow.
        let recheck = async {
            if !due() {
                let why = "the primary was moved or automation was paused in the meantime";
                return Err(ApiError::new(Code::BadRequest, why, "switch over manually if needed").into());
            }
            Ok(journal("following", reason.clone()).await.is_ok())
        };
        if let Err(why) = handle.execute(&request, recheck).await
            && std::mem::replace(&mut refusal, why.code.clone()) != why.code
            && journal("staying", format!("{reason}, but {}; {}", why.message, why.remedy)).await.is_err()
        {
            return;
        }
    }
}
