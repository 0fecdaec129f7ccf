//! Lists and compares the servers' token files.

use super::survey::{Outcome, Survey};
use aws_lc_rs::digest::{SHA256, digest};
use std::collections::BTreeMap;
use tidegate_api::conditions::{Condition, Kind};
use tidegate_api::render::counted;
use tidegate_api::stored_tokens::FileTokenLine;
use tidegate_api::tokens::Tokens;
use tidegate_domain::Wall;
use tidegate_proto::v1::TokenFileEntry;

/// The check names at most this many lines that differ.
const DIFFERENCES_MAX: usize = 5;

/// The lines of a token file, in the form that other servers get.
pub(super) fn entries(file: &Tokens) -> Vec<TokenFileEntry> {
    let mut entries = Vec::new();
    for (holder, hash) in file.entries() {
        entries.push(TokenFileEntry {
            subject: holder.subject.clone(),
            role: holder.role.as_str().to_owned(),
            until_ms: holder.until.map(|until| until.0),
            fingerprint: hash.map(|hash| digest(&SHA256, hash).as_ref().to_vec()).unwrap_or_default(),
        });
    }
    entries
}

/// Two servers have the same line if all of this is equal.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LineKey<'a> {
    subject: &'a str,
    role: &'a str,
    until_ms: Option<i64>,
    fingerprint: &'a [u8],
}

/// Each distinct line, with the servers that have it. `survey` must have requested the files.
pub(crate) fn file_lines(survey: &Survey, now: Wall) -> Vec<FileTokenLine> {
    let mut servers_by_line: BTreeMap<LineKey<'_>, Vec<String>> = BTreeMap::new();
    for (server, outcome) in &survey.0 {
        let Outcome::Replied(reply) = outcome else { continue };
        for entry in &reply.file {
            let key = LineKey {
                subject: &entry.subject,
                role: &entry.role,
                until_ms: entry.until_ms,
                fingerprint: &entry.fingerprint,
            };
            servers_by_line.entry(key).or_default().push(server.clone());
        }
    }
    let mut lines = Vec::new();
    for (key, servers) in servers_by_line {
        let has_expired = key.until_ms.is_some_and(|until| until <= now.0);
        lines.push(FileTokenLine {
            subject: key.subject.to_owned(),
            role: key.role.to_owned(),
            is_certificate: key.fingerprint.is_empty(),
            until_ms: key.until_ms,
            state: if has_expired { "expired" } else { "active" }.to_owned(),
            servers,
        });
    }
    lines
}

/// Reports whether the servers' token files agree. `None` for a single server.
pub(crate) fn file_check(survey: &Survey, now: Wall) -> Option<Condition> {
    if survey.0.len() < 2 {
        return None;
    }
    let mut compared = Vec::new();
    let mut not_compared = Vec::new();
    for (server, outcome) in &survey.0 {
        match outcome {
            Outcome::Replied(_) => compared.push(server.as_str()),
            Outcome::Failed(why) => not_compared.push(format!("{server} was not compared: {why}")),
        }
    }
    let mut found = differences(&file_lines(survey, now), &compared);
    let fix = if !found.is_empty() {
        "give every server the same token file; `tidegate token list` shows which has each line"
    } else if !not_compared.is_empty() {
        "start those servers, or compare their token files by hand"
    } else {
        return Some(Condition::ok(Kind::TokenFilesDiffer, format!("the same on {}", compared.join(", "))));
    };
    found.extend(not_compared);
    Some(Condition::warning(Kind::TokenFilesDiffer, found.join("; ")).with_fix(fix))
}

/// Describes the lines that only some of the `compared` servers have. An expired line admits nobody, so it may differ.
fn differences(lines: &[FileTokenLine], compared: &[&str]) -> Vec<String> {
    let differing: Vec<&FileTokenLine> =
        lines.iter().filter(|line| line.state == "active" && line.servers.len() < compared.len()).collect();
    let mut messages = Vec::new();
    for line in differing.iter().take(DIFFERENCES_MAX) {
        let mut lacking = compared.to_vec();
        lacking.retain(|server| !line.servers.iter().any(|holder| holder.as_str() == *server));
        messages.push(format!(
            "a line for `{}` ({}) is on {} but not on {}",
            line.subject,
            line.role,
            line.servers.join(", "),
            lacking.join(", ")
        ));
    }
    if differing.len() > DIFFERENCES_MAX {
        messages.push(format!("and {}", counted(differing.len() - DIFFERENCES_MAX, "more line")));
    }
    messages
}
