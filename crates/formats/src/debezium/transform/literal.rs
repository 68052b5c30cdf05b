//! InsertHeader's literal, whose type Kafka Connect infers from its text.

use std::borrow::Cow;

use crate::debezium::data::{Datum, Schema, Value};

pub(super) fn parse(text: String) -> Result<Datum<'static>, String> {
    if text.starts_with(['[', '{']) || text == "null" {
        return Err("a literal that is null, an array or a map is not supported".to_owned());
    }
    let is_numeric = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    let real = text.parse::<f64>().ok().filter(|_| is_numeric);
    // A float that is whole is displayed without a fraction.
    let whole = text.parse::<i64>().ok().or_else(|| real?.to_string().parse().ok());
    let float = real.and_then(|_| text.parse::<f32>().ok()).filter(|number| number.is_finite());
    let (scalar, value) = match (text.parse().ok(), whole, float) {
        (Some(value), ..) => ("boolean", Value::Bool(value)),
        (_, Some(number), _) => (integer_type(number), Value::Integer(number)),
        (.., Some(number)) => ("float", Value::Float(number)),
        _ => ("string", text.into()),
    };
    Ok(Datum { schema: Cow::Owned(Schema::scalar(scalar).required()), value })
}

fn integer_type(number: i64) -> &'static str {
    match number {
        -0x80..0x80 => "int8",
        -0x8000..0x8000 => "int16",
        -0x8000_0000..0x8000_0000 => "int32",
        _ => "int64",
    }
}
