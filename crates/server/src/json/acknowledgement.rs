//! The JSON format of an acknowledgement, in JSON Lines input and over HTTP.

use std::fmt;

use sendoff_core::barrier::{Ack, Json, MemberName, Outcome, Refusal};
use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use utoipa::ToSchema;

use crate::schema;

const FIELDS: &[&str] = &["member", "ok", "error", "result", "run"];

/// An acknowledgement that names its member. If it has `ok`, other fields are ignored.
#[derive(Debug, ToSchema)]
pub struct Acknowledgement {
    #[schema(value_type = schema::Name)]
    member: MemberName,
    /// The default is true, unless there is a non-empty `error`.
    #[schema(value_type = bool, required = false)]
    ok: Option<bool>,
    /// A value other than a string is stored as JSON text.
    #[schema(value_type = Value, required = false)]
    error: Option<Json>,
    #[schema(value_type = Value, required = false)]
    result: Option<Json>,
    /// Refuse the acknowledgement unless the barrier's status has this run.
    run: Option<String>,
}

impl<'de> Deserialize<'de> for Acknowledgement {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Fields)
    }
}

struct Fields;

impl<'de> Visitor<'de> for Fields {
    type Value = Acknowledgement;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with a member")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut from: A) -> Result<Acknowledgement, A::Error> {
        let (mut member, mut ok, mut error, mut result, mut run) = (None, None, None, None, None);
        let mut unknown = None;
        while let Some(name) = from.next_key::<String>()? {
            match name.as_str() {
                "member" => set_once(&mut member, "member", &mut from)?,
                "ok" => set_once(&mut ok, "ok", &mut from)?,
                "error" => set_once(&mut error, "error", &mut from)?,
                "result" => set_once(&mut result, "result", &mut from)?,
                "run" => set_once(&mut run, "run", &mut from)?,
                // `barrier consume` checks this field, so it must not seem to be checked here.
                "epoch" => return Err(de::Error::unknown_field(&name, FIELDS)),
                _ => {
                    from.next_value::<IgnoredAny>()?;
                    unknown.get_or_insert(name);
                }
            }
        }
        // Without `ok`, a field such as `okay` or `status` may be reporting a failure.
        if let (Some(name), None) = (unknown, ok) {
            return Err(de::Error::unknown_field(&name, FIELDS));
        }
        Ok(Acknowledgement {
            member: member.ok_or_else(|| de::Error::missing_field("member"))?,
            ok,
            error: error.flatten(),
            result: result.flatten(),
            run: run.flatten(),
        })
    }
}

fn set_once<'de, T: Deserialize<'de>, A: MapAccess<'de>>(
    field: &mut Option<T>,
    name: &'static str,
    from: &mut A,
) -> Result<(), A::Error> {
    match field.replace(from.next_value()?) {
        Some(_) => Err(de::Error::duplicate_field(name)),
        None => Ok(()),
    }
}

impl Acknowledgement {
    /// Returns the member with its validated acknowledgement, or the reason for rejecting it.
    pub fn checked(self) -> (MemberName, Result<Ack, Refusal>) {
        let Self { member, ok, error, result, run } = self;
        let ack = Outcome::from_fields(ok, error.as_ref(), result).and_then(|mut outcome| {
            if let Some(run) = run {
                outcome = outcome.for_run(run);
            }
            outcome.encode().map(|_| Ack { member: member.clone(), outcome })
        });
        (member, ack)
    }
}
