//! Kafka Connect's data model: the values and schemas that converters serialize.

use std::borrow::Cow;

use indexmap::IndexMap;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) enum Value<'a> {
    #[default]
    Null,
    Bool(bool),
    Integer(i64),
    Double(f64),
    Text(Cow<'a, str>),
    Bytes(&'a [u8]),
    Array(Vec<Value<'a>>),
    Struct(Vec<(&'a str, Value<'a>)>),
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.into())
    }
}

#[derive(Debug, Clone)]
pub(super) enum Type {
    /// By its name in a JSON schema, such as `int32`.
    Scalar(&'static str),
    Array(Box<Schema>),
    Struct(IndexMap<String, Schema>),
}

#[derive(Debug, Clone)]
pub(super) struct Schema {
    pub(super) kind: Type,
    pub(super) optional: bool,
    pub(super) name: Option<String>,
    /// An enum's labels, separated by commas.
    pub(super) allowed: Option<String>,
    pub(super) default: Value<'static>,
}

impl Schema {
    pub(super) fn optional(kind: Type) -> Self {
        Self { kind, optional: true, name: None, allowed: None, default: Value::Null }
    }

    pub(super) fn scalar(name: &'static str) -> Self {
        Self::optional(Type::Scalar(name))
    }

    pub(super) fn is(&self, scalar: &str) -> bool {
        matches!(self.kind, Type::Scalar(name) if name == scalar)
    }

    /// The schema as JsonConverter writes it. `field` is its name within a struct.
    pub(super) fn describe<'a>(&'a self, field: Option<&'a str>) -> Value<'a> {
        let mut members = match &self.kind {
            Type::Scalar(name) => vec![("type", (*name).into())],
            Type::Array(items) => vec![("type", "array".into()), ("items", items.describe(None))],
            Type::Struct(fields) => {
                let fields = fields.iter().map(|(name, schema)| schema.describe(Some(name)));
                vec![("type", "struct".into()), ("fields", Value::Array(fields.collect()))]
            }
        };
        members.push(("optional", Value::Bool(self.optional)));
        if let Some(name) = self.name.as_deref() {
            members.push(("name", name.into()));
            if let Type::Scalar(_) = self.kind {
                members.push(("version", Value::Integer(1)));
            }
        }
        if let Some(allowed) = self.allowed.as_deref() {
            members.push(("parameters", Value::Struct(vec![("allowed", allowed.into())])));
        }
        if !matches!(self.default, Value::Null) {
            members.push(("default", self.default.clone()));
        }
        members.extend(field.map(|name| ("field", name.into())));
        Value::Struct(members)
    }
}
