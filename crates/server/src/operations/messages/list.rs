//! Lists and counts the messages that match a filter.

use std::fmt;

use sendoff_core::backend::Store;
use sendoff_core::store::{MessageCounts, MessageCursor, OutboxAdmin, RetainedPage};
use sendoff_core::{Error, Result};
use serde::Serialize;
use utoipa::ToSchema;

use super::history::{self, Outcome};
use super::message::Message;
use super::query::MessageQuery;
use crate::operations::inbox::InboxMessage;

/// How many rows of each state are counted, unless the query has a `scan`.
const COUNTED_MAX: u32 = 500;

/// A page of messages.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct Messages {
    pub messages: Vec<Message>,
    /// Null at the end. A page can be empty and still have a successor.
    pub next_after: Option<Cursor>,
    /// The scan reached its bound before the page was full.
    pub capped: bool,
    /// In a lookup by id, the copies that consumers have quarantined.
    #[schema(inline)]
    pub inbox: Vec<InboxMessage>,
    /// Deliveries that have ended, newest first. Without such a `state`, the latest ones come with a
    /// lookup by id, and with the first page of a search by key, topic or subscriber.
    pub outcomes: Vec<Outcome>,
    /// Those are not all: repeat the search with `state=ended`.
    pub more_outcomes: bool,
}

/// Where the next page starts. It is a number if the listing is in the order of `seq`.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[serde(untagged)]
pub enum Cursor {
    Seq(i64),
    Text(String),
}

impl From<MessageCursor> for Cursor {
    fn from(cursor: MessageCursor) -> Self {
        cursor.as_seq().map_or_else(|| Self::Text(cursor.to_string()), Self::Seq)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seq(seq) => write!(f, "{seq}"),
            Self::Text(text) => f.write_str(text),
        }
    }
}

/// A page of the outbox, of the outcomes or of the retained messages.
pub async fn list(store: &Store, query: &MessageQuery) -> Result<Messages> {
    if query.is_of_outcomes() {
        let history::Page { outcomes, next, capped } = history::read(store, query).await?;
        return Ok(Messages {
            outcomes,
            next_after: next.map(Cursor::Seq),
            capped,
            ..Messages::default()
        });
    } else if !query.is_of_published() {
        let mut page = list_unpublished(&*store.admin(), query).await?;
        let has = |conditions: [&Option<String>; 3]| conditions.into_iter().any(Option::is_some);
        if has([&query.key, &query.topic, &query.subscriber])
            && !has([&query.state, &query.reason, &query.after])
        {
            let latest =
                history::read(store, &MessageQuery { scan: None, ..query.clone() }).await?;
            (page.outcomes, page.more_outcomes) = (latest.outcomes, latest.next.is_some());
        }
        return Ok(page);
    }
    let (filter, before) = (query.filter()?, query.after.as_deref().map(str::parse).transpose()?);
    let page = RetainedPage::read(&*store.retention()?, &filter, before).await?;
    Ok(Messages {
        messages: page.messages.into_iter().map(Message::from).collect(),
        next_after: page.next.map(|mark| Cursor::Text(mark.to_string())),
        capped: page.capped,
        ..Messages::default()
    })
}

pub async fn list_unpublished(admin: &dyn OutboxAdmin, query: &MessageQuery) -> Result<Messages> {
    if query.is_of_published() {
        return Err(Error::invalid("listing messages", "this store retains no messages"));
    }
    let page = admin.browse(&query.filter()?).await?;
    Ok(Messages {
        messages: page.messages.into_iter().map(Message::from).collect(),
        next_after: page.next.map(Cursor::from),
        capped: page.capped,
        ..Messages::default()
    })
}

/// Counts the matches by topic and state. The query's id and paging do not apply.
pub async fn count(admin: &dyn OutboxAdmin, query: &MessageQuery) -> Result<MessageCounts> {
    if query.is_of_published() {
        return Err(Error::invalid("counting messages", "published messages can only be listed"));
    }
    let scan = query.scan.or(Some(COUNTED_MAX));
    admin.count_messages(&MessageQuery { after: None, scan, ..query.clone() }.filter()?).await
}
