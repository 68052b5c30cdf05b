//! OpenAPI schemas for the core types that appear in requests and responses.
//!
//! Core does not depend on utoipa, so their JSON is mirrored here. The integration tests check real
//! requests and responses against these schemas and fail on any key that is not described.

#![allow(dead_code, reason = "these types are only described, never constructed")]

use std::collections::BTreeMap;

use sendoff_core::barrier::MEMBERS_MAX;
use serde::Serialize;
use utoipa::openapi::schema::AdditionalProperties;
use utoipa::openapi::{ArrayBuilder, ObjectBuilder, OneOfBuilder, Ref, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

pub(crate) struct Name;

impl ToSchema for Name {}

impl PartialSchema for Name {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().schema_type(Type::String).min_length(Some(1));
        let digits = ObjectBuilder::new().schema_type(Type::Integer);
        let bytes = ObjectBuilder::new()
            .property("base64", String::schema())
            .required("base64")
            .additional_properties(Some(AdditionalProperties::FreeForm(false)));
        let about =
            "A member name: 1 to 1,024 bytes, compared byte by byte. Use base64 if not UTF-8.";
        OneOfBuilder::new().description(Some(about)).item(text).item(digits).item(bytes).into()
    }
}

pub(crate) struct Names;

impl ToSchema for Names {}

impl PartialSchema for Names {
    fn schema() -> RefOr<Schema> {
        ArrayBuilder::new().items(Ref::from_schema_name("Name")).max_items(Some(MEMBERS_MAX)).into()
    }
}

pub(crate) fn members() -> OneOfBuilder {
    let names = || Ref::from_schema_name("Names");
    OneOfBuilder::new()
        .description(Some(
            "A list of names, or one list per group. A barrier that is created with an empty list completes at once.",
        ))
        .item(names())
        .item(ObjectBuilder::new().additional_properties(Some(names())))
}

/// At most 8,192 bytes when encoded.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Outcome {
    /// The default is true, unless there is a non-empty `error`.
    #[schema(required = false)]
    ok: bool,
    /// A value other than a string is stored as JSON text.
    #[schema(value_type = Value, required = false)]
    error: (),
    #[schema(value_type = Value, required = false)]
    result: (),
}

/// When a barrier completes.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Policy {
    groups: BTreeMap<String, Quota>,
    #[schema(default = false, required = false)]
    first_failure_ends: bool,
}

/// How many members of a group are needed.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Quota {
    #[schema(inline)]
    wanted: Wanted,
    #[schema(inline, required = false)]
    counting: Counting,
}

#[derive(Serialize, ToSchema)]
#[schema(rename_all = "snake_case")]
enum Wanted {
    All,
    AtLeast(u64),
}

#[derive(Serialize, ToSchema)]
#[schema(rename_all = "snake_case", default = "resolved")]
enum Counting {
    Resolved,
    Successful,
}

#[derive(ToSchema)]
#[schema(rename_all = "snake_case", default = "mark")]
pub(crate) enum OnDeadline {
    Mark,
    Continue,
}

/// The member of another barrier that this barrier resolves when it ends.
#[derive(ToSchema)]
pub(crate) struct Parent {
    id: String,
    member: Name,
}

/// A member's first acknowledgement, which is the one that counts.
#[derive(ToSchema)]
pub(crate) struct Winner {
    ok: bool,
    error: Option<String>,
    #[schema(value_type = Value, required = false)]
    result: (),
    #[schema(format = DateTime)]
    at: String,
    channel: String,
}

/// The result of a single acknowledgement.
#[derive(ToSchema)]
pub(crate) struct Acked {
    duplicate: bool,
    complete: bool,
    #[schema(required)]
    remaining: Option<u64>,
    #[schema(required = false)]
    winner: Winner,
    conflict: bool,
}

#[derive(ToSchema)]
pub(crate) struct MemberOutcome {
    member: Name,
    #[schema(required = false)]
    ok: bool,
    #[schema(required = false)]
    error: String,
    #[schema(value_type = Value, required = false)]
    result: (),
    #[schema(format = DateTime)]
    at: Option<String>,
    channel: String,
    #[schema(inline, required = false)]
    late: LateOutcome,
}

/// How a member's message last ended, if its batch does not count that.
#[derive(ToSchema)]
pub(crate) struct LateOutcome {
    ok: bool,
    #[schema(required = false)]
    error: String,
    #[schema(value_type = Value, required = false)]
    result: (),
}

/// A barrier's state and counts.
#[derive(ToSchema)]
pub(crate) struct Status {
    id: String,
    total: u64,
    resolved: u64,
    pending: u64,
    failed: u64,
    missing: u64,
    complete: bool,
    overdue: bool,
    dispatched: Option<bool>,
    #[schema(inline)]
    state: State,
    #[schema(inline)]
    reason: Option<Reason>,
    epoch: u32,
    /// Differs each time the id is reused. An acknowledgement can name it.
    run: String,
    sealed: bool,
    #[schema(format = DateTime)]
    created_at: String,
    #[schema(format = DateTime)]
    deadline_at: Option<String>,
    #[schema(inline)]
    on_deadline: OnDeadline,
    #[schema(format = DateTime)]
    completed_at: Option<String>,
    #[schema(format = DateTime)]
    last_ack_at: Option<String>,
    #[schema(format = DateTime)]
    expires_at: String,
    continue_with: Option<String>,
    #[schema(inline, required = false)]
    parent: Parent,
    /// The state passed to the continuation, or null.
    #[schema(value_type = Value)]
    state_value: (),
}

#[derive(ToSchema)]
#[schema(rename_all = "snake_case")]
enum State {
    Open,
    Closing,
    Complete,
    Deadline,
    Cancelled,
    Expired,
}

#[derive(ToSchema)]
#[schema(rename_all = "snake_case")]
enum Reason {
    All,
    Policy,
    Unmet,
    FirstFailure,
    Deadline,
    Cancelled,
}
