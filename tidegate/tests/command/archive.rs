//! `audit` and `replay` for an auditor who has only the archive directory.

use super::{assert_exit, run, shown, stdout};
use std::fs;
use tempfile::TempDir;
use tidegate_controller::keys;
use tidegate_store::archive::{Archive, Position, Segment, Span};
use tidegate_store::record::{BackupPart, BackupReader, BlobHash, ChainLink, Decision, EntryBody, decode_entry};

/// Archives the history of the released version's demo in three files.
pub(super) fn archive() -> (TempDir, Archive, Vec<Span>) {
    archive_with(|_| {})
}

/// Like [`archive`], as if each decision had been recorded with this `edit`.
fn archive_with(edit: impl Fn(&mut Decision)) -> (TempDir, Archive, Vec<Span>) {
    let mut backup = BackupReader::begin(&include_bytes!("../../../xds-server/fixtures/3ed9be9.backup")[..]).unwrap();
    let mut all = Segment::default();
    while let Some(part) = backup.part().unwrap() {
        match part {
            BackupPart::Blob(bytes) => _ = all.blobs.insert(BlobHash::of(&bytes), bytes),
            BackupPart::Keys(rows) => {
                let entries = rows.iter().filter(|(key, _)| key.starts_with(keys::JOURNAL));
                all.entries.extend(entries.map(|(_, bytes)| decode_entry(bytes).unwrap()));
            }
        }
    }
    let mut end = ChainLink::default();
    for entry in &mut all.entries {
        if let EntryBody::Decision(decision) = &mut entry.body {
            edit(decision);
        }
        entry.previous_hash = end.hash;
        end = entry.link();
    }
    let dir = tempfile::tempdir().unwrap();
    let (archive, mut after) = (Archive::new(dir.path()), Position::default());
    for entries in all.entries.chunks(all.entries.len().div_ceil(3)) {
        let span = Span { after, last: entries.iter().fold(after, Position::advanced) };
        archive.ensure(span, &Segment { entries: entries.to_vec(), ..all.clone() }).unwrap();
        archive.set_newest(span).unwrap();
        after = span.last;
    }
    let spans = archive.files().unwrap();
    (dir, archive, spans)
}

#[test]
fn audit_and_replay_need_no_server() {
    let (dir, archive, spans) = archive();
    let (dir, end) = (shown(dir.path()), spans[2].last);
    let out = run(&["audit", "--archive", dir]);
    assert_exit(&out, 0, &format!("intact over {} entries", end.link.sequence));
    assert!(stdout(&out).contains("drain"), "{out:?}");
    let out = run(&["audit", "--archive", shown(&archive.path(spans[1]))]);
    assert_exit(&out, 0, &format!("intact over {} entries", spans[1].last.link.sequence));
    let out = run(&["replay", "all", "--archive", dir]);
    assert_eq!(stdout(&out).matches("the replay produced").count() as u64, end.decision, "{out:?}");
    assert_exit(&out, 0, "0 altered");
    let out = run(&["replay", "1", "--archive", dir]);
    assert_eq!(stdout(&out).matches("the replay produced").count(), 1, "{out:?}");
    assert_exit(&run(&["replay", "9999", "--archive", dir]), 2, "the archive has no decision 9999");
}

#[test]
fn another_release_may_have_decided_differently_but_this_one_may_not() {
    let (dir, _, spans) = archive_with(|decision| decision.output_hash = [0; 32]);
    let decisions = spans[2].last.decision;
    let out = run(&["replay", "all", "--archive", shown(dir.path())]);
    assert_exit(&out, 0, &format!("0 identical, {decisions} made by another release, 0 altered"));
    // The plan of the archive's last decision is in no later input.
    assert_exit(&out, 0, "0 broke them, and 1 could not be checked");
    let out = run(&["replay", "1", "--archive", shown(dir.path())]);
    assert!(stdout(&out).contains("its plan kept the residency rules of its time"), "{out:?}");

    let (dir, ..) = archive_with(|decision| {
        if decision.id == 1 {
            decision.output_hash = [0; 32];
            decision.planner_version = tidegate_planner::VERSION.to_owned();
        }
    });
    let out = run(&["replay", "all", "--archive", shown(dir.path())]);
    assert_exit(&out, 1, "made by another release, 1 altered");
    assert!(stdout(&out).contains("decision 1 DIFFERS"), "{out:?}");
}

#[test]
fn any_missing_or_altered_file_is_reported() {
    let (dir, archive, spans) = archive();
    let audit = || run(&["audit", "--archive", shown(dir.path())]);
    for span in spans {
        let file = archive.path(span);
        let whole = fs::read(&file).unwrap();
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        fs::write(&file, altered).unwrap();
        assert_exit(&audit(), 1, &format!("{span}, is damaged or was altered"));
        fs::remove_file(&file).unwrap();
        assert_exit(&audit(), 1, &format!("{span} are missing"));
        assert_exit(&run(&["replay", "all", "--archive", shown(dir.path())]), 1, &format!("{span} are missing"));
        fs::write(&file, whole).unwrap();
    }
    fs::remove_file(dir.path().join("newest")).unwrap();
    assert_exit(&audit(), 1, "the archive's end is unknown");
    assert_exit(&run(&["audit", "--archive", shown(&dir.path().join("none"))]), 1, "cannot be used");
}
