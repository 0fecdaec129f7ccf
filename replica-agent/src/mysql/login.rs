//! The account with which members connect to each other, and the warning when its password changes.
//!
//! MySQL keeps the password with which it joined, and needs it whenever another member joins. After a change the group
//! therefore keeps working, until a member restarts and the others cannot log in to it.

use super::data::hash;
use super::server::{Server, describe, password};
use super::settings::literal;
use anyhow::{Result, ensure};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use std::io::ErrorKind;
use std::path::PathBuf;
use tidegate_process::file::{Mode, replace_file};

const CHANGED_AT: &str =
    "select concat_ws('', max(unix_timestamp(password_last_changed))) from mysql.user where user = ?";
/// Counts the accounts of this name that the socket cannot test, because they are limited to some hosts or require TLS.
const RESTRICTED: &str = "select count(*) from mysql.user where user = ? and (host <> '%' or ssl_type <> '')";
const OUTDATED: &str = "the replication password has changed since it joined, so a member that restarts may not get back \
    in: update --standby-password-file, and run `stop group_replication` on one standby at a time";

#[derive(Debug, Clone)]
pub(super) struct GroupLogin {
    pub(super) user: String,
    /// Without it, MySQL uses the credentials stored for its recovery channel.
    pub(super) password_file: Option<PathBuf>,
    /// Holds the [version](Self::version) of the password with which MySQL joined.
    pub(super) version_file: PathBuf,
}

impl GroupLogin {
    pub(super) fn password(&self) -> Result<Option<String>> {
        self.password_file.as_deref().map(password).transpose()
    }

    /// The options of `start group_replication`.
    pub(super) fn start_options(&self, password: Option<&str>) -> String {
        let options = |password| format!("user = {}, password = {}", literal(&self.user), literal(password));
        password.map(options).unwrap_or_default()
    }

    /// Fails if the member's own MySQL is known to refuse the password, as after the restore of an old backup.
    pub(super) async fn verify(&self, server: &Server, conn: &mut Conn) -> Result<()> {
        let Some(password) = self.password()? else { return Ok(()) };
        let restricted: Option<u64> = conn.exec_first(RESTRICTED, (&self.user,)).await.ok().flatten();
        let is_denied = restricted == Some(0) && server.denies(&self.user, &password).await;
        ensure!(
            !is_denied,
            "its own MySQL refuses {} with the password in --standby-password-file: correct the file, or stop the agent \
             and set that password here under `set global super_read_only = OFF; set sql_log_bin = 0`",
            self.user
        );
        Ok(())
    }

    /// Changes with the password in MySQL or in the file. It has too few bits of the hash to give the password away.
    async fn version(&self, conn: &mut Conn, password: &str) -> Result<String> {
        let changed_at: Option<String> = conn.exec_first(CHANGED_AT, (&self.user,)).await?;
        Ok(format!("{} {:04x}\n", changed_at.unwrap_or_default(), hash(password) & 0xffff))
    }

    pub(super) async fn record_join(&self, conn: &mut Conn, password: &str) -> Result<()> {
        let version = self.version(conn, password).await?;
        Ok(replace_file(&self.version_file, &version, Mode::DEFAULT)?)
    }

    /// The warning for an online member whose password is outdated.
    pub(super) async fn audit(&self, conn: &mut Conn) -> Option<String> {
        let checked = self.check(conn).await;
        checked.unwrap_or_else(|error| {
            Some(format!("the agent cannot check the replication account: {}", describe(&error)))
        })
    }

    async fn check(&self, conn: &mut Conn) -> Result<Option<String>> {
        let Some(password) = self.password()? else { return Ok(None) };
        match std::fs::read_to_string(&self.version_file) {
            // It joined without this agent.
            Err(error) if error.kind() == ErrorKind::NotFound => self.record_join(conn, &password).await.map(|()| None),
            joined_with => Ok((joined_with? != self.version(conn, &password).await?).then(|| OUTDATED.to_owned())),
        }
    }
}
