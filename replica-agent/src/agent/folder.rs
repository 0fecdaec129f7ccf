//! PostgreSQL's data folder: what it is told by files.
//!
//! Owns `tidegate.conf`, which `postgresql.conf` is made to include.

use super::seals::write;
use std::fs;
use std::io::{self, Error};
use std::path::{Path, PathBuf};
use tidegate_domain::Epoch;

const OWN: &str = "tidegate.conf";
const INCLUDE: &str = "include_if_exists = 'tidegate.conf'";
/// There while the folder may hold writes that no other member has: since it was a primary, until it follows or was rewound.
pub(super) const LED: &str = "tidegate.led";
pub(super) const STANDBY: &str = "standby.signal";
/// Log that a primary keeps for standbys that are away: who comes back later is copied anew.
const KEPT: &str = "1GB";
/// Named where writes must wait and there is nobody to wait for yet. No standby is called so.
const NOBODY: &str = "-";

/// The history of a timeline that is skipped.
const RESERVED: &str = "# never served\n";

/// How standbys come to the primary.
#[derive(Debug, Clone)]
pub struct Login {
    /// Role with `REPLICATION`.
    pub user: String,
    /// A `.pgpass` file with its password.
    pub passfile: Option<PathBuf>,
    /// As libpq has it: `verify-full`, `require`, `disable`.
    pub sslmode: String,
    /// Who signs the doors' certificates; none: `~/.postgresql/root.crt`.
    pub sslrootcert: Option<PathBuf>,
}

/// Whom to follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// `HOST:PORT` of its standbys' door.
    pub replication: String,
    /// `HOST:PORT` of its writers' door.
    pub writer: String,
}

/// The folder of one member.
#[derive(Debug, Clone)]
pub struct Folder {
    /// `PGDATA`.
    pub data: PathBuf,
    /// The agent's own folder: for what must outlive a rewind.
    pub state: PathBuf,
    /// PostgreSQL's programs.
    pub bin: PathBuf,
    /// This member's name, by which the primary knows it.
    pub name: String,
    /// How it comes to others.
    pub login: Login,
}

/// A value in a configuration file or a connection string.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// `ANY 1 ("pg-b", "pg-c")`.
#[must_use]
pub(super) fn standby_names(quorum: u8, names: &[&str]) -> String {
    if quorum == 0 {
        return String::new();
    }
    let names = if names.is_empty() { &[NOBODY] } else { names };
    let names: Vec<String> = names.iter().map(|name| format!("\"{name}\"")).collect();
    format!("ANY {quorum} ({})", names.join(", "))
}

impl Folder {
    /// Whether there is any data.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.data.join("PG_VERSION").is_file()
    }

    /// Whether it was last told to be a standby. A promotion ends that.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.data.join(STANDBY).is_file()
    }

    /// Whether it may hold writes that no other member has.
    #[must_use]
    pub fn has_led(&self) -> bool {
        self.data.join(LED).is_file()
    }

    /// What follows is to be a primary's.
    ///
    /// # Errors
    /// When the disk does not take it.
    pub fn lead(&self) -> io::Result<()> {
        write(&self.data.join(LED), "")
    }

    /// To start as a primary.
    ///
    /// # Errors
    /// When the disk does not take it, or there is no data.
    pub fn to_primary(&self) -> io::Result<()> {
        if !self.exists() {
            let shown = self.data.display();
            return Err(Error::other(format!(
                "{shown} holds no database: `initdb` makes one, before `replica-agent found`"
            )));
        }
        self.is_whole()?;
        self.lead()?;
        remove(&self.data.join(STANDBY))
    }

    pub(super) fn conninfo(&self, address: &str, database: Option<&str>) -> String {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "5432"));
        let host = host.trim_matches(['[', ']']);
        let Login { user, passfile, sslmode, sslrootcert } = &self.login;
        // A host that went without a word is left within seconds.
        let mut all = format!(
            "host={} port={port} user={} application_name={} sslmode={sslmode} connect_timeout=3 keepalives_idle=2 \
             keepalives_interval=1 keepalives_count=3 tcp_user_timeout=5000",
            quoted(host),
            quoted(user),
            quoted(&self.name)
        );
        for (key, file) in [("passfile", passfile), ("sslrootcert", sslrootcert)] {
            all.extend(file.iter().map(|file| format!(" {key}={}", quoted(&file.display().to_string()))));
        }
        database.iter().for_each(|database| all = format!("{all} dbname={database}"));
        all
    }

    /// Writes what PostgreSQL is told; whether that is new.
    ///
    /// # Errors
    /// When the disk does not take it.
    pub fn tell(&self, leader: Option<&Leader>, standbys: &str) -> io::Result<bool> {
        if !self.exists() {
            return Ok(false);
        }
        let conninfo = leader.map_or_else(String::new, |leader| self.conninfo(&leader.replication, None));
        let text = format!(
            "# Written by replica-agent at every change.\n\
             synchronous_standby_names = {}\n\
             primary_conninfo = {}\n\
             wal_retrieve_retry_interval = 100ms\n\
             wal_receiver_timeout = 5s\n\
             wal_keep_size = {KEPT}\n",
            quoted(standbys),
            quoted(&conninfo)
        );
        let (own, main) = (self.data.join(OWN), self.data.join("postgresql.conf"));
        let before = fs::read_to_string(&main)?;
        if !before.lines().any(|line| line.trim() == INCLUDE) {
            write(&main, &format!("{}\n{INCLUDE}\n", before.trim_end()))?;
        }
        if fs::read_to_string(&own).is_ok_and(|there| there == text) {
            return Ok(false);
        }
        write(&own, &text).map(|()| true)
    }

    /// Removes the empty histories beyond the newest real one, which a promotion that was broken off has left:
    /// a standby would take the last of them for its goal, and find no way there.
    pub(super) fn release_timelines(&self) -> io::Result<()> {
        let mut all = Vec::new();
        for file in fs::read_dir(self.data.join("pg_wal"))? {
            let file = file?;
            let name = file.file_name();
            let number = name.to_str().and_then(|name| u32::from_str_radix(name.strip_suffix(".history")?, 16).ok());
            all.extend(number.map(|number| (number, file.path())));
        }
        all.sort();
        while let Some((_, path)) = all.pop() {
            if fs::read(&path)? != RESERVED.as_bytes() {
                break;
            }
            remove(&path)?;
        }
        Ok(())
    }

    /// Has the next promotion begin the timeline with the number of its epoch, which no other member ever takes: PostgreSQL takes the one after
    /// the last of which it finds a history, so that it is given empty ones.
    ///
    /// # Errors
    /// When the disk does not take it, or the timeline is further than the epoch.
    pub fn reserve_timelines(&self, now: u32, epoch: Epoch) -> io::Result<()> {
        let next = u32::try_from(epoch.0).map_err(Error::other)?;
        if next <= now {
            return Err(Error::other(format!(
                "timeline {now} is further than epoch {epoch}: was this database found anew?"
            )));
        }
        for timeline in now + 1..next {
            let file = self.data.join("pg_wal").join(format!("{timeline:08X}.history"));
            if !file.exists() {
                write(&file, RESERVED)?;
            }
        }
        Ok(())
    }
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

    fn folder(data: &Path) -> Folder {
        let login =
            Login { user: "o'brien".to_owned(), passfile: None, sslmode: "disable".to_owned(), sslrootcert: None };
        Folder { data: data.to_owned(), state: PathBuf::new(), bin: PathBuf::new(), name: "pg-a".to_owned(), login }
    }

    #[test]
    fn writes_that_must_wait_never_wait_for_nobody() {
        assert_eq!(standby_names(1, &["pg-b", "pg-c"]), "ANY 1 (\"pg-b\", \"pg-c\")");
        assert_eq!(standby_names(1, &[]), "ANY 1 (\"-\")");
        assert_eq!(standby_names(0, &["pg-b"]), "");
    }

    #[test]
    fn postgres_is_told_once_and_its_file_stays_the_owner_s() {
        let dir = tempfile::tempdir().unwrap();
        let folder = folder(dir.path());
        let leader = Leader { replication: "[::1]:5433".to_owned(), writer: "[::1]:5432".to_owned() };
        assert!(!folder.tell(None, "").unwrap(), "there is no database yet");
        fs::write(dir.path().join("PG_VERSION"), "15").unwrap();
        fs::write(dir.path().join("postgresql.conf"), "shared_buffers = 1GB\n").unwrap();
        assert!(folder.tell(Some(&leader), "").unwrap() && !folder.tell(Some(&leader), "").unwrap());
        let main = fs::read_to_string(dir.path().join("postgresql.conf")).unwrap();
        assert_eq!(main, "shared_buffers = 1GB\ninclude_if_exists = 'tidegate.conf'\n");
        let own = fs::read_to_string(dir.path().join(OWN)).unwrap();
        assert!(own.contains(r"primary_conninfo = 'host=\'::1\' port=5433 user=\'o\\\'brien\'"), "{own}");
    }

    #[test]
    fn a_promotion_takes_the_timeline_of_its_epoch() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("pg_wal")).unwrap();
        let folder = folder(dir.path());
        folder.reserve_timelines(3, Epoch(6)).unwrap();
        let mut files: Vec<_> =
            fs::read_dir(dir.path().join("pg_wal")).unwrap().map(|f| f.unwrap().file_name()).collect();
        files.sort();
        assert_eq!(files, ["00000004.history", "00000005.history"]);
        assert!(folder.reserve_timelines(6, Epoch(6)).is_err());
        fs::write(dir.path().join("pg_wal/00000003.history"), "1\t0/3000000\n").unwrap();
        folder.release_timelines().unwrap();
        assert_eq!(fs::read_dir(dir.path().join("pg_wal")).unwrap().count(), 1, "what was reserved in vain is gone");
    }
}
