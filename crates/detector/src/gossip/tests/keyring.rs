//! Key rotation under traffic, and reloading the keyring file.

use super::world::{KEY, OTHER_KEY, World, dropped};
use crate::gossip::{DropReason, Event, KeyFile, Keyring, KeyringError};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

fn set_keys(world: &mut World, i: usize, keys: &[&str]) {
    let keyring = Keyring::parse(&keys.join("\n")).unwrap();
    world.event(i, Event::Keyring(keyring));
}
fn received(world: &World) -> Vec<u64> {
    world.live().map(|(_, node)| node.counters().received).collect()
}

#[test]
fn a_rotation_loses_no_datagram() {
    for (n, loss) in [(2, 0), (5, 5)] {
        let mut world = World::converged(n, loss, 61);
        world.outputs.clear();
        let steps: [&[&str]; 3] = [&[KEY, OTHER_KEY], &[OTHER_KEY, KEY], &[OTHER_KEY]];
        for keys in steps {
            // Update one node at a time, so some are a step ahead.
            for i in 0..n {
                set_keys(&mut world, i, keys);
                let before = received(&world);
                world.run(4_000);
                let more = received(&world).iter().zip(&before).all(|(after, before)| after > before);
                assert!(more, "traffic goes on");
            }
        }
        assert_eq!(world.total(dropped), 0);
        assert_eq!(world.downs(), Vec::new());
        assert!(world.live().all(|(_, node)| node.counters().keyrings_loaded == 3));
    }
}

#[test]
fn skipping_a_rotation_step_breaks_connectivity() {
    let mut world = World::converged(2, 0, 67);
    set_keys(&mut world, 0, &[OTHER_KEY]);
    world.run(3_000);
    let unknown = |world: &World, i: usize| world.node(i).counters().dropped(DropReason::UnknownKey);
    assert!(unknown(&world, 0) > 0 && unknown(&world, 1) > 0);
    // A ring with both keys repairs it.
    (0..2).for_each(|i| set_keys(&mut world, i, &[OTHER_KEY, KEY]));
    world.run_until_converged(15_000);
}

fn put(path: &Path, text: &str, mode: u32) {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn each_file_change_is_reported_once() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gossip.key");
    put(&path, KEY, 0o644);
    assert!(matches!(KeyFile::open(&path), Err(KeyringError::Mode { mode: 0o644, .. })));
    put(&path, KEY, 0o600);
    let (mut file, _) = KeyFile::open(&path).unwrap();
    assert_eq!(file.path(), path);
    assert!(file.reload_if_changed().is_none());
    put(&path, &format!("{OTHER_KEY}\n{KEY}"), 0o600);
    assert!(matches!(file.reload_if_changed(), Some(Ok(_))));
    assert!(file.reload_if_changed().is_none());
    // Half a line, as an editor may leave it for a moment.
    put(&path, &format!("{OTHER_KEY}\n{}", &KEY[..20]), 0o600);
    assert!(matches!(file.reload_if_changed(), Some(Err(KeyringError::Line { line: 2 }))));
    assert!(file.reload_if_changed().is_none());
    std::fs::remove_file(&path).unwrap();
    assert!(matches!(file.reload_if_changed(), Some(Err(KeyringError::Io { .. }))));
    assert!(file.reload_if_changed().is_none());
    put(&path, KEY, 0o604);
    assert!(matches!(file.reload_if_changed(), Some(Err(KeyringError::Mode { .. }))));
    put(&path, KEY, 0o600);
    assert!(matches!(file.reload_if_changed(), Some(Ok(_))), "fixing only the mode counts as a change");
}
