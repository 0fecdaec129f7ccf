//! `explain runbook`.

use crate::args::Output;
use crate::failure::Failure;
use crate::ui::{print_page, show};
use include_dir::Dir;
use tidegate_api::runbooks::{find, names};

pub(crate) use tidegate_api::runbooks::named;

/// Prints the named runbook.
pub(crate) fn print(folder: &Dir<'static>, out: Output, name: &str) -> Result<u8, Failure> {
    let Some(runbook) = find(folder, name) else {
        let next = format!("available runbooks: {}", names(folder).join(", "));
        return Err(Failure::usage(format!("there is no runbook {name}"), next));
    };
    show(out, &runbook, |runbook| print_page(&runbook.page))
}
