//! The statements that report members to their batches. Members with the same outcome share a command.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;

use sendoff_core::Result;
use sendoff_core::barrier::Continuation;
use sendoff_core::store::delivery::{
    BatchAction, BatchCommand, BatchMember, DeliveryStore, Update,
};

use super::statement::{Param, Sql, Statement};
use super::{Deliveries, Purpose, fan_out, write_limit};
use crate::sql::dialect::Dialect;

/// A member, its error, and the update that ends its delivery.
type Ended<'a> = (&'a BatchMember, Option<String>, Option<&'a Update>);

/// Reports the members that these updates fail. It must run before the updates, which end the claims.
pub(super) fn failures(dialect: Dialect, updates: &[Update]) -> Vec<Statement> {
    let failed = updates
        .iter()
        .filter_map(|one| one.failure().map(|(member, error)| (member, Some(error), Some(one))));
    statements(dialect, failed, |sql| {
        format!(
            "(SELECT abs(coalesce(d.claim, 0)) FROM {} WHERE d.seq = v.seq) = v.claim",
            sql.deliveries("d", "seq")
        )
    })
}

/// Reports the members that have no delivery left or still to be made. It must run after the updates.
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
            format!(
                "(SELECT 1 FROM {others} LIMIT 1) IS NULL AND {}",
                fan_out::is_complete("v.message_seq")
            )
        },
    )
}

impl Deliveries {
    /// Reports members that have no delivery, each with its error.
    pub(super) async fn report_undelivered(
        &self,
        members: Vec<(&BatchMember, Option<String>)>,
    ) -> Result<()> {
        if members.is_empty() {
            return Ok(());
        }

        // Without a subscriber, PostgreSQL's relays refuse the commands in the outbox, since any sender can
        // write those. Reading the subscribers updates the flag.
        let refuses_commands =
            || self.dialect == Dialect::Postgres && !self.has_subscribers.load(SeqCst);
        if refuses_commands() {
            self.subscribers().await?;
        }
        if refuses_commands() {
            return self.apply_reports(&members).await;
        }

        let parts = self
            .limit
            .split(&members, |(member, error)| write_limit::of_report(member, error.as_deref()));
        for part in parts {
            let ended = part.items.iter().map(|(member, error)| (*member, error.clone(), None));
            let reports = statements(self.dialect, ended, |_| "true".to_owned());
            self.limit.adapt(part.weight, self.write(Purpose::Durable, reports).await)?;
        }
        Ok(())
    }

    /// Each report has its own transaction, so that none holds two barriers' locks.
    async fn apply_reports(&self, members: &[(&BatchMember, Option<String>)]) -> Result<()> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (member, error) in members {
            groups.entry((&member.batch, error.as_deref())).or_default().push(member.id.clone());
        }

        for ((batch, error), ids) in groups {
            for ids in ids.chunks(BatchCommand::MEMBERS_MAX) {
                let report = BatchCommand::new(BatchAction::Report, batch, ids.to_vec(), error);
                let apply = self.dialect.statement(|sql| {
                    let arguments =
                        [report.action.topic(), batch, &report.body()].map(|text| sql.text(text));
                    format!("SELECT sendoff_barrier_apply({})", arguments.join(", "))
                });
                self.write(Purpose::Chore, vec![apply]).await?;
            }
        }
        Ok(())
    }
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
                    (
                        "message_seq",
                        Param::integers(
                            part.iter()
                                .map(|(_, update)| update.map_or(0, |update| update.message_seq)),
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
