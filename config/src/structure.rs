//! Finds every missing, unknown and misshapen key of a document, by comparing it with its JSON schema. Reading it as
//! its type decides whether a document is valid, but stops at the first error.

use crate::spelling::{KEY_ALIASES, closest, suggestion};
use schemars::generate::SchemaSettings;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value as Json, json};
use tidegate_yaml::{Node, Value};

/// Generates the schema of a kind's `spec`.
pub(crate) type SpecSchema = fn(&mut SchemaGenerator) -> Schema;

/// A structural error.
#[derive(Debug)]
pub(crate) struct KeyError {
    pub(crate) line: usize,
    /// For example `.spec.listener.port`.
    pub(crate) path: String,
    pub(crate) what: String,
    pub(crate) hint: String,
}

pub(crate) fn check(document: &Node, spec: SpecSchema) -> Vec<KeyError> {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let spec = spec(&mut generator).to_value();
    let text = |description: &str| json!({ "type": "string", "description": description });
    let schema = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["apiVersion", "name"],
        "properties": { "apiVersion": text(crate::API_VERSION), "kind": {}, "name": text(""), "spec": spec },
    });
    let definitions = Json::Object(generator.take_definitions(false));
    let mut checker = Checker { definitions: &definitions, errors: Vec::new(), misspelled: Vec::new() };
    checker.node(document, &schema, "");
    let omitted = Node::empty_map(document.key_line());
    if document.get("spec").is_none() {
        checker.node(&omitted, &spec, ".spec");
    }
    checker.conditional_keys(document.get("kind").and_then(Node::text), document.get("spec").unwrap_or(&omitted));
    checker.errors
}

struct Checker<'a> {
    definitions: &'a Json,
    errors: Vec<KeyError>,
    /// The keys that were suggested in place of an unknown one, anywhere in the document.
    misspelled: Vec<String>,
}

impl Checker<'_> {
    fn report(&mut self, node: &Node, path: &str, what: impl Into<String>, hint: impl Into<String>) {
        let line = node.key_line();
        self.errors.push(KeyError { line, path: path.to_owned(), what: what.into(), hint: hint.into() });
    }

    fn node(&mut self, node: &Node, schema: &Json, path: &str) {
        let definitions = self.definitions;
        if let Some(name) = schema["$ref"].as_str().and_then(|target| target.strip_prefix("#/$defs/")) {
            return self.node(node, &definitions[name], path);
        }
        let is_null = node.is_null();
        // An optional key has the schema `anyOf: [VALUE, null]`.
        if let Some([value, null]) = schema["anyOf"].as_array().map(Vec::as_slice) {
            if null["type"] == "null" && !is_null {
                self.node(node, value, path);
            }
            return;
        }
        let types = schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
        if is_null && types.iter().any(|name| name == "null") {
            return;
        }
        match (types.first().and_then(Json::as_str), &node.value) {
            (Some("object"), Value::Map(_)) => self.mapping(node, schema, path),
            (Some("object"), _) if is_null => self.mapping(node, schema, path),
            (Some("object"), _) => self.report(node, path, "expected a mapping", "write `{ key: value }`"),
            (Some("array"), Value::List(items)) => {
                for (i, item) in items.iter().enumerate() {
                    self.node(item, &schema["items"], &format!("{path}[{i}]"));
                }
            }
            (Some("array"), _) if is_null => {}
            (Some("array"), _) => self.report(node, path, "expected a list", "write `[a, b]`, or one `- ` per item"),
            (Some(_), _) if is_null => self.report(node, path, "the key has no value", "add one"),
            (Some(_), Value::Map(_) | Value::List(_)) => {
                self.report(node, path, "expected a single value", "remove the brackets, or quote the value");
            }
            (Some(_), Value::Scalar(_)) | (None, _) => {}
        }
    }

    fn mapping(&mut self, node: &Node, schema: &Json, path: &str) {
        let properties = &schema["properties"];
        let known: Vec<&str> = properties.as_object().into_iter().flat_map(|p| p.keys()).map(String::as_str).collect();
        let mut present = Vec::new();
        let mut misspelled = Vec::new();
        for entry in node.entries() {
            let written = entry.key();
            let value = &entry.value;
            let key = current_spelling(written);
            let path = format!("{path}.{written}");
            if !known.contains(&key) && schema["additionalProperties"] == false {
                let hint = suggestion(written, &known);
                self.report(value, &path, format!("unknown key `{written}`"), hint);
                misspelled.extend(closest(written, &known));
                continue;
            }
            if key != written && node.get(key).is_some() {
                let what = format!("duplicate key: `{written}` is the older spelling of `{key}`");
                self.report(value, &path, what, format!("remove `{written}`"));
            }
            present.push(key);
            self.node(value, properties.get(key).unwrap_or(&schema["additionalProperties"]), &path);
        }
        for key in schema["required"].as_array().into_iter().flatten().filter_map(Json::as_str) {
            // A misspelled key is one error, not two.
            if !present.contains(&key) && !misspelled.contains(&key) {
                let about = properties[key]["description"].as_str().unwrap_or_default().replace('\n', " ");
                let about = about.split(". ").next().unwrap_or_default().trim_end_matches('.');
                let hint = if about.is_empty() { "add it".to_owned() } else { format!("add it ({about})") };
                self.report(node, &format!("{path}.{key}"), "missing", hint);
            }
        }
        self.misspelled.extend(misspelled.into_iter().map(str::to_owned));
    }

    /// Reports keys that only some documents need. `lower` enforces them, but never sees a broken document.
    fn conditional_keys(&mut self, kind: Option<&str>, spec: &Node) {
        let mut require = |node: &Node, path: &str, key: &str, hint: &str| {
            let is_misspelled = self.misspelled.iter().any(|misspelled| misspelled == key);
            if node.get(key).is_none() && !is_misspelled {
                self.report(node, &format!("{path}.{key}"), "missing", hint);
            }
        };
        if kind == Some("Region") && spec.get("vantageOnly").and_then(Node::text).is_none_or(|text| text == "false") {
            for key in ["capacity", "costPerMillion"] {
                require(spec, ".spec", key, "set it, or set `vantageOnly: true` for a region that serves no traffic");
            }
        }
        if kind != Some("Service") {
            return;
        }
        let classes = spec.get("classes").map_or(&[][..], Node::items);
        let has_trusted_hops = spec.get("listener").is_some_and(|listener| listener.get("trustedHops").is_some());
        for (i, class) in classes.iter().enumerate() {
            let path = format!(".spec.classes[{i}]");
            if classes.len() > 1 {
                require(class, &path, "match", "add it; only a service's single class needs none");
            }
            if class.get("match").is_some_and(|selector| selector.get("header").is_some()) && !has_trusted_hops {
                require(
                    class,
                    &path,
                    "clientCanSet",
                    "add it, or list the gateways that set the header in `listener.trustedHops`",
                );
            }
        }
    }
}

fn current_spelling(key: &str) -> &str {
    let renamed = KEY_ALIASES.iter().map(|(_, key, old)| (*key, *old));
    renamed.chain([("typedConfig", "typed_config")]).find(|(_, old)| *old == key).map_or(key, |(current, _)| current)
}
