//! Creates a database's initial record. An operator runs this once; afterwards the record changes only by
//! compare-and-set.

use crate::cli::{Found, Owned};
use crate::serve::{me, store};
use anyhow::{Context, ensure};
use tidegate_domain::{Epoch, FencedBy, Incarnation, MemberId, Members, Phase, Record, Roster, Stamp, SyncMode};
use tidegate_failover::{KeptError, Ledger};

/// Reads the data directory's timeline.
fn timeline(owned: &Owned) -> anyhow::Result<u64> {
    let program = owned.bin.join("pg_controldata");
    let output = std::process::Command::new(&program).env("LC_ALL", "C").arg("-D").arg(&owned.data).output();
    let output = output.with_context(|| program.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    let line = text.lines().find_map(|line| line.strip_prefix("Latest checkpoint's TimeLineID:"));
    line.and_then(|number| number.trim().parse().ok()).with_context(|| format!("{}: no timeline", program.display()))
}

/// Builds a record in which only `primary` is acknowledged. The epoch equals the current timeline, so that each
/// promotion's timeline matches its epoch.
fn first(primary: MemberId, members: Members, quorum: u8, timeline: u64) -> impl FnOnce(Incarnation) -> Record {
    move |incarnation| Record {
        stamp: Stamp { incarnation, epoch: Epoch(timeline) },
        phase: Phase::Steady,
        primary: Some(primary),
        tried: Members::NONE,
        roster: Roster { members, acknowledged: Members::only(primary), leaving: Members::NONE },
        sample: None,
        sync: SyncMode { quorum, of: Members::NONE },
        fenced_by: FencedBy::Lease,
        glass: None,
        heir: None,
        choice: None,
        peak_rate: 0,
    }
}

pub(crate) async fn found(found: Found) -> anyhow::Result<()> {
    let me = me(&found.which)?;
    let timeline = timeline(&found.owned)?;
    ensure!(
        found.owned.data.join("postgresql.conf").is_file(),
        "{} contains no postgresql.conf. Debian keeps it in /etc/postgresql: move it here with pg_hba.conf and \
         pg_ident.conf, and remove the lines that set file and directory paths",
        found.owned.data.display()
    );
    let members: Members = me.database.members.iter().map(|m| m.id).collect();
    let record = first(me.id, members, me.database.quorum, timeline);
    let ledger = Ledger::new(store(&found.which).await?, me.database.name.as_str());
    match ledger.with(move |ledger| ledger.found(record)).await {
        Ok(_) => {
            eprintln!("{} starts in epoch {timeline} with {} as its primary", me.database.name, found.which.member);
            Ok(())
        }
        Err(KeptError::Overtaken) => anyhow::bail!("the store already has a record for {}", me.database.name),
        Err(error) => Err(error.into()),
    }
}
