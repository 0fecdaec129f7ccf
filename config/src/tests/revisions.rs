//! Pins revisions to those that release 0.4.0 computes, because they are a stored format; see `canon`. If a test here
//! fails, change the code and not the hash.

use super::*;

const FLEET: &str = include_str!("revisions/fleet.yaml");

fn revision(text: String) -> String {
    load(vec![("fleet.yaml".to_owned(), text)]).fleet.revision.to_string()
}

#[test]
fn revision_of_the_binary_keys_is_the_released_one() {
    assert_eq!(revision(FLEET.to_owned()), "654e1c01b653");
    // A service cannot have both forms of a claim.
    assert_eq!(
        revision(FLEET.replace("name: region, value: eu", "path: [org, regions], contains: eu")),
        "ed1647b8ad18"
    );
}

#[test]
fn revision_of_a_sampled_fleet_is_the_released_one() {
    let last = "        - { region: azure/westeurope, host: 127.0.21.11, port: 8081 }\n";
    let endpoint = |port: u16| last.replace("8081", &port.to_string());
    let endpoints: String = (10_000..14_000).map(endpoint).collect();
    assert_eq!(revision(FLEET.replace(last, &endpoints)), "d7b0cf26448c");
}

/// That release's examples named no gateway. An example that changes on purpose takes its new revision from `config
/// check` of the last release.
#[test]
fn revisions_of_the_examples_are_the_released_ones() {
    let released = ["0f6882232c9b", "eed4364bb840", "fc71c264a34b", "13fa94db631f", "68468f31f405", "c27d3e9bd4bf"];
    for ((name, files), released) in EXAMPLES.into_iter().zip(released) {
        let files = files.iter().map(|(path, text)| ((*path).to_owned(), text.replace(GATEWAY, "")));
        assert_eq!(load(files.collect()).fleet.revision.to_string(), released, "{name}");
    }
}
