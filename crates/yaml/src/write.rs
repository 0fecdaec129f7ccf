//! Writes a tree as text that reads the same. Comments are lost, and aliases become copies.

use crate::scalar::Scalar;
use crate::tree::{Entry, Node, Value};

impl Node {
    /// Writes a mapping as a document, with one line for each top-level key.
    #[must_use]
    pub fn to_document(&self) -> String {
        self.entries().iter().map(|each| entry(each) + "\n").collect()
    }
}

fn entry(entry: &Entry) -> String {
    format!("{}: {}", scalar(&entry.key), flow(&entry.value))
}

fn flow(node: &Node) -> String {
    match &node.value {
        Value::Scalar(value) => scalar(value),
        Value::List(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Map(entries) => format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", ")),
    }
}

fn scalar(scalar: &Scalar) -> String {
    if scalar.is_null() {
        return "null".to_owned();
    }
    let text = &*scalar.text;
    // Every number and boolean is such a word. Other plain text is a string with or without quotes.
    let is_word = text != "-" && text.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c));
    let quoted = serde_json::Value::from(text);
    match scalar.type_tag() {
        Some(tag) => format!("!!{tag} {quoted}"),
        None if scalar.is_plain && is_word => text.to_owned(),
        None => quoted.to_string(),
    }
}
