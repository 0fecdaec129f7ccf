//! Checks files of kind Signals, and the price files that they name.

use std::path::Path;
use tidegate_config::{Diagnostic, Diagnostics, Severity};
use tidegate_domain::{FeedFact, FeedReading, Fleet, ReadingRejection, Wall};
use tidegate_feeds::{Settings, check_price_file};
use tidegate_planner::cost::accept_reading;

/// Returns the warnings, or all diagnostics if there is an error. No provider is contacted, and no key is read.
pub(super) fn check(file: &Path, fleet: Option<&Fleet>) -> Result<Vec<Diagnostic>, Diagnostics> {
    let settings = Settings::load(file).map_err(|errors| {
        let diagnostics = errors.0.into_iter().map(|error| Diagnostic {
            file: error.file.display().to_string(),
            line: error.line,
            key: error.key,
            what: error.message,
            hint: String::new(),
            severity: Severity::Error,
        });
        Diagnostics { diagnostics: diagnostics.collect() }
    })?;
    let mut diagnostics = Vec::new();
    for (index, feed) in settings.feeds.iter().enumerate() {
        let diagnostic = |severity, what| Diagnostic {
            file: file.display().to_string(),
            line: None,
            key: format!("spec.feeds[{index}].path"),
            what,
            hint: String::new(),
            severity,
        };
        match check_price_file(feed) {
            Ok(prices) => {
                let rejections = prices.facts.iter().filter_map(|fact| rejection(fleet?, fact));
                diagnostics.extend(rejections.chain(prices.warning).map(|what| diagnostic(Severity::Warning, what)));
            }
            Err(error) => diagnostics.push(diagnostic(Severity::Error, error.to_string())),
        }
    }
    diagnostics.dedup();
    let all = Diagnostics { diagnostics };
    if all.errors() == 0 { Ok(all.diagnostics) } else { Err(all) }
}

/// Why a server with this fleet would reject a figure, if it would.
fn rejection(fleet: &Fleet, fact: &FeedFact) -> Option<String> {
    let FeedFact::Region(region, _) = fact else { return None };
    let reading = FeedReading { fact: fact.clone(), at: Wall(0), available_at: Wall(0), fresh_until: Wall(0) };
    let why = match accept_reading(fleet, &mut Vec::new(), &reading.arrive(Wall(0)).ok()?).err()? {
        ReadingRejection::Unknown => "the fleet has no Pool of that name: add one, or correct the name",
        ReadingRejection::Implausible => "the price is too far from its `listPrice`: correct one of them",
        ReadingRejection::OtherMethod => "the feed's `method` is not the fleet's `carbonMethod`: use the same",
        ReadingRejection::Late | ReadingRejection::Future => return None,
    };
    Some(format!("a figure for {region} would be rejected, because {why}"))
}
