//! `explain`: a service, provider, region, endpoint, decision or error code.

use crate::args::Output;
use crate::client::Client;
use crate::failure::Failure;
use crate::reads::{print_votes, verdict_table};
use crate::runbooks;
use crate::ui::{age, out, percent, print_each, print_page, short, show, state, table, when};
use include_dir::{Dir, File};
use serde::Serialize;
use tidegate_api::{Code, DecisionDetail, Explanation, LocationLine, VerdictLine};
use tidegate_domain::{Name, RegionName};

/// The pages that `explain` prints. The program embeds them, because there may be no network during an incident.
#[derive(Debug)]
pub struct Assets {
    /// `docs/runbooks`.
    pub runbooks: Dir<'static>,
    /// `docs/errors`.
    pub error_pages: Dir<'static>,
}

pub(crate) async fn explain(
    client: impl Fn() -> Result<Client, Failure>,
    assets: &Assets,
    out: Output,
    about: &str,
    name: Option<&str>,
) -> Result<u8, Failure> {
    if about.get(..3).is_some_and(|head| head.eq_ignore_ascii_case("TG-")) {
        return explain_code(&assets.error_pages, out, &about.to_ascii_uppercase());
    }
    if let Some(runbook) = runbooks::named(about) {
        return runbooks::print(&assets.runbooks, out, runbook);
    }
    let form = "use `explain service NAME`, `explain provider NAME`, `explain region PROVIDER/REGION`, `explain endpoint NAME`, \
                `explain workload NAME`, `explain database NAME`, `explain name DNS-NAME`, `explain decision ID`, \
                `explain runbook NAME` or `explain TG-2001`";
    let Some(name) = name else { return Err(Failure::usage(format!("`explain {about}` needs a name"), form)) };
    match about {
        "service" | "provider" | "endpoint" => {
            let name = Name::new(name).map_err(|e| Failure::usage(format!("invalid {about} name: {e}"), form))?;
            let explanation: Explanation = client()?.get(&format!("/v1/explain/{about}/{name}")).await?;
            show(out, &explanation, |e| print_explanation(e, about != "service"))
        }
        "region" => {
            let name = region(name)?;
            let explanation: Explanation = client()?.get(&format!("/v1/explain/region/{name}")).await?;
            show(out, &explanation, |e| print_explanation(e, true))
        }
        "decision" => {
            let id = decision_id(name)?;
            show(out, &client()?.get(&format!("/v1/decisions/{id}")).await?, print_decision)
        }
        "workload" => crate::kubernetes::explain(&client()?, out, name).await,
        "database" => crate::replicas::explain(&client()?, out, name).await,
        "runbook" => runbooks::print(&assets.runbooks, out, name),
        other => Err(Failure::usage(format!("cannot explain a `{other}`"), form)),
    }
}

fn region(name: &str) -> Result<RegionName, Failure> {
    RegionName::new(name).map_err(|_| {
        let what = format!("`{name}` is not a region: expected PROVIDER/REGION");
        let next = "for example `explain region aws/us-east-1`; `tidegate verdicts` lists regions and providers";
        Failure::usage(what, next)
    })
}

/// Parses a decision ID, with or without a leading `#`.
pub(crate) fn decision_id(text: &str) -> Result<u64, Failure> {
    text.strip_prefix('#').unwrap_or(text).parse().map_err(|_| {
        Failure::usage(format!("`{text}` is not a decision ID: expected a number"), "`tidegate decisions` lists them")
    })
}

/// JSON output of `explain TG-…`.
#[derive(Debug, Serialize)]
struct CodePage {
    api_version: &'static str,
    code: &'static str,
    title: &'static str,
    exit_code: u8,
    page: &'static str,
}

fn explain_code(pages: &Dir<'static>, out: Output, text: &str) -> Result<u8, Failure> {
    let Some(code) = Code::parse(text) else {
        let known: Vec<&str> = Code::ALL.iter().map(|c| c.text()).collect();
        let next =
            format!("the codes are {}; a newer server's code needs that version of this command", known.join(", "));
        return Err(Failure::usage(format!("there is no code {text}"), next));
    };
    let page = pages.get_file(format!("{}.md", code.text())).and_then(File::contents_utf8).unwrap_or(code.title());
    let page = CodePage {
        api_version: tidegate_api::VERSION,
        code: code.text(),
        title: code.title(),
        exit_code: code.exit(),
        page,
    };
    show(out, &page, |p| print_page(p.page))
}

/// Prints an explanation. With `votes`, always shows the votes on regions and providers; otherwise only for unhealthy
/// or disputed verdicts.
fn print_explanation(e: &Explanation, votes: bool) {
    out!("{}", e.about);
    print_each("  ", &e.messages);
    print_each("  what would change it: ", &e.would_change);
    print_locations(&e.locations);
    let shown: Vec<_> = e.verdicts.iter().filter(|v| v.kind != "endpoint" || v.health != "healthy").collect();
    if !shown.is_empty() {
        out!("\n{}", verdict_table(&shown));
    }
    e.verdicts.iter().filter(|v| (votes && v.kind != "endpoint") || is_notable(v)).for_each(print_votes);
    if !e.recent_events.is_empty() {
        out!("\nhistory");
    }
    print_each("", e.recent_events.iter().map(crate::history::line));
}

/// Whether a verdict is unhealthy or its votes differ.
fn is_notable(verdict: &VerdictLine) -> bool {
    verdict.health != "healthy" || verdict.votes.windows(2).any(|w| w[0].vote != w[1].vote)
}

fn print_locations(locations: &[LocationLine]) {
    // Print one line, instead of identical rows, for a class that every listed region excludes for the same reason. The
    // list may hold only some regions, so the class may still be served elsewhere.
    let is_excluded_everywhere = |location: &LocationLine| {
        let mut same_split =
            locations.iter().filter(|other| other.class == location.class && other.group == location.group);
        same_split.all(|other| other.disposition == "excluded" && other.reasons == location.reasons)
    };
    let mut printed: Vec<(&str, &str)> = Vec::new();
    for location in locations.iter().filter(|location| is_excluded_everywhere(location)) {
        if !printed.contains(&(&location.class, &location.group)) {
            printed.push((&location.class, &location.group));
            out!("  {} at {} is excluded: {}", location.class, location.group, location.reasons.join("; "));
        }
    }
    let rows = locations.iter().filter(|location| !is_excluded_everywhere(location)).map(|location| {
        vec![
            location.class.clone(),
            location.group.clone(),
            format!("{} ({})", location.region, location.jurisdiction),
            state(&location.disposition),
            if location.share_bps == 0 { String::new() } else { percent(location.share_bps) },
            location.reasons.join("; "),
        ]
    });
    out!("\n{}", table(&["CLASS", "CLIENTS", "REGION", "STATE", "SHARE", "WHY"], rows));
}

fn print_decision(d: &DecisionDetail) {
    out!("decision #{} at {}: {}", d.line.id, when(d.line.at_ms), d.line.summary);
    print_each("  ", &d.moves);
    out!("  generation {} · term {} · planner {}", d.line.generation, d.term, d.planner);
    out!("  fleet {} · policy {}", short(&d.fleet), short(&d.policy));
    out!("  input {} · output {} (verify with `tidegate replay {}`)", short(&d.input), short(&d.output), d.line.id);
    match d.acked_after_ms {
        Some(ms) => out!("  all proxies acknowledged it {} after the decision", age(ms)),
        None => out!("  not all proxies have acknowledged it, or the server has restarted since"),
    }
    if !d.same_planner {
        out!(
            "  {} this server's planner decides differently on the recorded input; the reasons below are from the replay, not the original",
            state("warning")
        );
    }
    print_locations(&d.locations);
    let unhealthy: Vec<_> = d.verdicts.iter().filter(|v| v.health != "healthy").collect();
    if !unhealthy.is_empty() {
        out!("\n{}", verdict_table(&unhealthy));
    }
    d.verdicts.iter().filter(|v| is_notable(v)).for_each(print_votes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_validated_locally() {
        assert_eq!(decision_id("#12").ok(), Some(12));
        assert_eq!(decision_id("12").ok(), Some(12));
        for bad in ["", "#", "##1", "-1", "one", "1/../2"] {
            assert_eq!(decision_id(bad).map_err(|e| e.code), Err(2), "{bad}");
        }
        assert!(region("aws/us-east-1").is_ok());
        for bad in ["aws", "aws/", "/us-east-1", "aws/us/east", "aws/us east"] {
            let failure = region(bad).err().unwrap_or_else(|| panic!("{bad} was accepted"));
            assert!(failure.code == 2 && failure.message.contains("PROVIDER/REGION"), "{failure}");
        }
    }

    #[test]
    fn votes_that_differ_are_shown() {
        let vote = |vote: &str| tidegate_api::VoteLine { vote: vote.to_owned(), ..Default::default() };
        let line = |health: &str, votes: &[&str]| VerdictLine {
            health: health.to_owned(),
            votes: votes.iter().map(|v| vote(v)).collect(),
            ..Default::default()
        };
        assert!(!is_notable(&line("healthy", &["up", "up", "up"])));
        assert!(is_notable(&line("healthy", &["up", "up", "down"])));
        assert!(is_notable(&line("down", &["down"])));
    }
}
