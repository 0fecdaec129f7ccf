//! An additional safeguard: a trigger that rejects writes from a session that declares an epoch other than the
//! primary's.
//!
//! It protects work that spans a failover. It is not a fence, because a partitioned old primary knows only its own
//! epoch.
//!
//! To install it, run `replica-agent epoch-trigger --dbname app --table salaries` on the primary. With the shipped
//! units, add `--run /run/tidegate-database`.
//!
//! A long job reads `select epoch from tidegate.epoch` when it starts, and runs `set tidegate.epoch = 7` with that
//! value on each connection. After a failover, its writes fail with SQLSTATE `TG001`.

use crate::sql::Sql;
use anyhow::anyhow;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct EpochTriggerArgs {
    /// The PostgreSQL database that contains the tables.
    #[arg(long)]
    dbname: String,
    /// `TABLE` or `SCHEMA.TABLE`, spelled as in the catalogue; may be repeated.
    #[arg(long, required = true)]
    table: Vec<String>,
    /// Also reject sessions that declare no epoch.
    #[arg(long)]
    required: bool,
    /// Remove the trigger from these tables.
    #[arg(long, conflicts_with = "required")]
    remove: bool,
    /// PostgreSQL's socket directory, as given to the agent.
    #[arg(long, default_value = "/run/tidegate")]
    run: PathBuf,
    /// The agent's role.
    #[arg(long, default_value = "postgres")]
    role: String,
}

/// Installs or removes the trigger on all tables atomically.
pub(crate) async fn install(flags: EpochTriggerArgs) -> anyhow::Result<()> {
    let EpochTriggerArgs { dbname, table: tables, required, remove, run, role } = flags;
    // Waiting for a table's lock blocks all its writers, so limit the wait.
    let mut statements = format!("set lock_timeout = '2s'; {}", include_str!("epoch_trigger.sql"));
    for table in &tables {
        let parts: Vec<String> =
            table.splitn(2, '.').map(|part| format!("\"{}\"", part.replace('"', "\"\""))).collect();
        let table = parts.join(".");
        let mode = if required { "required" } else { "optional" };
        statements += &if remove {
            format!("drop trigger if exists tidegate_epoch on {table};")
        } else {
            format!(
                "create or replace trigger tidegate_epoch before insert or update or delete or truncate on {table} \
                 for each statement execute function tidegate.check_epoch('{mode}');"
            )
        };
    }
    let sql = Sql::new(run, role);
    sql.run_in(&dbname, &statements).await.map_err(|why| {
        anyhow!(
            "nothing was changed in {dbname} at {}: {why}; run this on the primary's host as the PostgreSQL user",
            sql.run.display()
        )
    })?;
    eprintln!("{}: the epoch is {} checked", tables.join(", "), if remove { "no longer" } else { "now" });
    Ok(())
}
