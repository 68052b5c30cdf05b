//! Writes the statements that applications run into `schema/queries` and into PostgreSQL's functions, and checks those copies.

use super::list::Page;
use super::record::COLUMNS;
use super::scans::Filter;
use super::{details, list, writes};
use crate::sql::delivery::statement::Sql;
use crate::sql::dialect::Dialect;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Once it is released, a changed function needs a new migration.
const MIGRATION: &str = "crates/stores/src/postgres/migrations/0016_queries.sql";

const OPTIONS: &str = "SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off";

/// Each file's name and statement. Clients can bind every parameter as text.
fn files(sql: &Sql) -> [(&'static str, String); 6] {
    let number = |name: &str| sql.to_integer(&format!(":{name}"));
    let with_bodies = format!("{} = 1", number("with_bodies"));

    let filter =
        Filter { subscriber: ":subscriber".into(), topic: ":topic".into(), key: ":key".into() };
    let page = Page {
        state: ":state".into(),
        after: ":after".into(),
        max_rows: number("max_rows"),
        with_bodies: with_bodies.clone(),
    };
    let found = format!(
        "SELECT {} AS sent_at, {} AS created_at, {} AS message_seq, :topic AS topic, :key AS `key`",
        number("sent_at"),
        number("created_at"),
        number("message_seq"),
    );

    [
        ("list-messages", list::list(sql, &filter, &page)),
        ("count-messages", list::count(sql, &filter)),
        ("message-details", details::query(sql, ":id", ":source", &with_bodies)),
        ("abort-find", writes::find_abortable(sql, ":id", ":source")),
        (
            "abort-insert",
            writes::insert_abort(
                sql,
                ":id",
                ":source",
                &format!("({found})"),
                &number("is_deleted"),
            ),
        ),
        ("keep-result", writes::keep_result(sql, &number("seq"), &number("claim"), ":result")),
    ]
}

fn functions(sql: &Sql) -> String {
    let functions = reading_functions(sql) + &writing_functions(sql);
    functions.replace("sendoff_", "sendoff.").replace('`', "")
}

fn reading_functions(sql: &Sql) -> String {
    let record = COLUMNS.map(|(name, kind)| format!("{name} {kind}")).join(", ");

    let list = list::list(
        sql,
        &Filter { subscriber: "$1".into(), topic: "$3".into(), key: "$4".into() },
        &Page {
            state: "$2".into(),
            after: "$5".into(),
            max_rows: "$6".into(),
            with_bodies: "$7".into(),
        },
    );
    let count =
        list::count(sql, &Filter { subscriber: "$1".into(), topic: "$2".into(), key: "$3".into() });
    let details = details::query(sql, "$1", "$2", "$3");

    format!(
        "-- Generated from crates/stores/src/sql/delivery/application, which explains these statements.

CREATE OR REPLACE FUNCTION sendoff_outbox_list_messages(subscriber text DEFAULT NULL, state text DEFAULT NULL, topic text DEFAULT NULL,
        key text DEFAULT NULL, after text DEFAULT NULL, max_rows integer DEFAULT 50, with_bodies boolean DEFAULT false)
    RETURNS TABLE ({record}, next text)
    LANGUAGE sql STABLE {OPTIONS}
AS $$
SELECT sendoff_outbox_check_listing($2, $5, $6, $7);
{list}$$;

CREATE OR REPLACE FUNCTION sendoff_outbox_count_messages(subscriber text DEFAULT NULL, topic text DEFAULT NULL, key text DEFAULT NULL)
    RETURNS TABLE (state text, messages bigint, is_capped integer)
    LANGUAGE sql STABLE {OPTIONS}
AS $$
{count}$$;

CREATE OR REPLACE FUNCTION sendoff_outbox_message_details(id text, source text DEFAULT 'sql', with_bodies boolean DEFAULT false)
    RETURNS TABLE ({record})
    LANGUAGE sql STABLE {OPTIONS}
AS $$
SELECT sendoff_outbox_check_listing(NULL, NULL, 1, $3);
{details}$$;

"
    )
}

fn writing_functions(sql: &Sql) -> String {
    let find = writes::find_abortable(sql, "$1", "$2");
    let insert = writes::insert_abort(
        sql,
        "$1",
        "$2",
        "(SELECT message.sent_at, message.created_at, message.message_seq, message.topic, message.key)",
        "was_delayed::integer",
    );
    let keep = writes::keep_result(sql, "$1", "$2", "$3");

    format!(
        "CREATE OR REPLACE FUNCTION sendoff_outbox_abort(id text, source text DEFAULT 'sql') RETURNS boolean
    LANGUAGE plpgsql {OPTIONS}
AS $$
#variable_conflict use_column
DECLARE
    message record;
    was_delayed boolean;
BEGIN
    -- The search comes first, because it must see a delayed message before that is deleted.
    FOR message IN
{find}    LOOP
        was_delayed := coalesce(was_delayed, sendoff_cancel($1, $2));
{};
    END LOOP;
    RETURN CASE WHEN FOUND THEN true ELSE sendoff_cancel($1, $2) END;
END $$;

CREATE OR REPLACE FUNCTION sendoff_delivery_keep_result(seq bigint, claim bigint, result text) RETURNS void
    LANGUAGE plpgsql {OPTIONS}
AS $$
#variable_conflict use_column
BEGIN
{};
END $$;
",
        insert.trim_end(),
        keep.trim_end(),
    )
}

/// Each copy's path and text.
fn copies() -> Vec<(String, String)> {
    let mut copies = vec![(MIGRATION.to_owned(), Dialect::Postgres.statement(functions).text)];

    for (dialect, suffix) in [(Dialect::MySql, "mysql"), (Dialect::Sqlite, "sqlite")] {
        dialect.statement(|sql| {
            for (name, text) in files(sql) {
                for folder in ["schema/queries", "clients/go/queries"] {
                    copies.push((format!("{folder}/{name}.{suffix}.sql"), text.clone()));
                }
            }
            String::new()
        });
    }
    copies
}

#[test]
fn every_copy_is_up_to_date() {
    for (path, expected) in copies() {
        let file = format!("{ROOT}/{path}");
        if std::env::var_os("SENDOFF_WRITE_QUERIES").is_some() {
            std::fs::write(&file, &expected).unwrap();
        }

        let copy = std::fs::read_to_string(&file).unwrap_or_default();
        assert!(
            copy == expected,
            "{path} is out of date; run this test with SENDOFF_WRITE_QUERIES=1"
        );
        assert!(path == MIGRATION || !copy.contains(['?', '%']), "a driver would misread {path}");
    }
}
