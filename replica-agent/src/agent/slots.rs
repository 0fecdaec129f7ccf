//! Replication slots, which make a primary keep the WAL that a standby still needs.
//!
//! Every member has a slot for each of the others, so that a promotion need not wait to create them. A slot retains nothing
//! until its standby first connects. The agent bounds its own slots itself, because `max_slot_wal_keep_size` would also
//! invalidate the owner's.
//!
//! The primary keeps 4 GiB of WAL for each standby (`--wal-retention`), twice that while it is connected, and 1 GiB
//! until it first connects. A delayed standby needs a larger `wal_keep_size`, because after a failover it receives no
//! WAL until its replay has caught up.
//!
//! A standby's copy of a logical slot is usable once the consumer has advanced it. Until then, a switchover to that
//! standby is refused, and a failover loses the slot.
//!
//! With `wal_level = logical`, the agent sets `sync_replication_slots`, and `synchronized_standby_slots` so that no
//! subscriber gets ahead of a counted standby. It also turns on `hot_standby_feedback`, so a standby's queries or
//! delayed replay can hold back vacuum.

use super::AgentDeps;
use crate::member::slot_name;
use crate::sql::{SqlConnection, SqlError};

/// Finds and releases the agent's slots that belong to no member, retain too much, or date from when this standby was
/// primary. A standby that is catching up may fall twice as far behind.
const OBSOLETE: &str = "select slot_name::text, pg_terminate_backend(active_pid, 1000) from pg_replication_slots \
    where slot_name ~ '^tidegate_[0-9]+$' and ((slot_name <> all(string_to_array($1, ',')) and not active) or wal_status = 'lost' \
        or case when pg_is_in_recovery() then restart_lsn is not null else \
            pg_current_wal_lsn() - restart_lsn > $2::numeric * (1 + active::int) end)";
const CREATE: &str = "select pg_create_physical_replication_slot(name::name)::text from unnest(string_to_array($1, ',')) name \
    where name not in (select slot_name from pg_replication_slots)";
/// A former primary's own copy of a failover slot would keep it from getting the current one.
const DROP_STALE_LOGICAL: &str = "select pg_drop_replication_slot(slot_name) from pg_replication_slots \
    where failover and not synced and not active and exists (select from pg_stat_wal_receiver where status = 'streaming')";

/// A query with which a standby finds out whether its slot on the primary is usable. It never creates one.
/// If the standby `is_starved`, an old connection in the slot is one that it has given up. That
/// could hold the slot for a minute, and is terminated.
pub(super) fn is_usable(slot: &str, is_starved: bool) -> String {
    format!(
        "select count(*) > 0 and count(pg_terminate_backend(pid)) = 0 from pg_replication_slots left join pg_stat_activity \
            on {is_starved} and pid = active_pid and backend_start < now() - interval '3 s' where slot_name = '{slot}'"
    )
}

pub(super) async fn maintain(deps: &AgentDeps, connection: &SqlConnection) -> Result<(), SqlError> {
    let database = deps.me.database();
    let others = database.members.iter().filter(|member| member.id != deps.me.id);
    let wanted = others.map(|member| slot_name(member.id)).collect::<Vec<_>>().join(",");
    for row in connection.rows(OBSOLETE, &[&wanted, &deps.wal_retention.to_string()]).await? {
        let slot: &str = row.get(0);
        tracing::info!(slot, "dropping a replication slot that is unused or over --wal-retention");
        connection.rows("select from pg_drop_replication_slot($1::name)", &[slot]).await?;
    }
    if deps.data_dir.major_version() >= 17 {
        connection.query(DROP_STALE_LOGICAL).await?;
    }
    connection.rows(CREATE, &[&wanted]).await.map(drop)
}
