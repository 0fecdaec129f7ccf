//! `locks`: the locks in the global store.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{out, show, table};
use tidegate_api::{LockLine, Locks};

pub(crate) async fn locks(client: &Client, out: Output) -> Result<u8, Failure> {
    let found: Locks = client.get("/v1/locks").await?;
    show(out, &found, |found| {
        if found.locks.is_empty() {
            return out!(
                "no locks: servers take one for each database when they run with --global-store, and one for each workload with volumes"
            );
        }
        out!("{}", table(&["LOCK", "OWNER", "TOKEN", "BLOCKED BY"], found.locks.iter().map(row)));
    })
}

fn row(lock: &LockLine) -> Vec<String> {
    let or = |text: &Option<String>, none: &str| text.clone().unwrap_or_else(|| none.to_owned());
    vec![lock.name.clone(), or(&lock.owner, "nobody"), lock.token.to_string(), or(&lock.blocked_by, "nothing")]
}
