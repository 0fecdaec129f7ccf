//! Rejects directly or indirectly recursive functions at load. Rego forbids them, but the engine only detects recursive
//! rules: a recursive function overflows the stack and aborts the process.

use crate::policy::purity::code_of;
use regorus::Engine;
use regorus::unstable::{Rule, RuleHead};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the file, line and name of a recursive function, if there is one.
pub(crate) fn recursive(engine: &mut Engine) -> Option<(String, usize, String)> {
    let mut definitions: BTreeMap<String, (String, usize)> = BTreeMap::new();
    let mut callees: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for module in engine.get_modules() {
        for rule in &module.policy {
            let refr = match rule.as_ref() {
                Rule::Spec { head: RuleHead::Func { refr, .. }, .. } | Rule::Default { refr, .. } => refr,
                Rule::Spec { .. } => continue,
            };
            let span = rule.span();
            let Some(name) = identifiers(refr.span().text()).pop().map(|w| w.text) else { continue };
            let file = module.package.span.source.get_path().clone();
            definitions.entry(name.clone()).or_insert((file.to_string(), span.line as usize));
            // Skip the head's own `name(`, which is not a call.
            let body = span.text().split_once('(').map_or("", |(_, body)| body);
            let calls = identifiers(body).into_iter().filter(|w| w.calls).map(|w| w.text);
            callees.entry(name).or_default().extend(calls);
        }
    }
    let reaches_itself = |name: &&String| {
        let mut seen: BTreeSet<&String> = BTreeSet::new();
        let mut to_visit: Vec<&String> = callees.get(*name).into_iter().flatten().collect();
        while let Some(next) = to_visit.pop() {
            if seen.insert(next) {
                to_visit.extend(callees.get(next).into_iter().flatten());
            }
        }
        seen.contains(name)
    };
    let name = callees.keys().find(reaches_itself)?;
    definitions.get(name).map(|(file, line)| (file.clone(), *line, name.clone()))
}

struct RegoIdentifier {
    text: String,
    /// Whether it is followed by a parenthesis or preceded by `as` (`with f as g` calls g).
    calls: bool,
}

fn identifiers(text: &str) -> Vec<RegoIdentifier> {
    // `data.p["f"](x)` calls f, so treat a name in brackets as an identifier.
    let code = code_of(&text.replace("[\"", "[ ").replace("\"]", " ]"));
    let bytes = code.as_bytes();
    let is_word = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    let mut at: usize = 0;
    let mut found: Vec<RegoIdentifier> = Vec::new();
    while at < bytes.len() {
        let length = bytes[at..].iter().take_while(|b| is_word(**b)).count();
        if length > 0 {
            let rest = code[at + length..].trim_start_matches(|c: char| c.is_whitespace() || c == ']');
            let after_as = found.last().is_some_and(|w| w.text == "as");
            // A path may follow `as`, and each of its parts counts as called.
            let in_path = found.last().is_some_and(|w| w.calls) && code[..at].trim_end().ends_with('.');
            let calls = rest.starts_with('(') || after_as || in_path;
            found.push(RegoIdentifier { text: code[at..at + length].to_owned(), calls });
        }
        at += length.max(1);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(body: &str) -> Option<String> {
        let mut engine = Engine::new();
        let text = format!("package a\n\nimport rego.v1\n\n{body}\n");
        engine.add_policy("a.rego".to_owned(), text).unwrap_or_else(|e| panic!("{e}"));
        recursive(&mut engine).map(|(file, line, name)| format!("{file}:{line} {name}"))
    }

    #[test]
    fn recursive_functions_are_found() {
        assert_eq!(of("f(x) := f(x)").as_deref(), Some("a.rego:5 f"));
        assert_eq!(of("f(x) := g(x)\n\ng(x) := x + f(x)").as_deref(), Some("a.rego:5 f"));
        assert_eq!(of("f(x) := y if {\n\ty := data.a.f(x)\n}").as_deref(), Some("a.rego:5 f"));
        assert_eq!(of("f(x) := y if {\n\ty := data.a[\"f\"](x)\n}").as_deref(), Some("a.rego:5 f"));
        assert_eq!(of("g(x) := x\n\nf(x) := y if {\n\ty := g(x) with g as f\n}").as_deref(), Some("a.rego:7 f"));
        assert_eq!(of("g(x) := x\n\nf(x) := y if {\n\ty := g(x) with g as data.a.f\n}").as_deref(), Some("a.rego:7 f"));
        assert_eq!(of("f(x) := count(x)\n\ng(x) := f(f(x)) # g(x)\n\nr := g([\"g(1)\"])"), None);
        assert_eq!(of("f(x) := 1 if x > 1\n\nf(x) := 2 if x <= 1"), None);
    }
}
