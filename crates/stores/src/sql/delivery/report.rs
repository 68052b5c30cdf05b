//! The statements that report members to their batches. Members with the same outcome share a command.

use std::collections::BTreeMap;

use sendoff_core::barrier::Continuation;
use sendoff_core::store::delivery::{BatchAction, BatchCommand, BatchMember, Update};

use super::dialect::{Dialect, Param, Sql, Statement};

/// A member, its error, and the update that ends its delivery.
type Ended<'a> = (&'a BatchMember, Option<String>, Option<&'a Update>);

/// Reports the members that these updates fail. It must run before the updates, which end the claims.
pub(super) fn failures(dialect: Dialect, updates: &[Update]) -> Vec<Statement> {
    let failed = updates
        .iter()
        .filter_map(|one| one.failure().map(|(member, error)| (member, Some(error), Some(one))));
    statements(dialect, failed, |sql| {
        format!(
            "(SELECT coalesce(d.claim, 0) FROM {} WHERE d.seq = v.seq) = v.claim",
            sql.deliveries("d", "seq")
        )
    })
}

/// Reports the members that have no delivery left. It must run after the updates.
pub(super) fn successes(dialect: Dialect, updates: &[Update]) -> Vec<Statement> {
    statements(
        dialect,
        updates.iter().filter_map(|one| Some((one.success()?, None, Some(one)))),
        |sql| {
            let others = sql.in_order(
                "id",
                "v.id",
                "0",
                "AND f.source = v.source AND f.sent_at = v.sent_at AND f.give_up IS NULL",
            );
            format!("(SELECT 1 FROM {others} LIMIT 1) IS NULL")
        },
    )
}

pub(super) fn undelivered<'a>(
    dialect: Dialect,
    members: impl Iterator<Item = (&'a BatchMember, Option<String>)>,
) -> Vec<Statement> {
    statements(dialect, members.map(|(member, error)| (member, error, None)), |_| "true".to_owned())
}

fn statements<'a>(
    dialect: Dialect,
    ended: impl Iterator<Item = Ended<'a>>,
    only_if: fn(&Sql) -> String,
) -> Vec<Statement> {
    let (mut groups, mut statements) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
    ended.for_each(|(member, error, update)| {
        groups.entry((&member.batch, error)).or_default().push((member, update))
    });
    for ((batch, error), members) in groups {
        let empty = BatchCommand::new(BatchAction::Report, batch, Vec::new(), error.as_deref());
        for part in members.chunks(BatchCommand::MEMBERS_MAX) {
            statements.push(dialect.statement(|sql| {
                let table = sql.table([
                    ("id", Param::texts(part.iter().map(|(one, _)| one.id.as_str()))),
                    ("source", Param::texts(part.iter().map(|(one, _)| one.source.as_str()))),
                    (
                        "seq",
                        Param::integers(part.iter().map(|(_, one)| one.map_or(0, |one| one.seq))),
                    ),
                    (
                        "claim",
                        Param::integers(
                            part.iter().map(|(_, one)| one.and_then(|one| one.claim).unwrap_or(0)),
                        ),
                    ),
                    (
                        "sent_at",
                        Param::integers(
                            part.iter()
                                .map(|(_, one)| one.map_or(0, |one| one.sent_at.as_microsecond())),
                        ),
                    ),
                ]);
                send(sql, &empty, &format!("{table} WHERE {}", only_if(sql)))
            }));
        }
    }
    statements
}

/// Fills in the command's members, and sends it if it has any.
fn send(sql: &Sql, empty: &BatchCommand, members: &str) -> String {
    let start = sql.text(empty.body().trim_end_matches("]}"));
    let (item, body) = match sql.dialect {
        // Operators may not insert into the outbox.
        Dialect::Postgres => {
            return format!(
                "SELECT sendoff_barrier_report({}, {start} || string_agg(to_json(v.id)::text, ',') || ']}}') FROM {members} HAVING count(*) > 0",
                sql.text(empty.batch.as_str())
            );
        }
        Dialect::MySql => (
            "CAST(json_quote(CONVERT(v.id USING utf8mb4)) AS BINARY)",
            format!("concat({start}, items, ']}}')"),
        ),
        Dialect::Sqlite => ("json_quote(v.id)", format!("{start} || items || ']}}'")),
    };
    let (id, key) =
        (uuid::Uuid::now_v7().to_string(), format!("{}{}", BatchCommand::KEY_PREFIX, empty.batch));
    format!(
        "INSERT INTO sendoff_outbox (id, source, topic, `key`, body)
         SELECT {}, {body} FROM (SELECT group_concat({item}) AS items FROM {members}) r WHERE items IS NOT NULL",
        [&id, Continuation::SOURCE, empty.action.topic(), &key].map(|text| sql.text(text)).join(", ")
    )
}
