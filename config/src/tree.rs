//! A YAML document as a tree with positions. Scalars keep their text, so `NO` stays a country and `007` a string.

use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, StrInput};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Limits of the typed parser, which reports a document that exceeds them.
pub(crate) const NODES_MAX: usize = 2_000_000;
pub(crate) const NESTING_MAX: usize = 64;
/// The nodes that a tree may have however short its text is. Aliases can expand a few lines to any size.
const EXPANDED_NODES_MAX: usize = 1_000_000;

/// The anchor id that the parser gives a node without an anchor.
const NO_ANCHOR: usize = 0;

#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// One-based line and column. For a value in a mapping, those of its key.
    pub(crate) at: (usize, usize),
    pub(crate) value: Value,
}

#[derive(Debug, Clone)]
pub(crate) enum Value {
    Null,
    Scalar { text: Rc<str>, is_plain: bool },
    List(Vec<Node>),
    Map(Vec<(Rc<str>, Node)>),
}

impl Node {
    /// Parses one document and expands its aliases. `None` if it is not valid YAML or is too large.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let nodes_max = EXPANDED_NODES_MAX + text.len().min(NODES_MAX);
        let mut builder = Builder { events: Parser::new_from_str(text), anchors: BTreeMap::new(), nodes: 0, nodes_max };
        let (event, start) = builder.next()?;
        builder.node(event, start, 0)
    }

    pub(crate) fn line(&self) -> usize {
        let (line, _column) = self.at;
        line
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|(name, _)| **name == *key).map(|(_, node)| node)
    }

    pub(crate) fn entries(&self) -> &[(Rc<str>, Self)] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    pub(crate) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        if let Value::Scalar { text, .. } = &self.value { Some(text) } else { None }
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Value::Map(entries) = &mut self.value else { return None };
        entries.iter_mut().find(|(name, _)| **name == *key).map(|(_, node)| node)
    }

    /// Sets or removes a key of a mapping.
    pub(crate) fn set(&mut self, key: &str, node: Option<Self>) {
        if let Value::Map(entries) = &mut self.value {
            entries.retain(|(name, _)| **name != *key);
            entries.extend(node.map(|node| (Rc::from(key), node)));
        }
    }

    /// Writes a document with its top-level keys in the first column.
    pub(crate) fn to_document(&self) -> String {
        self.entries().iter().map(|(key, node)| format!("{key}: {}\n", node.to_flow())).collect()
    }

    fn to_flow(&self) -> String {
        let quoted = |text: &str| serde_json::Value::from(text).to_string();
        let is_word = |text: &str| text != "-" && text.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c));
        match &self.value {
            Value::Null => "null".to_owned(),
            Value::Scalar { text, is_plain: true } if is_word(text) => text.to_string(),
            Value::Scalar { text, .. } => quoted(text),
            Value::List(items) => format!("[{}]", items.iter().map(Self::to_flow).collect::<Vec<_>>().join(", ")),
            Value::Map(entries) => {
                let entries = entries.iter().map(|(key, node)| format!("{}: {}", quoted(key), node.to_flow()));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
            }
        }
    }

    /// The path of the innermost key or item that starts at or before `at`, such as `.spec.endpoints[1].port`.
    pub(crate) fn path_at(&self, at: (usize, usize)) -> String {
        let entries = self.entries().iter().map(|(key, node)| (format!(".{key}"), node));
        let items = self.items().iter().enumerate().map(|(i, node)| (format!("[{i}]"), node));
        let child = entries.chain(items).filter(|(_, node)| node.at <= at).max_by_key(|(_, node)| node.at);
        child.map_or_else(String::new, |(step, node)| step + &node.path_at(at))
    }
}

struct Builder<'a> {
    events: Parser<'a, StrInput<'a>>,
    /// Anchored values, each with its number of nodes.
    anchors: BTreeMap<usize, (Value, usize)>,
    /// Nodes created so far, including copies.
    nodes: usize,
    nodes_max: usize,
}

impl<'a> Builder<'a> {
    /// The next event that starts or ends a node.
    fn next(&mut self) -> Option<(Event<'a>, Marker)> {
        loop {
            let (event, span) = self.events.next()?.ok()?;
            if event.is_node() || matches!(event, Event::SequenceEnd | Event::MappingEnd) {
                return Some((event, span.start));
            }
        }
    }

    /// Adds to the number of nodes. `None` if the document has become too large.
    fn count(&mut self, nodes: usize) -> Option<()> {
        self.nodes += nodes;
        (self.nodes <= self.nodes_max).then_some(())
    }

    fn node(&mut self, event: Event<'a>, start: Marker, depth: usize) -> Option<Node> {
        let before = self.nodes;
        self.count(1)?;
        if depth > NESTING_MAX {
            return None;
        }
        let (value, anchor) = match event {
            Event::Scalar(text, style, anchor, _) => {
                let is_plain = style == ScalarStyle::Plain;
                let is_null = is_plain && matches!(&*text, "" | "~" | "null" | "Null" | "NULL");
                (if is_null { Value::Null } else { Value::Scalar { text: Rc::from(&*text), is_plain } }, anchor)
            }
            Event::SequenceStart(_, anchor, _) => (Value::List(self.children(depth)?), anchor),
            Event::MappingStart(_, anchor, _) => (mapping(self.children(depth)?)?, anchor),
            Event::Alias(anchor) => {
                // The copy is counted before it is made, so that nested aliases cannot exhaust memory.
                let (_, size) = self.anchors.get(&anchor)?;
                let size = *size;
                self.count(size)?;
                let (value, _) = self.anchors.get(&anchor)?;
                (value.clone(), NO_ANCHOR)
            }
            _ => return None,
        };
        if anchor != NO_ANCHOR {
            let size = self.nodes - before;
            self.count(size)?;
            self.anchors.insert(anchor, (value.clone(), size));
        }
        Some(Node { at: (start.line(), start.col() + 1), value })
    }

    fn children(&mut self, depth: usize) -> Option<Vec<Node>> {
        let mut children = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd | Event::MappingEnd, _) => return Some(children),
                (event, start) => children.push(self.node(event, start, depth + 1)?),
            }
        }
    }
}

/// Pairs alternating keys and values, and expands merge keys (`<<`).
fn mapping(children: Vec<Node>) -> Option<Value> {
    let mut entries = BTreeMap::new();
    let mut merged = Vec::new();
    let mut children = children.into_iter();
    while let (Some(key), Some(node)) = (children.next(), children.next()) {
        let Value::Scalar { text, .. } = key.value else { return None };
        if &*text == "<<" {
            merged.extend(node.items().iter().chain([&node]).flat_map(Node::entries).cloned());
        } else if entries.insert(text, Node { at: key.at, ..node }).is_some() {
            return None;
        }
    }
    for (key, node) in merged {
        entries.entry(key).or_insert(node);
    }
    Some(Value::Map(entries.into_iter().collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_follows_block_and_flow_style() {
        let line = "    - { host: \"a:b\", port: 100000, tags: [x, { y: 1 }] }";
        let tree = Node::parse(&format!("spec:\n  endpoints:\n    - port: 1\n{line}\n")).unwrap();
        let at = |what: &str| tree.path_at((4, line.find(what).unwrap() + 1));
        assert_eq!(tree.path_at((3, 13)), ".spec.endpoints[0].port");
        assert_eq!(at("100000"), ".spec.endpoints[1].port");
        assert_eq!(at("x,"), ".spec.endpoints[1].tags[0]");
        assert_eq!(at("1 }"), ".spec.endpoints[1].tags[1].y");
    }

    #[test]
    fn aliases_are_expanded_within_a_limit() {
        let tree = Node::parse("a: &a { x: NO, y: 1 }\nb: { <<: *a, y: 2 }\n").unwrap();
        let value = |key| tree.get("b").and_then(|b| b.get(key)).and_then(Node::text);
        assert_eq!((value("x"), value("y")), (Some("NO"), Some("2")));
        let doubling: String = (0..40).map(|i| format!("a{0}: &a{0} [*a{i}, *a{i}]\n", i + 1)).collect();
        assert!(Node::parse(&format!("a0: &a0 x\n{doubling}")).is_none());
    }
}
