//! Tests of keys that have two spellings.

use crate::spelling::KEY_ALIASES;
use crate::{EXAMPLE_PRICES, example_payroll, json_schema, load_documents};

/// Loads the priced example with `keys` as the only spellings of one setting. Returns the revision or the errors.
fn revision(spec: &str, keys: &[&str]) -> Result<String, String> {
    let (line, value) =
        if spec == "RulesSpec" { ("\n  minDwell: 30min", "7min") } else { ("\n  perInstance: 5 rps", "7 rps") };
    let lines = keys.iter().map(|key| format!("\n  {key}: {value}")).collect::<Vec<_>>().concat();
    let mut files = example_payroll();
    files.push(("prices.yaml".to_owned(), EXAMPLE_PRICES.to_owned()));
    let (_, text) = files.iter_mut().find(|(_, text)| text.contains(line)).expect("the example sets the key");
    *text = text.replacen(line, &lines, 1);
    load_documents(files).map(|loaded| loaded.fleet.revision.to_string()).map_err(|errors| errors.to_string())
}

#[test]
fn both_spellings_give_the_same_revision() {
    for (spec, key, old) in KEY_ALIASES {
        assert_eq!(revision(spec, &[key]).unwrap(), revision(spec, &[old]).unwrap());
    }
}

#[test]
fn both_spellings_together_are_refused() {
    for (spec, key, old) in KEY_ALIASES {
        let error = revision(spec, &[key, old]).unwrap_err();
        assert!(error.contains("duplicate") && error.contains(key), "{error}");
        let later_key = if spec == "RulesSpec" { "policy.yaml:19:" } else { "prices.yaml:66:" };
        assert!(error.contains(&format!("{later_key} spec.{old}: ")), "{error}");
    }
}

#[test]
fn hints_list_only_the_new_spelling() {
    for (spec, key, old) in KEY_ALIASES {
        let error = revision(spec, &["unknownKey"]).unwrap_err();
        assert!(error.contains(key) && !error.contains(old), "{error}");
    }
}

#[test]
fn schema_allows_both_spellings() {
    let schema = json_schema();
    for (spec, key, old) in KEY_ALIASES {
        let spec = &schema["$defs"][spec];
        assert!(spec["properties"][key]["pattern"].is_string(), "{key}");
        assert_eq!(spec["properties"][key]["pattern"], spec["properties"][old]["pattern"]);
        assert!(spec["required"].as_array().is_none_or(|required| required.iter().all(|name| name != key)));
    }
}
