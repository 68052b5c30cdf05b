//! Adds messages or a child barrier to a batch.

use super::change::grow;
use super::task::ack_parent;
use super::{Header, Members, taken};
use crate::barrier::Answer;
use crate::barrier::name::{BarrierId, MemberName};
use crate::barrier::plan::{Member, Parent};
use crate::barrier::refusal::{Refusal, RefusalCode};
use crate::error::Result;
use crate::store::delivery::{BatchAction, BatchCommand};

/// Applies [`BatchAction::Add`] or [`BatchAction::Nest`]. Commit even after a refusal: the child of a
/// cancelled barrier is still linked, so that its members are skipped.
///
/// # Errors
/// The driver's error. The store must then roll back this call's writes.
pub async fn extend<M: Members>(m: &mut M, command: &BatchCommand) -> Result<Answer<()>, M::Error> {
    let id = BarrierId::new(&command.batch).map_err(M::unexpected)?;
    let member = |name| Ok(Member { name: MemberName::new(name)?, group: String::new() });
    let members: Vec<_> =
        command.members.iter().map(member).collect::<Result<_>>().map_err(M::unexpected)?;
    let mut child = None;
    if let (BatchAction::Nest, [name]) = (command.action, &command.members[..]) {
        // First, as when it acknowledges its parent.
        let name = BarrierId::new(name).map_err(M::unexpected)?;
        let parent = Some(Parent { id: command.batch.clone(), member: members[0].name.clone() });
        match m.header(&name).await? {
            None => return Ok(Err(Refusal::not_found(&name))),
            Some(header) if header.parent.is_some() && header.parent != parent => {
                return Ok(Err(Refusal::new(RefusalCode::Invalid, "the child has another parent")));
            }
            Some(header) => child = Some(Header { parent, ..header }),
        }
    }
    let now = m.now().await?;
    let grown = match taken(m, &id, now).await? {
        Ok(header) => grow(m, &Header { sealed: false, ..header }, &members).await?.map(drop),
        Err(refusal) => Err(refusal),
    };
    if let Some(mut child) = child
        && grown.as_ref().err().is_none_or(|refusal| refusal.code() == RefusalCode::Cancelled)
        && let Some(parent) = m.header(&id).await?
    {
        child.expires_at = parent.expires_at;
        m.update(&child).await?;
        // It may have ended already.
        ack_parent(m, &child).await?;
    }
    Ok(grown)
}
