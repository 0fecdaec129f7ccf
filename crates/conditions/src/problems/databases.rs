//! Problems of databases: one that takes no writes, and one that could not fail over.

use super::board::Board;
use super::inputs::{DatabaseState, Inputs};
use super::symptom::{Symptom, Tag};
use tidegate_api::conditions::Kind;
use tidegate_api::problems::{Consequence, NextStep, ProblemSeverity, Reference, ReferenceKind};
use tidegate_api::{BlockerLine, DatabaseLine, ItemKind};

/// The runbook of the blockers that an admin can override by accepting a loss of writes.
const LAG_RUNBOOK: &str = "blocked-lag";

pub(super) fn add(board: &mut Board, inputs: &Inputs<'_>) {
    for database in inputs.databases {
        let line = &database.line;
        let regions = line.members.iter().filter_map(|member| inputs.region_named(&member.region));
        let lost: Vec<Tag> = regions.map(Tag::Lost).filter(|tag| board.explains(tag)).collect();
        note_lost_members(board, inputs, line);

        if let Some(outage) = &line.outage {
            let symptom = no_writes(database, outage);
            // A failover that is under way belongs to the outage. One that cannot go on has a fix of its own.
            let symptom = match line.blockers.first() {
                Some(first) => blocked(symptom, line, first),
                None if !inputs.status.automation_safety.on => symptom,
                None => symptom.caused_by(lost.clone()),
            };
            board.add(symptom);
        }
        let name = &line.name;
        if let Some(message) = &line.second_writer {
            let symptom = Symptom::new(format!("second-writer:{name}"), ProblemSeverity::Critical, "second-writer")
                .title(format!("Database {name} has a second writer"))
                .cause(format!("database {name}: {message}"))
                .covers(Kind::SecondWriter)
                .about(ReferenceKind::Database, name)
                .next_step("Stop that member, or make it a standby.", format!("tidegate explain database {name}"));
            board.add(symptom);
        }
        for report in &line.lost_writes {
            let symptom = Symptom::new(format!("lost-writes:{name}"), ProblemSeverity::Warning, "lost-writes")
                .title(format!("A failover of database {name} discarded writes"))
                .cause(format!("database {name}: {report}"))
                .covers(Kind::LostWrites)
                .about(ReferenceKind::Database, name)
                .next_step(
                    "Read the report, and repeat the writes that matter.",
                    "tidegate explain runbook lost-writes".to_owned(),
                );
            board.add(symptom);
        }
        for risk in &line.risks {
            let symptom = Symptom::new(format!("database:{name}"), ProblemSeverity::Warning, "database-at-risk")
                .title(format!("Database {name} might not survive another failure"))
                .cause(format!("database {name}: {risk}"))
                .covers(Kind::DatabaseAtRisk)
                .about(ReferenceKind::Database, name)
                .next_step(
                    "Repair or replace the standby that the cause names.",
                    format!("tidegate explain database {name}"),
                )
                .caused_by(lost.clone())
                .explains(Tag::weakens(ItemKind::Database));
            board.add(symptom);
        }
    }
}

/// Lists each member in a lost region among the consequences of that outage.
fn note_lost_members(board: &mut Board, inputs: &Inputs<'_>, line: &DatabaseLine) {
    for member in line.members.iter().filter(|member| member.health != tidegate_domain::Health::Healthy.as_str()) {
        let Some(lost) = inputs.region_named(&member.region).map(Tag::Lost) else { continue };
        let Some(outage) = board.problem(&lost) else { continue };
        let mut text = format!("database {} has lost its member {}", line.name, member.name);
        if let Some(primary) = &line.primary
            && line.serves
        {
            text += &format!(", and {primary} takes its writes");
        }
        let subject = Some(Reference::new(ReferenceKind::Database, &line.name));
        outage.consequences.push(Consequence { text, subject });
        board.extend(&lost, [Tag::runbook("database-at-risk"), Tag::Causes(Kind::DatabaseRouting)]);
        board.extend(&lost, Tag::weakens(ItemKind::Database));
    }
}

fn no_writes(database: &DatabaseState, outage: &str) -> Symptom {
    let line = &database.line;
    let name = &line.name;
    let members = line.members.iter().map(|member| {
        let role = if line.primary.as_ref() == Some(&member.name) { "primary" } else { "member" };
        format!("{role} {} in {} is {}", member.name, member.region, member.health)
    });
    let response = if line.engine == tidegate_api::EXTERNAL_ENGINE {
        "Tidegate never promotes a member of an external database. Its writer route follows the owner's choice."
    } else {
        "Unless automation is paused, Tidegate replaces a dead primary as soon as that is safe."
    };
    Symptom::new(format!("database:{name}"), ProblemSeverity::Critical, "database-down")
        .title(format!("Database {name} takes no writes"))
        .cause(outage)
        .covers(Kind::DatabaseDown)
        .evidence(members)
        .about(ReferenceKind::Database, name)
        .impact(format!("Nothing can be written to database {name}."))
        .response(response)
        .next_step(
            "See the state of each member. Start any that is down, and replace any that is barred.",
            format!("tidegate explain database {name}"),
        )
        .explains(database.service.map(Tag::FailsEverywhere))
        .explains([Tag::runbook("database-at-risk")])
        .explains(Tag::weakens(ItemKind::Database))
}

fn blocked(mut symptom: Symptom, line: &DatabaseLine, first: &BlockerLine) -> Symptom {
    let name = &line.name;
    let describe = |blocker: &BlockerLine| match &blocker.member {
        Some(member) => format!("{member} {}", blocker.why),
        None => blocker.why.clone(),
    };
    // The remedies are those of the member that is nearest to a promotion, so its runbook is the one to read.
    let nearest = line.blockers.iter().find(|blocker| blocker.member == line.nearest_member).unwrap_or(first);
    if !nearest.runbook.is_empty() {
        symptom.problem.runbook.clone_from(&nearest.runbook);
    }
    symptom.problem.next_step = unblocking_step(line, nearest);
    symptom
        .title(format!("The failover of database {name} is blocked"))
        .cause(format!("Database {name} has no working primary, and none can be promoted: {}.", describe(nearest)))
        .evidence(line.blockers.iter().map(describe))
        .response("Tidegate promotes no standby while that is unsafe, and does so by itself once it is safe.")
}

fn unblocking_step(line: &DatabaseLine, nearest: &BlockerLine) -> NextStep {
    let name = &line.name;
    let restart = match &line.primary {
        Some(primary) => format!("Start the old primary {primary} again."),
        None => "Start the members that are down.".to_owned(),
    };
    let mut own_blockers = line.blockers.iter().filter(|blocker| blocker.member == nearest.member);
    let only_lags = own_blockers.all(|blocker| blocker.runbook == LAG_RUNBOOK);
    if only_lags && let Some(standby) = &nearest.member {
        let text = format!(
            "{restart} That is safe. If it cannot be recovered, an admin can promote {standby}, which loses the \
             writes that {standby} lacks. This command previews that, and changes nothing."
        );
        let command = format!("tidegate promote {name} --break-glass --loss-bound unknown --dry-run");
        return NextStep { text, command };
    }
    let remedies = if line.remedies.is_empty() { nearest.remedy.clone() } else { line.remedies.join("; ") };
    let text = format!("{restart} Otherwise the failover waits for this: {remedies}.");
    NextStep { text, command: format!("tidegate explain database {name}") }
}
