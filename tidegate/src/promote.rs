//! `switchover` and `promote`: sends the command and waits until writes are served again.
//!
//! A refusal exits with 6, or with 4 for a forbidden region. A switchover is refused for up to 4 s after the store has
//! answered the primary late, because the standbys have then promised not to take over.
//!
//! If the old primary needs more than about 5 s to stop and report its position, the database can be BLOCKED until it
//! has. `switchover` prints the cause and keeps waiting. It exits with 6 if the database is still BLOCKED after
//! `--timeout`.
//!
//! If the old primary dies or its agent falls silent before it has reported, the switchover becomes a failover to the
//! most up-to-date eligible member. That can lose writes with asynchronous replication. The command exits with 6 if
//! that failover may have lost writes, or if a member other than the target serves. It exits with 5 if `--timeout` ends
//! without an outcome, or with no server answering.

use crate::args::{DatabaseArgs, Output, Promote};
use crate::client::Client;
use crate::failure::{Failure, RetryAdvice, TIMED_OUT};
use crate::replicas::{describe_blocker, print};
use crate::ui::{age, lines, out, show};
use std::time::Duration;
use tidegate_api::{Code, DatabaseAnswer, DatabaseLine, DatabaseOrder, DatabaseRequest, Databases, PromotionLine};
use tidegate_domain::Name;
use tokio::time::{Instant, sleep, timeout_at};

/// Interval between progress polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a command does when it finds the database BLOCKED.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WhenBlocked {
    /// For `promote`, whose user then decides whether to accept a loss.
    Fail,
    /// For `switchover`. It is BLOCKED if the old primary needs more than a few seconds to stop and report its position,
    /// and the server then goes on without help.
    KeepWaiting,
}

pub(crate) async fn switchover(client: &Client, out: Output, args: &DatabaseArgs, to: &str) -> Result<u8, Failure> {
    send(client, out, args, DatabaseOrder::Switchover { to: to.to_owned() }).await
}

pub(crate) async fn promote(client: &Client, out: Output, args: &Promote) -> Result<u8, Failure> {
    let command = if let Some(member) = &args.writer {
        DatabaseOrder::NameWriter { member: member.clone() }
    } else if args.destroyed.is_empty() {
        DatabaseOrder::Promote { to: args.to.clone(), break_glass: args.loss_bound }
    } else {
        DatabaseOrder::Attest { destroyed: args.destroyed.clone() }
    };
    send(client, out, &args.common, command).await
}

async fn send(client: &Client, out: Output, args: &DatabaseArgs, command: DatabaseOrder) -> Result<u8, Failure> {
    let name = Name::new(&args.database)
        .map_err(|e| Failure::usage(format!("invalid database name: {e}"), "`tidegate replicas` lists them"))?;
    let reason = args.reason.clone().unwrap_or_else(|| "a dry run".to_owned());
    let accepts_loss = matches!(command, DatabaseOrder::Promote { break_glass: Some(_), .. });
    let is_switchover = matches!(command, DatabaseOrder::Switchover { .. });
    let when_blocked = if is_switchover { WhenBlocked::KeepWaiting } else { WhenBlocked::Fail };
    let request = DatabaseRequest { command, reason, dry_run: args.dry_run };
    let answer: DatabaseAnswer = client.post(&format!("/v1/databases/{name}/orders"), &request).await?;
    let epoch = match answer.epoch {
        Some(epoch) if !args.dry_run => epoch,
        // Unlike other dry runs, this one exits with 0, which scripts rely on.
        _ => return show(out, &answer, print_unchanged),
    };
    eprintln!("{}", lines(&answer.steps));
    let deadline = Instant::now() + Duration::from_millis(args.timeout);
    let Some(database) = wait_for_outcome(client, name.as_str(), epoch, when_blocked, deadline).await? else {
        let why = format!("{name} is still not accepting writes after {}", age(args.timeout));
        let next = "the server is still working on it; watch with `tidegate replicas -w`";
        return Err(Failure::new(why, next).with_code(TIMED_OUT));
    };
    let found = Databases { api_version: answer.api_version, databases: vec![database.clone()], elsewhere: [].into() };
    show(out, &found, |_| print(&database))?;
    let loss = if is_switchover { unplanned_loss(&database, epoch) } else { None };
    let why = match (loss, answer.to) {
        _ if !database.serves => format!("{name} is BLOCKED"),
        (Some(promotion), _) => format!("the switchover became a failover: {}", promotion.message()),
        (None, Some(to)) if database.primary.as_ref() != Some(&to) => {
            format!("{to} did not become primary; another member is serving")
        }
        (None, Some(_) | None) => return Ok(0),
    };
    let next = if accepts_loss && !database.serves {
        "--loss-bound applies only to a database that is already BLOCKED: to accept the loss, run this command again"
            .to_owned()
    } else {
        format!("run `tidegate explain database {name}` for the cause")
    };
    Err(Failure::new(why, next).with_code(Code::PromotionRefused.exit()))
}

/// The promotion in `epoch` or later, if it was unplanned and may have lost writes. A switchover ends that way when its old
/// primary dies before it has reported its position.
fn unplanned_loss(database: &DatabaseLine, epoch: u64) -> Option<&PromotionLine> {
    let promotion = database.last_promotion.as_ref().filter(|promotion| promotion.epoch >= epoch)?;
    let is_lossless = promotion.bound_ms == Some(0);
    (!promotion.planned && !is_lossless).then_some(promotion)
}

fn print_unchanged(answer: &DatabaseAnswer) {
    if answer.epoch.is_some() {
        out!("this would happen:");
    }
    out!("{}\nnothing was changed", lines(&answer.steps));
}

/// Waits until the database serves in `epoch` or later, and returns its state. If `when_blocked` or the deadline ends the
/// wait first, it returns the state only if that is BLOCKED. It fails if the last poll got no answer.
async fn wait_for_outcome(
    client: &Client,
    name: &str,
    epoch: u64,
    when_blocked: WhenBlocked,
    deadline: Instant,
) -> Result<Option<DatabaseLine>, Failure> {
    let mut blocked: Option<DatabaseLine> = None;
    let mut announced_runbooks: Vec<String> = Vec::new();
    let mut unanswered: Option<Failure> = None;
    while let Ok(polled) = timeout_at(deadline, next_state(client, name, epoch)).await {
        let state = match polled {
            // The leader may be changing.
            Err(failure) if failure.after == RetryAdvice::Retry => {
                unanswered = Some(failure);
                continue;
            }
            polled => polled?,
        };
        unanswered = None;
        match state {
            Some(database) if database.serves => return Ok(Some(database)),
            Some(database) if database.phase == "blocked" => {
                if when_blocked == WhenBlocked::Fail {
                    return Ok(Some(database));
                }
                // The runbooks identify the causes. A blocker's text can hold a figure that changes with every poll.
                let runbooks: Vec<String> = database.blockers.iter().map(|blocker| blocker.runbook.clone()).collect();
                if runbooks != announced_runbooks {
                    announce_block(&database);
                    announced_runbooks = runbooks;
                }
                blocked = Some(database);
            }
            Some(_) | None => blocked = None,
        }
    }
    if let Some(failure) = unanswered {
        let why = format!("the outcome for {name} is unknown: {}", failure.message);
        return Err(Failure::new(why, "run `tidegate replicas` once a server answers").with_code(TIMED_OUT));
    }
    Ok(blocked)
}

/// Reads the database's state after one poll interval. Returns `None` before `epoch`.
async fn next_state(client: &Client, name: &str, epoch: u64) -> Result<Option<DatabaseLine>, Failure> {
    sleep(POLL_INTERVAL).await;
    let all = client.get::<Databases>("/v1/databases").await?.databases;
    Ok(all.into_iter().find(|database| database.name == name && database.epoch >= epoch))
}

/// Tells the user at once why writes stay paused, because the command may wait for a long time.
fn announce_block(database: &DatabaseLine) {
    let mut text = vec![format!("{} is BLOCKED; waiting for this to clear:", database.name)];
    text.extend(database.blockers.iter().map(describe_blocker));
    eprintln!("{}", lines(&text));
}
