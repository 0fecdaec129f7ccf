//! The meanings of a scalar's text: null, boolean, integer, float or string.

use crate::error::{ErrorKind, ScalarType, YamlError};
use std::rc::Rc;

/// The tags that fix a scalar's type. Any other, such as `!secret`, leaves the type open.
pub(crate) const TYPE_TAGS: [&str; 5] = ["null", "bool", "int", "float", "str"];

/// A single value as it was written.
#[derive(Debug, Clone)]
pub struct Scalar {
    pub(crate) text: Rc<str>,
    /// The name of its tag, such as `str` for `!!str`.
    pub(crate) tag: Option<Rc<str>>,
    /// Whether it has neither quotes nor a block indicator.
    pub(crate) is_plain: bool,
    /// Whether it continues on further lines.
    pub is_multiline: bool,
}

/// The meaning of an integer such as `010`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeadingZero {
    /// It is no integer, because its author may have meant eight or ten.
    Ambiguous,
    /// It is eight, as in YAML 1.1.
    Octal,
}

/// A scalar for a reader that accepts any type, such as `serde_json::Value`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Inferred<'a> {
    Null,
    Boolean(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'a str),
}

/// Two keys of a mapping are duplicates if these are equal. In YAML, `1` and `0x1` are one key, and `"1"` is another.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeyIdentity {
    Integer(i128),
    Text { text: Rc<str>, custom_tag: Option<Rc<str>> },
}

impl Scalar {
    pub(crate) fn plain(text: &str) -> Self {
        Self { text: text.into(), tag: None, is_plain: true, is_multiline: false }
    }

    pub(crate) fn type_tag(&self) -> Option<&str> {
        self.tag.as_deref().filter(|tag| TYPE_TAGS.contains(tag))
    }

    pub(crate) fn custom_tag(&self) -> Option<&str> {
        self.tag.as_deref().filter(|tag| !TYPE_TAGS.contains(tag))
    }

    pub(crate) fn is_null(&self) -> bool {
        match self.type_tag() {
            Some(tag) => tag == "null",
            None => self.is_plain && matches!(&*self.text, "" | "~" | "null" | "Null" | "NULL"),
        }
    }

    pub(crate) fn is_merge_key(&self) -> bool {
        &*self.text == "<<" && self.tag.as_deref().map_or(self.is_plain, |tag| tag == "merge")
    }

    pub(crate) fn key_identity(&self) -> KeyIdentity {
        if self.is_plain
            && self.tag.is_none()
            && let Some(integer) = self.integer(LeadingZero::Ambiguous)
        {
            return KeyIdentity::Integer(integer);
        }
        KeyIdentity::Text { text: Rc::clone(&self.text), custom_tag: self.custom_tag().map(Rc::from) }
    }

    /// The text without surrounding space, unless a tag gives it another type than `wanted`. Quotes do not matter,
    /// because templates quote every value.
    fn trimmed_as(&self, wanted: &str) -> Option<&str> {
        self.type_tag().is_none_or(|tag| tag == wanted).then(|| self.text.trim_matches([' ', '\t', '\r', '\n']))
    }

    pub(crate) fn string(&self) -> Result<&str, YamlError> {
        if self.is_null() {
            return Err(ErrorKind::NoValue.into());
        }
        match self.type_tag() {
            None | Some("str") => Ok(&self.text),
            Some(tag) => Err(YamlError::other(format!("expected text, but the value has the tag `!!{tag}`"))),
        }
    }

    pub(crate) fn boolean(&self) -> Option<bool> {
        let text = self.trimmed_as("bool")?;
        let is_one_of = |words: [&str; 4]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
        if is_one_of(["true", "yes", "y", "on"]) {
            return Some(true);
        }
        is_one_of(["false", "no", "n", "off"]).then_some(false)
    }

    /// An integer such as `-12`, `10_000` or `0x1f`.
    pub(crate) fn integer(&self, leading_zero: LeadingZero) -> Option<i128> {
        let text = self.trimmed_as("int")?;
        let unsigned = without_sign(text);
        let (radix, digits) = match unsigned.as_bytes() {
            [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
            [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
            [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
            [b'0', _, ..] if leading_zero == LeadingZero::Octal => (8, unsigned),
            [b'0', _, ..] => return None,
            _ => (10, unsigned),
        };
        let is_group = |group: &str| !group.is_empty() && group.chars().all(|digit| digit.is_digit(radix));
        if !digits.split('_').all(is_group) {
            return None;
        }
        let magnitude = i128::from_str_radix(&digits.replace('_', ""), radix).ok()?;
        Some(if text.starts_with('-') { -magnitude } else { magnitude })
    }

    /// A finite number.
    pub(crate) fn float(&self) -> Option<f64> {
        self.trimmed_as("float")?.parse().ok().filter(|number: &f64| number.is_finite())
    }

    /// The value with the type that its tag names, or else that its text suggests.
    pub(crate) fn infer(&self, leading_zero: LeadingZero) -> Result<Inferred<'_>, YamlError> {
        if self.is_null() {
            return Ok(Inferred::Null);
        }
        let (value, wanted) = match self.type_tag() {
            Some("bool") => (self.boolean().map(Inferred::Boolean), ScalarType::Boolean),
            Some("int") => (self.inferred_integer(leading_zero), ScalarType::Integer { min: i64::MIN, max: u64::MAX }),
            Some("float") => (self.float().map(Inferred::Float), ScalarType::Float),
            None if self.is_plain => (self.infer_from_text(leading_zero), ScalarType::Float),
            _ => return Ok(Inferred::Text(&self.text)),
        };
        value.ok_or_else(|| ErrorKind::InvalidScalar(wanted).into())
    }

    /// `None` for a number that is not finite, which JSON cannot hold.
    fn infer_from_text(&self, leading_zero: LeadingZero) -> Option<Inferred<'_>> {
        let unsigned = without_sign(&self.text);
        // YAML writes these prefixes in lower case, so only a reader that asks for an integer gets one.
        if unsigned.starts_with("0X") || unsigned.starts_with("0O") || unsigned.starts_with("0B") {
            return Some(Inferred::Text(&self.text));
        }
        let value = self.boolean().map(Inferred::Boolean);
        let value = value.or_else(|| self.inferred_integer(leading_zero));
        let value = value.or_else(|| self.float().map(Inferred::Float));
        if value.is_some() {
            return value;
        }
        let is_too_large =
            unsigned.starts_with(|first: char| first.is_ascii_digit()) && unsigned.parse::<f64>().is_ok();
        let is_infinite = matches!(unsigned, ".inf" | ".Inf" | ".INF");
        let is_nan = matches!(&*self.text, ".nan" | ".NaN" | ".NAN");
        if is_too_large || is_infinite || is_nan { None } else { Some(Inferred::Text(&self.text)) }
    }

    fn inferred_integer(&self, leading_zero: LeadingZero) -> Option<Inferred<'_>> {
        let integer = self.integer(leading_zero)?;
        let unsigned = u64::try_from(integer).ok().map(Inferred::Unsigned);
        unsigned.or_else(|| i64::try_from(integer).ok().map(Inferred::Signed))
    }
}

fn without_sign(text: &str) -> &str {
    text.strip_prefix(['+', '-']).unwrap_or(text)
}
