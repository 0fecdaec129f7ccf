//! Warns that a failover's estimate relies on a backup which the target's Velero does not list.
//!
//! The backup may be too new to be synced, or it may have been deleted. Once the holder is silent, nobody can tell.

use tidegate_domain::Wall;
use tidegate_volumes::{Backup, Facts, VolumeRecord};

/// The warning for a failover to the cluster `to`, if that lacks the newest backup.
pub(crate) fn failover_warning(record: &VolumeRecord, facts: &Facts, to: &str) -> Option<String> {
    let (_, report) = facts.report(to)?;
    let listed = &report.backups.as_ref()?.visible;
    let backups: Vec<&Backup> = record.backups_in(&facts.settings.backup_location.bucket).collect();
    describe(&backups, listed, to)
}

/// `backups` begins with the newest.
fn describe(backups: &[&Backup], listed: &[String], to: &str) -> Option<String> {
    let newest = backups.first().filter(|backup| !listed.contains(&backup.name))?;
    let consequence = match backups.iter().find(|backup| listed.contains(&backup.name)) {
        Some(older) => {
            let gap = Wall(newest.point_ms) - Wall(older.point_ms);
            format!("the next one that Velero lists is {gap} older")
        }
        None => "Velero lists no older one either".to_owned(),
    };
    let name = &newest.name;
    Some(format!(
        "the estimate relies on backup {name}, which Velero in {to} does not list now; if that was deleted, the \
         failover waits for it in vain, and {consequence}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_gives_the_further_loss_of_the_newest_listed_backup() {
        let backup = |name: &str, point_ms| Backup { name: name.into(), point_ms, ..Backup::default() };
        let backups = [&backup("c", 50_000), &backup("b", 30_000), &backup("a", 10_000)];
        assert_eq!(describe(&backups, &["c".into()], "west"), None);

        let warning = describe(&backups, &["a".into()], "west").unwrap();
        assert!(warning.contains("backup c, which Velero in west does not list"), "{warning}");
        assert!(warning.contains("the next one that Velero lists is 40"), "{warning}");
        assert!(describe(&backups, &[], "west").unwrap().ends_with("Velero lists no older one either"));
    }
}
