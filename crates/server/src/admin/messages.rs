//! Finds, lists and counts messages.

use sendoff_core::store::{MessageAction, MessageCounts, Place, Stall, StallCause};

use super::access::{Role, User};
use super::failure::Result;
use super::service::Service;
use crate::operations::messages::{
    self, Changed, Conditions, Message, MessageQuery, Messages, Selection,
};

impl Service {
    pub(crate) async fn messages(&self, user: &User, query: MessageQuery) -> Result<Messages> {
        match (&query.id, self.store()) {
            (Some(id), _) => self.read(self.find(user, id, &query)).await,
            (None, Ok(store)) => self.read(messages::list(store, &query)).await,
            (None, Err(_)) => {
                self.read(messages::list_unpublished(&*self.config.outbox, &query)).await
            }
        }
    }

    /// Counts the matches by topic and state. Viewers share the count without a filter.
    pub(crate) async fn message_counts(&self, query: &MessageQuery) -> Result<MessageCounts> {
        let query = MessageQuery { id: None, after: None, limit: None, ..query.clone() };
        let count = self.read(messages::count(&*self.config.outbox, &query));
        if query == MessageQuery::default() {
            self.message_counts.get(count).await
        } else {
            count.await
        }
    }

    /// Says what an action would change.
    pub(crate) async fn preview(
        &self,
        action: MessageAction,
        selection: &Selection,
    ) -> Result<Changed> {
        self.check_seqs(selection)?;
        let select = messages::select(&*self.config.outbox, self.store().ok(), action, selection);
        Ok(self.read(select).await?.preview())
    }

    /// An external table numbers its rows anew in every listing.
    pub(super) fn check_seqs(&self, selection: &Selection) -> Result<()> {
        if selection.seqs.is_empty() && selection.up_to.is_none() && selection.after.is_none() {
            return Ok(());
        }
        self.store().map(drop)
    }

    pub(crate) fn shows_bodies_to(&self, user: &User) -> bool {
        self.config.show_bodies && user.role == Role::Operator
    }

    async fn find(
        &self,
        user: &User,
        id: &str,
        query: &MessageQuery,
    ) -> sendoff_core::Result<Messages> {
        let source = query.source.as_deref();
        let Ok(store) = self.store() else {
            let rows = self.config.outbox.find(id, source).await?;
            let messages = rows.into_iter().map(Message::from).collect();
            return Ok(Messages { messages, ..Messages::default() });
        };
        let found = messages::find(store, id, source, query.subscriber.as_deref()).await?;
        let stall = match self.outage() {
            None if found.has_due() => Box::pin(self.diagnose()).await,
            outage => outage,
        };
        let conditions = Conditions {
            stall,
            row_locks: self.config.row_locks,
            shows_bodies: self.shows_bodies_to(user),
        };
        let mut messages = found.explain(store, &conditions).await?;
        messages.retain(|one| {
            one.state != Place::Gone || found.retained.iter().all(|copy| copy.source != one.source)
        });
        messages.extend(found.retained.into_iter().map(Message::from));
        let inbox = found.inbox.into_iter().map(Into::into).collect();
        Ok(Messages { messages, inbox, outcomes: found.outcomes, ..Messages::default() })
    }

    /// An outage of every target of this process's relay, which no message can avoid.
    fn outage(&self) -> Option<Stall> {
        let outages = self.targets().into_iter().map(|target| {
            target.error.map(|error| format!("target {} is down: {error}", target.name))
        });
        let outages = outages.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())?;
        Some(Stall::new(StallCause::Target, outages.join("; ")))
    }
}
