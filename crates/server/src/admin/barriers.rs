//! Lists and explains barriers. Their state is a payload, so it is left out.

use sendoff_core::barrier::{BarrierId, BarrierState, Page, Refusal, Status, Which};
use serde::Deserialize;
use utoipa::IntoParams;

use super::failure::Result;
use super::paging::page_size;
use super::service::Service;
use crate::operations;
use crate::operations::results::{self, ResultsPage};
use crate::operations::why::{self, Diagnosis, MemberMessage};

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct BarrierQuery {
    /// List this tenant's barriers instead of those without a tenant
    pub(crate) tenant: Option<String>,
    /// Only this state; 1,000 barriers are scanned per page
    #[param(value_type = Option<String>)]
    pub(crate) state: Option<BarrierState>,
    /// The previous page's `next_after`
    pub(crate) after: Option<String>,
    /// The page size
    #[param(minimum = 1, maximum = 1000, default = 50)]
    pub(crate) limit: Option<u32>,
}

impl Service {
    /// A page in id order, and the id after which the next one starts.
    pub(crate) async fn barriers(
        &self,
        query: &BarrierQuery,
    ) -> Result<(Vec<Status>, Option<String>)> {
        let limit = page_size(query.limit)?;
        let scan = if query.state.is_some() { 1_000 } else { limit };
        let tenant = query.tenant.as_deref().unwrap_or_default();
        let list = operations::barriers::list(self.store()?, tenant, query.after.as_deref(), scan);
        let (mut barriers, mut next_after) = self.read(list).await?;
        barriers.retain(|barrier| query.state.is_none_or(|state| state == barrier.state));
        if barriers.len() > limit as usize {
            barriers.truncate(limit as usize);
            next_after = barriers.last().map(|last| last.id.clone());
        }
        for barrier in &mut barriers {
            barrier.state_value = None;
        }
        Ok((barriers, next_after))
    }

    pub(crate) async fn barrier_status(&self, id: &BarrierId) -> Result<Option<Status>> {
        let status = self.read(self.store()?.barriers()?.barrier_status(id)).await?;
        Ok(status.map(|status| Status { state_value: None, ..status }))
    }

    pub(crate) async fn why(&self, id: &BarrierId) -> Result<Diagnosis> {
        let found = self.read(why::diagnose(self.store()?, id)).await?;
        let mut found = found.ok_or_else(|| Refusal::not_found(id))?;
        found.explained.why.status.state_value = None;
        Ok(found)
    }

    /// Whether the barrier may have a probe. If the store does not say, reconciling it will.
    pub(crate) async fn may_have_probe(&self, id: &BarrierId) -> Result<bool> {
        let has_probe = self.read(self.store()?.barriers()?.barrier_has_probe(id)).await;
        Ok(!matches!(has_probe, Ok(Some(false))))
    }

    /// Whether the barrier's members are, or were, messages.
    pub(crate) async fn is_batch(&self, id: &BarrierId, status: &Status) -> Result<bool> {
        if self.read(why::is_batch(self.store()?, id)).await? {
            return Ok(true);
        }

        for (which, count) in [(Which::Missing, status.missing), (Which::Pending, status.pending)] {
            if count == 0 {
                continue;
            }

            let page = Page { id: id.clone(), which, after: None, limit: 5, only: None };
            let unresolved = self.members(&page).await?;
            if unresolved.members.iter().any(|result| result.late.is_some())
                || !self.member_messages(id, &unresolved).await?.is_empty()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    pub(crate) async fn member_messages(
        &self,
        id: &BarrierId,
        page: &ResultsPage,
    ) -> Result<Vec<MemberMessage>> {
        let members =
            Vec::from_iter(page.members.iter().map(|result| result.counted.member.clone()));
        self.read(why::messages(self.store()?, id, &members)).await
    }

    pub(crate) async fn members(&self, page: &Page) -> Result<ResultsPage> {
        let members = self.read(results::read(&*self.store()?.barriers()?, page)).await?;
        Ok(members.ok_or_else(|| Refusal::not_found(&page.id))?)
    }
}
