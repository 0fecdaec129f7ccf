//! Tests of YAML's own features in a configuration. The crate `tidegate-yaml` tests each spelling of a value.

use super::fleet::SHORT;
use super::*;

fn load_text(text: &str) -> Result<Fleet, String> {
    let loaded = load_documents(vec![("fleet.yaml".to_owned(), text.to_owned())]);
    loaded.map(|loaded| loaded.fleet).map_err(|errors| errors.to_string())
}

/// The short fleet with 200 more services, which have these keys besides a domain and an endpoint.
fn with_services(keys: &str) -> String {
    let mut text = SHORT.replace("listener: {", "listener: &listener {").replace("Check: {", "Check: &check {");
    for i in 0..200 {
        let endpoint = format!("{{ region: aws/eu-west-1, host: 127.0.11.11, port: {} }}", 9_000 + i);
        text += &format!("    s{i}: {{ {keys}, domains: [s{i}.test], endpoints: [{endpoint}] }}\n");
    }
    text
}

#[test]
fn hundreds_of_services_may_share_two_anchors() {
    let written =
        "listener: { name: public, address: 127.0.0.1, port: 10000 }, healthCheck: { http: { path: /healthz } }";
    let shared = load_text(&with_services("listener: *listener, healthCheck: *check")).unwrap();
    assert_eq!(shared, load_text(&with_services(written)).unwrap());
}

#[test]
fn refusal_of_a_document_names_its_line_and_limit() {
    let doubling: String = (0..40).map(|i| format!("    a{0}: &a{0} [*a{i}, *a{i}]\n", i + 1)).collect();
    let long_text = format!("    a: [&a {}, {}]\n", "x".repeat(1 << 16), "*a,".repeat(1 << 10));
    for (more, expected) in [
        (
            format!("    a0: &a0 x\n{doubling}"),
            "40: the document exceeds the limit of 2000000 keys and values; split it",
        ),
        (long_text, "21: aliases expand the document beyond the limit of 64 MiB; split it"),
        (
            format!("    a: {}", "[".repeat(1_000)),
            "21: the document exceeds the limit of 64 levels of nesting; flatten it",
        ),
    ] {
        assert_eq!(load_text(&format!("{SHORT}{more}")).unwrap_err(), format!("error: fleet.yaml:{expected}\n"));
    }
}

/// Release 0.4.0 accepted each of these, so a store may hold it.
#[test]
fn stored_spellings_give_the_same_fleet() {
    let expected = load_text(SHORT).unwrap();
    let first = "- { region: aws/eu-west-1, host: 127.0.11.11, port: 8080 }";
    let merged = SHORT.replace(first, &first.replace("- {", "- &first {"));
    for text in [
        SHORT.replace("port: 10000", "port: '10_000'"),
        SHORT.replace("port: 10000", "port: !!int 0x2710"),
        SHORT.replace("path: /healthz", "path: !template /healthz, tls: \"off\", host: ~"),
        merged.replace("host: 127.0.21.11, port: 8080", "host: 127.0.21.11, <<: *first"),
        SHORT.replace("kind: Fleet", "kind: Fleet\"").replace("tidegate/v1", "tidegate/v1\u{a0}"),
        SHORT.replace("kind: Fleet", "kind: Fleet\n  stray text"),
        format!("\u{feff}%YAML 1.2\n---\n{SHORT}...\n\u{feff}---\n# nothing\n").replace('\n', "\r"),
    ] {
        assert_eq!(load_text(&text).as_ref(), Ok(&expected), "{text}");
    }
}

#[test]
fn syntax_error_hides_no_error_of_another_document_and_causes_none() {
    let edits = [("places.yaml", "name: europe\n", "name: europe\nnote: [\n"), (SERVICE, "port: 10000", "port: http")];
    let got = diagnostics(&edits);
    assert!(got.len() == 2 && got[0].contains("cannot parse") && got[1].contains("listener.port"), "{got:#?}");
}

#[test]
fn invalid_boolean_is_explained() {
    let edit = (SERVICE, "clientCanSet: false\n      priority: 2", "clientCanSet: maybe\n      priority: 2");
    assert_one_diagnostic(&[edit], "spec.classes[4].clientCanSet: invalid value; write true or false");
}

#[test]
fn kind_in_brackets_is_not_called_missing() {
    let errors = load_text(&SHORT.replace("kind: Fleet", "kind: [Fleet]")).unwrap_err();
    assert!(errors.starts_with("error: fleet.yaml:2: kind: expected a single value; use one of Provider"), "{errors}");
}

#[test]
fn file_that_does_not_decode_must_be_saved_as_utf_8() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, [SHORT.as_bytes(), b"# Z\xfcrich\n"].concat()).unwrap();
    let errors = load_dir(file.path()).unwrap_err().to_string();
    assert!(errors.ends_with("cannot be read: line 21 is not UTF-8; save it as UTF-8\n"), "{errors}");

    let unmarked_utf_16: Vec<u8> = SHORT.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&file, unmarked_utf_16).unwrap();
    let errors = load_dir(file.path()).unwrap_err().to_string();
    assert!(errors.ends_with("cannot be read: line 1 has a NUL character; save it as UTF-8\n"), "{errors}");
}
