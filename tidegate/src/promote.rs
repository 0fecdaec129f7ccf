//! `switchover` and `promote`: sends the command and waits until writes are served again.

use crate::args::{DatabaseArgs, Output, Promote};
use crate::client::Client;
use crate::failure::{Failure, RetryAdvice, TIMED_OUT};
use crate::replicas::print;
use crate::ui::{age, lines, out, show};
use std::time::Duration;
use tidegate_api::{Code, DatabaseAnswer, DatabaseLine, DatabaseOrder, DatabaseRequest, Databases};
use tidegate_domain::Name;

/// Interval between progress polls.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn switchover(client: &Client, out: Output, args: &DatabaseArgs, to: &str) -> Result<u8, Failure> {
    send(client, out, args, DatabaseOrder::Switchover { to: to.to_owned() }).await
}

pub(crate) async fn promote(client: &Client, out: Output, args: &Promote) -> Result<u8, Failure> {
    let command = if args.destroyed.is_empty() {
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
    let request = DatabaseRequest { command, reason, dry_run: args.dry_run };
    let answer: DatabaseAnswer = client.post(&format!("/v1/databases/{name}/orders"), &request).await?;
    let epoch = match answer.epoch {
        Some(epoch) if !args.dry_run => epoch,
        // Unlike other dry runs, this one exits with 0, which scripts rely on.
        _ => return show(out, &answer, print_unchanged),
    };
    eprintln!("{}", lines(&answer.steps));
    let outcome = wait_for_outcome(client, name.as_str(), epoch);
    let ended = tokio::time::timeout(Duration::from_millis(args.timeout), outcome).await;
    let database = ended.map_err(|_| {
        let why = format!("{name} is still not accepting writes after {}", age(args.timeout));
        Failure::new(why, "the server is still working on it; watch with `tidegate replicas -w`").with_code(TIMED_OUT)
    })??;
    let found = Databases { api_version: answer.api_version, databases: vec![database.clone()], elsewhere: [].into() };
    show(out, &found, |_| print(&database))?;
    let why = match answer.to {
        _ if !database.serves => format!("{name} is BLOCKED"),
        Some(to) if database.primary.as_ref() != Some(&to) => {
            format!("{to} did not become primary; another member is serving")
        }
        Some(_) | None => return Ok(0),
    };
    let next = if accepts_loss && !database.serves {
        "--loss-bound applies only to a database that is already BLOCKED: to accept the loss, run this command again"
            .to_owned()
    } else {
        format!("run `tidegate explain database {name}` for the cause")
    };
    Err(Failure::new(why, next).with_code(Code::PromotionRefused.exit()))
}

fn print_unchanged(answer: &DatabaseAnswer) {
    if answer.epoch.is_some() {
        out!("this would happen:");
    }
    out!("{}\nnothing was changed", lines(&answer.steps));
}

/// Waits until the database is serving or blocked in `epoch` or later. Retries across a change of leader.
async fn wait_for_outcome(client: &Client, name: &str, epoch: u64) -> Result<DatabaseLine, Failure> {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let all = match client.get::<Databases>("/v1/databases").await {
            Err(failure) if failure.after == RetryAdvice::Retry => continue,
            all => all?.databases,
        };
        let is_over = |line: &DatabaseLine| line.epoch >= epoch && (line.serves || line.phase == "blocked");
        if let Some(line) = all.into_iter().find(|line| line.name == name && is_over(line)) {
            return Ok(line);
        }
    }
}
