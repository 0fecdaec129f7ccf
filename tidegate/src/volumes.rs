//! `volumes` and `migrate`.

use crate::args::Output;
use crate::args::volumes::Migrate;
use crate::client::Client;
use crate::failure::{Failure, PENDING, RetryAdvice, TIMED_OUT};
use crate::ui::{age, lines, out, print_if_changed, print_marked, show, state, table};
use std::time::Duration;
use tidegate_api::{Code, MigrateAction, MigrateAnswer, MigrateRequest, MigrationLine, VolumeLine, Volumes};
use tidegate_domain::Millis;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long `config check` waits for a server.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn volumes(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Volumes = client.get("/v1/volumes").await?;
    show(out, &found, |found| {
        if found.volumes.is_empty() {
            out!("No volumes are managed. Add `volumes` to a Placement.");
        } else {
            let header = ["WORKLOAD", "HOLDER", "STATE", "EPOCH", "SIZE", "BACKUP AGE", "LOSS ALLOWED", "BUCKET"];
            out!("{}", table(&header, found.volumes.iter().map(row)));
        }
        for line in &found.volumes {
            let name = &line.name;
            let latest = line.migration.as_ref().or(line.last.as_ref());
            latest.into_iter().for_each(|migration| out!("{name}: {}", describe(migration, &line.phase)));
            if line.fencing.as_deref() == Some("unmount") {
                out!("{name}: fenced by unmount, so a failover needs an admin's attestation");
            }
            print_marked("blocked", line.blocked.iter().map(|why| format!("{name}: {why}")));
            print_marked("warning", line.risks.iter().map(|risk| format!("{name}: {risk}")));
        }
        print_marked("warning", &found.pinned);
    })
}

fn row(line: &VolumeLine) -> Vec<String> {
    vec![
        line.name.clone(),
        line.holder.clone().unwrap_or_else(|| "unknown".to_owned()),
        state(&if line.blocked.is_some() { "blocked".to_owned() } else { line.phase.replace('_', " ") }),
        line.epoch.to_string(),
        size(line.bytes),
        line.recovery_point_age_ms.map_or("no backup".to_owned(), age),
        Millis(line.loss_max_ms).upper_bound().to_string(),
        line.bucket.clone(),
    ]
}

fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["B", "KiB", "MiB", "GiB", "TiB"][power as usize];
    let amount = bytes as f64 / (1_u64 << (10 * power)) as f64;
    if power == 0 { format!("{amount:.0} {unit}") } else { format!("{amount:.1} {unit}") }
}

fn describe(migration: &MigrationLine, phase: &str) -> String {
    let MigrationLine { kind, from, to, reason, .. } = migration;
    let state = match (&migration.error, migration.ended_ms) {
        (Some(error), _) => format!("was abandoned: {error}"),
        (None, Some(_)) => format!("is done; {}", consequence(migration)),
        (None, None) => format!("is in progress: {}", progress(migration, phase)),
    };
    let attested = migration.attestation.as_ref().map(|how| format!("; attested: {how}")).unwrap_or_default();
    format!("the {kind} from {from} to {to} ({reason}{attested}) {state}")
}

/// What a finished migration did to the workload's writes.
fn consequence(migration: &MigrationLine) -> String {
    if migration.kind == "failover" {
        let lost = match migration.loss_ms {
            Some(loss) => format!("at most {} of writes was lost", Millis(loss).upper_bound()),
            None => "the loss is unknown, because the servers' clock was set back".to_owned(),
        };
        return format!("{lost}{}", older_backup(migration));
    }
    let Some(pause) = migration.write_pause_ms else {
        return "the length of the write pause is unknown, because the servers' clock was set back".to_owned();
    };
    let copy = Millis(migration.copy_ms);
    format!("writes paused for about {}, of which the final backup and the restore took {copy}", Millis(pause))
}

/// A clause that says why a failover does not use the newest backup. Empty if it does.
fn older_backup(migration: &MigrationLine) -> String {
    if migration.failed_backups.is_empty() {
        return String::new();
    }
    format!(", with an older backup because {} could not be restored", migration.failed_backups.join(" and "))
}

fn progress(migration: &MigrationLine, phase: &str) -> String {
    let step = match phase {
        "copying" => "backing up while the workload runs",
        "closing" => "closing the clusters to new pods while the workload runs",
        "stopping" => "stopping the writers",
        "fencing" => "waiting until the source provably cannot write",
        "final_backup" => "taking the final backup",
        "restoring" => "restoring into new claims",
        "starting" => "starting the pods",
        "routing" => "routing the traffic",
        other => other,
    };
    let step = format!("{step}{}", older_backup(migration));
    let percent = migration.bytes_done.saturating_mul(100).checked_div(migration.bytes_total);
    let copied = percent.map(|percent| format!("{percent} % of {}", size(migration.bytes_total)));
    match copied.or(migration.progress.clone()) {
        Some(detail) => format!("{step} ({detail})"),
        None => step,
    }
}

pub(crate) async fn migrate(client: &Client, out: Output, args: &Migrate) -> Result<u8, Failure> {
    let known: Volumes = client.get("/v1/volumes").await?;
    let by_name = known.volumes.iter().find(|line| line.name == args.workload);
    let Some(line) = by_name.or_else(|| known.volumes.iter().find(|line| line.workload == args.workload)) else {
        let what = format!("the volumes of `{}` are not managed", args.workload.escape_debug());
        let names = Vec::from_iter(known.volumes.iter().map(|line| line.name.as_str())).join(", ");
        let next =
            if names.is_empty() { "add `volumes` to its Placement".into() } else { format!("use one of {names}") };
        return Err(Failure::usage(what, next));
    };
    let action = match args.to.clone() {
        None => MigrateAction::Abort,
        Some(to) if args.failover => {
            MigrateAction::Failover { to, accept_loss_ms: args.accept_loss, fenced: args.fenced.clone() }
        }
        Some(to) => MigrateAction::Move { to },
    };
    let reason = args.reason.clone().unwrap_or_else(|| "a dry run".to_owned());
    let request = MigrateRequest { action, reason, dry_run: args.dry_run };
    let mut answer: MigrateAnswer = client.post(&format!("/v1/volumes/{}/migrate", line.workload), &request).await?;
    if !args.wait {
        let next = if args.dry_run { "nothing was changed" } else { "watch it with `tidegate volumes -w`" };
        show(out, &answer, |answer| out!("{}\n{next}", lines(summary(&line.name, answer))))?;
        return Ok(if args.dry_run { PENDING } else { 0 });
    }
    eprintln!("{}", lines(summary(&line.name, &answer)));
    let ended = wait(client, &line.workload, answer.migration.began_ms);
    let limit = args.timeout.unwrap_or(u64::MAX);
    answer.migration = tokio::time::timeout(Duration::from_millis(limit), ended).await.map_err(|_| {
        let why = format!("the move has not ended after {}", age(limit));
        Failure::new(why, "the server continues; watch it with `tidegate volumes -w`").with_code(TIMED_OUT)
    })??;
    let outcome = describe(&answer.migration, "");
    match answer.migration.error {
        Some(_) => Err(refused(&outcome, "no write was lost, and the source still holds the volumes")),
        None => show(out, &answer, |_| out!("{} {outcome}", state("ok"))),
    }
}

fn refused(what: &str, next: &str) -> Failure {
    Failure::new(format!("{} {what}", Code::MigrationRefused.text()), next).with_code(Code::MigrationRefused.exit())
}

fn summary(name: &str, answer: &MigrateAnswer) -> Vec<String> {
    let MigrationLine { kind, method, from, to, .. } = &answer.migration;
    let Some(estimate) = &answer.estimate else {
        return vec![format!("{name}: abort of the {kind} to {to}; {from} keeps the volumes")];
    };
    let method = if method == "velero" { "Velero" } else { "volume snapshots" };
    let cost = estimate.cost.as_ref().map_or("unknown: the fleet has no prices".to_owned(), |c| format!("about {c}"));
    let at_risk = match estimate.loss_ms {
        0 if answer.not_preserved.is_empty() => "none".to_owned(),
        0 => "only what is not copied".to_owned(),
        loss => format!("up to the last {} of writes", Millis(loss).upper_bound()),
    };
    let basis = if estimate.is_measured { "the last backup and `copyRate`" } else { "full claims and `copyRate`" };
    let mut all = vec![
        format!("{name}: {kind} of {} from {from} to {to}, by {method}", size(estimate.bytes)),
        format!("  time:          about {}, plus the time to stop and start pods", Millis(estimate.duration_ms)),
        format!("  write pause:   about {} of that", Millis(estimate.write_pause_ms)),
        format!("  based on:      {basis}"),
        format!("  cost:          {cost}"),
        format!("  data at risk:  {at_risk}"),
    ];
    all.extend(answer.not_preserved.iter().map(|kind| format!("  not copied:    {kind}")));
    all.extend(answer.warnings.iter().map(|warning| format!("  warning:       {warning}")));
    all
}

/// Waits for the end of the migration that began at `began_ms`, across restarts and changes of leader.
async fn wait(client: &Client, workload: &str, began_ms: i64) -> Result<MigrationLine, Failure> {
    let mut printed = String::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let all = match client.get::<Volumes>("/v1/volumes").await {
            Err(failure) if failure.after == RetryAdvice::Retry => continue,
            all => all?.volumes,
        };
        let line = all.into_iter().find(|line| line.workload == workload);
        let line = line.ok_or_else(|| refused("the workload is no longer managed", "restore its `volumes`"))?;
        match (line.migration, line.last, line.blocked) {
            (_, Some(last), _) if last.began_ms == began_ms => return Ok(last),
            (Some(_), _, Some(why)) => return Err(refused(&format!("BLOCKED: {why}"), "the server keeps trying")),
            (Some(other), ..) | (_, Some(other), _) if other.began_ms > began_ms => {
                return Err(refused("another move has replaced this one", "see `tidegate volumes`"));
            }
            (Some(running), ..) => print_if_changed(&mut printed, progress(&running, &line.phase)),
            (None, ..) => {}
        }
    }
}

/// For `config check`: the claims that cannot be moved. Only a running server knows them.
pub(crate) async fn pinned_claims(client: Result<Client, Failure>) -> Vec<String> {
    let read = async { client.ok()?.get::<Volumes>("/v1/volumes").await.ok() };
    let Ok(Some(found)) = tokio::time::timeout(CHECK_TIMEOUT, read).await else {
        return vec![
            "no server answered, so claims were not checked; one on a local disk needs a standby instead".into(),
        ];
    };
    let mut messages = Vec::new();
    for VolumeLine { name, claims, .. } in &found.volumes {
        for claim in claims {
            if let Some(why) = &claim.pinned {
                messages.push(format!("{name} is pinned: claim {} {why}, so it needs a standby instead", claim.name));
            }
        }
    }
    messages.extend(found.pinned);
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_names_its_bound_and_the_backups_that_it_could_not_restore() {
        let mut failover = MigrationLine { kind: "failover".to_owned(), ..MigrationLine::default() };
        assert!(consequence(&failover).starts_with("the loss is unknown"));
        failover.loss_ms = Some(272_635);
        assert_eq!(consequence(&failover), "at most 4 min 33 s of writes was lost");
        failover.failed_backups = vec!["db-2".to_owned()];
        for text in [consequence(&failover), progress(&failover, "restoring")] {
            assert!(text.ends_with(", with an older backup because db-2 could not be restored"), "{text}");
        }
    }

    #[test]
    fn unmeasured_write_pause_is_not_printed_as_zero() {
        assert!(consequence(&MigrationLine::default()).contains("is unknown"));
    }
}
