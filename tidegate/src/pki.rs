//! Certificates for people without a PKI of their own. What is in them and how they are written is
//! `tidegate-identity`'s; here stands what to do with them next.

use crate::args::{AuthorityStep, Output, PkiIssue, PkiVerb};
use crate::failure::Failure;
use crate::show;
use crate::ui::out;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use tidegate_identity::authority::{Authority, CA, CA_KEY, Change, issued};
use tidegate_identity::{Certificate, Part, Who, day};

/// What was written, for programs.
#[derive(Serialize)]
struct Written {
    api_version: &'static str,
    certificates: Vec<Line>,
}

#[derive(Serialize)]
struct Line {
    file: String,
    id: String,
    hosts: Vec<String>,
    /// Milliseconds since 1970.
    ends_ms: i64,
}

fn line(file: &Path, seen: &Certificate) -> Line {
    let (id, hosts) = (seen.called().to_owned(), seen.hosts.clone());
    Line { file: file.display().to_string(), id, hosts, ends_ms: seen.ends * 1_000 }
}

fn print(out: Output, certificates: Vec<Line>) -> Result<(), Failure> {
    show(out, &Written { api_version: tidegate_api::VERSION, certificates }, |written| {
        for of in &written.certificates {
            let hosts = if of.hosts.is_empty() { String::new() } else { format!(", for {}", of.hosts.join(", ")) };
            out!("{}: {}{hosts}, until {}", of.file, of.id, day(of.ends_ms / 1_000));
        }
    })
}

fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_secs()).unwrap_or(i64::MAX))
}

/// People who renew and renew must learn that it helps no more.
fn tell_of_end(authority: &Authority, made: &Certificate) {
    if authority.is_cut_short(made) {
        let next = "`tidegate pki rotate --authority add` begins a new one";
        eprintln!("no certificate lasts longer than its authority, which ends on {}: {next}", day(made.ends));
    }
}

pub(crate) fn pki(out: Output, verb: &PkiVerb) -> Result<u8, Failure> {
    match verb {
        PkiVerb::Init { dir, trust_domain, days } => init(out, dir, trust_domain, *days)?,
        PkiVerb::Issue(wish) => issue(out, wish)?,
        PkiVerb::Rotate { authority: Some(step), dir, .. } => change(out, *step, dir)?,
        PkiVerb::Rotate { file, all, dir, days, .. } => rotate(out, &Authority::open(dir)?, file, (*all, *days))?,
    }
    Ok(0)
}

fn init(out: Output, dir: &Path, domain: &str, days: u32) -> Result<(), Failure> {
    let authority = Authority::init(dir, domain, now(), days)?;
    print(out, vec![line(&dir.join(CA), authority.signs())])?;
    let (ca, key) = (dir.join(CA), dir.join(CA_KEY));
    eprintln!(
        "{} goes to every part.\n{} stays here. Whoever has it can be any part: keep {} on a machine that is no server, with a \
         copy offline.\nnext, for each part:\n  \
         tidegate pki issue server server-1 --san 10.0.0.1\n  \
         tidegate pki issue prober aws-1\n  \
         tidegate pki issue edge edge-de",
        ca.display(),
        key.display(),
        dir.display()
    );
    Ok(())
}

fn issue(out: Output, wish: &PkiIssue) -> Result<(), Failure> {
    let who = Who::new(wish.part, &wish.name).map_err(|fault| Failure::usage(fault, ""))?;
    if !who.part.is_called() && !wish.san.is_empty() {
        return Err(Failure::usage("--san is for servers and agents: nobody calls another part", "leave it out"));
    }
    let authority = Authority::open(&wish.dir)?;
    let mut hosts = wish.san.clone();
    if who.part.is_called() {
        hosts
            .extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned).into_iter().filter(|h| !wish.san.contains(h)));
    }
    let file = wish.out.clone().unwrap_or_else(|| wish.dir.join(format!("{}.pem", who.name)));
    let made = authority.issue(&who, &hosts, now(), wish.days, &file)?;
    print(out, vec![line(&file, &made)])?;
    tell_of_end(&authority, &made);
    if who.part.is_called() && wish.san.is_empty() {
        eprintln!("it stands for its own machine alone: others need `--san` with the address by which they call it");
    }
    let name = file.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
    let files = format!("--tls-cert /etc/tidegate/{name} --tls-ca /etc/tidegate/{CA}");
    let start = match who.part {
        Part::Server => format!("xds-server {files} ..."),
        Part::Agent => format!("replica-agent run --config FILE {files} ..."),
        Part::Cluster => format!("cluster-agent --cluster NAME --server https://HOST:8401 {files} ..."),
        Part::Prober => format!("health-prober --name {} {files} --server https://HOST:8401 ...", who.name),
        Part::Edge => format!(
            "edge-proxy --group {0} {files} --server https://HOST:8401 ...\n  \
             or, for an Envoy: tidegate bootstrap envoy --group {0} {files} --node NODE --xds HOST:8401 > envoy.json",
            who.name
        ),
        Part::Operator => format!(
            "tidegate {files} --server https://HOST:8400 status\n  \
             and this line in the server's token file lets it in without a token (viewer, operator or admin):\n  \
             {} operator - {}",
            who.name,
            tidegate_api::tokens::CERTIFICATE
        ),
    };
    eprintln!(
        "next: copy it and {} to the machine, mode 0600 and owned by the user who runs the program; there:\n  {start}",
        wish.dir.join(CA).display()
    );
    Ok(())
}

/// Less than a third of its life is left.
fn is_due(seen: &Certificate, now: i64) -> bool {
    (seen.ends - now) * 3 < seen.ends - seen.begins
}

fn rotate(
    out: Output,
    authority: &Authority,
    files: &[PathBuf],
    (all, days): (bool, Option<u32>),
) -> Result<(), Failure> {
    let now = now();
    let found = if files.is_empty() {
        authority.issued()
    } else {
        files.iter().map(|file| Ok((file.clone(), issued(file)?))).collect::<Result<Vec<_>, Failure>>()?
    };
    let (due, rest): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|(_, seen)| all || !files.is_empty() || is_due(seen, now));
    let mut renewed = Vec::new();
    let mut last = None;
    for (file, _) in &due {
        let made = authority.renew(file, now, days)?;
        renewed.push(line(file, &made));
        last = Some(made);
    }
    print(out, renewed)?;
    if let Some(made) = &last {
        tell_of_end(authority, made);
    }
    if let Some((file, seen)) = rest.iter().min_by_key(|(_, seen)| seen.ends) {
        eprintln!("not due: {}; the first to end is {}, on {}", rest.len(), file.display(), day(seen.ends));
    }
    if last.is_some() {
        eprintln!(
            "next: put each in the place of the old one on its machine, by `mv` from beside it. The program takes it within \
             seconds and logs `certificate read`; nothing is restarted."
        );
    }
    Ok(())
}

fn change(out: Output, step: AuthorityStep, dir: &Path) -> Result<(), Failure> {
    let (step, next) = match step {
        AuthorityStep::Add => (
            Change::Add,
            "it holds both authorities now, and the old one signs. Put it in place on every machine. When all parts have it:\n  \
             tidegate pki rotate --authority use",
        ),
        AuthorityStep::Use => (
            Change::Use,
            "the new authority signs now. Renew everything, and put it in place on every machine:\n  \
             tidegate pki rotate --all\nWhen all parts have theirs:\n  \
             tidegate pki rotate --authority drop",
        ),
        AuthorityStep::Drop => {
            (Change::Drop, "it holds the new authority alone. Put it in place on every machine; that is all.")
        }
    };
    let authority = Authority::open(dir)?.change(step, now())?;
    let ca = dir.join(CA);
    print(out, vec![line(&ca, authority.signs())])?;
    eprintln!("{}: {next}", ca.display());
    Ok(())
}
