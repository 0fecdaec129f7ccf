//! Looks for settings and states of PostgreSQL that would make a failover fail or lose data, and maintains the slots.

use super::data_dir::{LOGICAL, Upstream, remove};
use super::{AgentDeps, diverged, slots};
use crate::sql::{SqlConnection, SqlError};
use crate::watchdog::raised_limits;
use std::fs::File;
use std::ops::RangeInclusive;
use std::time::Duration;
use tidegate_failover::wire::MemberAudit;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_secs(2);
/// Interval while PostgreSQL does not answer.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval between the checks that start a program or list files.
const SLOW_INTERVAL: Duration = Duration::from_secs(60);
const SUPPORTED: RangeInclusive<u32> = 15..=18;

/// Each query returns one warning per row. `$1` is `writesWaitFor`, `$2` the number of other members, and `$3` whether this
/// one may be promoted.
const WARNINGS: &[&str] = &[
    "select name || ' is off, so a crash can corrupt the data: turn it on' from pg_settings \
        where name in ('fsync', 'full_page_writes') and setting = 'off'",
    "select 'pg_rewind cannot work, so a former primary needs a full copy: set wal_log_hints = on' \
        where current_setting('data_checksums') = 'off' and current_setting('wal_log_hints') = 'off'",
    "select format('%s is too low for the other members: raise it to %s or more', name, needed) from pg_settings \
        join (values ('max_wal_senders', 2 * $2::int), ('max_replication_slots', $2::int + 1)) n (name, needed) using (name) \
        where setting::int < needed",
    "select 'a restart would change ' || string_agg(name, ', ') || ': restart the member now, or that happens in an outage' \
        from pg_settings where pending_restart and source <> 'command line' having count(*) > 0",
    "select 'a configuration file is invalid, so PostgreSQL would not start again: see pg_file_settings and pg_hba_file_rules' \
        where exists (select from pg_hba_file_rules where type is null) or exists (select from pg_file_settings f \
            where error is not null and not exists (select from pg_settings s where s.name = f.name and context = 'postmaster'))",
    "select 'WAL replay is paused, so it cannot follow a new primary, and writes may wait for it: run `select pg_wal_replay_resume()`' \
        where case when pg_is_in_recovery() then pg_is_wal_replay_paused() end",
    "select 'recovery_min_apply_delay slows down a failover to it: declare it with `promote: false`' \
        where $3::bool and current_setting('recovery_min_apply_delay') <> '0'",
    "select 'it receives no WAL until its delayed replay has caught up, and may need a new copy by then' \
        where pg_is_in_recovery() and not exists (select from pg_stat_wal_receiver) \
        and exists (select from pg_stat_activity where wait_event = 'RecoveryApplyDelay')",
    "select 'promote_trigger_file lets it become a second primary: remove the setting' \
        where current_setting('promote_trigger_file', true) <> ''",
    "select format('%s overrides %s, which the agent manages: remove it there', substring(sourcefile from '[^/]*$'), name) \
        from pg_settings where name <> 'wal_keep_size' and sourcefile not like '%/tidegate.conf' \
        and name in (select name from pg_file_settings where sourcefile like '%/tidegate.conf')",
    "select 'wal_receiver_status_interval is 0, so it reports no progress to the primary: reset it' \
        where current_setting('wal_receiver_status_interval') = '0'",
    "select 'synchronous_commit is ' || reset_val || ', so as primary it could lose acknowledged writes: set it to on' \
        from pg_settings where $1::int > 0 and name = 'synchronous_commit' and reset_val not in ('on', 'remote_apply')",
    "select format('a failover can lose the writes of %s, which lowers synchronous_commit: reset it, or accept that', \
            concat_ws(' in ', 'role ' || nullif(setrole, 0)::regrole, 'database ' || datname)) \
        from pg_db_role_setting left join pg_database d on d.oid = setdatabase, unnest(setconfig) setting \
        where $1::int > 0 and not pg_is_in_recovery() and setting ~* '^synchronous_commit=(?!(on|true|yes|1|remote_apply)$)'",
    "select 'archiving fails at ' || last_failed_wal || ', and a failover would leave a gap: fix archive_command' \
        from pg_stat_archiver where last_failed_time > coalesce(last_archived_time, '-infinity')",
    "select format('replication slot %s %s', slot_name, case \
            when pg_is_in_recovery() or (slot_type = 'physical' and not active) then 'is unused and retains WAL: drop it' \
            when slot_type = 'physical' then 'will not exist on the next primary: drop it, or create it there after a failover' \
            when current_setting('server_version_num')::int < 170000 then 'will be lost in a failover: that needs PostgreSQL 17' \
            else 'will be lost in a failover: create it with failover = true' end) \
        from pg_replication_slots s where slot_name !~ '^tidegate_[0-9]+$' and not temporary \
        and to_json(s) ->> 'failover' is distinct from 'true' and not (pg_is_in_recovery() and active)",
    "select format('the gate cannot apply line %s of pg_hba.conf: use an IP range, and the method of a `local` line', line_number) \
        from pg_hba_file_rules where type <> 'local' and (netmask is null and address not in ('all', 'samehost') \
            or options::text like '%clientcert%' \
            or auth_method not in ('reject', 'trust', 'md5', 'scram-sha-256') and address not in ('127.0.0.1', '::1') \
                and auth_method not in (select auth_method from pg_hba_file_rules where type = 'local'))",
];
/// Lists the settings that should be equal on all members, for the coordinator to compare.
///
/// With another collation version, a promoted standby would find the indexes on text out of order.
const SHOULD_BE_EQUAL: &str = "select name, setting from pg_settings where name in ('max_connections', \
        'max_worker_processes', 'max_wal_senders', 'max_prepared_transactions', 'max_locks_per_transaction', 'wal_level', \
        'archive_mode', 'shared_preload_libraries', 'track_commit_timestamp') \
    union all select 'the hash of pg_hba.conf', left(md5(string_agg(\
        (type, database, user_name, address, netmask, auth_method, options)::text, '')), 8) from pg_hba_file_rules \
    union all select $1, string_agg(slot_name, ' ') from pg_replication_slots s where not temporary \
        and to_json(s) ->> case when pg_is_in_recovery() then 'synced' else 'failover' end = 'true' \
        and to_json(s) ->> 'invalidation_reason' is null \
    union all select 'the collation version', string_agg(distinct pg_database_collation_actual_version(oid), ' ') from pg_database";

/// Runs for ever. Findings are withdrawn while PostgreSQL does not answer.
pub(super) async fn run(deps: AgentDeps, findings: watch::Sender<MemberAudit>) {
    loop {
        if let Ok(connection) = deps.sql.connect().await {
            let mut slow_checks_due = Instant::now();
            let mut slow_warnings = Vec::new();
            while connection.is_usable() {
                let slots = slots::maintain(&deps, &connection).await;
                let mut audit = audit(&deps, &connection).await.unwrap_or_else(|why| MemberAudit {
                    warnings: vec![format!("the agent cannot check the settings: {why}")],
                    ..MemberAudit::default()
                });
                if let Err(why) = slots {
                    audit.warnings.push(format!("the agent cannot maintain replication slots: {why}"));
                }
                if slow_checks_due <= Instant::now() {
                    let error = login_error(&deps).await;
                    slow_checks_due = Instant::now() + if error.is_some() { INTERVAL } else { SLOW_INTERVAL };
                    slow_warnings = error.into_iter().chain(unlogged_tables(&connection).await).collect();
                }
                audit.warnings.extend(slow_warnings.clone());
                if connection.is_usable() {
                    audit.lost_writes = diverged::unreviewed(&deps.data_dir.state);
                    findings.send_replace(audit);
                    sleep(INTERVAL).await;
                }
            }
        }
        let lost_writes = diverged::unreviewed(&deps.data_dir.state);
        findings.send_replace(MemberAudit { lost_writes, ..MemberAudit::default() });
        sleep(RETRY_DELAY).await;
    }
}

async fn audit(deps: &AgentDeps, connection: &SqlConnection) -> Result<MemberAudit, SqlError> {
    let database = deps.me.database();
    let version = deps.data_dir.major_version();
    let may_be_promoted = database.member(deps.me.id).is_some_and(|member| member.promote);
    let parameters =
        [deps.me.quorum.to_string(), (database.members.len() - 1).to_string(), may_be_promoted.to_string()];
    let query = format!("({})", WARNINGS.join(" limit 5) union all ("));
    let rows = connection.rows(&query, &parameters.each_ref().map(String::as_str)).await?;
    let mut warnings: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
    for raised in raised_limits(&deps.data_dir.data) {
        let fix = "configure that, or to lower it restart the primary and then the standbys";
        warnings.push(format!("it runs with {}, as an earlier primary did: {fix}", raised.trim_start_matches('-')));
    }
    if !SUPPORTED.contains(&version) {
        warnings.push(format!(
            "PostgreSQL {version} is not supported: use {} to {}",
            SUPPORTED.start(),
            SUPPORTED.end()
        ));
    }
    let rows = connection.rows(SHOULD_BE_EQUAL, &[MemberAudit::FAILOVER_SLOTS]).await?;
    let settings = rows.iter().map(|row| (row.get(0), row.get::<_, Option<String>>(1).unwrap_or_default()));
    let audit = MemberAudit { warnings, settings: settings.collect(), ..MemberAudit::default() };
    let marker = deps.data_dir.data.join(LOGICAL);
    let is_logical = audit.settings.get("wal_level").is_some_and(|l| l == "logical");
    if marker.exists() != is_logical {
        let updated = if is_logical { File::create(marker).map(drop) } else { remove(&marker) };
        updated.map_err(|error| error.to_string())?;
    }
    Ok(audit)
}

/// An unlogged table has a file `_init`, which shows it without a connection to each database.
async fn unlogged_tables(connection: &SqlConnection) -> Option<String> {
    let query = "select string_agg(datname, ', ') from pg_database \
        where exists (select from pg_ls_dir('base/' || oid, true, false) file where file like '%\\_init')";
    let row = connection.query(query).await.ok()??;
    Some(format!(
        "unlogged tables are empty after a failover: make sure that database {} can do without them",
        row.get(0)?
    ))
}

/// Connects to this member's own gate as a standby would. That tests a standby's certificate before it is promoted, and a
/// primary's password before it must follow another.
async fn login_error(deps: &AgentDeps) -> Option<String> {
    let own = Upstream::of(deps.me.database().member(deps.me.id)?);
    let error = deps.data_dir.query_primary(&own, &["select"]).await.err()?.to_string();
    let is_login_error = ["certificate", "password", "SSL", "does not exist"].iter().any(|sign| error.contains(sign));
    is_login_error.then(|| {
        format!("members cannot connect to it, or it to them, with its --gate-cert and --standby-passfile: {error}")
    })
}
