//! `sendoff barrier create`.

use sendoff_brokers::file::FolderKeys;
use sendoff_core::barrier::{
    BarrierId, Counting, Created, OnDeadline, Plan, PlanBuilder, Policy, Probe,
};
use sendoff_core::text::BYTE_ORDER_MARK;
use sendoff_core::{Error, Result};
use sendoff_server::json::misread;

use super::{duration, json, member, members, open, or_failure};
use crate::arguments::CreateArguments;
use crate::commands::send;
use crate::configuration::Configuration;
use crate::exit::{CommandResult, Exit, Failure};
use crate::output::{Format, counted, shown};

const OPERATION: &str = "creating the barrier";

/// Creates a barrier, or reports that it exists.
pub(super) async fn run(
    configuration: &Configuration,
    id: BarrierId,
    arguments: &CreateArguments,
    format: Format,
) -> CommandResult {
    // Validate the options before opening the store or reading the members.
    let plan = plan(id, arguments)?;
    let members = members(&arguments.members).await?;
    let plan = tokio::task::spawn_blocking(move || members.add_to(plan).build())
        .await
        .map_err(|error| {
            Error::new(sendoff_core::ErrorKind::Unexpected, OPERATION).caused_by(error)
        })?
        .map_err(|refusal| Failure::refused(OPERATION, refusal))?;
    let store = open(configuration).await?;
    let created = or_failure(&store, OPERATION, store.barriers()?.create_barrier(&plan).await)?;
    format.answer(&created, &text(&plan, &created))?;
    Ok(Exit::Done)
}

/// Builds the plan, except for its members.
fn plan(id: BarrierId, arguments: &CreateArguments) -> Result<PlanBuilder, Failure> {
    let mut plan =
        Plan::builder(id).policy(policy(arguments)?).answered_by(arguments.answered_by.clone());
    if let Some(topic) = &arguments.continue_with {
        plan = plan.continue_with(topic).headers(send::headers(&arguments.headers)?);
    }
    if let Some(text) = &arguments.deadline {
        plan = plan.deadline(duration("--deadline", text)?);
    }
    if arguments.on_deadline.as_deref() == Some("continue") {
        plan = plan.on_deadline(OnDeadline::Continue);
    }
    if let Some(state) = json("--state", arguments.state.as_deref())? {
        plan = plan.state(state);
    }
    if arguments.unsealed {
        plan = plan.unsealed();
    }
    if arguments.strict {
        plan = plan.strict();
    }
    if let (Some(parent), Some(name)) = (&arguments.parent, &arguments.parent_member) {
        plan = plan.member_of(parent, member(name)?);
    }
    if let Some(query) = &arguments.probe_sql {
        plan = plan.probe(Probe::Sql(query.clone()));
    }
    if let Some(prefix) = &arguments.probe_keys {
        FolderKeys::check(prefix)?;
        plan = plan.probe(Probe::Keys(prefix.clone()));
    }
    Ok(plan)
}

fn policy(arguments: &CreateArguments) -> Result<Policy> {
    let counting = match arguments.counting.as_deref() {
        Some("successful") => Counting::Successful,
        _ => Counting::Resolved,
    };
    let policy = match (&arguments.policy, arguments.at_least) {
        (Some(text), _) => serde_json::from_str(text.trim_start_matches(BYTE_ORDER_MARK)).map_err(|error| {
            Error::invalid("reading --policy", misread(&error)).advice(
                r#"write {"groups":{"core":{"wanted":"all"},"rest":{"wanted":{"at_least":3},"counting":"successful"}}}"#,
            )
        })?,
        (None, Some(n)) => Policy::at_least(n, counting),
        (None, None) => Policy::all(),
    };
    Ok(if arguments.first_failure { policy.or_first_failure() } else { policy })
}

fn text(plan: &Plan, created: &Created) -> String {
    let id = shown(&created.id);
    if created.existing {
        let differs = if created.differs { ", with different members or options" } else { "" };
        return format!("barrier {id} already exists{differs}; nothing was changed");
    }
    let members = counted(u64::try_from(plan.members().len()).unwrap_or(u64::MAX), "member");
    let next = match (created.complete, plan.continue_with()) {
        (true, Some(topic)) => format!("complete, the continuation goes to {}", shown(topic)),
        (true, None) => "complete".to_owned(),
        (false, Some(topic)) => format!("then it continues with {}", shown(topic)),
        (false, None) => "without a continuation".to_owned(),
    };
    format!("created barrier {id} of {members}; {next}")
}
