//! The cost state file `books`: a SHA-256 followed by the record. It is replaced atomically, so a crash leaves either
//! the old or the new version.

use anyhow::{Context, Result, bail};
use std::fs;
use std::path::Path;
use tidegate_process::file::{Mode, replace_file};
use tidegate_store::record::{SavedCostState, decode_cost_state, encode_cost_state, sha256};

const FILE: &str = "books";

pub(crate) fn write(dir: &Path, saved: &SavedCostState) -> Result<()> {
    let bytes = encode_cost_state(saved);
    let contents = [sha256(&bytes).as_slice(), bytes.as_slice()].concat();
    fs::create_dir_all(dir)
        .and_then(|()| replace_file(&dir.join(FILE), contents, Mode::DEFAULT))
        .with_context(|| format!("cannot write the cost state in {}", dir.display()))
}

/// Reads the saved cost state. Without it, cost moves are only delayed, whereas a server that refused to start could
/// not fail over. So a damaged file is logged and renamed, and counts as missing.
pub(crate) fn read(dir: &Path) -> Option<SavedCostState> {
    let path = dir.join(FILE);
    if !path.exists() {
        return None;
    }
    match read_checked(&path) {
        Ok(saved) => Some(saved),
        Err(why) => {
            let is_kept = fs::rename(&path, dir.join("books.damaged")).is_ok();
            let aside = if is_kept { ", and kept as books.damaged" } else { "" };
            let path = path.display();
            tracing::error!("{path} is ignored{aside}: {why}; regret and this month's spending restart at zero");
            None
        }
    }
}

fn read_checked(path: &Path) -> Result<SavedCostState> {
    let bytes = fs::read(path)?;
    match bytes.split_first_chunk::<32>() {
        Some((sum, record)) if *sum == sha256(record) => Ok(decode_cost_state(record)?),
        _ => bail!("its checksum is wrong"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_domain::{CostState, Fleet, Millis};

    #[test]
    fn cost_state_is_restored_intact_or_set_aside() -> Result<()> {
        let home = tempfile::tempdir()?;
        let dir = home.path().join("cost");
        let cost_state = CostState { clock: Millis(7), ..CostState::default() }.into();
        let saved = SavedCostState { fleet: Fleet::default().into(), cost_state };
        assert_eq!(read(&dir), None);
        write(&dir, &saved)?;
        fs::write(dir.join("books.new"), "what a crash left")?;
        assert_eq!(read(&dir), Some(saved));
        let good = fs::read(dir.join(FILE))?;
        for at in 0..good.len() {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            for bad in [&flipped, &good[..at]] {
                fs::write(dir.join(FILE), bad)?;
                assert_eq!(read(&dir), None, "{at}");
                assert_eq!(fs::read(dir.join("books.damaged"))?, bad);
            }
        }
        Ok(())
    }
}
