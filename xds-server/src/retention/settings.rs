//! The retention setting, which is kept in the store, and the flags that change it.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use tidegate_controller::keys;
use tidegate_domain::Millis;
use tidegate_store::{Condition, Op, Store, Txn};

const DAY: Millis = Millis(24 * Millis::HOUR.0);
const MIB: u64 = 1 << 20;
/// A segment takes at most one part in this many of each limit, so the limits are met to that precision.
const SEGMENTS: u64 = 16;

#[derive(Debug, Clone, Default, clap::Args)]
#[group(id = "retention-flags")]
pub(crate) struct Flags {
    /// Whether to archive history and prune it from the store. Saved in the store, like the two limits. New stores
    /// start with `on`; without the flag, a store keeps its setting.
    #[arg(long, value_name = "on|off", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) retention: Option<bool>,
    /// Prune history older than this, at least 1m. Initially 90d. Implies `--retention on`.
    #[arg(long, value_name = "DURATION", value_parser = age)]
    pub(crate) retention_age: Option<Millis>,
    /// Prune the oldest history to stay within this size, at least 1MiB. Initially 256MiB. Implies `--retention on`.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    pub(crate) retention_size: Option<u64>,
    /// Directory for this server's archive of the history. Defaults to a location next to the store directory, or to
    /// /var/lib/tidegate/store-archive with etcd.
    #[arg(long, value_name = "DIR")]
    pub(crate) archive_dir: Option<PathBuf>,
}

fn age(text: &str) -> Result<Millis> {
    let millis = tidegate_process::duration::parse_millis(text)?;
    ensure!(millis >= 60_000, "the minimum is 1m");
    Ok(Millis(millis))
}

fn size(text: &str) -> Result<u64> {
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit = match unit.trim() {
        "" | "B" => Some(1),
        "M" | "MB" => Some(1_000_000),
        "G" | "GB" => Some(1_000_000_000),
        "Mi" | "MiB" => Some(MIB),
        "Gi" | "GiB" => Some(MIB << 10),
        _ => None,
    };
    let bytes = unit.and_then(|unit| number.parse::<u64>().ok()?.checked_mul(unit));
    let bytes = bytes.context("write a whole number of bytes, MB, MiB, GB or GiB, such as 256MiB")?;
    ensure!(bytes >= MIB, "the minimum is 1MiB");
    Ok(bytes)
}

impl Flags {
    /// The setting that results from applying these flags to the stored one.
    pub(super) fn applied_to(&self, stored: Option<Setting>) -> Option<Setting> {
        let has_limit = self.retention_age.is_some() || self.retention_size.is_some();
        let enabled = match self.retention {
            Some(enabled) => enabled,
            None if has_limit => true,
            None => return stored,
        };
        let Setting { max_age, max_bytes, .. } = stored.unwrap_or(Setting::DEFAULT);
        let max_age = self.retention_age.unwrap_or(max_age);
        let max_bytes = self.retention_size.unwrap_or(max_bytes);
        Some(Setting { enabled, max_age, max_bytes })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) enabled: bool,
    pub(super) max_age: Millis,
    pub(super) max_bytes: u64,
}

impl Setting {
    pub(super) const DEFAULT: Self = Self { enabled: true, max_age: Millis(90 * DAY.0), max_bytes: 256 * MIB };

    /// The size at which a segment is sealed. Segments are handled in memory, so there is a fixed maximum.
    pub(super) fn segment_bytes(self) -> u64 {
        (self.max_bytes / SEGMENTS).min(16 * MIB)
    }

    /// The age at which a segment is sealed.
    pub(super) fn segment_age(self) -> Millis {
        Millis(self.max_age.0 / SEGMENTS).min(DAY)
    }

    /// The limit for sealed segments. It leaves space for the open segment, and for blobs that await collection.
    pub(super) fn sealed_bytes(self) -> u64 {
        self.max_bytes - 3 * self.segment_bytes()
    }

    /// Format 1: the switch, the age in milliseconds and the size in bytes.
    pub(super) fn encode(self) -> String {
        format!("1 {} {} {}", self.enabled, self.max_age.0, self.max_bytes)
    }

    pub(super) fn decode(text: &str) -> Option<Self> {
        let ["1", enabled, age, bytes] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            enabled: enabled.parse().ok()?,
            max_age: Millis(age.parse().ok()?),
            max_bytes: bytes.parse().ok()?,
        })
    }
}

/// Turns retention on in a store that has no journal yet. Call before the first write of the journal.
pub(crate) fn initialise(store: &dyn Store) -> Result<()> {
    const SIGNS_OF_USE: [&str; 3] = [keys::END, keys::RETENTION, keys::RESTORING];
    // Read first, because a full store refuses even a write whose conditions fail.
    if store.get_all(&SIGNS_OF_USE)?.iter().all(Option::is_none) {
        let txn = Txn::of(vec![Op::put(keys::RETENTION, Setting::DEFAULT.encode())]).urgent();
        store.txn(SIGNS_OF_USE.into_iter().fold(txn, |txn, key| txn.when(key, Condition::Absent)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    fn applied(args: &str, stored: Option<Setting>) -> Result<Option<String>, String> {
        let cli = crate::flags::Cli::try_parse_from(["xds-server"].into_iter().chain(args.split_whitespace()));
        Ok(cli.map_err(|error| error.to_string())?.serve.history.applied_to(stored).map(Setting::encode))
    }

    #[test]
    fn flags_change_only_what_they_name() {
        let off = Setting::decode("1 false 60000 2000000");
        for (args, stored, expected) in [
            ("", None, None),
            ("--archive-dir here", off, Some("1 false 60000 2000000")),
            ("--retention on", None, Some("1 true 7776000000 268435456")),
            ("--retention-size 1GiB", off, Some("1 true 60000 1073741824")),
            ("--retention off --retention-age 2h", off, Some("1 false 7200000 2000000")),
        ] {
            assert_eq!(applied(args, stored), Ok(expected.map(str::to_owned)), "{args}");
        }
    }

    #[test]
    fn invalid_limits_are_refused_with_the_fix() {
        for (args, expected) in [
            ("--retention-size 256", "the minimum is 1MiB"),
            ("--retention-size 1.5GiB", "such as 256MiB"),
            ("--retention-size 99999999999999GiB", "such as 256MiB"),
            ("--retention-age 0s", "the minimum is 1m"),
        ] {
            let error = applied(args, None).unwrap_err();
            assert!(error.contains(expected), "{args}: {error}");
        }
    }
}
