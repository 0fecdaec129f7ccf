//! `config get`: prints the files of the active configuration, or writes them to a directory.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::ui::{out, print_page, show};
use std::fs;
use std::io::{self, Write};
use std::path::{Component, Path};
use tidegate_api::render::counted;
use tidegate_api::{Configuration, Document};
use tidegate_process::terminal::escape;

pub(super) async fn get(client: &Client, out: Output, file: Option<&str>, dir: Option<&Path>) -> Result<u8, Failure> {
    let mut active: Configuration = client.get_large("/v1/config").await?;
    if let Some(file) = file {
        let names: Vec<String> = active.documents.iter().map(|document| escape(&document.name)).collect();
        active.documents.retain(|document| document.name == file);
        if active.documents.is_empty() {
            let what = format!("revision {} has no file `{}`", active.revision, escape(file));
            return Err(Failure::usage(what, format!("name one of {}", names.join(", "))));
        }
    }
    if let Some(dir) = dir {
        save(dir, &active.documents)?;
        let files = counted(active.documents.len(), "file");
        return show(out, &active, |active| out!("wrote {files} of revision {} to {}", active.revision, dir.display()));
    }
    show(out, &active, |active| {
        eprintln!("revision {}", active.revision);
        for document in &active.documents {
            if file.is_none() {
                out!("--- # {}", document.name);
            }
            print_page(&document.text);
        }
    })
}

/// Creates `dir` with all of the files, or leaves nothing behind.
fn save(dir: &Path, documents: &[Document]) -> Result<(), Failure> {
    // The API accepts any text as a file's name.
    let is_inside = |name: &str| Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
    if let Some(document) = documents.iter().find(|document| !is_inside(&document.name)) {
        let what =
            format!("the file `{}` would lie outside the directory; nothing was written", escape(&document.name));
        return Err(Failure::new(what, "omit --dir to print the files"));
    }
    // A file that was left in an existing directory would become part of the configuration.
    fs::create_dir(dir).map_err(|error| {
        Failure::usage(format!("cannot create {}: {error}", dir.display()), "name a new directory in an existing one")
    })?;
    for document in documents {
        if let Err(error) = write_new(&dir.join(&document.name), &document.text) {
            let _ = fs::remove_dir_all(dir);
            let what = format!("cannot write `{}` in {}: {error}", escape(&document.name), dir.display());
            return Err(Failure::new(what, "free up space, or omit --dir to print the files"));
        }
    }
    Ok(())
}

fn write_new(path: &Path, text: &str) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    fs::File::create_new(path)?.write_all(text.as_bytes())
}
