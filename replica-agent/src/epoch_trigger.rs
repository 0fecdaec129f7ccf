//! The second belt: a trigger that refuses a write whose session states another epoch than the primary's.
//!
//! It protects work that spans a failover. It is no fence: an old primary that is cut off knows its own epoch alone.

use crate::agent::{Spare, Sql};
use anyhow::anyhow;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// The PostgreSQL database that holds the tables.
    #[arg(long)]
    dbname: String,
    /// `TABLE` or `SCHEMA.TABLE`, spelled as the catalogue has it; may be repeated.
    #[arg(long, required = true)]
    table: Vec<String>,
    /// Refuse sessions that state no epoch too.
    #[arg(long)]
    required: bool,
    /// Take the trigger from these tables.
    #[arg(long, conflicts_with = "required")]
    remove: bool,
    /// The folder of PostgreSQL's socket, as the agent has it.
    #[arg(long, default_value = "/run/tidegate")]
    run: PathBuf,
    /// The agent's own role.
    #[arg(long, default_value = "postgres")]
    role: String,
}

/// For all tables or for none.
pub(crate) async fn install(flags: Flags) -> anyhow::Result<()> {
    let Flags { dbname, table: tables, required, remove, run, role } = flags;
    // Whoever waits for a table's lock holds up all its writers.
    let mut statements = format!("set lock_timeout = '2s'; {}", include_str!("epoch_trigger.sql"));
    for table in &tables {
        let parts: Vec<String> =
            table.splitn(2, '.').map(|part| format!("\"{}\"", part.replace('"', "\"\""))).collect();
        let (table, mode) = (parts.join("."), if required { "required" } else { "optional" });
        statements += &if remove {
            format!("drop trigger if exists tidegate_epoch on {table};")
        } else {
            format!(
                "create or replace trigger tidegate_epoch before insert or update or delete or truncate on {table} \
                 for each statement execute function tidegate.check_epoch('{mode}');"
            )
        };
    }
    let sql = Sql { run, role, names: BTreeMap::new(), quorum: 0, spare: Spare::default() };
    sql.run_in(&dbname, &statements).await.map_err(|why| {
        anyhow!(
            "nothing was changed in {dbname} at {}: {why}; run this beside the primary, as PostgreSQL's user",
            sql.run.display()
        )
    })?;
    eprintln!("{}: the epoch is {} checked", tables.join(", "), if remove { "no longer" } else { "now" });
    Ok(())
}
