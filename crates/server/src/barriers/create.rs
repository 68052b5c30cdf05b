//! `POST /v1/barriers`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use sendoff_core::barrier::{
    BarrierId, Json, OnDeadline, Parent, Plan, Policy, Probe, Refusal, has_members,
};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::{router::OpenApiRouter, routes};

use super::context::{Context, location};
use super::tokens::{self, TOKENS_MAX};
use crate::body::CREATE_BYTES_MAX;
use crate::json::Members;
use crate::openapi::with_problems;
use crate::problem::{Code, Problem};
use crate::schema;
use crate::secret;
use crate::signer::Token;

const EXAMPLE: &str =
    r#"{"id":"batch-7","members":["a.xml","b.xml"],"continue_with":"batches.done"}"#;

/// A barrier to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Create {
    /// Generated if omitted.
    #[schema(min_length = 1, max_length = 255)]
    id: Option<String>,
    #[schema(schema_with = schema::members, required)]
    members: Option<Members>,
    /// The topic of the continuation message.
    continue_with: Option<String>,
    /// Headers of the continuation message; at most 65,536 bytes. Names that start with `sendoff-` are reserved.
    headers: Option<BTreeMap<String, String>>,
    /// Passed to the continuation; at most 262,144 bytes.
    #[schema(value_type = Value, required = false)]
    state: Option<Json>,
    #[schema(minimum = 1)]
    deadline_s: Option<u64>,
    #[serde(default)]
    #[schema(value_type = schema::OnDeadline, inline)]
    on_deadline: OnDeadline,
    /// The topics whose handlers acknowledge the members. The deadline waits only for their earlier messages.
    #[serde(default)]
    answered_by: Vec<String>,
    #[schema(value_type = schema::Policy, required = false)]
    policy: Option<Policy>,
    #[serde(default = "default_true")]
    #[schema(default = true)]
    sealed: bool,
    #[serde(default)]
    #[schema(default = false)]
    strict: bool,
    #[schema(value_type = schema::Parent, inline, required = false)]
    parent: Option<Parent>,
    // Parsed only to explain why it is refused.
    #[schema(ignore, value_type = Option<String>)]
    probe: Option<Probe>,
    /// Return a callback token for each member (at most 10,000), valid for this many seconds.
    callbacks_expire_s: Option<u64>,
}

fn default_true() -> bool {
    true
}

#[derive(Debug, Serialize, ToSchema)]
struct Created {
    id: String,
    /// A barrier with this id already existed.
    existing: bool,
    /// The existing barrier differs from the request.
    differs: bool,
    complete: bool,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    callbacks: Option<Vec<Token>>,
}

impl Create {
    fn plan(self) -> Result<Plan, Refusal> {
        let invalid = |detail: &str| {
            Refusal::new(sendoff_core::barrier::RefusalCode::Invalid, detail.to_owned())
        };
        let id = BarrierId::new(self.id.unwrap_or_default())
            .map_err(|error| invalid(&error.to_string()))?;
        let topics: sendoff_core::Result<Vec<_>> =
            self.answered_by.iter().map(|topic| topic.parse()).collect();
        let topics = topics.map_err(|error| invalid(&error.to_string()))?;
        let mut plan = Plan::builder(id).on_deadline(self.on_deadline).answered_by(topics);
        if let Some(members) = self.members {
            plan = members.add_to(plan);
        }
        if let Some(topic) = self.continue_with {
            plan = plan.continue_with(topic);
        }
        if let Some(headers) = self.headers {
            plan = plan.headers(headers.into_iter().collect());
        }
        if let Some(state) = self.state {
            plan = plan.state(state);
        }
        if let Some(seconds) = self.deadline_s {
            plan = plan.deadline(Duration::from_secs(seconds));
        }
        if let Some(policy) = self.policy {
            plan = plan.policy(policy);
        }
        if !self.sealed {
            plan = plan.unsealed();
        }
        if self.strict {
            plan = plan.strict();
        }
        if let Some(parent) = self.parent {
            plan = plan.member_of(parent.id, parent.member);
        }
        // A probe runs with the relay's privileges, which an HTTP client must not gain.
        if self.probe.is_some() {
            return Err(invalid(
                "probes are not accepted over HTTP; create the barrier with `sendoff barrier create \
                 --probe-sql` or `--probe-keys`",
            ));
        }
        plan.build()
    }
}

pub(super) fn routes() -> OpenApiRouter<Arc<Context>> {
    with_problems(
        OpenApiRouter::default().routes(routes!(create)),
        &[
            Code::Conflict,
            Code::Cancelled,
            Code::Expired,
            Code::TooLarge,
            Code::UnknownMember,
            Code::DiskFull,
            Code::DuplicateName,
            Code::CallbacksOff,
        ],
    )
}

/// Create a barrier; repeating an id changes nothing
#[utoipa::path(
    post, path = "/v1/barriers", operation_id = "createBarrier",
    request_body = Create,
    responses(
        (status = 201, description = "The barrier was created", body = Created),
        (status = 200, description = "The barrier already existed", body = Created),
    ),
)]
async fn create(State(api): State<Arc<Context>>, request: Request) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let held = api.bodies.read(&head.headers, body, CREATE_BYTES_MAX).await?;
    let mut asked: Create = held.json(EXAMPLE).await?;
    if asked.id.is_none() {
        asked.id = Some(secret::random()?);
    }
    let expire_s = asked.callbacks_expire_s;
    let plan = tokio::task::spawn_blocking(move || asked.plan())
        .await
        .map_err(|_| Problem::new(Code::Unavailable, "checking the members failed"))??;
    if expire_s.is_some() && plan.members().len() > TOKENS_MAX {
        return Err(Problem::new(
            Code::TooLarge,
            format!(
                "{} callback tokens exceed the limit of {TOKENS_MAX} per response; create the \
                 barrier without them and use POST /v1/barriers/ID/tokens",
                plan.members().len()
            ),
        ));
    }
    if expire_s.is_some() {
        api.signer()?;
    }
    let created = api.admin.create_barrier(&plan).await??;
    if created.complete {
        api.wake.wake();
    }
    let callbacks = match expire_s {
        Some(for_s) if !created.differs || has_same_members(&api, &plan).await? => {
            let members: Vec<_> = plan.members().iter().map(|member| member.name.clone()).collect();
            Some(tokens::issue(&api, &head, plan.id(), &members, for_s).await?.1)
        }
        _ => None,
    };
    let status = if created.existing { StatusCode::OK } else { StatusCode::CREATED };
    let sendoff_core::barrier::Created { id, existing, differs, complete } = created;
    let place = location(&head, &id);
    let answer = axum::Json(Created { id, existing, differs, complete, callbacks });
    Ok((status, [(header::LOCATION, place)], answer).into_response())
}

/// Whether the barrier has exactly the plan's members. Tokens do not depend on its other options.
async fn has_same_members(api: &Context, plan: &Plan) -> Result<bool, Problem> {
    let status = api.admin.barrier_status(plan.id()).await?;
    Ok(status.is_some_and(|status| status.total == plan.members().len() as u64)
        && has_members(&*api.admin, plan.id(), plan.members()).await?)
}
