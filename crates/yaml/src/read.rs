//! The Serde deserialiser over a tree.

use crate::at::AT_MARKER;
use crate::error::{ErrorKind, ScalarType, YamlError};
use crate::scalar::{Inferred, LeadingZero, Scalar};
use crate::tree::{Entry, Node, Value};
use serde::de::value::{StrDeserializer, UsizeDeserializer};
use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};

impl Node {
    /// Reads the value as a `T`, and stops at the first error. Keys are strings, and enums have only unit variants.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, YamlError> {
        self.read_with(LeadingZero::Ambiguous)
    }

    /// Like [`Self::read`], for the files of a program that has its own rule for `010`.
    pub fn read_with<T: DeserializeOwned>(&self, leading_zero: LeadingZero) -> Result<T, YamlError> {
        match T::deserialize(Reader { node: self, alias_line: None, leading_zero }) {
            Ok(value) => Ok(value),
            Err(error) => Err(error.at(self.line)),
        }
    }
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    node: &'a Node,
    /// The line of the outermost alias that led here. Errors name it, because the anchor's other uses may be valid.
    alias_line: Option<usize>,
    leading_zero: LeadingZero,
}

impl<'a> Reader<'a> {
    fn line(self) -> usize {
        self.alias_line.unwrap_or(self.node.line)
    }

    fn child(self, node: &'a Node) -> Self {
        let alias_line = self.alias_line.or(node.is_alias.then_some(node.line));
        Self { node, alias_line, ..self }
    }

    fn scalar(self) -> Result<&'a Scalar, YamlError> {
        match &self.node.value {
            Value::Scalar(scalar) => Ok(scalar),
            Value::List(_) | Value::Map(_) => Err(YamlError::other("expected a single value")),
        }
    }

    fn string(self) -> Result<&'a str, YamlError> {
        self.scalar()?.string()
    }

    fn boolean(self) -> Result<bool, YamlError> {
        self.scalar()?.boolean().ok_or_else(|| ErrorKind::InvalidScalar(ScalarType::Boolean).into())
    }

    fn integer(self, min: i64, max: u64) -> Result<i128, YamlError> {
        let range = i128::from(min)..=i128::from(max);
        let integer = self.scalar()?.integer(self.leading_zero).filter(|integer| range.contains(integer));
        integer.ok_or_else(|| ErrorKind::InvalidScalar(ScalarType::Integer { min, max }).into())
    }

    fn float(self) -> Result<f64, YamlError> {
        self.scalar()?.float().ok_or_else(|| ErrorKind::InvalidScalar(ScalarType::Float).into())
    }

    /// The name of a variant of the enum `name`. YAML has three spellings: `mysql`, `!mysql` and `{ mysql: null }`.
    fn variant(self, name: &str) -> Result<&'a str, YamlError> {
        if let [entry] = self.node.entries()
            && entry.value.is_null()
        {
            return Ok(entry.key());
        }
        let scalar = self.scalar()?;
        match scalar.custom_tag() {
            Some(tag) if scalar.is_null() => Ok(tag),
            Some(tag) if tag != name => Err(YamlError::other(format!("unsupported tag `!{tag}`"))),
            _ => scalar.string(),
        }
    }

    fn items(self) -> Result<Items<'a>, YamlError> {
        match &self.node.value {
            Value::List(items) => Ok(Items { list: self, items, next: 0 }),
            Value::Scalar(_) | Value::Map(_) => Err(YamlError::other("expected a list")),
        }
    }

    fn entries(self) -> Result<Entries<'a>, YamlError> {
        match &self.node.value {
            Value::Map(entries) => Ok(Entries { map: self, entries, next: 0 }),
            Value::Scalar(_) | Value::List(_) => Err(YamlError::other("expected a mapping")),
        }
    }
}

macro_rules! integers {
    ($($deserialize:ident $visit:ident $type:ty;)*) => {$(
        fn $deserialize<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
            visitor.$visit(self.integer(<$type>::MIN as i64, <$type>::MAX as u64)? as $type)
        }
    )*};
}

// Each method calls only the visitor's method for its own type, so that the compiler generates no other.
impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = YamlError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        match &self.node.value {
            Value::List(_) => self.deserialize_seq(visitor),
            Value::Map(_) => self.deserialize_map(visitor),
            Value::Scalar(scalar) => match scalar.infer(self.leading_zero)? {
                Inferred::Null => visitor.visit_unit(),
                Inferred::Boolean(boolean) => visitor.visit_bool(boolean),
                Inferred::Unsigned(integer) => visitor.visit_u64(integer),
                Inferred::Signed(integer) => visitor.visit_i64(integer),
                Inferred::Float(float) => visitor.visit_f64(float),
                Inferred::Text(text) => visitor.visit_str(text),
            },
        }
    }

    integers! {
        deserialize_u8 visit_u8 u8;
        deserialize_u16 visit_u16 u16;
        deserialize_u32 visit_u32 u32;
        deserialize_u64 visit_u64 u64;
        deserialize_i8 visit_i8 i8;
        deserialize_i16 visit_i16 i16;
        deserialize_i32 visit_i32 i32;
        deserialize_i64 visit_i64 i64;
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_bool(self.boolean()?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_f64(self.float()?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_str(self.string()?)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_str(self.string()?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        if self.node.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &str, visitor: V) -> Result<V::Value, YamlError> {
        if name == AT_MARKER { visitor.visit_map(LineAndValue(self)) } else { visitor.visit_newtype_struct(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_seq(self.items()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, YamlError> {
        if self.node.items().len() != length {
            return Err(YamlError::other(format!("expected a list of {length} items")));
        }
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_map(self.entries()?)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_map(self.entries()?)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, name: &str, _: &[&str], visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_enum(StrDeserializer::new(self.variant(name)?))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, YamlError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! { f32 char bytes byte_buf unit unit_struct tuple_struct identifier }
}

struct Items<'a> {
    list: Reader<'a>,
    items: &'a [Node],
    next: usize,
}

impl<'a> Items<'a> {
    fn advance(&mut self) -> Option<Reader<'a>> {
        let item = self.items.get(self.next)?;
        self.next += 1;
        Some(self.list.child(item))
    }

    fn item_error(&self, item: Reader<'_>, error: YamlError) -> YamlError {
        error.at(item.line()).under(&format!("[{}]", self.next - 1))
    }
}

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = YamlError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, YamlError> {
        let Some(item) = self.advance() else { return Ok(None) };
        match seed.deserialize(item) {
            Ok(value) => Ok(Some(value)),
            Err(error) => Err(self.item_error(item, error)),
        }
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len() - self.next)
    }
}

struct Entries<'a> {
    map: Reader<'a>,
    entries: &'a [Entry],
    next: usize,
}

impl<'a> Entries<'a> {
    fn advance(&mut self) -> Option<StrDeserializer<'a, YamlError>> {
        let entry = self.entries.get(self.next)?;
        self.next += 1;
        Some(StrDeserializer::new(entry.key()))
    }

    /// The entry whose key was read last. Serde reads a key before each value.
    fn current(&self) -> &'a Entry {
        &self.entries[self.next - 1]
    }

    fn value(&self) -> Reader<'a> {
        self.map.child(&self.current().value)
    }

    fn key_error(&self, error: YamlError) -> YamlError {
        error.at(self.map.alias_line.unwrap_or(self.current().value.key_line))
    }

    fn value_error(&self, error: YamlError) -> YamlError {
        error.at(self.value().line()).under(&format!(".{}", self.current().key()))
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = YamlError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, YamlError> {
        let Some(key) = self.advance() else { return Ok(None) };
        match seed.deserialize(key) {
            Ok(key) => Ok(Some(key)),
            Err(error) => Err(self.key_error(error)),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, YamlError> {
        match seed.deserialize(self.value()) {
            Ok(value) => Ok(value),
            Err(error) => Err(self.value_error(error)),
        }
    }
}

/// The single entry that [`crate::At`] reads.
struct LineAndValue<'a>(Reader<'a>);

impl<'de> MapAccess<'de> for LineAndValue<'_> {
    type Error = YamlError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, YamlError> {
        seed.deserialize(UsizeDeserializer::new(self.0.line())).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, YamlError> {
        seed.deserialize(self.0)
    }
}
