//! The conditions of the databases and their routes.

use super::{Databases, boot_time, follow, render};
use crate::runtime::lock;
use tidegate_api::conditions::{Condition, Kind, State};
use tidegate_api::{BlockerLine, DatabaseLine};
use tidegate_config::Database;
use tidegate_controller::Model;
use tidegate_domain::Fleet;

impl Databases {
    pub(crate) fn conditions(&self, model: &Model) -> Vec<Condition> {
        let mut all = self.coordination(model);
        let mut routing = self.routes.alarms(&model.fleet);
        for (database, snapshot) in self.snapshots() {
            all.extend(of_database(&database, &render::line(&database, &snapshot), &model.fleet));
            routing.extend(follow::colocation_alarm(&database, &snapshot, model));
        }
        for external in self.external() {
            let database = external.database();
            all.extend(of_database(database, &external.line_in(model, boot_time()), &model.fleet));
            routing.extend(external.distance_alarm(model).map(|alarm| format!("database {}: {alarm}", database.name)));
        }
        all.extend(routing.into_iter().map(|alarm| Condition::failed(Kind::DatabaseRouting, alarm)));
        // `status` shows only the first alarm in full.
        all.sort_by_key(|condition| match condition.kind {
            Kind::DatabaseDown => 0,
            Kind::SecondWriter => 1,
            _ => 2,
        });
        all
    }

    /// The changes and databases that this server does not act on.
    fn coordination(&self, model: &Model) -> Vec<Condition> {
        let fix = "correct the files in --databases, or restart the server if the change needs that";
        let mut all: Vec<_> = lock(&self.ignored_changes).iter().map(|why| hazard(why).with_fix(fix)).collect();
        if model.is_leader {
            let (state, fix) = match self.lock_error() {
                Some(_) => (State::Failed, "run `tidegate explain runbook global-store-unreachable`"),
                None => (State::Warning, "run this check against the owner of the lock"),
            };
            all.extend(
                self.elsewhere()
                    .into_values()
                    .map(|why| Condition::new(Kind::DatabaseHazard, state, why).with_fix(fix)),
            );
        } else if self.is_any_configured() {
            all.push(hazard("only the leader knows the databases").with_fix("run this check against the leader"));
        }
        all
    }
}

fn hazard(evidence: impl Into<String>) -> Condition {
    Condition::warning(Kind::DatabaseHazard, evidence)
}

/// One condition for each finding, or one that there is none.
fn of_database(database: &Database, line: &DatabaseLine, fleet: &Fleet) -> Vec<Condition> {
    let name = &database.name;
    let explain = format!("run `tidegate explain database {name}`");
    let mut all = Vec::new();
    if let Some(outage) = &line.outage {
        all.push(Condition::failed(Kind::DatabaseDown, outage).with_fix(&explain));
    }
    if let Some(writer) = &line.second_writer {
        all.push(Condition::failed(Kind::SecondWriter, format!("database {name}: {writer}")).with_fix(&explain));
    }
    for risk in &line.risks {
        all.push(Condition::failed(Kind::DatabaseAtRisk, format!("database {name}: {risk}")).with_fix(&explain));
    }
    for report in &line.lost_writes {
        all.push(Condition::warning(Kind::LostWrites, format!("database {name}: {report}")));
    }
    for (what, fix) in database.residency_errors(fleet) {
        let fix = format!("finish what `tidegate evacuation show residency` lists for it, and {fix}");
        all.push(Condition::failed(Kind::DatabaseHazard, format!("database {name}: {what}")).with_fix(fix));
    }
    for BlockerLine { member, why, remedy, .. } in &line.outlook {
        let member = member.as_deref().unwrap_or_default();
        // A forbidden member is named above, and nothing about it is worth repairing.
        let is_abroad =
            |other: &BlockerLine| other.member.as_deref() == Some(member) && other.runbook == "blocked-forbidden";
        if !line.outlook.iter().any(is_abroad) && database.named(member).is_some_and(|member| member.promote) {
            all.push(hazard(format!("database {name}: {member} {why}")).with_fix(format!("clears when: {remedy}")));
        }
    }
    all.extend(line.warnings.iter().map(|warning| hazard(format!("database {name}: {warning}"))));
    if database.external.is_some() && line.phase == "unread" {
        all.push(hazard(format!("database {name} has not been polled yet")).with_fix("try again in a moment"));
    }
    if all.is_empty() {
        all.push(Condition::ok(Kind::DatabaseHazard, format!("database {name}")));
    }
    all.into_iter().map(|condition| condition.about("database", name).about("engine", &line.engine)).collect()
}
