//! The settings file and its error messages.

use crate::fixture::load;
use tidegate_feeds::Settings;
use tidegate_feeds::fake::FakeFeeds;

#[test]
fn example_loads_without_its_key_files() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("signals.yaml");
    std::fs::write(&file, include_str!("../../example.yaml")).unwrap();
    assert_eq!(Settings::load(&file).unwrap().feeds.len(), 8);
}

#[test]
fn default_credentials_never_cross_the_network_in_plain_text() {
    let directory = tempfile::tempdir().unwrap();
    let spec = "feeds: [{ kind: aws-spot, url: 'http://example.com', subjects: [{ region: a/b, machine: m5 }] }]";
    assert!(load(directory.path(), spec).unwrap_err().to_string().contains("use https"));
}

#[tokio::test]
async fn every_error_has_file_line_field_and_fix() {
    let directory = tempfile::tempdir().unwrap();
    FakeFeeds::start().await.unwrap().write_keys(directory.path()).unwrap();
    let spec = "feeds:
    - { kind: aws, subjects: [] }
    - kind: electricity-maps
      every: 100ms
      freshFor: 1m
      url: https://me:hunter2@example.com
      subjects:
        - { region: aws/a, grid: DE, machine: m5 }
    - kind: watttime
      keyFile: watttime.key
      url: http://example.com
      subjects:
        - { region: aws/a }
    - { kind: gcp-notices, subjects: [{ endpoint: a }, { endpoint: b }] }
  history: { maxSize: much }";
    let errors = load(directory.path(), spec).unwrap_err().0;
    let wanted = [
        ("6: spec.feeds[0].kind", "use one of aws-spot"),
        ("7: spec.feeds[1].keyFile", "add it"),
        ("8: spec.feeds[1].every", "from 200ms"),
        ("9: spec.feeds[1].freshFor", "more than 900s"),
        ("10: spec.feeds[1].url", "goes into keyFile"),
        ("12: spec.feeds[1].subjects[0].machine", "remove it"),
        ("13: spec.feeds[2].kind", "keep one method"),
        ("15: spec.feeds[2].url", "use https"),
        ("17: spec.feeds[2].subjects[0].grid", "add it"),
        ("17: spec.feeds[2].subjects[0].region", "line 12 already provides the carbon"),
        ("18: spec.feeds[3].subjects[1].url", "give each its own"),
        ("19: spec.history.maxSize", "512MiB"),
    ];
    assert_eq!(errors.len(), wanted.len(), "{errors:#?}");
    for (error, (position, fix)) in errors.iter().map(ToString::to_string).zip(wanted) {
        assert!(error.contains(&format!("signals.yaml:{position}: ")) && error.contains(fix), "{error}");
        assert!(!error.contains("hunter2"));
    }
}

#[test]
fn syntax_errors_name_their_cause() {
    let directory = tempfile::tempdir().unwrap();
    let (file, example) = (directory.path().join("signals.yaml"), include_str!("../../example.yaml"));
    for (text, cause) in [
        (example.replace("apiVersion: ", "apiVersion:\u{a0}"), ":2: the line has a no-break space"),
        (example.replace("name: production", "name:"), "a key has no value"),
        (String::new(), "the file has no settings"),
    ] {
        std::fs::write(&file, text).unwrap();
        let message = Settings::load(&file).unwrap_err().to_string();
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn inline_key_is_rejected_and_not_echoed() {
    let directory = tempfile::tempdir().unwrap();
    let message =
        load(directory.path(), "feeds:\n    - kind: watttime\n      password: hunter2").unwrap_err().to_string();
    assert!(["signals.yaml:7", "password", "keyFile"].iter().all(|part| message.contains(part)), "{message}");
    assert!(!message.contains("hunter2"));
}

#[test]
fn rate_limit_too_low_for_freshness_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let spec = "feeds: [{ kind: azure-prices, every: 200ms, freshFor: 2s, subjects: [{ region: a/b, machine: D2 }] }]";
    assert!(
        load(directory.path(), spec).unwrap_err().0[0]
            .to_string()
            .contains("spec.feeds[0].requestsPerMinute: a round takes 6s")
    );
    load(directory.path(), &spec.replace("every", "requestsPerMinute: 300, every")).unwrap();
}
