//! Tests of the feed that reads a price file.

use crate::fixture::{TIMEOUT, facts, load, of_region, until};
use std::fs;
use tempfile::TempDir;
use tidegate_domain::{CarbonMethod, FeedValue, Millis, PicoDollars};
use tidegate_feeds::{Feed, FeedError, Feeds, check_price_file};
use tokio::time::timeout;

const FEED: &str = "{ kind: file, path: 'my #1 prices.json', every: 200ms, freshFor: 1m, values: [onDemand, carbon], \
    method: marginal, subjects: [{ region: cloud/north-1 }, { region: cloud/south-1 }] }";
const PRICES: &str = r#"[
  { "region": "cloud/north-1", "onDemand": 0.45, "carbon": 302.5 },
  { "region": "cloud/south-1", "onDemand": 0.25, "carbon": 80 }
]"#;

struct FileFixture {
    directory: TempDir,
    feeds: Vec<Feed>,
}

impl FileFixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let feeds = load(directory.path(), &format!("feeds: [{FEED}]")).unwrap().feeds;
        Self { directory, feeds }
    }

    fn write(&self, text: &str) {
        fs::write(self.directory.path().join("my #1 prices.json"), text).unwrap();
    }

    fn check(&self, text: &str) -> Result<Option<String>, FeedError> {
        self.write(text);
        check_price_file(&self.feeds[0]).map(|file| file.warning)
    }
}

#[tokio::test]
async fn bad_file_gives_no_reading_until_it_is_repaired() {
    let fixture = FileFixture::new();
    fixture.write(PRICES);
    let (feeds, mut batches) = Feeds::start(&fixture.feeds);
    let first = timeout(TIMEOUT, batches.recv()).await.unwrap().unwrap().readings;
    let expected =
        [FeedValue::OnDemand(PicoDollars(450_000_000_000)), FeedValue::Carbon(302_500, CarbonMethod::Marginal)];
    assert_eq!(facts(&first), expected.map(of_region));
    assert_eq!(first[0].fresh_until - first[0].at, Millis(60_000));

    // The first entry is valid, but must not be used while the second is not.
    fixture.write(&PRICES.replace("0.45", "0.9").replace("0.25", "-1"));
    until("both regions fail", async || (feeds.status()[0].failing.len() == 2).then_some(())).await;
    while batches.try_recv().is_ok() {}

    fixture.write(&PRICES.replace("0.45", "1"));
    let repaired = timeout(TIMEOUT, batches.recv()).await.unwrap().unwrap().readings;
    assert_eq!(repaired[0].fact, of_region(FeedValue::OnDemand(PicoDollars::DOLLAR)));
}

#[test]
fn file_that_is_cut_off_at_any_byte_is_refused() {
    let fixture = FileFixture::new();
    for length in 0..PRICES.len() {
        let error = fixture.check(&PRICES[..length]).unwrap_err().to_string();
        assert!(error.contains("prices.json is cut off") && error.contains("rename"), "{length}: {error}");
    }
    assert_eq!(fixture.check(PRICES), Ok(None));
}

#[test]
fn each_mistake_is_named() {
    let fixture = FileFixture::new();
    assert!(check_price_file(&fixture.feeds[0]).unwrap_err().what.contains("cannot be read"));
    for (old, new, expected) in [
        ("south", "west", "no entry for cloud/south-1"),
        ("south", "north", "2 entries for cloud/north-1"),
        (r#", "carbon": 80"#, "", "no `carbon` for cloud/south-1"),
        ("0.25", r#""$0.25""#, "without quotes"),
        ("0.25", "0", "from 0.0001 to 1000"),
        ("0.25", "0,25", "line 3"),
        ("onDemand", "price", "unknown field `price`"),
    ] {
        let error = fixture.check(&PRICES.replace(old, new)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn unread_region_or_figure_gets_a_warning() {
    let fixture = FileFixture::new();
    let with_spot = fixture.check(&PRICES.replace("80", r#"80, "spot": 0.1"#));
    assert!(with_spot.unwrap().unwrap().contains("`spot` is not read"));
    let with_region = fixture.check(&PRICES.replace('[', r#"[{ "region": "cloud/west-1" },"#));
    assert!(with_region.unwrap().unwrap().contains("cloud/west-1"));
}

#[test]
fn file_may_share_a_region_with_another_feed_but_not_a_figure() {
    let directory = tempfile::tempdir().unwrap();
    let spec = format!("feeds: [{FEED}, {{ kind: aws-spot, subjects: [{{ region: cloud/north-1, machine: m5 }}] }}]");
    load(directory.path(), &spec).unwrap();
    let error = load(directory.path(), &spec.replace("aws-spot", "aws-on-demand")).unwrap_err().to_string();
    assert!(error.contains("already provides the on-demand price"), "{error}");
}
