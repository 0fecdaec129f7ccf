//! What the servers have recorded, as a file.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::show;
use crate::ui::{out, state, when};
use serde::Serialize;
use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use tidegate_store::record::{BackupError, BackupPart, BackupReader};

/// What is in a backup.
#[derive(Debug, Serialize)]
struct Contents {
    api_version: &'static str,
    file: String,
    /// Milliseconds since 1970.
    made_at_ms: i64,
    /// Of the server that made it.
    version: String,
    keys: u64,
    blobs: u64,
    bytes: u64,
}

/// Writes a backup, reads it again to its end, and only then gives it its name.
pub(crate) async fn backup(client: &Client, out: Output, file: &Path) -> Result<u8, Failure> {
    let failed = |e: &dyn std::fmt::Display| {
        Failure::new(format!("{}: {e}", file.display()), "nothing was kept; mend that and run it again")
    };
    if file.exists() {
        let why = format!("{} is there already", file.display());
        return Err(Failure::usage(why, "name a new file: a backup never takes the place of another"));
    }
    let mut unfinished = file.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = PathBuf::from(unfinished);
    // It holds the configuration and who did what.
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished);
    let opened = opened.map_err(|e| {
        let next = "nothing was written; if another backup was broken off there, take its file away";
        Failure::new(format!("{}: {e}", unfinished.display()), next)
    })?;
    let part = Part(unfinished);
    let mut writer = BufWriter::new(opened);
    client.download("/v1/store/backup", |piece| writer.write_all(piece)).await?;
    let written = writer.into_inner().map_err(|e| failed(&e))?;
    written.sync_all().map_err(|e| failed(&e))?;
    let contents = read(&part.0).map_err(|e| failed(&e))?;
    fs::rename(&part.0, file).map_err(|e| failed(&e))?;
    tell(out, &Contents { file: file.display().to_string(), ..contents })
}

/// Takes the unfinished file away, however the verb ends.
struct Part(PathBuf);
impl Drop for Part {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

pub(crate) fn verify(out: Output, file: &Path) -> Result<u8, Failure> {
    let contents =
        read(file).map_err(|e| Failure::new(format!("{}: {e}", file.display()), "restore another backup"))?;
    tell(out, &contents)
}

fn read(file: &Path) -> Result<Contents, BackupError> {
    let opened = File::open(file)?;
    let bytes = opened.metadata()?.len();
    let mut reader = BackupReader::begin(BufReader::new(opened))?;
    let (mut keys, mut blobs) = (0, 0);
    while let Some(part) = reader.part()? {
        match part {
            BackupPart::Keys(more) => keys += more.len() as u64,
            BackupPart::Blob(_) => blobs += 1,
        }
    }
    let (made_at_ms, version) = (reader.head().at.0, reader.head().version.clone());
    Ok(Contents {
        api_version: tidegate_api::VERSION,
        file: file.display().to_string(),
        made_at_ms,
        version,
        keys,
        blobs,
        bytes,
    })
}

fn tell(out: Output, contents: &Contents) -> Result<u8, Failure> {
    show(out, contents, |c| {
        let Contents { api_version: _, file, made_at_ms, version, keys, blobs, bytes } = c;
        let at = when(*made_at_ms);
        out!(
            "{} {file} is whole: made {at} by version {version}, {keys} keys, {blobs} blobs, {bytes} bytes",
            state("ok")
        );
    })?;
    Ok(0)
}
