//! Configures PostgreSQL through files in its data directory, mainly `tidegate.conf`, which `postgresql.conf` is made
//! to include.

use super::old_copy::ExpectedData;
use crate::member::{ReplicationLogin, SLOT_OPTION, TOOL_PREFIX};
use crate::sql::SESSION_SETTINGS;
use std::fs;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use tidegate_config::DatabaseMember;
use tidegate_domain::Epoch;
use tidegate_process::file::{Mode, replace_file};

const MANAGED_CONFIG: &str = "tidegate.conf";
const INCLUDE: &str = "include_if_exists = 'tidegate.conf'";
/// Marker that the directory may hold writes that no other member has. Created on becoming primary, and removed once it
/// follows or is rewound.
pub(super) const WAS_PRIMARY: &str = "tidegate.led";
pub(super) const STANDBY: &str = "standby.signal";
/// Marker that `wal_level` is `logical`, so that slots for logical replication may exist.
pub(super) const LOGICAL: &str = "tidegate.logical";
/// Settings that `pg_basebackup -R` and other failover managers leave in `postgresql.auto.conf`, where they would
/// override `tidegate.conf`.
const UPSTREAM_SETTINGS: [&str; 2] = ["primary_conninfo", "primary_slot_name"];
/// WAL that every member retains, for standbys that have not used their slot there yet.
const WAL_KEEP_SIZE: &str = "1GB";
/// Placeholder standby name, used when writes must wait but there is no standby yet. No real standby has this name.
const PLACEHOLDER_STANDBY: &str = "-";

/// Contents of the history file of a skipped timeline.
const PLACEHOLDER_HISTORY: &str = "# never served\n";

/// Addresses of the primary to follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Upstream {
    /// `HOST:PORT` of its replication listener.
    pub(crate) replication: String,
}

impl Upstream {
    pub(super) fn of(member: &DatabaseMember) -> Self {
        Self { replication: member.replication.clone() }
    }
}

/// The contents of `tidegate.conf` that change.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplicationConfig {
    pub(super) upstream: Option<Upstream>,
    /// Whether to use this member's slot at the upstream.
    pub(super) has_slot: bool,
    /// The value of `synchronous_standby_names`.
    pub(super) standbys: String,
    /// The slots of the standbys that could succeed this primary.
    pub(super) standby_slots: Vec<String>,
    /// The member must get no more WAL, not even from an archive.
    pub(super) is_barred: bool,
}

/// A member's data directory.
#[derive(Debug, Clone)]
pub(crate) struct DataDir {
    /// `PGDATA`.
    pub(crate) data: PathBuf,
    /// The agent's state directory, for files that must survive a rewind.
    pub(crate) state: PathBuf,
    /// Directory of PostgreSQL's binaries.
    pub(crate) bin: PathBuf,
    /// This member's name, used as its `application_name` on the primary.
    pub(crate) name: String,
    /// The name of this member's replication slot on the others.
    pub(crate) slot: String,
    /// Credentials for connecting to other members.
    pub(crate) login: ReplicationLogin,
}

/// Quotes a value for a configuration file or connection string.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// Builds `synchronous_standby_names`, for example `ANY 1 ("pg-b", "pg-c")`.
#[must_use]
pub(super) fn standby_names(quorum: u8, names: &[&str]) -> String {
    if quorum == 0 {
        return String::new();
    }
    let names = if names.is_empty() { &[PLACEHOLDER_STANDBY] } else { names };
    let names: Vec<String> = names.iter().map(|name| format!("\"{name}\"")).collect();
    format!("ANY {quorum} ({})", names.join(", "))
}

impl DataDir {
    /// Whether the directory contains a database.
    #[must_use]
    pub(crate) fn exists(&self) -> bool {
        self.data.join("PG_VERSION").is_file()
    }

    /// Whether it is configured as a standby. Promotion clears this.
    #[must_use]
    pub(crate) fn is_standby(&self) -> bool {
        self.data.join(STANDBY).is_file()
    }

    /// Whether it may hold writes that no other member has.
    #[must_use]
    pub(crate) fn was_primary(&self) -> bool {
        self.data.join(WAS_PRIMARY).is_file()
    }

    /// Marks the directory as possibly holding writes that no other member has.
    pub(crate) fn mark_was_primary(&self) -> io::Result<()> {
        replace_file(&self.data.join(WAS_PRIMARY), "", Mode::DEFAULT)
    }

    /// Prepares the directory to start as a primary. Fails unless it contains the expected data.
    pub(super) async fn to_primary(&self, expected: ExpectedData) -> io::Result<()> {
        self.ensure_current(expected).await?;
        self.ensure_recorded_timeline(expected).await?;
        if !self.exists() {
            let shown = self.data.display();
            return Err(Error::other(format!(
                "{shown} contains no database: run `initdb` before `replica-agent found`"
            )));
        }
        self.ensure_complete()?;
        self.keep_raised_limits().await?;
        self.mark_was_primary()?;
        remove(&self.data.join(STANDBY))
    }

    /// Connects a tool such as `pg_basebackup`. Under the member's own name, it would acknowledge synchronous commits.
    pub(super) fn conninfo(&self, address: &str, database: Option<&str>) -> String {
        self.conninfo_as(&format!("{TOOL_PREFIX}{}", self.name), SESSION_SETTINGS, address, database)
    }

    fn conninfo_as(&self, name: &str, options: &str, address: &str, database: Option<&str>) -> String {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "5432"));
        let host = host.trim_matches(['[', ']']);
        let ReplicationLogin { user, passfile, sslmode, sslrootcert } = &self.login;
        // Detect a silently failed host within seconds.
        let mut conninfo = format!(
            "host={} port={port} user={} application_name={} sslmode={sslmode} connect_timeout=3 keepalives_idle=2 \
             keepalives_interval=1 keepalives_count=3 tcp_user_timeout=5000",
            quoted(host),
            quoted(user),
            quoted(name)
        );
        let options = format!("{options} {SLOT_OPTION}{}", self.slot);
        conninfo += &format!(" options={}", quoted(options.trim_start()));
        for (key, file) in [("passfile", passfile), ("sslrootcert", sslrootcert)] {
            if let Some(file) = file {
                conninfo += &format!(" {key}={}", quoted(&file.display().to_string()));
            }
        }
        if let Some(database) = database {
            conninfo += &format!(" dbname={database}");
        }
        conninfo
    }

    /// PostgreSQL's major version, or 0 if there is no database.
    pub(super) fn major_version(&self) -> u32 {
        fs::read_to_string(self.data.join("PG_VERSION")).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(0)
    }

    fn config_text(&self, config: &ReplicationConfig) -> String {
        let syncs_slots = self.major_version() >= 17 && self.data.join(LOGICAL).exists();
        let upstream = config.upstream.as_ref();
        let conninfo =
            upstream.map(|to| self.conninfo_as(&self.name, "", &to.replication, syncs_slots.then_some("postgres")));
        // PostgreSQL logs a line for each attempt, and a barred member's attempts never end.
        let retry_interval = if config.is_barred { "1min" } else { "100ms" };
        let mut text = format!(
            "# Written by replica-agent at every change.\n\
             synchronous_standby_names = {}\n\
             primary_conninfo = {}\n\
             primary_slot_name = {}\n\
             wal_retrieve_retry_interval = {retry_interval}\n\
             wal_receiver_timeout = 5s\n\
             wal_keep_size = {WAL_KEEP_SIZE}\n",
            quoted(&config.standbys),
            quoted(&conninfo.unwrap_or_default()),
            quoted(if config.has_slot { &self.slot } else { "" })
        );
        if syncs_slots {
            // A subscriber must not get ahead of the standby that may become its source.
            text += &format!("synchronized_standby_slots = {}\n", quoted(&config.standby_slots.join(",")));
        }
        if syncs_slots && config.has_slot && upstream.is_some() {
            text += "sync_replication_slots = on\nhot_standby_feedback = on\n";
        }
        if config.is_barred {
            text += "restore_command = ''\n";
        }
        text
    }

    /// Writes `tidegate.conf`, and makes sure that it is in effect. Returns whether anything changed.
    pub(super) fn write_config(&self, config: &ReplicationConfig) -> io::Result<bool> {
        if !self.exists() {
            return Ok(false);
        }
        let text = self.config_text(config);
        let changes = [
            edit(&self.data.join(MANAGED_CONFIG), |before| (before != text).then_some(text.clone()))?,
            edit(&self.data.join("postgresql.conf"), with_include)?,
            edit(&self.data.join("postgresql.auto.conf"), without_upstream_settings)?,
        ];
        Ok(changes.contains(&true))
    }

    /// The timelines that have a history file, in ascending order.
    pub(super) fn timelines(&self) -> io::Result<Vec<u32>> {
        let mut all = Vec::new();
        for file in fs::read_dir(self.data.join("pg_wal"))? {
            let name = file?.file_name();
            if let Some(digits) = name.to_str().and_then(|name| name.strip_suffix(".history")) {
                all.extend(u32::from_str_radix(digits, 16).ok());
            }
        }
        all.sort_unstable();
        Ok(all)
    }

    pub(super) fn history(&self, timeline: u32) -> PathBuf {
        self.data.join(format!("pg_wal/{timeline:08X}.history"))
    }

    /// The marker that a history file is `ready` for the archiver, or `done`.
    pub(super) fn archive_status(&self, timeline: u32, status: &str) -> PathBuf {
        self.data.join(format!("pg_wal/archive_status/{timeline:08X}.history.{status}"))
    }

    /// Removes placeholder history files beyond the newest real one, left by an interrupted promotion. A standby would
    /// otherwise target the last of them and never reach it.
    pub(super) fn release_timelines(&self) -> io::Result<()> {
        for path in self.timelines()?.into_iter().rev().map(|timeline| self.history(timeline)) {
            if fs::read(&path)? != PLACEHOLDER_HISTORY.as_bytes() {
                break;
            }
            remove(&path)?;
        }
        Ok(())
    }

    /// Makes the next promotion use its epoch as the timeline number, which no other member can take. PostgreSQL picks
    /// the number after the last history file, so placeholders are written for the gap. Fails if the timeline has
    /// already reached the epoch.
    pub(crate) fn reserve_timelines(&self, current: u32, epoch: Epoch) -> io::Result<()> {
        let next = u32::try_from(epoch.0).map_err(Error::other)?;
        if next <= current {
            return Err(Error::other(format!(
                "timeline {current} is not below epoch {epoch}: was `replica-agent found` run again for this database?"
            )));
        }
        for timeline in current + 1..next {
            let file = self.history(timeline);
            // A standby marks the files that it receives as archived, but their primary may have died first.
            remove(&self.archive_status(timeline, "done"))?;
            if !file.exists() {
                replace_file(&file, PLACEHOLDER_HISTORY, Mode::DEFAULT)?;
            }
        }
        Ok(())
    }
}

/// `postgresql.conf` with the line that includes the managed file, or `None` if it is to be left alone.
fn with_include(config: &str) -> Option<String> {
    let has_include = config.lines().any(|line| line.trim() == INCLUDE);
    // An empty file may be one that an editor is writing.
    if config.is_empty() || has_include {
        return None;
    }
    Some(format!("{}\n{INCLUDE}\n", config.trim_end()))
}

/// `postgresql.auto.conf` without [`UPSTREAM_SETTINGS`], or `None` if it has none of them.
fn without_upstream_settings(config: &str) -> Option<String> {
    let sets_upstream = |line: &str| UPSTREAM_SETTINGS.iter().any(|name| line.starts_with(name));
    config.lines().any(sets_upstream).then(|| without_lines(config, sets_upstream))
}

fn without_lines(text: &str, is_unwanted: impl Fn(&str) -> bool) -> String {
    text.lines().filter(|line| !is_unwanted(line.trim())).flat_map(|line| [line, "\n"]).collect()
}

/// Replaces a file's text if `change` returns a new one, and returns whether it did. A missing file counts as empty.
fn edit(path: &Path, change: impl FnOnce(&str) -> Option<String>) -> io::Result<bool> {
    let before = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        text => text?,
    };
    let Some(text) = change(&before) else { return Ok(false) };
    replace_file(path, &text, Mode::DEFAULT)?;
    Ok(true)
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data_dir(data: &Path) -> DataDir {
        let login = ReplicationLogin {
            user: "o'brien".to_owned(),
            passfile: None,
            sslmode: "disable".to_owned(),
            sslrootcert: None,
        };
        let (name, slot) = ("pg-a".to_owned(), "tidegate_0".to_owned());
        DataDir { data: data.to_owned(), state: PathBuf::new(), bin: PathBuf::new(), name, slot, login }
    }

    #[test]
    fn synchronous_writes_block_when_there_is_no_standby() {
        assert_eq!(standby_names(1, &["pg-b", "pg-c"]), "ANY 1 (\"pg-b\", \"pg-c\")");
        assert_eq!(standby_names(1, &[]), "ANY 1 (\"-\")");
        assert_eq!(standby_names(0, &["pg-b"]), "");
    }

    #[test]
    fn config_write_is_idempotent_and_preserves_postgresql_conf() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = data_dir(dir.path());
        let upstream = Upstream { replication: "[::1]:5433".to_owned() };
        let config = ReplicationConfig { upstream: Some(upstream), ..ReplicationConfig::default() };
        assert!(!data_dir.write_config(&config).unwrap(), "there is no database yet");
        let files = [
            ("PG_VERSION", "15", "15"),
            ("postgresql.conf", "work_mem = 1GB", "work_mem = 1GB\ninclude_if_exists = 'tidegate.conf'\n"),
            ("postgresql.auto.conf", "primary_conninfo = 'host=old'\njit = off\n", "jit = off\n"),
        ];
        files.iter().for_each(|(name, before, _)| fs::write(dir.path().join(name), before).unwrap());
        assert!(data_dir.write_config(&config).unwrap() && !data_dir.write_config(&config).unwrap());
        for (name, _, after) in files {
            assert_eq!(fs::read_to_string(dir.path().join(name)).unwrap(), after);
        }
        let managed = fs::read_to_string(dir.path().join(MANAGED_CONFIG)).unwrap();
        assert!(managed.contains(r"primary_conninfo = 'host=\'::1\' port=5433 user=\'o\\\'brien\'"), "{managed}");
    }

    #[test]
    fn a_promotion_takes_the_timeline_of_its_epoch() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        let data_dir = data_dir(dir.path());
        data_dir.reserve_timelines(3, Epoch(6)).unwrap();
        let mut files: Vec<_> =
            fs::read_dir(dir.path().join("pg_wal")).unwrap().map(|f| f.unwrap().file_name()).collect();
        files.sort();
        assert_eq!(files, ["00000004.history", "00000005.history"]);
        assert!(data_dir.reserve_timelines(6, Epoch(6)).is_err());
        fs::write(dir.path().join("pg_wal/00000003.history"), "1\t0/3000000\n").unwrap();
        data_dir.release_timelines().unwrap();
        assert_eq!(fs::read_dir(dir.path().join("pg_wal")).unwrap().count(), 1, "unused reservations are removed");
    }
}
