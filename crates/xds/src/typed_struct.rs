//! An extension's configuration as JSON inside `xds.type.v3.TypedStruct`, which Envoy accepts in place of the extension's
//! own message. The generated types encode maps in random order; these sort them, so equal content has equal bytes.

use crate::message;
use envoy_types::pb::google::protobuf::Any;
use prost::{Message, Oneof};
use serde_json::Value as Json;
use std::collections::BTreeMap;

const TYPE_URL: &str = "type.googleapis.com/xds.type.v3.TypedStruct";

#[derive(Clone, PartialEq, Message)]
struct TypedStruct {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Struct>,
}

#[derive(Clone, PartialEq, Message)]
struct Struct {
    #[prost(btree_map = "string, message", tag = "1")]
    fields: BTreeMap<String, Value>,
}

#[derive(Clone, PartialEq, Message)]
struct List {
    #[prost(message, repeated, tag = "1")]
    values: Vec<Value>,
}

#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5, 6")]
    kind: Option<Kind>,
}

#[derive(Clone, PartialEq, Oneof)]
enum Kind {
    #[prost(int32, tag = "1")]
    Null(i32),
    #[prost(double, tag = "2")]
    Number(f64),
    #[prost(string, tag = "3")]
    Text(String),
    #[prost(bool, tag = "4")]
    Bool(bool),
    #[prost(message, tag = "5")]
    Struct(Struct),
    #[prost(message, tag = "6")]
    List(List),
}

/// Wraps `config`, a JSON object, as the configuration of the message type `type_url`.
#[must_use]
pub fn encode(type_url: &str, config: &Json) -> Any {
    let message = TypedStruct { type_url: type_url.to_owned(), value: config.as_object().map(to_struct) };
    message!(Any { type_url: TYPE_URL.to_owned(), value: message.encode_to_vec() })
}

/// The configuration in `any`, if that is a `TypedStruct` for the message type `type_url`.
#[must_use]
pub fn decode(type_url: &str, any: &Any) -> Option<Json> {
    if any.type_url != TYPE_URL {
        return None;
    }
    let message = TypedStruct::decode(any.value.as_slice()).ok()?;
    (message.type_url == type_url).then(|| to_json(Value { kind: message.value.map(Kind::Struct) }))
}

fn to_struct(object: &serde_json::Map<String, Json>) -> Struct {
    Struct { fields: object.iter().map(|(key, value)| (key.clone(), to_value(value))).collect() }
}

fn to_value(json: &Json) -> Value {
    let kind = match json {
        Json::Null => Kind::Null(0),
        Json::Bool(value) => Kind::Bool(*value),
        Json::Number(number) => Kind::Number(number.as_f64().unwrap_or_default()),
        Json::String(text) => Kind::Text(text.clone()),
        Json::Array(items) => Kind::List(List { values: items.iter().map(to_value).collect() }),
        Json::Object(object) => Kind::Struct(to_struct(object)),
    };
    Value { kind: Some(kind) }
}

fn to_json(value: Value) -> Json {
    match value.kind {
        None | Some(Kind::Null(_)) => Json::Null,
        Some(Kind::Bool(value)) => value.into(),
        Some(Kind::Number(number)) => number.into(),
        Some(Kind::Text(text)) => text.into(),
        Some(Kind::List(list)) => list.values.into_iter().map(to_json).collect(),
        Some(Kind::Struct(object)) => object.fields.into_iter().map(|(key, value)| (key, to_json(value))).collect(),
    }
}
