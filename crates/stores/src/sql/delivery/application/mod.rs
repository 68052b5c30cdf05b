//! What an application reads of its messages, and writes about them.
//!
//! These statements hold all the rules. PostgreSQL has them as functions, which need no privilege on the tables.
//! For MySQL and SQLite, the clients have copies.

#[cfg(test)]
mod copies;
mod details;
mod list;
mod record;
mod scans;
pub(super) mod status;
mod topics;
mod writes;

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    DeliveryDetails, HandlingCounts, HandlingFilter, HandlingPage, HandlingState, HandlingStore,
};
use serde_json::value::RawValue;

use self::list::Page;
use self::scans::Filter;
use super::read::{integer, number, stored_number, text, time};
use super::statement::{Sql, Statement};
use super::{Deliveries, Purpose};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

#[async_trait]
impl HandlingStore for Deliveries {
    async fn message_details(
        &self,
        source: &str,
        id: &str,
        with_bodies: bool,
    ) -> Result<Vec<DeliveryDetails>> {
        let query = |sql: &Sql| {
            let id = sql.text(id);
            let source = sql.text(source);
            let with_bodies = condition(sql, with_bodies);

            match sql.dialect {
                Dialect::Postgres => {
                    format!(
                        "SELECT * FROM sendoff_outbox_message_details({id}, {source}, {with_bodies})"
                    )
                }
                Dialect::MySql | Dialect::Sqlite => details::query(sql, &id, &source, &with_bodies),
            }
        };
        Ok(self.query(Purpose::Inspect, query).await?.iter_mut().filter_map(to_details).collect())
    }

    async fn list_messages(&self, filter: &HandlingFilter) -> Result<HandlingPage> {
        let query = |sql: &Sql| {
            let names = bind(sql, filter);
            let page = Page {
                state: sql.text(filter.state.map(HandlingState::as_str)),
                after: sql.text(filter.after.as_deref()),
                max_rows: sql.count(filter.limit) + sql.int(),
                with_bodies: condition(sql, filter.with_bodies),
            };
            if sql.dialect != Dialect::Postgres {
                return list::list(sql, &names, &page);
            }

            let Filter { subscriber, topic, key } = names;
            let Page { state, after, max_rows, with_bodies } = page;
            format!(
                "SELECT * FROM sendoff_outbox_list_messages({subscriber}, {state}, {topic}, {key}, {after}, {max_rows}, {with_bodies})"
            )
        };

        let mut page = HandlingPage::default();
        for mut row in self.query(Purpose::Inspect, query).await? {
            page.messages.extend(to_details(&mut row));
            page.next = row.lossy_text();
        }
        Ok(page)
    }

    async fn count_messages(&self, filter: &HandlingFilter) -> Result<HandlingCounts> {
        let query = |sql: &Sql| match (sql.dialect, bind(sql, filter)) {
            (Dialect::Postgres, Filter { subscriber, topic, key }) => {
                format!("SELECT * FROM sendoff_outbox_count_messages({subscriber}, {topic}, {key})")
            }
            (_, names) => list::count(sql, &names),
        };

        let mut all = HandlingCounts::default();
        for mut row in self.query(Purpose::Inspect, query).await? {
            let state = HandlingState::parse(&text(&mut row));
            all.counts.insert(state, number(&mut row));
            all.capped.extend((integer(&mut row) == Some(1)).then_some(state));
        }
        Ok(all)
    }
}

fn bind(sql: &Sql, filter: &HandlingFilter) -> Filter {
    Filter {
        subscriber: sql.text(filter.subscriber.as_deref()),
        topic: sql.text(filter.topic.as_deref()),
        key: sql.text(filter.key.as_deref()),
    }
}

fn condition(sql: &Sql, is_true: bool) -> String {
    format!("{} = 1", sql.integer(i64::from(is_true)))
}

/// Reads all of [`record::COLUMNS`]. Returns `None` for the row that only has a list's cursor.
fn to_details(row: &mut Fields) -> Option<DeliveryDetails> {
    let mut details = DeliveryDetails::default();
    let id = row.lossy_text();
    details.source = text(row);
    details.topic = text(row);
    details.key = row.lossy_text();
    details.subscriber = row.lossy_text();

    details.state = HandlingState::parse(&text(row));
    let attempts = stored_number(row);
    details.error = row.lossy_text();
    let sent_at = time(row);
    details.due_at = time(row);
    details.retry_at = time(row);
    details.started_at = time(row);
    details.ended_at = time(row);
    details.cancelled_at = time(row);

    details.result = row.lossy_text().and_then(|json| RawValue::from_string(json).ok());
    details.headers = row.lossy_text();
    details.body = row.maybe_bytes().map(Into::into);

    details.id = id?;
    if let Some((attempts, sent_at)) = attempts.zip(sent_at) {
        details.attempts = attempts;
        details.sent_at = sent_at;
    } else {
        details.error = Some(format!(
            "its state is {}, but its attempts or its time are invalid",
            details.state
        ));
        details.state = HandlingState::Unknown;
    }
    Some(details)
}

/// Keeps the result of the delivery with this seq and claim.
pub(crate) fn keep_result(dialect: Dialect, seq: i64, claim: i64, result: &str) -> Statement {
    dialect.statement(|sql| {
        let seq = sql.integer(seq);
        let claim = sql.integer(claim);
        let result = sql.text(result);

        match dialect {
            Dialect::Postgres => {
                format!("SELECT sendoff_delivery_keep_result({seq}, {claim}, {result})")
            }
            Dialect::MySql | Dialect::Sqlite => writes::keep_result(sql, &seq, &claim, &result),
        }
    })
}

/// The first statement of an abort on MySQL or SQLite.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) fn find_abortable(dialect: Dialect, source: &str, id: &str) -> Statement {
    dialect.statement(|sql| writes::find_abortable(sql, &sql.text(id), &sql.text(source)))
}

/// Stores the request for a row of [`find_abortable`].
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) fn insert_abort(
    dialect: Dialect,
    source: &str,
    id: &str,
    mut found: Fields,
    is_deleted: bool,
) -> Statement {
    dialect.statement(|sql| {
        let numbers = ["sent_at", "created_at", "message_seq"]
            .map(|column| format!("{} AS {column}", sql.integer(integer(&mut found))));
        let names = ["topic", "`key`"]
            .map(|column| format!("{} AS {column}", sql.text(text(&mut found).as_str())));

        let found = format!("(SELECT {}, {})", numbers.join(", "), names.join(", "));
        let is_deleted = sql.integer(i64::from(is_deleted));
        writes::insert_abort(sql, &sql.text(id), &sql.text(source), &found, &is_deleted)
    })
}
