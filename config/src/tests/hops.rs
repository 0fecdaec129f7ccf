//! The default of `trustedHops` in new files, and its old meaning in stored ones.

use super::*;
use crate::faults::open_listeners;
use tidegate_domain::{ListenerSettings, TrustedHops};

const MINIMAL: &str = include_str!("../../examples/minimal/fleet.yaml");
/// A `Fleet` document.
const SHORT: &str = include_str!("revisions/fleet.yaml");

fn files(text: &str) -> Vec<(String, String)> {
    vec![("fleet.yaml".to_owned(), text.to_owned())]
}

fn new(text: &str) -> Loaded {
    load_new_documents(files(text)).unwrap_or_else(|errors| panic!("{errors}"))
}

/// What a server of any release reads from the `sources`.
fn read_again(loaded: &Loaded) -> Fleet {
    let texts = loaded.sources.iter().map(|(path, bytes)| (path.clone(), String::from_utf8(bytes.clone()).unwrap()));
    load(texts.collect()).fleet
}

fn settings(loaded: &Loaded) -> &ListenerSettings {
    &loaded.fleet.services[0].listener.settings
}

/// The minimal example with further keys on its listener, and a class that a header selects.
fn with_header_class(listener_keys: &str, class_keys: &str) -> String {
    let selector = "match: { header: { name: x-class, value: eu } }";
    let classes = format!("  classes: [{{ name: eu, permitted: [DE, NL], {selector}{class_keys} }}]\n  endpoints:");
    MINIMAL.replace("port: 10000", &format!("port: 10000{listener_keys}")).replace("  endpoints:", &classes)
}

#[test]
fn omitted_hops_mean_none_in_new_files_and_everyone_in_stored_ones() {
    let omitted = new(MINIMAL);
    assert_eq!(settings(&omitted).trusted_hops, Some(TrustedHops::default()));
    assert_eq!(omitted.fleet, new(&MINIMAL.replace("port: 10000", "port: 10000, trustedHops: []")).fleet);
    assert!(omitted.faults.is_empty() && open_listeners(&omitted.fleet).is_empty());

    let stored = load(files(MINIMAL));
    assert_eq!(settings(&stored).trusted_hops, None);
    assert_ne!(stored.fleet.revision, omitted.fleet.revision);
    let found = faults(&stored.fleet, &Default::default());
    assert!(found.len() == 1 && found[0].what.contains("`public` does not state `trustedHops`"), "{found:?}");
}

#[test]
fn default_is_written_into_the_stored_documents() {
    for text in [MINIMAL, SHORT, &with_header_class("", ", clientCanSet: true")] {
        let loaded = new(text);
        assert_eq!(loaded.sources[0].1, text.as_bytes(), "a command sends the files as they are");
        let fleet = loaded.fleet.clone();
        assert!(open_listeners(&fleet).is_empty());
        assert_eq!(read_again(&loaded.with_stated_hops().unwrap()), fleet);
    }
}

#[test]
fn documents_that_state_their_hops_are_stored_as_they_are() {
    let loaded = load_new_documents(example_payroll()).unwrap();
    assert_eq!(loaded.clone().with_stated_hops().unwrap().sources, loaded.sources);
}

#[test]
fn tcp_listener_needs_no_hops() {
    let tcp = MINIMAL.replace("port: 10000", "port: 10000, protocol: TCP");
    assert_eq!(new(&tcp).fleet, load(files(&tcp)).fleet);
    assert!(open_listeners(&new(&tcp).fleet).is_empty());
}

#[test]
fn class_that_clients_cannot_set_needs_hops() {
    let errors = new(&with_header_class("", ", clientCanSet: false")).refuse_faults().unwrap_err().to_string();
    assert!(errors.contains("spec.listener.trustedHops: listener `public` does not state"), "{errors}");
    for (listener_keys, class_keys, expected) in [
        ("", "", "clientCanSet: required"),
        (", trustedHops: [], clientsSetClass: true", ", clientCanSet: false", "lets every client send this header"),
    ] {
        let errors = load_new_documents(files(&with_header_class(listener_keys, class_keys))).unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
    }
    let behind_gateway = new(&with_header_class(GATEWAY, ", clientCanSet: false"));
    assert!(behind_gateway.faults.is_empty() && !settings(&behind_gateway).lets_anyone_set_class());
}

#[test]
fn clients_set_a_class_only_if_the_files_say_so() {
    let omitted = new(&with_header_class("", ", clientCanSet: true"));
    assert!(settings(&omitted).clients_set_class);
    assert_eq!(omitted.fleet, new(&with_header_class(", trustedHops: [], clientsSetClass: true", "")).fleet);
    // Stored revisions may have this, and refuse the header from every client.
    let stated = new(&with_header_class(", trustedHops: []", ", clientCanSet: true"));
    assert!(!settings(&stated).lets_anyone_set_class());
    assert_eq!(compare(&stated.fleet, &omitted.fleet).widenings, ["shop: any client may now set the class header"]);
}

#[test]
fn listener_that_replaces_an_open_one_stays_open_until_it_states_its_hops() {
    let active = load(files(MINIMAL)).fleet;
    let same = new(MINIMAL).succeeding(&active).unwrap().with_stated_hops().unwrap();
    assert_eq!((&same.fleet, same.faults.len()), (&active, 1));
    assert_eq!(read_again(&same), active);

    let listener = ("name: public", "name: front");
    let port = ("port: 10000", "port: 10001");
    let service = ("name: shop", "name: store");
    let stated = ("port: 10000", "port: 10000, trustedHops: []");
    for (edits, open) in [
        (vec![listener, port], 1),
        (vec![listener, service], 1),
        (vec![port, service], 1),
        (vec![listener, port, service], 0),
        (vec![stated], 0),
    ] {
        let text = edits.iter().fold(MINIMAL.to_owned(), |text, (from, to)| text.replace(from, to));
        assert_eq!(open_listeners(&new(&text).succeeding(&active).unwrap().fleet).len(), open, "{edits:?}");
    }
}
