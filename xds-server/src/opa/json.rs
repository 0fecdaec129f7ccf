//! JSON and YAML documents in the canonical form that OPA hashes: sorted keys, no whitespace, and numbers as written.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use tidegate_yaml::LeadingZero;

const DEPTH_MAX: usize = 64;

/// A document. `Display` writes its canonical form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Json {
    Object(BTreeMap<String, Json>),
    /// Any other value, in canonical form.
    Other(String),
}

impl Json {
    /// Parses JSON, or else YAML 1.1, as OPA does whatever the file's name.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self> {
        let text = tidegate_process::text::decode(bytes)?;
        if let Ok(raw) = serde_json::from_str(&text) {
            return Self::from_raw(raw, 0);
        }
        let yaml = tidegate_yaml::parse(&text).and_then(|document| document.read_with(LeadingZero::Octal));
        let mut value: Value = yaml.context("it is not JSON or YAML")?;
        write_whole_floats_as_integers(&mut value);
        Self::from_raw(&serde_json::value::to_raw_value(&value)?, 0)
    }

    fn from_raw(raw: &RawValue, depth: usize) -> Result<Self> {
        ensure!(depth <= DEPTH_MAX, "it is nested deeper than {DEPTH_MAX} levels");
        let text = raw.get();
        Ok(match text.bytes().next() {
            Some(b'{') => {
                let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)?;
                let member = |(key, raw)| Ok((key, Self::from_raw(raw, depth + 1)?));
                Self::Object(members.into_iter().map(member).collect::<Result<_>>()?)
            }
            Some(b'[') => {
                let items: Vec<&RawValue> = serde_json::from_str(text)?;
                let items = items.into_iter().map(|raw| Ok(Self::from_raw(raw, depth + 1)?.to_string()));
                Self::Other(format!("[{}]", items.collect::<Result<Vec<_>>>()?.join(",")))
            }
            Some(b'"') => Self::string(&serde_json::from_str::<String>(text)?),
            _ => Self::Other(text.to_owned()),
        })
    }

    /// A string in canonical form. OPA is written in Go, whose encoder also escapes the two Unicode line separators.
    pub(super) fn string(text: &str) -> Self {
        Self::Other(Value::from(text).to_string().replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029"))
    }

    /// Merges `value` in under `path`. Only objects may overlap.
    pub(super) fn insert(&mut self, path: &[&str], value: Self) -> Result<()> {
        ensure!(path.len() <= DEPTH_MAX, "it is nested deeper than {DEPTH_MAX} levels");
        // Wrap the value in one object for each key, innermost first.
        let mut nested = value;
        for key in path.iter().rev() {
            nested = Self::Object(BTreeMap::from([((*key).to_owned(), nested)]));
        }
        self.merge(nested, "data")
    }

    fn merge(&mut self, other: Self, at: &str) -> Result<()> {
        let (Self::Object(members), Self::Object(more)) = (self, other) else {
            bail!("it conflicts with another value at `{at}`");
        };
        for (key, value) in more {
            match members.get_mut(&key) {
                Some(existing) => existing.merge(value, &format!("{at}.{key}"))?,
                None => drop(members.insert(key, value)),
            }
        }
        Ok(())
    }
}

/// OPA converts the YAML numbers `2.0` and `1e3` to `2` and `1000`.
fn write_whole_floats_as_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(write_whole_floats_as_integers),
        Value::Object(members) => members.values_mut().for_each(write_whole_floats_as_integers),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Other(text) => f.write_str(text),
            Self::Object(members) => {
                let members: Vec<_> = members.iter().map(|(key, v)| format!("{}:{v}", Self::string(key))).collect();
                write!(f, "{{{}}}", members.join(","))
            }
        }
    }
}
