//! The accepted texts here were read the same way by release 0.4.0, so stores may hold them.

use super::*;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Engine {
    Postgresql,
    Mysql,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Endpoint {
    host: At<String>,
    port: At<u16>,
}

fn json(text: &str) -> Json {
    from_str(text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

fn refusal(text: &str) -> ErrorKind {
    parse(text).unwrap_err().kind().clone()
}

#[test]
fn integer_may_be_quoted_grouped_or_in_another_radix() {
    for text in ["80", "'80'", "\" 80 \"", "+80", "8_0", "0x50", "0X50", "0o120", "0b101_0000", "!!int '80'", "!x 80"] {
        assert_eq!(from_str::<u16>(text), Ok(80), "{text}");
    }
    for text in ["080", "80.0", "8e1", "-80", "++80", "0x+5", "_80", "80_", "8__0", "65536", "!!str 80", "~", "0x"] {
        let expected = ErrorKind::InvalidScalar(ScalarType::Integer { min: 0, max: 65_535 });
        assert_eq!(from_str::<u16>(text).unwrap_err().kind(), &expected, "{text}");
    }
}

#[test]
fn boolean_has_the_spellings_of_yaml_1_1() {
    assert_eq!(from_str("[true, 'true', Yes, y, oN, !!bool TRUE]"), Ok(vec![true; 6]));
    assert_eq!(from_str("[false, \"False\", NO, n, off]"), Ok(vec![false; 5]));
    for text in ["1", "maybe", "~", "!!str true"] {
        assert_eq!(from_str::<bool>(text).unwrap_err().kind(), &ErrorKind::InvalidScalar(ScalarType::Boolean));
    }
}

#[test]
fn string_keeps_its_text() {
    let read: Vec<String> = from_str("[NO, 007, 1.10, 0x1F, 'null', !!str null, ! ~, !x a, !!binary aGk=]").unwrap();
    assert_eq!(read, ["NO", "007", "1.10", "0x1F", "null", "null", "~", "a", "hi"]);
    let keys: BTreeMap<String, u8> = from_str("{ 007: 1, 1.10: 2, no: 3 }").unwrap();
    assert!(keys.keys().eq(["007", "1.10", "no"]));
}

#[test]
fn null_is_an_absent_option_but_no_string_or_list() {
    for text in ["", "~", "null", "Null", "NULL", "!!null a", "!x"] {
        assert_eq!(from_str::<Option<String>>(text), Ok(None), "{text}");
        assert_eq!(from_str::<String>(text).unwrap_err().kind(), &ErrorKind::NoValue, "{text}");
        assert!(from_str::<Vec<String>>(text).is_err(), "{text}");
    }
    assert_eq!(from_str("nULL"), Ok(Some("nULL".to_owned())));
}

#[test]
fn untyped_value_gets_the_type_of_its_text_or_tag() {
    assert_eq!(
        json("[1, -1, 1_000, 0x10, 1.5, 1e3, 007, off, ~]"),
        json!([1, -1, 1000, 16, 1.5, 1e3, 7.0, false, null])
    );
    assert_eq!(json("['1', 0X10, inf, +.nan, 1.2.3, ! 1]"), json!(["1", "0X10", "inf", "+.nan", "1.2.3", "1"]));
    assert_eq!(json("[!!str 1, !str 1, !!float 1, !!int '1', !x 1]"), json!(["1", "1", 1.0, 1, 1]));
    assert_eq!(json("100000000000000000000"), json!(1e20));
    for text in [".inf", "-.INF", ".nan", "1e999", "!!int a"] {
        assert!(from_str::<Json>(text).is_err(), "{text}");
    }
}

#[test]
fn leading_zero_is_octal_on_request() {
    let read = parse("{ 010: [010, -0_10, 08, 0, '010'] }").unwrap().read_with(LeadingZero::Octal);
    assert_eq!(read, Ok(json!({ "010": [8, -8, 8.0, 0, "010"] })));
}

#[test]
fn variant_has_three_spellings() {
    for text in ["mysql", "'mysql'", "!mysql", "!Engine mysql", "{ mysql: }"] {
        assert_eq!(from_str(text), Ok(Engine::Mysql), "{text}");
    }
    assert!(from_str::<Engine>("!mysql postgresql").is_err());
    let error = from_str::<Engine>("oracle").unwrap_err();
    assert_eq!(error.to_string(), "line 1: unknown variant `oracle`, expected one of postgresql, mysql");
}

#[test]
fn written_key_overrides_merged_ones_and_earlier_merges_override_later_ones() {
    let text = "a: &a { p: 1, q: 1 }\nb: &b { <<: *a, r: 2, q: 2 }\nc: { <<: [*b, ~], p: 3, <<: { r: 4, s: 4 } }";
    assert_eq!(json(text)["c"], json!({ "p": 3, "q": 2, "r": 2, "s": 4 }));
    assert_eq!(json("{ '<<': { a: 1 }, !!merge <<: { b: 2 } }"), json!({ "<<": { "a": 1 }, "b": 2 }));
    assert!(parse("<<: text").is_err());
}

#[test]
fn duplicate_key_is_refused_unless_its_type_differs() {
    assert_eq!(parse("a: 1\n'a': 2").unwrap_err().to_string(), "line 2: duplicate key `a`");
    assert_eq!(refusal("{ 1: a, 0x1: b }"), ErrorKind::DuplicateKey("0x1".to_owned()));
    assert_eq!(json("{ 1: a, '1': b }"), json!({ "1": "b" }));
}

#[test]
fn value_and_error_have_the_line_of_the_value_or_its_alias() {
    let text = "- &first\n  host: a\n  port:\n    80\n- *first\n- host: b\n  <<: *first\n";
    let endpoints: Vec<Endpoint> = from_str(text).unwrap();
    let lines: Vec<_> = endpoints.iter().map(|endpoint| (endpoint.host.line, endpoint.port.line)).collect();
    assert_eq!(lines, [(2, 4), (5, 5), (6, 7)]);
    let error = |more: &str| from_str::<Vec<Endpoint>>(&format!("{text}{more}")).unwrap_err().to_string();
    assert_eq!(
        error("- { host: c, port: http }"),
        "line 8: [3].port: invalid value: write a whole number from 0 to 65535"
    );
    assert_eq!(error("- host: c\n  prot: 1"), "line 9: [3]: unknown field `prot`, expected one of host, port");
    assert_eq!(error("- host: c"), "line 8: [3]: missing field `port`");
}

#[test]
fn broken_document_keeps_the_entries_before_its_error() {
    let Partial { root, error } = parse_partial("kind: Service\nspec:\n  a: 1\n  a: 2\nname: shop\n");
    assert!(root.entries().iter().map(Entry::key).eq(["kind"]));
    assert_eq!(error.unwrap().line(), 4);
    for text in ["a: 1\n---\nb: 2", "a: *b", "a: &a [*a]", "[a]: 1", "~: 1", "a: !!str [1]", "a: [1"] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn number_of_anchors_aliases_merges_and_comments_is_not_limited() {
    let shared = format!("- &a {{ port: 1 }}\n{}", "- { <<: *a, name: &b b }\n".repeat(51_000));
    assert_eq!(parse(&shared).unwrap().items().len(), 51_001);
    assert_eq!(json(&format!("a:\n{}  - 1", "  # comment\n".repeat(2_000))), json!({ "a": [1] }));
}

#[test]
fn aliases_count_as_copies_towards_each_limit() {
    // The outer list, and 1,999 times a list of 999 items, leave room for 999 more nodes.
    let nodes = |more: usize| format!("[&a [{}], {}{}]", "x,".repeat(999), "*a,".repeat(1_998), "x,".repeat(more));
    assert!(parse(&nodes(999)).is_ok());
    assert_eq!(refusal(&nodes(1_000)), ErrorKind::TooManyNodes);

    let doubling: String = (0..40).map(|i| format!("a{0}: &a{0} [*a{i}, *a{i}]\n", i + 1)).collect();
    assert_eq!(refusal(&format!("a0: &a0 x\n{doubling}")), ErrorKind::TooManyNodes);

    let long_text = format!("[&a {}, {}]", "x".repeat(1 << 16), "*a,".repeat(1 << 10));
    assert_eq!(refusal(&long_text), ErrorKind::TooMuchText);

    let chain: String = (0..NESTING_MAX).map(|i| format!("a{0}: &a{0} [*a{i}]\n", i + 1)).collect();
    assert_eq!(refusal(&format!("a0: &a0 x\n{chain}")), ErrorKind::TooDeep);
}

#[test]
fn nesting_is_limited() {
    let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
    assert!(parse(&nested(NESTING_MAX)).is_ok());
    for text in [nested(NESTING_MAX + 1), nested(100_000), "- ".repeat(100_000)] {
        assert_eq!(refusal(&text), ErrorKind::TooDeep);
    }
}

#[test]
fn written_document_reads_the_same() {
    let text = "a: &a [1, '1', !!str 1, !!float 1, ~, 'null', '-', no, \"x: [y]\\n\"]\nb: { '<<': *a, 007: {} }\n";
    assert_eq!(json(&parse(text).unwrap().to_document()), json(text));
}

#[test]
fn edit_does_not_reach_an_alias() {
    let mut root = parse("a: &a [{ p: 1 }]\nb: *a\n").unwrap();
    root.get_mut("a").unwrap().items_mut()[0].set("p", parse("2").ok());
    assert_eq!(root.to_document(), "a: [{p: 2}]\nb: [{p: 1}]\n");
}
