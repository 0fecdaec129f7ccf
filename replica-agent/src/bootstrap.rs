//! Creates a database's initial record. An operator runs this once; afterwards the record changes only by
//! compare-and-set.

use crate::cli::{BootstrapArgs, PostgresPaths};
use crate::serve::{load_identity, store};
use anyhow::{Context, ensure};
use tidegate_domain::{
    DatabaseMembership, DatabaseRecord, Epoch, EpochStamp, FailoverPhase, FencedBy, Incarnation, MemberId, MemberSet,
    SyncMode,
};
use tidegate_failover::{DatabaseRecordError, DatabaseRecordStore};

/// Reads the data directory's timeline.
fn timeline(paths: &PostgresPaths) -> anyhow::Result<u64> {
    let program = paths.bin.join("pg_controldata");
    let output = std::process::Command::new(&program).env("LC_ALL", "C").arg("-D").arg(&paths.data).output();
    let output = output.with_context(|| program.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    let line = text.lines().find_map(|line| line.strip_prefix("Latest checkpoint's TimeLineID:"));
    line.and_then(|number| number.trim().parse().ok()).with_context(|| format!("{}: no timeline", program.display()))
}

/// Builds a record in which only `primary` is acknowledged. The epoch equals the current timeline, so that each
/// promotion's timeline matches its epoch.
fn initial_record(
    primary: MemberId,
    members: MemberSet,
    quorum: u8,
    timeline: u64,
) -> impl FnOnce(Incarnation) -> DatabaseRecord {
    move |incarnation| DatabaseRecord {
        stamp: EpochStamp { incarnation, epoch: Epoch(timeline) },
        phase: FailoverPhase::Steady,
        primary: Some(primary),
        tried: MemberSet::NONE,
        membership: DatabaseMembership { members, acknowledged: MemberSet::only(primary), leaving: MemberSet::NONE },
        sample: None,
        sync: SyncMode { quorum, standbys: MemberSet::NONE },
        fenced_by: FencedBy::Lease,
        accepted_loss: None,
        switchover_target: None,
        last_promotion: None,
        peak_rate: 0,
    }
}

pub(crate) async fn bootstrap(args: BootstrapArgs) -> anyhow::Result<()> {
    let me = load_identity(&args.member_args)?;
    let timeline = timeline(&args.paths)?;
    ensure!(
        args.paths.data.join("postgresql.conf").is_file(),
        "{} contains no postgresql.conf. Debian keeps it in /etc/postgresql: move it here with pg_hba.conf and \
         pg_ident.conf, and remove the lines that set file and directory paths",
        args.paths.data.display()
    );
    let members: MemberSet = me.database.members.iter().map(|m| m.id).collect();
    let record = initial_record(me.id, members, me.database.quorum, timeline);
    let records = DatabaseRecordStore::new(store(&args.member_args).await?, me.database.name.as_str());
    match records.with(move |records| records.create(record)).await {
        Ok(_) => {
            eprintln!(
                "{} starts in epoch {timeline} with {} as its primary",
                me.database.name, args.member_args.member
            );
            Ok(())
        }
        Err(DatabaseRecordError::Conflict) => anyhow::bail!("the store already has a record for {}", me.database.name),
        Err(error) => Err(error.into()),
    }
}
