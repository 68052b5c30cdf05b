//! Reads a page of a barrier's results, with the late outcomes of a batch's members.

use std::collections::BTreeMap;

use sendoff_core::Result;
use sendoff_core::barrier::{BarrierAdmin, MemberName, MemberOutcome, Outcome, Page};
use serde::Serialize;

#[derive(Debug)]
#[non_exhaustive]
pub struct ResultsPage {
    pub members: Vec<MemberResult>,
    pub next_after: Option<MemberName>,
}

#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct MemberResult {
    #[serde(flatten)]
    pub counted: MemberOutcome,
    /// How the member's message last ended, if the batch does not count that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub late: Option<Outcome>,
}

/// `None` if the barrier does not exist.
pub async fn read(barriers: &dyn BarrierAdmin, page: &Page) -> Result<Option<ResultsPage>> {
    let Some(outcomes) = barriers.barrier_outcomes(page).await? else { return Ok(None) };

    let unsuccessful: Vec<_> = outcomes
        .members
        .iter()
        .filter(|counted| !counted.outcome.as_ref().is_some_and(Outcome::is_ok))
        .map(|counted| counted.member.clone())
        .collect();
    let mut late = if unsuccessful.is_empty() {
        BTreeMap::new()
    } else {
        barriers.barrier_late_outcomes(&page.id, &unsuccessful).await?
    };

    let members = outcomes
        .members
        .into_iter()
        .map(|counted| MemberResult { late: late.remove(&counted.member), counted })
        .collect();
    Ok(Some(ResultsPage { members, next_after: outcomes.next_after }))
}
