//! Creates barriers.

use std::collections::BTreeMap;

use sendoff_core::barrier::{Answer, Created, OnDeadline, Plan, Policy};
use sendoff_core::message::TopicPattern;
use sendoff_core::time::whole_micros;
use serde::{Deserialize, Serialize};

use super::{Call, Executor, Param, call, refusal};
use crate::postgres::sql;

/// The settings stored with the member names.
#[derive(Serialize)]
struct Settings<'a> {
    continue_with: Option<&'a str>,
    policy: &'a Policy,
    plain: bool,
    first_failure: bool,
    sealed: bool,
    strict: bool,
    run: Option<&'a str>,
    deadline_us: Option<u64>,
    on_deadline: OnDeadline,
    parent: Option<&'a str>,
    parent_member: Option<String>,
    /// Nested JSON, stored as text.
    probe: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<&'a str, &'a str>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Response {
    refused: Option<String>,
    detail: Option<String>,
    existing: bool,
    differs: bool,
    complete: bool,
}

pub(super) async fn create<A: Executor>(
    executor: &mut A,
    plan: &Plan,
) -> Result<Answer<Created>, A::Error> {
    let response: Response = executor.ask(creation(plan)).await?;
    if response.refused.is_none() && !response.existing && !plan.answered_by().is_empty() {
        let topics =
            Param::Texts(Some(plan.answered_by().iter().map(TopicPattern::as_str).collect()));
        let _: Response = executor.ask(call(sql::BARRIER_ANSWERED_BY, plan.id(), [topics])).await?;
    }
    Ok(match refusal(response.refused, response.detail, plan.id()) {
        Some(refusal) => Err(refusal),
        None => Ok(Created {
            id: plan.id().id().to_owned(),
            existing: response.existing,
            differs: response.differs,
            complete: response.complete,
        }),
    })
}

fn creation(plan: &Plan) -> Call<'_> {
    let settings = Settings {
        continue_with: plan.continue_with(),
        policy: plan.policy(),
        plain: plan.policy().is_all(),
        first_failure: plan.policy().first_failure_ends(),
        sealed: plan.is_sealed(),
        strict: plan.is_strict(),
        run: plan.run(),
        deadline_us: plan.deadline().map(whole_micros),
        on_deadline: plan.on_deadline(),
        parent: plan.parent().map(|parent| parent.id.as_str()),
        parent_member: plan.parent().map(|parent| hex::encode(parent.member.as_bytes())),
        probe: plan.probe().and_then(|probe| serde_json::to_string(probe).ok()),
        headers: plan.headers().iter().collect(),
    };
    // Only strings, booleans and numbers, so encoding cannot fail.
    let settings = serde_json::to_string(&settings).unwrap_or_default();
    let members = plan.members();
    let grouped = members.iter().any(|member| !member.group.is_empty());
    call(
        sql::BARRIER_INSERT,
        plan.id(),
        [
            Param::Names(members.iter().map(|member| member.name.as_bytes()).collect()),
            Param::Texts(
                grouped.then(|| members.iter().map(|member| member.group.as_str()).collect()),
            ),
            Param::Text(plan.state().map(sendoff_core::barrier::Json::as_str)),
            Param::Json(settings),
        ],
    )
}
