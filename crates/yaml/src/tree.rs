//! A document as a tree. An alias shares the subtree of its anchor, and merge keys are already applied.

use crate::scalar::Scalar;
use std::rc::Rc;

/// A value and its position.
#[derive(Debug, Clone)]
pub struct Node {
    pub value: Value,
    /// The one-based line on which the value or its alias starts.
    pub(crate) line: usize,
    /// The line of the value's key. For a list item or a whole document, it equals `line`.
    pub(crate) key_line: usize,
    /// Whether an alias supplies the value. Its children then have the lines of the anchor.
    pub(crate) is_alias: bool,
}

#[derive(Debug, Clone)]
pub enum Value {
    /// A single value, which may be null.
    Scalar(Scalar),
    List(Rc<Vec<Node>>),
    /// The entries as written, followed by the merged ones.
    Map(Rc<Vec<Entry>>),
}

/// A key of a mapping, and its value.
#[derive(Debug, Clone)]
pub struct Entry {
    pub(crate) key: Scalar,
    pub value: Node,
}

impl Entry {
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key.text
    }
}

impl Node {
    pub(crate) fn new(value: Value, line: usize) -> Self {
        Self { value, line, key_line: line, is_alias: false }
    }

    /// A mapping without entries, said to be on `line`.
    #[must_use]
    pub fn empty_map(line: usize) -> Self {
        Self::new(Value::Map(Rc::default()), line)
    }

    /// The line of the value's key, or its own if it has none.
    #[must_use]
    pub fn key_line(&self) -> usize {
        self.key_line
    }

    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(&self.value, Value::Scalar(scalar) if scalar.is_null())
    }

    /// The text of a scalar other than null.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match &self.value {
            Value::Scalar(scalar) if !scalar.is_null() => Some(&scalar.text),
            Value::Scalar(_) | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The items of a list. Other values have none.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { &[] }
    }

    /// The entries of a mapping. Other values have none.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        if let Value::Map(entries) = &self.value { entries } else { &[] }
    }

    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.entries().iter().find(|entry| entry.key() == key).map(|entry| &entry.value)
    }

    /// Like [`Self::items`]. As with the other edits, a change does not reach aliases of the same value.
    pub fn items_mut(&mut self) -> &mut [Self] {
        if let Value::List(items) = &mut self.value { Rc::make_mut(items).as_mut_slice() } else { &mut [] }
    }

    /// The keys and values of a mapping. Other values have none.
    pub fn entries_mut(&mut self) -> impl Iterator<Item = (&str, &mut Self)> {
        let entries: &mut [Entry] =
            if let Value::Map(entries) = &mut self.value { Rc::make_mut(entries).as_mut_slice() } else { &mut [] };
        entries.iter_mut().map(|Entry { key, value }| (&*key.text, value))
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        let Value::Map(entries) = &mut self.value else { return None };
        Rc::make_mut(entries).iter_mut().find(|entry| entry.key() == key).map(|entry| &mut entry.value)
    }

    /// Sets or removes a key of a mapping.
    pub fn set(&mut self, key: &str, value: Option<Self>) {
        let Value::Map(entries) = &mut self.value else { return };
        let entries = Rc::make_mut(entries);
        entries.retain(|entry| entry.key() != key);
        entries.extend(value.map(|value| Entry { key: Scalar::plain(key), value }));
    }
}
