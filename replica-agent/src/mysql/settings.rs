//! Sets the MySQL variables that failover depends on, and warns about those that are the owner's to change.
//!
//! With `group_replication_member_expel_timeout` at 0, a member that stalls for 5 s is expelled, and then rejoins. The
//! local address, seeds, communication stack and member weight always come from the database's file. The group name,
//! `server_id`, XCom's allowlist and `max_connect_errors` are set only if the owner has not set them.
//!
//! Only the agent turns `super_read_only` off and joins a member, so that each is checked first. It raises `EVENTUAL`
//! consistency to `BEFORE_ON_PRIMARY_FAILOVER`. It raises `max_connect_errors` because TCP health checks would
//! otherwise get a proxy's address blocked.

use anyhow::{Context, Result, ensure};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Value};
use std::collections::BTreeMap;
use tidegate_config::{Database, DatabaseMember};
use tidegate_failover::wire::MemberAudit;

const VARIABLES: &str = "select variable_name, variable_value, variable_source in ('COMPILED', 'DYNAMIC') \
    from performance_schema.global_variables join performance_schema.variables_info using (variable_name) \
    where variable_name regexp '^(group_replication_.*|server_id|gtid_mode|log_bin|sync_binlog|report_host|version|\
        innodb_flush_log_at_trx_commit|lower_case_table_names|offline_mode|max_connect_errors|skip_name_resolve|\
        clone_valid_donor_list)$'";
/// A restarted server must neither accept writes nor join a group before it has been checked.
const AT_STARTUP: [(&str, &str); 2] = [("super_read_only", "ON"), ("group_replication_start_on_boot", "OFF")];
const PINNED: [(&str, &str); 3] = [
    ("group_replication_member_expel_timeout", "0"),
    // A minority gives up, so that its clients get errors and it can rejoin.
    ("group_replication_unreachable_majority_timeout", "10"),
    // A member rejoins only after the checks of residency and errant transactions.
    ("group_replication_autorejoin_tries", "0"),
];
/// Each of the clone plugin's variables, and the one from which it is copied unless that is empty.
const CLONE_TLS_FILES: [(&str, &str); 3] = [
    ("clone_ssl_ca", "group_replication_recovery_ssl_ca"),
    ("clone_ssl_cert", "group_replication_recovery_ssl_cert"),
    ("clone_ssl_key", "group_replication_recovery_ssl_key"),
];
/// Tables that a group refuses to write to.
const UNREPLICATED: &str = "select concat(t.table_schema, '.', t.table_name) from information_schema.tables t \
    where t.table_type = 'BASE TABLE' and t.table_schema not in ('mysql', 'sys', 'performance_schema') \
    and (t.engine <> 'InnoDB' or (t.table_schema, t.table_name) not in \
        (select table_schema, table_name from information_schema.columns where column_key = 'PRI')) limit 3";
/// Tables that a clone copies without their rows.
const NOT_INNODB: &str = "select concat(table_schema, '.', table_name) from information_schema.tables \
    where table_type = 'BASE TABLE' and table_schema not in ('mysql', 'sys', 'performance_schema') \
    and engine <> 'InnoDB' limit 3";

/// Events that are enabled, or that replication has disabled on this server.
const EVENTS: &str = "select concat(event_schema, '.', event_name), status = 'ENABLED' from information_schema.events \
    where status <> 'DISABLED' order by 1";
/// MySQL blocks an address after `max_connect_errors` connections without a handshake, such as TCP health checks. Behind
/// a proxy, that address is every client's.
const CONNECT_ERRORS_MAX: u64 = u32::MAX as u64;
const OLDEST_VERSION: [u32; 2] = [8, 4];

/// Global variables by name.
pub(super) struct Variables(BTreeMap<String, Variable>);

struct Variable {
    value: String,
    /// No option file sets it, so the agent may.
    is_free: bool,
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

fn port(address: &str) -> &str {
    address.rsplit_once(':').map_or("", |(_, port)| port)
}

pub(super) fn literal(value: &str) -> String {
    Value::from(value).as_sql(false)
}

/// With the `MYSQL` stack, members talk over the client port. `XCOM` has a port of its own.
fn stack(me: &DatabaseMember) -> &'static str {
    if me.replication == me.writer { "MYSQL" } else { "XCOM" }
}

impl Variables {
    /// Fails if the server cannot be part of a group.
    pub(super) async fn read(conn: &mut Conn) -> Result<Self> {
        let rows: Vec<(String, Option<String>, bool)> = conn.query(VARIABLES).await?;
        let variables = rows
            .into_iter()
            .map(|(name, value, is_free)| (name, Variable { value: value.unwrap_or_default(), is_free }));
        let all = Self(variables.collect());
        for (is_met, fix) in [
            (all.0.contains_key("group_replication_group_name"), "plugin_load_add = group_replication.so"),
            (all.get("gtid_mode") == "ON", "gtid_mode = ON and enforce_gtid_consistency = ON"),
            (all.get("log_bin") == "ON", "log_bin"),
            (all.get("group_replication_single_primary_mode") == "ON", "group_replication_single_primary_mode = ON"),
        ] {
            ensure!(is_met, "set {fix} in my.cnf, and restart MySQL");
        }
        Ok(all)
    }

    /// Fails for a release of MySQL that is too old.
    pub(super) fn check_version(&self) -> Result<()> {
        let version = self.get("version");
        let series: Vec<u32> = version.split('.').take(2).map(|number| number.parse().unwrap_or(0)).collect();
        ensure!(series[..] >= OLDEST_VERSION[..], "MySQL {version} is not supported: upgrade it to 8.4 or later");
        Ok(())
    }

    pub(super) fn can_clone(&self) -> bool {
        self.0.contains_key("clone_valid_donor_list")
    }

    /// Gives a clone the TLS settings of the group's recovery, as MySQL does for its own. Returns the statement's option.
    pub(super) async fn prepare_to_clone(&self, conn: &mut Conn) -> Result<&'static str> {
        if self.get("group_replication_recovery_use_ssl") != "ON" {
            return Ok("");
        }
        let files = CLONE_TLS_FILES.map(|(name, source)| (name, self.get(source).to_owned()));
        self.set(conn, files.into()).await?;
        Ok("require ssl")
    }

    /// The owner's name for the group, or else one that every member derives from the database's name. It must be a UUID.
    pub(super) fn group_name(&self, database: &Database) -> String {
        let configured = self.get("group_replication_group_name");
        if !configured.is_empty() {
            return configured.to_lowercase();
        }
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, database.name.as_str().as_bytes());
        let hex = hex::encode(digest);
        [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &hex[part]).join("-")
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |variable| variable.value.as_str())
    }

    fn is_free(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|variable| variable.is_free)
    }

    async fn set(&self, conn: &mut Conn, wanted: Vec<(&str, String)>) -> Result<()> {
        for (name, value) in wanted.into_iter().filter(|(name, value)| self.get(name) != value) {
            let value = if value.parse::<u64>().is_ok() { value } else { literal(&value) };
            tracing::info!("setting {name} = {value}");
            conn.query_drop(format!("set global {name} = {value}")).await?;
        }
        Ok(())
    }

    /// Sets the variables that may change while the server is in its group.
    pub(super) async fn pin(
        &self,
        conn: &mut Conn,
        database: &Database,
        me: &DatabaseMember,
        has_space: bool,
    ) -> Result<()> {
        let persisted: Vec<(String, String)> =
            conn.query("select variable_name, variable_value from performance_schema.persisted_variables").await?;
        for (name, value) in AT_STARTUP {
            if !persisted.iter().any(|(n, v)| n == name && v == value) {
                conn.query_drop(format!("set persist_only {name} = {value}")).await?;
            }
        }
        let mut wanted: Vec<_> = PINNED.map(|(name, value)| (name, value.to_owned())).into();
        let rank = database.members.iter().position(|member| member.id == me.id).unwrap_or_default();
        // The group prefers the member with the highest weight, so weights fall in the order of the database's file.
        // A member without disk space could not apply its backlog, and its election would never end.
        let weight = if me.promote && has_space { 90 - 10 * rank } else { 0 };
        wanted.push(("group_replication_member_weight", weight.to_string()));
        let addresses = || database.members.iter().map(|member| member.replication.as_str());
        wanted.push(("group_replication_group_seeds", addresses().collect::<Vec<_>>().join(",")));
        if self.get("group_replication_consistency") == "EVENTUAL" {
            wanted.push(("group_replication_consistency", "BEFORE_ON_PRIMARY_FAILOVER".to_owned()));
        }
        if self.is_free("max_connect_errors") {
            wanted.push(("max_connect_errors", CONNECT_ERRORS_MAX.to_string()));
        }
        if me.replication != me.writer && self.is_free("group_replication_ip_allowlist") {
            wanted.push(("group_replication_ip_allowlist", addresses().map(host).collect::<Vec<_>>().join(",")));
        }
        self.set(conn, wanted).await
    }

    /// MySQL turns `offline_mode` on when a member is expelled. On a member that routes lead to, it would refuse their
    /// clients.
    pub(super) async fn admit_clients(&self, conn: &mut Conn) -> Result<()> {
        self.set(conn, vec![("offline_mode", "OFF".to_owned())]).await
    }

    /// Sets the variables that may change only while the server is in no group.
    pub(super) async fn prepare_to_join(
        &self,
        conn: &mut Conn,
        database: &Database,
        me: &DatabaseMember,
    ) -> Result<()> {
        let mut wanted = vec![
            ("group_replication_communication_stack", stack(me).to_owned()),
            ("group_replication_local_address", me.replication.clone()),
            ("group_replication_bootstrap_group", "OFF".to_owned()),
            // Without TLS, the default authentication plugin needs the other member's public key.
            ("group_replication_recovery_get_public_key", "ON".to_owned()),
        ];
        if self.get("group_replication_group_name").is_empty() {
            wanted.push(("group_replication_group_name", self.group_name(database)));
        }
        if self.is_free("server_id") {
            wanted.push(("server_id", (1000 + u32::from(me.id.0)).to_string()));
        }
        self.set(conn, wanted).await?;
        self.admit_clients(conn).await?;
        self.pin(conn, database, me, true).await
    }

    /// The warning for an online member that would rejoin with other settings than its group runs on.
    pub(super) fn audit_stack(&self, me: &DatabaseMember) -> Option<String> {
        self.compare_stack(stack(me), &me.replication)
    }

    fn compare_stack(&self, wanted: &str, replication: &str) -> Option<String> {
        let running = self.get("group_replication_communication_stack");
        let address = self.get("group_replication_local_address");
        let fix = if running == "XCOM" {
            format!("set its `replication` to {address}")
        } else {
            "remove `replication`".to_owned()
        };
        let difference = if running != wanted {
            format!("the running group uses the {running} stack, but the database's file means {wanted}")
        } else if running == "XCOM" && port(address) != port(replication) {
            format!("it listens for its group at {address}, but the database's file says {replication}")
        } else {
            return None;
        };
        Some(format!("{difference}, so a member that leaves may not rejoin: {fix}"))
    }

    pub(super) fn audit(&self) -> MemberAudit {
        let connect_errors = self.get("max_connect_errors").parse().unwrap_or(CONNECT_ERRORS_MAX);
        let is_lossy = self.get("sync_binlog") != "1" || self.get("innodb_flush_log_at_trx_commit") != "1";
        let checks = [
            (
                is_lossy,
                "if all members crash, commits are lost: set sync_binlog and innodb_flush_log_at_trx_commit to 1",
            ),
            (
                self.get("report_host").is_empty(),
                "others may not find it to catch up from: set report_host to its address",
            ),
            (
                self.get("group_replication_ssl_mode") == "DISABLED"
                    || self.get("group_replication_recovery_use_ssl") != "ON",
                "replication is not encrypted: set group_replication_ssl_mode and group_replication_recovery_use_ssl",
            ),
            (
                !self.get("group_replication_force_members").is_empty(),
                "group_replication_force_members keeps it from joining again: clear it",
            ),
            (
                connect_errors < CONNECT_ERRORS_MAX
                    && !self.is_free("max_connect_errors")
                    && self.get("skip_name_resolve") != "ON",
                "TCP health checks can get a proxy's address blocked: remove max_connect_errors from my.cnf",
            ),
            (!self.can_clone(), "it can neither be seeded nor seed another: set plugin_load_add = mysql_clone.so"),
            (self.check_version().is_err(), "this MySQL is not supported: upgrade it to 8.4 or later"),
        ];
        let equal = ["version", "group_replication_group_name", "lower_case_table_names"];
        let equal = equal.into_iter().filter(|name| !self.get(name).is_empty());
        MemberAudit {
            lost_writes: Vec::new(),
            receivers: None,
            warnings: checks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect(),
            settings: equal.map(|name| (name.to_owned(), self.get(name).to_owned())).collect(),
        }
    }
}

/// Warnings that take longer to find, because they depend on the schema.
pub(super) async fn audit_tables(conn: &mut Conn) -> Result<Option<String>> {
    let tables: Vec<String> = conn.query(UNREPLICATED).await.context("cannot list the tables")?;
    let fix = "a group refuses writes to tables without InnoDB or a primary key, such as";
    let remedy = "alter them. A cloned member lacks the rows of those without InnoDB, so compare the members first";
    Ok((!tables.is_empty()).then(|| format!("{fix} {}: {remedy}", tables.join(", "))))
}

/// The first few of them.
pub(super) async fn tables_without_innodb(conn: &mut Conn) -> Result<Vec<String>> {
    conn.query(NOT_INNODB).await.context("cannot list the tables")
}

/// Fails if the other members would not get the rows of some table.
pub(super) async fn check_engines(conn: &mut Conn) -> Result<()> {
    let tables = tables_without_innodb(conn).await?;
    ensure!(
        tables.is_empty(),
        "a clone copies no rows of tables without InnoDB, such as {}: with the agent stopped, run `set global \
         super_read_only = OFF` and `alter table … engine = InnoDB`",
        tables.join(", ")
    );
    Ok(())
}

/// An event runs only on the server where it was created or last enabled.
pub(super) async fn audit_events(conn: &mut Conn) -> Result<Option<String>> {
    let events: Vec<(String, bool)> = conn.query(EVENTS).await.context("cannot list the events")?;
    if let Some((name, _)) = events.iter().find(|(_, is_enabled)| !is_enabled) {
        let fix = "run `alter event … enable` here, or `alter event … disable` if it is not wanted";
        return Ok(Some(format!("some events do not run on this primary, such as {name}: {fix}")));
    }
    let fix = "run `alter event … enable` on each new primary";
    Ok(events.first().map(|(name, _)| format!("events such as {name} would stop at a change of primary: {fix}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configured(values: &[(&str, &str)]) -> Variables {
        let variable = |value: &str| Variable { value: value.to_owned(), is_free: false };
        Variables(values.iter().map(|(name, value)| ((*name).to_owned(), variable(value))).collect())
    }

    #[test]
    fn versions_before_8_4_are_refused() {
        for (version, is_supported) in [("8.0.40-31", false), ("8.3.0", false), ("8.4.2", true), ("10.0.1", true)] {
            assert_eq!(configured(&[("version", version)]).check_version().is_ok(), is_supported, "{version}");
        }
    }

    #[test]
    fn adopted_xcom_group_is_compared_with_the_file() {
        let running = configured(&[
            ("group_replication_communication_stack", "XCOM"),
            ("group_replication_local_address", "db1:33061"),
        ]);
        assert_eq!(running.compare_stack("XCOM", "10.0.1.5:33061"), None);
        for (stack, replication) in [("MYSQL", "10.0.1.5:3306"), ("XCOM", "10.0.1.5:33062")] {
            let warning = running.compare_stack(stack, replication).unwrap();
            assert!(warning.ends_with("set its `replication` to db1:33061"), "{warning}");
        }
    }

    #[test]
    fn owners_low_max_connect_errors_is_reported_if_names_are_resolved() {
        for (skip_name_resolve, is_reported) in [("OFF", true), ("ON", false)] {
            let audit = configured(&[("max_connect_errors", "100"), ("skip_name_resolve", skip_name_resolve)]).audit();
            assert_eq!(audit.warnings.concat().contains("max_connect_errors"), is_reported);
        }
    }
}
