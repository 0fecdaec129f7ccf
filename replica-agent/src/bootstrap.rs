//! Creates a database's initial record. An operator runs this once; afterwards the record changes only by
//! compare-and-set.

use crate::args::BootstrapArgs;
use crate::engine::Engine;
use crate::global_store::store;
use crate::member::MemberIdentity;
use crate::mysql::Mysql;
use crate::postgres::Postgres;
use anyhow::{bail, ensure};
use tidegate_config::DatabaseEngine;
use tidegate_domain::{DatabaseMembership, DatabaseRecord, EpochStamp, FencedBy, MemberSet, SyncMode};
use tidegate_failover::{DatabaseRecordError, DatabaseRecordStore};

pub(crate) async fn bootstrap(args: BootstrapArgs) -> anyhow::Result<()> {
    let me = MemberIdentity::load(&args.member_args)?;
    let database = me.database();
    let may_be_primary = database.member(me.id).is_some_and(|member| member.promote);
    ensure!(may_be_primary, "{} is declared with `promote: false`: run this on another member", me.name);
    let (epoch, phase) = match database.engine {
        DatabaseEngine::Postgresql => Postgres::found(&args).await?,
        DatabaseEngine::Mysql => Mysql::found(&args).await?,
    };
    let members = database.members.iter().map(|m| m.id).collect();
    let primary = me.id;
    let quorum = me.quorum;
    let record = move |incarnation| DatabaseRecord {
        stamp: EpochStamp { incarnation, epoch },
        phase,
        primary: Some(primary),
        tried: MemberSet::NONE,
        membership: DatabaseMembership {
            members,
            acknowledged: MemberSet::only(primary),
            ..DatabaseMembership::default()
        },
        sample: None,
        sync: SyncMode { quorum, standbys: MemberSet::NONE },
        fenced_by: FencedBy::Lease,
        accepted_loss: None,
        switchover_target: None,
        last_promotion: None,
        peak_rate: 0,
        notes: tidegate_domain::FailoverNotes::default(),
    };
    let records = DatabaseRecordStore::new(store(&args.member_args).await?, database.name.as_str());
    match records.with(move |records| records.create(record)).await {
        Ok(_) if database.engine == DatabaseEngine::Mysql => {
            eprintln!("{} is registered; a server starts its group once every member's agent answers", database.name);
        }
        Ok(_) => eprintln!("{} starts in epoch {epoch} with {} as its primary", database.name, me.name),
        Err(DatabaseRecordError::Conflict) => bail!("the store already has a record for {}", database.name),
        Err(error) => return Err(error.into()),
    }
    Ok(())
}
