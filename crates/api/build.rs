//! Lists the runbooks, so that a new page is built in without being registered.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const FOLDER: &str = "../../docs/runbooks";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let mut pages = Vec::new();
    for file in fs::read_dir(FOLDER)? {
        let file = file?;
        if let Some(name) = file.file_name().to_string_lossy().strip_suffix(".md") {
            pages.push((name.to_owned(), fs::read_to_string(file.path())?));
        }
    }
    pages.sort();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("runbooks.rs"), format!("&{pages:?}"))?;
    Ok(())
}
