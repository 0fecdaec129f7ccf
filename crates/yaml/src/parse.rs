//! Builds the tree from the parser's events, and enforces the limits on its size.

use crate::error::{ErrorKind, YamlError};
use crate::scalar::{KeyIdentity, Scalar, TYPE_TAGS};
use crate::tree::{Entry, Node, Value};
use crate::{NESTING_MAX, NODES_MAX, TEXT_MAX_BYTES};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{Event, Parser, ScanError, Span, StrInput, Tag};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Parses one document. A text without any is null.
pub fn parse(text: &str) -> Result<Node, YamlError> {
    let Partial { root, error } = parse_partial(text);
    error.map_or(Ok(root), Err)
}

/// A document that may have failed to parse.
#[derive(Debug)]
pub struct Partial {
    /// After an error, a mapping with the top-level entries that were complete before it.
    pub root: Node,
    pub error: Option<YamlError>,
}

/// Like [`parse`], for a caller that wants to know what a broken document was meant to be.
#[must_use]
pub fn parse_partial(text: &str) -> Partial {
    let mut builder = Builder {
        events: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        size: Size::default(),
        deepest: 0,
        before_error: Vec::new(),
    };
    match builder.document() {
        Ok(root) => Partial { root, error: None },
        Err(error) => Partial { root: Node::new(Value::Map(Rc::new(builder.before_error)), 1), error: Some(error) },
    }
}

/// The size that a value would have if its aliases were copies.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    nodes: usize,
    text_bytes: usize,
}

#[derive(Clone)]
struct Anchored {
    value: Value,
    size: Size,
    /// The levels of nesting inside the value.
    levels: usize,
}

struct Builder<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Anchored>,
    /// The size of all nodes so far.
    size: Size,
    /// The deepest level reached within the current node.
    deepest: usize,
    before_error: Vec<Entry>,
}

impl<'a> Builder<'a> {
    fn document(&mut self) -> Result<Node, YamlError> {
        let root = self.next_node(0)?.unwrap_or_else(|| Node::new(Value::Scalar(Scalar::plain("")), 1));
        // An error after the last value, such as stray text, leaves all of its entries intact.
        self.before_error = root.entries().to_vec();
        match self.next_event()? {
            Some((_, span)) => Err(YamlError::other("expected only one document").at(span.start.line())),
            None => Ok(root),
        }
    }

    /// The next event that starts a node. `None` at the end of a list, a mapping or the text.
    fn next_event(&mut self) -> Result<Option<(Event<'a>, Span)>, YamlError> {
        for event in &mut self.events {
            let (event, span) = event.map_err(|error| syntax_error(&error))?;
            if event.is_node() {
                return Ok(Some((event, span)));
            }
            if matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. }) {
                break;
            }
        }
        Ok(None)
    }

    /// Builds the next node inside `depth` lists and mappings, and remembers it if it has an anchor.
    fn next_node(&mut self, depth: usize) -> Result<Option<Node>, YamlError> {
        let Some((event, span)) = self.next_event()? else { return Ok(None) };
        let line = span.start.line();
        let size_before = self.size;
        let deepest_before = std::mem::replace(&mut self.deepest, depth);
        let value = self.value(&event, span, depth).map_err(|error| error.at(line))?;
        if let Some(anchor) = event.anchor_id() {
            let size = Size {
                nodes: self.size.nodes - size_before.nodes,
                text_bytes: self.size.text_bytes - size_before.text_bytes,
            };
            self.anchors.insert(anchor, Anchored { value: value.clone(), size, levels: self.deepest - depth });
        }
        self.deepest = self.deepest.max(deepest_before);
        Ok(Some(Node { is_alias: event.is_alias(), ..Node::new(value, line) }))
    }

    fn value(&mut self, event: &Event<'a>, span: Span, depth: usize) -> Result<Value, YamlError> {
        if let Some(anchor) = event.alias_id() {
            // The parser refuses an unknown anchor, so one that is missing here is still being built.
            let anchored = self.anchors.get(&anchor).cloned();
            let anchored = anchored.ok_or_else(|| YamlError::other("an alias is inside its own anchor"))?;
            self.grow(anchored.size, depth + anchored.levels)?;
            return Ok(anchored.value);
        }
        if let Some((text, style)) = event.scalar() {
            self.grow(Size { nodes: 1, text_bytes: text.len() }, depth)?;
            let is_multiline = span.end.line() > span.start.line();
            let untagged = Scalar { text: text.into(), tag: None, is_plain: style.is_plain(), is_multiline };
            return apply_tag(untagged, event.tag()).map(Value::Scalar);
        }
        self.grow(Size { nodes: 1, text_bytes: 0 }, depth + 1)?;
        if matches!(event, Event::SequenceStart { .. }) {
            check_collection_tag(event.tag(), "seq")?;
            return self.list(depth + 1);
        }
        check_collection_tag(event.tag(), "map")?;
        let mut entries = Vec::new();
        if let Err(error) = self.fill_map(&mut entries, depth + 1) {
            // Each enclosing mapping overwrites this in turn, so the top-level one remains.
            self.before_error = if depth == 0 { entries } else { Vec::new() };
            return Err(error);
        }
        Ok(Value::Map(Rc::new(entries)))
    }

    /// Accounts for a value. Aliases are cheap in the tree, but a reader copies what each one refers to, so a few lines
    /// could otherwise exhaust its memory.
    fn grow(&mut self, size: Size, depth: usize) -> Result<(), ErrorKind> {
        self.size.nodes += size.nodes;
        self.size.text_bytes += size.text_bytes;
        self.deepest = self.deepest.max(depth);
        if self.size.nodes > NODES_MAX {
            return Err(ErrorKind::TooManyNodes);
        }
        if self.size.text_bytes > TEXT_MAX_BYTES {
            return Err(ErrorKind::TooMuchText);
        }
        if depth > NESTING_MAX { Err(ErrorKind::TooDeep) } else { Ok(()) }
    }

    fn list(&mut self, depth: usize) -> Result<Value, YamlError> {
        let mut items = Vec::new();
        while let Some(item) = self.next_node(depth)? {
            items.push(item);
        }
        Ok(Value::List(Rc::new(items)))
    }

    fn fill_map(&mut self, entries: &mut Vec<Entry>, depth: usize) -> Result<(), YamlError> {
        let mut keys: BTreeSet<KeyIdentity> = BTreeSet::new();
        let mut merged = Vec::new();
        while let Some(key) = self.next_node(depth)? {
            let key_line = key.line;
            let key = match key.value {
                Value::Scalar(scalar) if !scalar.is_null() => scalar,
                _ => return Err(YamlError::other("a key must be text").at(key_line)),
            };
            if !key.is_merge_key() && !keys.insert(key.key_identity()) {
                return Err(YamlError::from(ErrorKind::DuplicateKey(key.text.to_string())).at(key_line));
            }
            let value = self.next_node(depth)?.ok_or(ErrorKind::NoValue)?;
            if key.is_merge_key() {
                collect_merged(&value, None, &mut merged)?;
            } else {
                entries.push(Entry { key, value: Node { key_line, ..value } });
            }
        }
        // A written key overrides a merged one, and an earlier merged key a later one.
        entries.extend(merged.into_iter().filter(|entry| keys.insert(entry.key.key_identity())));
        entries.shrink_to_fit();
        Ok(())
    }
}

/// Collects the entries that the value of a merge key (`<<`) supplies. `alias_line` is set inside an alias.
fn collect_merged(source: &Node, alias_line: Option<usize>, into: &mut Vec<Entry>) -> Result<(), YamlError> {
    if source.text().is_some() {
        return Err(YamlError::other("`<<` needs a mapping or a list of mappings").at(source.line));
    }
    let alias_line = alias_line.or(source.is_alias.then_some(source.line));
    for item in source.items() {
        collect_merged(item, alias_line, into)?;
    }
    for entry in source.entries() {
        let mut entry = entry.clone();
        if let Some(line) = alias_line {
            entry.value.line = line;
            entry.value.is_alias = true;
        }
        into.push(entry);
    }
    Ok(())
}

fn syntax_error(error: &ScanError) -> YamlError {
    let kind = match error.kind() {
        // The scanner reads ahead, so it may reach its own, higher limit before the tree reaches ours.
        granit_parser::ErrorKind::RecursionLimitExceeded => ErrorKind::TooDeep,
        granit_parser::ErrorKind::UnknownAnchor => ErrorKind::Other("alias references unknown anchor".to_owned()),
        _ => ErrorKind::Other(error.info()),
    };
    YamlError::from(kind).at(error.marker().line())
}

/// The name of a tag. Both `!!str` and `!str` have the name `str`, and a lone `!` has an empty one.
fn tag_name(tag: &Tag) -> Rc<str> {
    let name = tag.suffix_in_namespace("tag:yaml.org,2002:").or_else(|| tag.suffix_in_namespace("!"));
    name.map_or_else(|| tag.to_string().into(), Rc::from)
}

fn apply_tag(scalar: Scalar, tag: Option<&Tag>) -> Result<Scalar, YamlError> {
    let Some(tag) = tag else { return Ok(scalar) };
    let name = tag_name(tag);
    match &*name {
        // A lone `!` acts like quotes.
        "" => Ok(Scalar { is_plain: false, ..scalar }),
        "binary" => Ok(Scalar { text: decode_binary(&scalar.text)?.into(), tag: Some("str".into()), ..scalar }),
        "seq" | "map" => Err(unsupported(tag)),
        _ => Ok(Scalar { tag: Some(name), ..scalar }),
    }
}

fn decode_binary(text: &str) -> Result<String, YamlError> {
    let base64: String = text.split_ascii_whitespace().collect();
    let decoded = STANDARD.decode(base64).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.ok_or_else(|| YamlError::other("a `!!binary` value must be UTF-8 text in Base64"))
}

/// Refuses a standard tag other than `own` on a list or mapping.
fn check_collection_tag(tag: Option<&Tag>, own: &str) -> Result<(), YamlError> {
    let Some(tag) = tag else { return Ok(()) };
    let name = tag_name(tag);
    let is_standard = TYPE_TAGS.contains(&&*name) || matches!(&*name, "binary" | "seq" | "map");
    if is_standard && &*name != own { Err(unsupported(tag)) } else { Ok(()) }
}

fn unsupported(tag: &Tag) -> YamlError {
    YamlError::other(format!("unsupported tag `{}`", tag.original()))
}
