//! Reads and labels the local server's data: its origin, a digest of its tables, and the marker of the group's run.

use super::server::{self, Server};
use super::settings::literal;
use anyhow::{Context, Result, ensure};
use aws_lc_rs::digest::{SHA256, digest};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use std::time::Duration;
use tidegate_failover::core::group::{DataDigest, DataOrigin, DataReport, GroupStatus, Marker, OriginKind};
use tokio::time::sleep;

/// Larger data is not read to find its origin, because a clone is as quick. It is compared only while writes are frozen.
const SCAN_MAX_BYTES: u64 = 1 << 30;
/// A commit is visible a moment before its GTID is. After this pause the GTIDs include all that a scan has seen.
const GTID_DELAY: Duration = Duration::from_millis(100);
const OWN_SCHEMAS: &str = "('mysql', 'sys', 'performance_schema', 'information_schema', 'tidegate')";
/// Makes every member return the same text for the same rows, and current sizes.
const SCAN_SETTINGS: &str =
    "set session time_zone = '+00:00', sql_select_limit = default, information_schema_stats_expiry = 0";
const CREATE_ORIGIN: &str = "create database if not exists tidegate; create table if not exists tidegate.origin \
    (id tinyint primary key, origin bigint unsigned not null, kind varchar(16) not null) engine = InnoDB";
/// Its limit is above that of a whole report, so it only ends a query that nobody waits for.
const ORIGIN: &str = "select /*+ MAX_EXECUTION_TIME(2000) */ origin, kind from tidegate.origin";
const KINDS: [(OriginKind, &str); 3] =
    [(OriginKind::Founded, "founded"), (OriginKind::Adopted, "adopted"), (OriginKind::Differs, "differs")];
/// Finds a heartbeat that is older than its table, which only the load of a dump leaves behind. The result identifies
/// that load, on this disk and on its copies.
const DUMP: &str = "select concat(unix_timestamp(t.create_time), ' ', h.at) \
    from information_schema.tables t, tidegate.heartbeat h \
    where t.table_schema = 'tidegate' and t.table_name = 'heartbeat' and unix_timestamp(t.create_time) * 1000 > h.at";
/// The first half of a view's identifier is chosen when the group starts.
const RUN: &str = "select substring_index(view_id, ':', 1) from performance_schema.replication_group_member_stats \
    where member_id = @@server_uuid and view_id <> ''";

pub(super) fn hash(text: &str) -> u64 {
    digest(&SHA256, text.as_bytes()).as_ref()[..8].iter().fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The tables outside MySQL's and Tidegate's own schemas.
pub(super) struct UserTables(Vec<Table>);

struct Table {
    schema: String,
    name: String,
    bytes: u64,
}

impl UserTables {
    /// Fails if the agent's account cannot see them all: a server that only looks empty would be erased by a clone.
    pub(super) async fn list(conn: &mut Conn) -> Result<Self> {
        conn.query_drop(SCAN_SETTINGS).await?;
        // InnoDB lists its tables whatever the account's privileges on them.
        let stored = format!(
            "select count(distinct substring_index(name, '/', 1)) from information_schema.innodb_tables \
             where substring_index(name, '/', 1) not in {OWN_SCHEMAS}"
        );
        let stored_schemas: usize = conn.query_first(stored).await?.unwrap_or_default();
        let visible = format!(
            "select table_schema, table_name, ifnull(data_length, 0) from information_schema.tables \
             where table_type = 'BASE TABLE' and table_schema not in {OWN_SCHEMAS}"
        );
        let mut tables = conn.query_map(visible, |(schema, name, bytes)| Table { schema, name, bytes }).await?;
        tables.sort_by(|a, b| a.schema.cmp(&b.schema).then_with(|| a.name.cmp(&b.name)));
        let visible_schemas = tables.chunk_by(|a, b| a.schema == b.schema).count();
        ensure!(visible_schemas >= stored_schemas, "--mysql-user cannot see every schema: grant it SELECT on *.*");
        Ok(Self(tables))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_large(&self) -> bool {
        self.0.iter().map(|table| table.bytes).sum::<u64>() > SCAN_MAX_BYTES
    }

    async fn digest(&self, conn: &mut Conn) -> Result<u64> {
        let mut lines = Vec::new();
        for table in &self.0 {
            lines.push(table.summary(conn).await?);
        }
        Ok(hash(&lines.join("\n")))
    }

    /// The digest, with the position at which it was taken.
    pub(super) async fn compare(&self, conn: &mut Conn) -> Result<DataDigest> {
        let before = server::executed(conn).await?;
        let value = self.digest(conn).await?;
        sleep(GTID_DELAY).await;
        let after = server::executed(conn).await?;
        Ok(DataDigest { value, position: (before == after).then_some(before) })
    }
}

impl Table {
    /// Its name, its columns and a sum of its rows' hashes. `CHECKSUM TABLE` would depend on the storage format.
    async fn summary(&self, conn: &mut Conn) -> Result<String> {
        let list = "select column_name from information_schema.columns \
            where table_schema = ? and table_name = ? order by ordinal_position";
        let columns: Vec<String> = conn.exec(list, (&self.schema, &self.name)).await?;
        let column_hash = |name: &String| format!("ifnull(sha2(cast({} as binary), 256), '')", identifier(name));
        let row = columns.iter().map(column_hash).collect::<Vec<_>>().join(", ");
        let row_hash = format!("cast(conv(left(sha2(concat_ws(',', {row}), 256), 15), 16, 10) as unsigned)");
        let table = format!("{}.{}", identifier(&self.schema), identifier(&self.name));
        let sum: Option<String> =
            conn.query_first(format!("select concat_ws(' ', count(*), sum({row_hash})) from {table}")).await?;
        Ok(format!("{table} {} {}", columns.join(","), sum.unwrap_or_default()))
    }
}

pub(super) async fn stored_origin(conn: &mut Conn) -> Result<Option<DataOrigin>> {
    let row: Option<(u64, String)> = match conn.query_first(ORIGIN).await {
        Err(error) if server::is_missing(&error) => None,
        row => row?,
    };
    let Some((id, name)) = row else { return Ok(None) };
    let kind = KINDS.into_iter().find_map(|(kind, known)| (known == name).then_some(kind));
    let kind = kind.context("tidegate.origin has an unknown kind")?;
    Ok(Some(DataOrigin { id, kind }))
}

/// Stores the origin without a GTID, so that it describes only this disk and its copies.
pub(super) async fn store_origin(server: &Server, origin: DataOrigin) -> Result<()> {
    let mut conn = server.connect().await?;
    let kind = KINDS.into_iter().find(|(kind, _)| *kind == origin.kind).map_or("", |(_, name)| name);
    let row = format!("replace into tidegate.origin values (1, {}, {})", origin.id, literal(kind));
    let access = server.admit_administrators(&mut conn).await?;
    let stored = conn.query_drop(format!("set sql_log_bin = 0; {CREATE_ORIGIN}; {row}")).await;
    access.end(&mut conn).await?;
    Ok(stored?)
}

/// A dump carries the stored origin even if it leaves out tables or rows. A server that was loaded from one therefore
/// gets an origin of its own, until its rows have been compared with the primary's.
async fn origin_of_copy(conn: &mut Conn, stored: DataOrigin) -> DataOrigin {
    // The heartbeat's table is missing until the group has been opened.
    let dump: Option<String> = conn.query_first(DUMP).await.ok().flatten();
    match dump {
        Some(dump) if stored.kind != OriginKind::Differs => DataOrigin { id: hash(&dump), kind: OriginKind::Adopted },
        Some(_) | None => stored,
    }
}

/// Describes the data of an offline server.
pub(super) async fn inspect(conn: &mut Conn, status: &GroupStatus, group_name: &str) -> Result<DataReport> {
    let transactions = &status.transactions;
    let was_member = transactions.markers().next().is_some() || !transactions.written_by(group_name).is_empty();
    let stored = stored_origin(conn).await?;
    if was_member && let Some(stored) = stored {
        let origin = origin_of_copy(conn, stored).await;
        return Ok(DataReport { origin: Some(origin), has_tables: true, was_member, digest: None });
    }
    if was_member {
        // Its transactions admit it, so it can rejoin even if the agent's account may not list its tables.
        let is_empty = UserTables::list(conn).await.is_ok_and(|tables| tables.is_empty());
        return Ok(DataReport { origin: None, has_tables: !is_empty, was_member, digest: None });
    }
    let tables = UserTables::list(conn).await?;
    let founded = |id| Some(DataOrigin { id, kind: OriginKind::Founded });
    let origin = if tables.is_empty() && transactions.is_empty() {
        founded(0)
    } else if tables.is_empty() {
        // Its transactions created accounts. The others may have them too, and would fail to replay that, so they clone.
        founded(hash(&transactions.to_string()))
    } else if !tables.is_large() {
        founded(hash(&format!("{} {transactions}", tables.digest(conn).await?)))
    } else if stored.is_some() && status.heartbeat.is_none() {
        // A clone of a group that has not been opened yet. With a heartbeat, it would be a member whose GTIDs were reset.
        stored
    } else {
        founded(hash(&format!("{} {transactions}", status.uuid)))
    };
    Ok(DataReport { origin, has_tables: !tables.is_empty(), was_member, digest: None })
}

/// Commits the marker of the group's current run, unless it has one. The primary must have applied its backlog, and
/// must not accept clients' writes yet.
pub(super) async fn mark_run(conn: &mut Conn, status: &GroupStatus) -> Result<()> {
    let run: String = conn.query_first(RUN).await?.context("the group has no view")?;
    let marker = Marker { run: hash(&run), position: status.transactions.len() + 1 };
    if status.transactions.markers().all(|known| known.run != marker.run) {
        conn.query_drop("set global super_read_only = OFF").await?;
        conn.query_drop(format!("set gtid_next = '{marker}'; begin; commit; set gtid_next = 'AUTOMATIC'")).await?;
    }
    Ok(())
}
