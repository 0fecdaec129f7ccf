//! What people must hear of a database unasked: that it takes no writes, or that the next fault would end them.

use crate::databases::phase;
use crate::databases::told::{name, with_names};
use tidegate_config::Database;
use tidegate_domain::{Health, MemberId, Phase, Refusal};
use tidegate_failover::Picture;
use tidegate_failover::core::{Runs, Standing};

fn is_down(picture: &Picture, id: MemberId) -> bool {
    picture.members.get(&id).is_some_and(|(health, _)| *health == Health::Down)
}

/// The primary by the record, if no failover is under way.
fn primary(picture: &Picture) -> Option<MemberId> {
    let record = picture.record.as_ref()?;
    Standing::of(record, record.stamp.incarnation)?.primary
}

/// Whether writes are acknowledged, as far as the driver can tell.
pub(crate) fn serves(picture: &Picture) -> bool {
    let stopped = |id: &MemberId| match picture.members.get(id) {
        Some((_, Some(answer))) => answer.runs == Runs::Nothing,
        Some((_, None)) | None => false,
    };
    // A place may be down to the probers while its standby follows: only a lag shows that it does not.
    let lags = |id: &MemberId| {
        let against = picture.outlook.iter().filter(|(of, _)| of == id).flat_map(|(_, against)| against);
        against.into_iter().any(|refusal| matches!(refusal, Refusal::Lagging { .. }))
    };
    let enough = picture.record.as_ref().is_some_and(|record| {
        record.sync.of.iter().filter(|id| !stopped(id) && !lags(id)).count() >= usize::from(record.sync.quorum)
    });
    enough && primary(picture).is_some_and(|id| !is_down(picture, id))
}

/// Why a database takes no writes, in a sentence.
pub(crate) fn outage(database: &Database, picture: &Picture) -> Option<String> {
    let (record, name) = (picture.record.as_ref().filter(|_| !serves(picture))?, &database.name);
    let sentence = match (&record.phase, &picture.held, primary(picture)) {
        (Phase::Blocked(why), ..) => format!("database {name} is BLOCKED, nobody takes writes: {why}"),
        (_, Some(why), _) => format!("the primary of database {name} is down, and nobody could follow it: {why}"),
        (other, None, None) => format!("database {name} is between two primaries: {}", phase(other)),
        (_, None, Some(id)) if is_down(picture, id) => {
            let more = if picture.paused { ", and automation is paused: a person must promote" } else { "" };
            format!("the primary of database {name} is down{more}")
        }
        (_, None, Some(_)) => format!(
            "writes to database {name} wait: fewer standbys follow than the {} that must hold each",
            record.sync.quorum
        ),
    };
    Some(with_names(database, &sentence))
}

/// What puts a database at risk, a sentence each.
pub(crate) fn risks(database: &Database, picture: &Picture) -> Vec<String> {
    if let Some(why) = &picture.unread {
        return vec![format!(
            "its record cannot be read ({why}): nobody can be promoted, and a primary serves only while every member that it counts answers"
        )];
    }
    let Some(record) = picture.record.as_ref().filter(|_| serves(picture)) else { return Vec::new() };
    let mut all = Vec::new();
    if picture.outlook.iter().all(|(_, against)| !against.is_empty()) {
        all.push("nobody could follow its primary".to_owned());
    }
    if record.sync.quorum < database.quorum {
        all.push(
            "synchronous replication is not in force: look at the primary's synchronous_commit, and for ALTER SYSTEM"
                .to_owned(),
        );
    }
    for (id, against) in &picture.outlook {
        let who = name(database, *id);
        let forbidden = against.iter().filter(|refusal| matches!(refusal, Refusal::Forbidden(_)));
        all.extend(forbidden.map(|why| format!("{who} {why}: take it from the members, and delete its copy")));
        if record.roster.leaving.both(record.roster.acknowledged).has(*id) {
            all.push(format!("{who} is silent and still counted: writes would end if the store went away"));
        } else if let Some(why) = against.first().filter(|_| record.sync.quorum > 0 && record.sync.of.has(*id)) {
            all.push(format!("{who} may hold acknowledged writes alone and {why}: a failover may be BLOCKED"));
        }
    }
    all
}
