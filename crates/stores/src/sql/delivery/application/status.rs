//! The query that says what has become of a message. The clients and PostgreSQL's function have copies of its text.

use sendoff_core::store::delivery::{DeliveryStatus, HandlingState, HandlingStatus};

use super::record;
use crate::sql::delivery::fan_out;
use crate::sql::delivery::read::{stored_number, text};
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

pub(in crate::sql::delivery) fn call(sql: &Sql, source: &str, id: &str) -> String {
    let id = sql.text(id);
    let source = sql.text(source);

    match sql.dialect {
        // An application's role may call the function, but not read the tables.
        Dialect::Postgres => format!("SELECT * FROM sendoff_outbox_message_status({id}, {source})"),
        Dialect::MySql | Dialect::Sqlite => query(sql, &id, &source),
    }
}

pub(in crate::sql::delivery) fn to_status(rows: Vec<Fields>) -> HandlingStatus {
    let decode = |mut row: Fields| {
        let mut status = DeliveryStatus::default();
        status.subscriber = text(&mut row);
        status.state = HandlingState::parse(&text(&mut row));

        if let Some(attempts) = stored_number(&mut row) {
            status.attempts = attempts;
            status.error = row.lossy_text();
        } else {
            status.error =
                Some(format!("its state is {}, but its attempts are invalid", status.state));
            status.state = HandlingState::Unknown;
        }
        status
    };
    HandlingStatus::of(rows.into_iter().map(decode).collect())
}

/// One statement has one snapshot, so it cannot miss a message that moves between the tables.
/// The id and the source alternate in its text, which lets a client bind them without knowing the query.
fn query(sql: &Sql, id: &str, source: &str) -> String {
    let is_message = format!("id = {id} AND source = {source}");
    let outbox_seq = record::outbox_seq(sql.dialect, &is_message);
    let is_unseen = fan_out::is_unseen(sql);
    let outbox_state = record::outbox_state(sql, "");

    let deliveries = sql.deliveries("d", "id");
    let delivery_state = record::delivery_state("");
    let last_error = record::last_error(sql, "");

    let outcomes = sql.indexed("sendoff_outbox_outcome", "e", "id");
    let outcome_attempts = record::outcome_attempts("");
    let outcome_error = record::outcome_error(sql, "");
    let outcome_state = record::outcome_state("");

    let [subscriber, state, error] =
        ["subscriber", "state", "error"].map(|name| match sql.dialect {
            Dialect::MySql => format!("CONVERT({name} USING utf8mb4) AS {name}"),
            Dialect::Postgres | Dialect::Sqlite => name.to_owned(),
        });
    let rank = record::rank("latest.state");

    format!(
        "SELECT {subscriber}, {state}, attempts, {error} FROM (
    SELECT records.*, row_number() OVER (PARTITION BY subscriber ORDER BY has_ended, seq DESC) AS recency FROM (
        SELECT '' AS subscriber, 0 AS has_ended, seq, 0 AS attempts, last_error AS error,
               {outbox_state} AS state
          FROM sendoff_outbox o
         WHERE seq = {outbox_seq}
           AND {is_message}
           AND {is_unseen}
        UNION ALL
        SELECT subscriber, 0, seq, attempts, {last_error},
               {delivery_state}
          FROM {deliveries} WHERE {is_message} AND give_up IS NULL
        UNION ALL
        SELECT subscriber, 1, seq,
               {outcome_attempts},
               {outcome_error},
               {outcome_state}
          FROM {outcomes} WHERE {is_message}
        UNION ALL
        SELECT '', 1, 0, 0, NULL, 'unknown'
    ) records
) latest WHERE recency = 1
ORDER BY {rank}, latest.subscriber
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_copy_has_this_query() {
        for (dialect, path) in [
            (Dialect::Postgres, "crates/stores/current-schema/postgres.sql"),
            (Dialect::MySql, "schema/queries/message-status.mysql.sql"),
            (Dialect::MySql, "clients/go/queries/message-status.mysql.sql"),
            (Dialect::Sqlite, "schema/queries/message-status.sqlite.sql"),
            (Dialect::Sqlite, "clients/go/queries/message-status.sqlite.sql"),
        ] {
            let expected = dialect.statement(|sql| match dialect {
                Dialect::Postgres => query(sql, "$1", "$2").replace("sendoff_", "sendoff."),
                Dialect::MySql | Dialect::Sqlite => query(sql, "?", "?"),
            });

            let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
            let copy = std::fs::read_to_string(format!("{root}/{path}")).unwrap();
            assert!(copy.contains(&expected.text), "{path} must have:\n{}", expected.text);
        }
    }
}
