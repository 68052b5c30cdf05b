//! The [`ScheduleStore`] of all three databases.

use async_trait::async_trait;
use sendoff_core::Result;
use sendoff_core::store::delivery::{
    DeliveryRow, EndedDelivery, NewTick, Release, ScheduleChange, ScheduleRow, ScheduleState,
    ScheduleStore, Update,
};

use super::read::{self, number, text, time};
use super::statement::{Param, Sql, Statement};
use super::{Deliveries, Purpose, claim, floor, history, row, write};
use crate::sql::dialect::Dialect;
use crate::sql::value::Fields;

#[async_trait]
impl ScheduleStore for Deliveries {
    async fn read_schedules(&self, schedules: &[(&str, i64)]) -> Result<Vec<ScheduleState>> {
        Ok(self
            .query_anywhere(|sql| states(sql, schedules))
            .await?
            .into_iter()
            .map(to_state)
            .collect())
    }

    async fn change_schedule(&self, change: &ScheduleChange) -> Result<bool> {
        // Every replica tries to make every tick. One that comes late must not take the writers' lock and flush.
        if self.version_of(&change.row.name).await? != change.expected_version {
            return Ok(false);
        }

        let (dialect, row) = (self.dialect, &change.row);
        let replaced = change.tick.as_ref().and_then(|tick| tick.replaces.as_ref());
        let mut statements = Vec::new();
        // Every worker retries a locked schedule. If each waited for the row, together they would keep the writers' lock.
        if dialect != Dialect::Sqlite {
            let lock = |rows| format!("SELECT 1 FROM {rows} FOR UPDATE NOWAIT");
            statements.push(dialect.statement(|sql| lock(position(sql, &row.name))));
            statements
                .extend(replaced.map(|old| dialect.statement(|sql| lock(delivery(sql, old)))));
        }
        let deciding = statements.len();
        statements.push(dialect.statement(|sql| store(sql, change, replaced)));
        // The further statements do nothing unless the row has its new version.
        if let Some(old) = replaced {
            statements.extend(history::end(dialect, EndedDelivery::SUPERSEDED, |sql| {
                format!(
                    "{} AND (SELECT version FROM {}) = {}",
                    delivery(sql, old),
                    position(sql, &row.name),
                    sql.integer(row.version)
                )
            }));
        }
        if let Some(tick) = &change.tick {
            statements.push(dialect.statement(|sql| append(sql, row, tick)));
            if let Some(inheritance) = tick.inheritance() {
                statements.push(dialect.statement(|sql| inherit(sql, row, tick, &inheritance)));
            }
            statements.extend(claim::promote_lines(dialect, [tick.line].into_iter()));
        }
        Ok(self.write(Purpose::Durable, statements).await?[deciding] > 0)
    }

    async fn remove_schedule(&self, name: &str) -> Result<()> {
        let delete = self.dialect.statement(|sql| format!("DELETE FROM {}", position(sql, name)));
        self.write(Purpose::Durable, vec![delete]).await.map(drop)
    }
}

impl Deliveries {
    /// 0 if the schedule does not exist.
    async fn version_of(&self, schedule: &str) -> Result<i64> {
        let query = |sql: &Sql| format!("SELECT version FROM {}", position(sql, schedule));
        let mut rows = self.query(Purpose::Work, query).await?;

        Ok(rows.first_mut().map_or(0, number))
    }
}

fn position(sql: &Sql, name: &str) -> String {
    format!("sendoff_outbox_schedule WHERE name = {}", sql.text(name))
}

fn delivery(sql: &Sql, row: &DeliveryRow) -> String {
    format!("{} WHERE d.seq = {}", sql.deliveries("d", "seq"), sql.integer(row.seq))
}

/// One statement, so that the position, the delivery and the inbox agree.
fn states(sql: &Sql, schedules: &[(&str, i64)]) -> String {
    let wanted = sql.table([
        ("name", Param::texts(schedules.iter().map(|(name, _)| *name))),
        ("line", Param::integers(schedules.iter().map(|(_, line)| *line))),
    ]);
    let table = sql.deliveries("d", "seq");
    let first = match sql.dialect {
        Dialect::Postgres => {
            format!("LATERAL (SELECT * FROM {table} WHERE d.seq = w.seq OFFSET 0) AS d ON true")
        }
        Dialect::MySql | Dialect::Sqlite => format!("{table} ON d.seq = w.seq"),
    };
    format!(
        "SELECT {}, w.name, s.definition, s.next_at, s.last_at, s.since, s.version,
                s.succeeded_at, s.failed_at, s.gave_up_at, s.last_error, {}, {}
           FROM (SELECT v.name, (SELECT f.seq FROM {} LIMIT 1) AS seq FROM {wanted} {}) w
           LEFT JOIN sendoff_outbox_schedule s ON s.name = w.name LEFT JOIN {first}",
        sql.now(),
        read::in_inbox("d"),
        row::select(&[
            ("worker", &read::live_worker(sql, "d")),
            ("is_aborted", &read::is_aborted())
        ]),
        floor::whole_line(sql, "v.line"),
        sql.fence(),
    )
}

fn to_state(mut fields: Fields) -> ScheduleState {
    let (mut state, from) = (ScheduleState::default(), &mut fields);
    state.now = time(from).unwrap_or_default();
    let row = &mut state.row;
    (row.name, row.definition, row.next_at) =
        (text(from), text(from), time(from).unwrap_or_default());
    (row.last_at, row.since, row.version) =
        (time(from), time(from).unwrap_or_default(), number(from));

    state.results.succeeded_at = time(from);
    state.results.failed_at = time(from);
    state.results.gave_up_at = time(from);
    state.results.error = from.lossy_text();

    let is_applied = read::integer(from).is_some();
    let mut first = row::decode(fields);
    first.is_applied = is_applied;
    state.pending = first.line.is_some().then_some(first);
    state
}

/// Matches a row only if the change's conditions hold.
fn store(sql: &Sql, change: &ScheduleChange, replaced: Option<&DeliveryRow>) -> String {
    let row = &change.row;
    let [name, definition] = [&row.name, &row.definition].map(|text| sql.text(text.as_str()));
    let [next_at, last_at, since] = [Some(row.next_at), row.last_at, Some(row.since)]
        .map(|time| sql.integer(time.map(|time| time.as_microsecond())));
    let version = sql.integer(row.version);
    if change.expected_version == 0 {
        return format!(
            "INSERT INTO sendoff_outbox_schedule (name, definition, next_at, last_at, since, version)
             SELECT {name}, {definition}, {next_at}, {last_at}, {since}, {version} FROM (SELECT 1) one
              WHERE NOT EXISTS (SELECT 1 FROM {})",
            position(sql, &row.name)
        );
    }
    let has_not_run = replaced.map(|old| {
        format!(
            "AND (SELECT d.ready_at FROM {}) = {}",
            delivery(sql, old),
            sql.integer(old.run_at.as_microsecond())
        )
    });
    format!(
        "UPDATE sendoff_outbox_schedule
            SET definition = {definition}, next_at = {next_at}, last_at = {last_at}, since = {since}, version = {version}
          WHERE name = {name} AND version = {} {}",
        sql.integer(change.expected_version),
        has_not_run.unwrap_or_default(),
    )
}

fn append(
    sql: &Sql,
    row: &ScheduleRow,
    NewTick { message, line, sent_at, .. }: &NewTick,
) -> String {
    let [id, source, topic, json] =
        [message.id(), message.source(), message.topic(), &String::from_utf8_lossy(message.body())]
            .map(|text| sql.text(text));
    let body = match sql.dialect {
        Dialect::Postgres => format!("convert_to({json}, 'UTF8')"),
        Dialect::MySql => json,
        Dialect::Sqlite => format!("CAST({json} AS BLOB)"),
    };
    format!(
        "INSERT INTO sendoff_outbox_delivery (subscriber, queue, line, run_at, sent_at, message_seq, id, source, topic, `key`, size, headers, body)
         SELECT name, name, {}, {}, {}, 0, {id}, {source}, {topic}, name, octet_length({body}) + 2, '{{}}', {body} FROM {} AND version = {}",
        sql.integer(*line),
        sql.now(),
        sql.integer(sent_at.as_microsecond()),
        position(sql, &row.name),
        sql.integer(row.version),
    )
}

/// Changes the tick that was just appended, unless the schedule's change was refused.
fn inherit(sql: &Sql, row: &ScheduleRow, tick: &NewTick, inheritance: &Release) -> String {
    let appended = format!(
        "SELECT {} AS seq FROM {} AND version = {}",
        sql.last_in_line("l.seq", &sql.integer(tick.line)),
        position(sql, &row.name),
        sql.integer(row.version),
    );
    sql.update(&appended, &write::release(sql, inheritance))
}

/// Records a tick's result with its schedule. It must run before the update, which ends the claim.
///
/// It skips a schedule that another session has locked, because waiting would stop every subscriber.
pub(super) fn record(dialect: Dialect, update: &Update) -> Option<Statement> {
    let (name, result) = update.tick_result.as_deref()?;

    Some(dialect.statement(|sql| {
        let now = sql.now();
        let times = match (&result.error, result.gives_up) {
            (None, _) => format!("succeeded_at = {now}, failed_at = NULL, gave_up_at = NULL"),
            (Some(_), false) => format!("failed_at = {now}"),
            (Some(_), true) => format!("failed_at = {now}, gave_up_at = {now}"),
        };
        let unlocked_name = sql.value_of(&format!(
            "SELECT name FROM {} AND (SELECT abs(d.claim) FROM {} WHERE d.seq = {}) = {} {}",
            position(sql, name),
            sql.deliveries("d", "seq"),
            sql.integer(update.seq),
            sql.integer(update.claim),
            sql.skip_locked(),
        ));

        let error = sql.text(result.error.as_deref());
        format!("UPDATE sendoff_outbox_schedule SET {times}, last_error = {error} WHERE name = {unlocked_name}")
    }))
}
