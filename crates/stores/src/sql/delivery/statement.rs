//! Builds a statement for any of the databases. Tables are written `sendoff_NAME`, and times are
//! microseconds since 1970. On MySQL, values are written into the text, so that a transaction takes one round trip.

use std::cell::RefCell;
use std::time::Duration;

use sendoff_core::time::whole_micros;
use serde_json::json;

use crate::sql::dialect::Dialect;

#[derive(Debug, Clone)]
pub(crate) enum Param {
    Integer(Option<i64>),
    Text(Option<String>),
    /// Only PostgreSQL gets arrays.
    Integers(Vec<Option<i64>>),
    Texts(Vec<String>),
    /// Read such a column of a [table](Sql::table) with [`Sql::blob`].
    Blobs(Vec<Vec<u8>>),
}

impl Param {
    pub(super) fn integers<T: Into<Option<i64>>>(values: impl IntoIterator<Item = T>) -> Self {
        Self::Integers(values.into_iter().map(Into::into).collect())
    }

    pub(super) fn texts<'a>(values: impl IntoIterator<Item = &'a str>) -> Self {
        Self::Texts(values.into_iter().map(Into::into).collect())
    }

    fn values(self) -> Vec<serde_json::Value> {
        match self {
            Self::Integer(value) => vec![json!(value)],
            Self::Text(value) => vec![json!(value)],
            Self::Integers(values) => values.into_iter().map(Into::into).collect(),
            Self::Texts(values) => values.into_iter().map(Into::into).collect(),
            Self::Blobs(values) => {
                values.iter().map(|blob| json!({ "hex": hex::encode(blob) })).collect()
            }
        }
    }
}

/// Except on MySQL, the text never depends on values, so that connections can cache it.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    pub(crate) text: String,
    #[allow(dead_code, reason = "MySQL has none")]
    pub(crate) params: Vec<Param>,
    /// A statement to run first, whose result is ignored.
    #[allow(dead_code, reason = "only MySQL needs one")]
    pub(crate) prelude: Option<String>,
    /// On MySQL, the values that are too long for the text, which has a [placeholder](Self::placeholder) for each.
    #[allow(dead_code, reason = "only MySQL has any")]
    pub(crate) long_values: Vec<Vec<u8>>,
}

impl Statement {
    /// The longest value that is written into the text on MySQL.
    /// In a `UNION`, MariaDB keeps a literal's length in 16 bits, and silently cuts a longer one.
    pub(crate) const LITERAL_BYTES_MAX: usize = u16::MAX as usize;

    pub(crate) fn placeholder(index: usize) -> String {
        format!("<long value {index}>")
    }
}

impl Dialect {
    pub(super) fn statement(self, text: impl FnOnce(&Sql) -> String) -> Statement {
        let sql = Sql {
            dialect: self,
            params: RefCell::default(),
            prelude: RefCell::default(),
            long_values: RefCell::default(),
        };
        Statement {
            text: text(&sql),
            params: sql.params.into_inner(),
            prelude: sql.prelude.into_inner(),
            long_values: sql.long_values.into_inner(),
        }
    }
}

/// Returns fragments of SQL, and collects their parameters.
pub(super) struct Sql {
    pub(super) dialect: Dialect,
    params: RefCell<Vec<Param>>,
    prelude: RefCell<Option<String>>,
    long_values: RefCell<Vec<Vec<u8>>>,
}

impl Sql {
    /// Writes each of the parameter's values for MySQL.
    fn literals(&self, param: Param) -> Vec<String> {
        let integer = |value: Option<i64>| json!(value).to_string();
        let text = |value: String| self.binary_literal(value.into_bytes());

        match param {
            Param::Integer(value) => vec![integer(value)],
            Param::Text(value) => vec![value.map_or_else(|| "null".to_owned(), text)],
            Param::Integers(values) => values.into_iter().map(integer).collect(),
            Param::Texts(values) => values.into_iter().map(text).collect(),
            Param::Blobs(values) => {
                values.into_iter().map(|blob| self.binary_literal(blob)).collect()
            }
        }
    }

    /// Hexadecimal needs no escaping in any mode or character set.
    fn binary_literal(&self, bytes: Vec<u8>) -> String {
        if bytes.len() <= Statement::LITERAL_BYTES_MAX {
            return format!("x'{}'", hex::encode(bytes));
        }

        let mut long_values = self.long_values.borrow_mut();
        long_values.push(bytes);
        Statement::placeholder(long_values.len() - 1)
    }

    fn bind(&self, param: Param) -> String {
        if self.dialect == Dialect::MySql {
            return self.literals(param).join(",");
        }
        let cast = match param {
            Param::Integer(_) => "bigint",
            Param::Text(_) => "text",
            Param::Integers(_) => "bigint[]",
            Param::Texts(_) => "text[]",
            Param::Blobs(_) => "bytea[]",
        };
        self.params.borrow_mut().push(param);
        match (self.dialect, self.params.borrow().len()) {
            (Dialect::Postgres, place) => format!("${place}::{cast}"),
            (_, place) => format!("?{place}"),
        }
    }

    pub(super) fn integer(&self, value: impl Into<Option<i64>>) -> String {
        self.bind(Param::Integer(value.into()))
    }

    pub(super) fn count(&self, value: impl TryInto<i64>) -> String {
        self.integer(value.try_into().unwrap_or(i64::MAX))
    }

    /// A duration, cut to a century so that adding it to a time cannot overflow.
    pub(super) fn micros(&self, time: Duration) -> String {
        self.count(whole_micros(time).min(3_155_760_000_000_000))
    }

    pub(super) fn text<'a>(&self, value: impl Into<Option<&'a str>>) -> String {
        self.bind(Param::Text(value.into().map(Into::into)))
    }

    /// An array, which only PostgreSQL has.
    pub(super) fn array(&self, array: Param) -> String {
        self.bind(array)
    }

    /// A test for membership, to write after a column. The array must not be empty.
    pub(super) fn is_in(&self, array: Param) -> String {
        match self.dialect {
            Dialect::Postgres => format!("= ANY ({})", self.bind(array)),
            Dialect::MySql => format!("IN ({})", self.bind(array)),
            Dialect::Sqlite => format!("IN (SELECT item FROM {})", self.table([("item", array)])),
        }
    }

    /// The table `v`, from arrays of the same length, which must not be 0.
    pub(super) fn table<const N: usize>(&self, columns: [(&str, Param); N]) -> String {
        let names = columns.each_ref().map(|(name, _)| *name);
        if self.dialect == Dialect::Postgres {
            let arrays = columns.map(|(_, array)| self.bind(array));
            return format!("unnest({}) AS v ({})", arrays.join(", "), names.join(", "));
        }
        let select = |value: &dyn Fn(usize) -> String| {
            let values = (0..N).map(|column| format!("{} AS {}", value(column), names[column]));
            format!("SELECT {}", Vec::from_iter(values).join(", "))
        };

        if self.dialect == Dialect::MySql {
            let columns = columns.map(|(_, array)| self.literals(array));
            // Only the first row names the columns. The driver's buffers keep the size of the longest statement.
            let rows = (0..columns[0].len()).map(|row| match row {
                0 => select(&|column| columns[column][row].clone()),
                _ => format!("SELECT {}", columns.each_ref().map(|all| &*all[row]).join(",")),
            });
            return format!("({}) v", Vec::from_iter(rows).join(" UNION ALL "));
        }

        let columns = columns.map(|(_, array)| array.values());
        let rows =
            (0..columns[0].len()).map(|row| Vec::from_iter(columns.iter().map(|all| &all[row])));
        let rows = self.text(json!(Vec::from_iter(rows)).to_string().as_str());
        format!("({} FROM json_each({rows})) v", select(&|column| format!("value ->> {column}")))
    }

    pub(super) fn blob(&self, column: &str) -> String {
        match self.dialect {
            Dialect::Sqlite => format!("unhex({column} ->> 'hex')"),
            Dialect::Postgres | Dialect::MySql => column.to_owned(),
        }
    }

    /// The time at which the statement began.
    pub(super) fn now(&self) -> &'static str {
        match self.dialect {
            Dialect::Postgres => {
                "(SELECT (extract(epoch FROM statement_timestamp()) * 1000000)::bigint)"
            }
            Dialect::MySql => "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))",
            Dialect::Sqlite => {
                "(CAST(round((julianday('now') - 2440587.5) * 86400000.0) AS INTEGER) * 1000)"
            }
        }
    }

    /// A time column of the outbox, in microseconds.
    pub(super) fn time(&self, column: &str) -> String {
        match self.dialect {
            Dialect::Postgres => format!("(extract(epoch FROM {column}) * 1000000)::bigint"),
            Dialect::MySql | Dialect::Sqlite => column.to_owned(),
        }
    }

    /// The due time of the message `o`, in microseconds. On PostgreSQL a sender may have made it infinite.
    pub(super) fn due_time(&self) -> String {
        if self.dialect != Dialect::Postgres {
            return self.time("o.due_at");
        }

        let finite = self.time("least(greatest(o.due_at, 'epoch'), '9999-12-01 00:00+00')");
        format!("CASE WHEN o.due_at IS NOT NULL THEN {finite} END")
    }

    pub(super) fn greatest(&self) -> &'static str {
        if self.dialect == Dialect::Sqlite { "max" } else { "greatest" }
    }

    pub(super) fn least(&self) -> &'static str {
        if self.dialect == Dialect::Sqlite { "min" } else { "least" }
    }

    /// The cast that a numeric argument of `substr` needs.
    pub(super) fn int(&self) -> &'static str {
        if self.dialect == Dialect::Postgres { "::integer" } else { "" }
    }

    /// Converts text or a sum.
    pub(super) fn to_integer(&self, value: &str) -> String {
        let kind = match self.dialect {
            Dialect::Postgres => "bigint",
            Dialect::MySql => "SIGNED",
            Dialect::Sqlite => "INTEGER",
        };
        format!("CAST({value} AS {kind})")
    }

    /// The words between an upsert's `INSERT` and its assignments.
    pub(super) fn on_conflict(&self, key: &str) -> String {
        match self.dialect {
            Dialect::MySql => "ON DUPLICATE KEY UPDATE".to_owned(),
            Dialect::Postgres | Dialect::Sqlite => format!("ON CONFLICT ({key}) DO UPDATE SET"),
        }
    }

    /// The deliveries through one index, whatever the statistics say of a table that is often empty.
    pub(super) fn deliveries(&self, alias: &str, index: &str) -> String {
        self.indexed("sendoff_outbox_delivery", alias, index)
    }

    pub(super) fn indexed(&self, table: &str, alias: &str, index: &str) -> String {
        match (self.dialect, index) {
            (Dialect::Postgres, _) => format!("{table} AS {alias}"),
            (Dialect::MySql, "seq") => format!("{table} AS {alias} FORCE INDEX (PRIMARY)"),
            (Dialect::MySql, _) => format!("{table} AS {alias} FORCE INDEX (by_{index})"),
            (Dialect::Sqlite, "seq") => format!("{table} AS {alias} NOT INDEXED"),
            (Dialect::Sqlite, _) => format!("{table} AS {alias} INDEXED BY {table}_{index}"),
        }
    }

    /// The text after `FROM` that reads the deliveries `f` with one value in an indexed column, in seq order.
    pub(super) fn in_order(&self, column: &str, value: &str, after: &str, and: &str) -> String {
        let table = self.deliveries("f", column);
        match self.dialect {
            // With an equality, the planner may scan the primary key instead.
            Dialect::Postgres => format!(
                "{table} WHERE (f.{column}, f.seq) > ({value}, {after}) AND f.{column} <= {value} {and}
                 ORDER BY f.{column}, f.seq"
            ),
            _ => format!("{table} WHERE f.{column} = {value} AND f.seq > {after} {and} ORDER BY f.seq"),
        }
    }

    /// A subquery for an expression on `l`, the last delivery of a line.
    pub(super) fn last_in_line(&self, expression: &str, line: &str) -> String {
        let of_line = match self.dialect {
            // As in `Self::in_order`.
            Dialect::Postgres => format!("l.line BETWEEN {line} AND {line} ORDER BY l.line DESC,"),
            Dialect::MySql | Dialect::Sqlite => format!("l.line = {line} ORDER BY"),
        };
        format!(
            "(SELECT {expression} FROM {} WHERE {of_line} l.seq DESC LIMIT 1)",
            self.deliveries("l", "line")
        )
    }

    /// The text after `FROM` that reads the outcomes `e` of one id. Further conditions may follow it.
    pub(super) fn outcomes_of(&self, id: &str) -> String {
        format!("{} WHERE e.id = {id}", self.indexed("sendoff_outbox_outcome", "e", "id"))
    }

    /// Ends a subquery that must be evaluated once, instead of being merged into the query around it.
    pub(super) fn fence(&self) -> &'static str {
        match self.dialect {
            Dialect::Postgres => "OFFSET 0",
            Dialect::MySql => "LIMIT 4294967295",
            Dialect::Sqlite => "LIMIT -1 OFFSET 0",
        }
    }

    /// Ends a query that locks its rows, and leaves out those that another session has locked.
    pub(super) fn skip_locked(&self) -> &'static str {
        if self.dialect == Dialect::Sqlite { "" } else { "FOR UPDATE SKIP LOCKED" }
    }

    /// Whether another session has locked the existing delivery with this seq. If not, this locks the delivery.
    pub(super) fn is_locked(&self, seq: &str) -> String {
        format!(
            "(SELECT 1 FROM {} WHERE l.seq = {seq} {}) IS NULL",
            self.deliveries("l", "seq"),
            self.skip_locked()
        )
    }

    /// The value of a query, for an `UPDATE` of the table that the query reads. MySQL needs a variable for that.
    pub(super) fn value_of(&self, query: &str) -> String {
        if self.dialect != Dialect::MySql {
            return format!("({query})");
        }

        self.prelude.replace(Some(format!("SELECT ({query}) INTO @sendoff_value")));
        "@sendoff_value".to_owned()
    }

    /// A nested-loop join.
    pub(super) fn join(&self, table: &str, alias: &str, on: &str) -> String {
        match self.dialect {
            Dialect::Postgres => {
                format!("CROSS JOIN LATERAL (SELECT * FROM {table} WHERE {on} OFFSET 0) AS {alias}")
            }
            Dialect::MySql => format!("STRAIGHT_JOIN {table} ON {on}"),
            Dialect::Sqlite => format!("CROSS JOIN {table} ON {on}"),
        }
    }

    /// Like [`Self::join`], but keeps the rows that have no match.
    pub(super) fn left_join(&self, table: &str, alias: &str, on: &str) -> String {
        match self.dialect {
            Dialect::Postgres => {
                format!(
                    "LEFT JOIN LATERAL (SELECT * FROM {table} WHERE {on} OFFSET 0) AS {alias} ON true"
                )
            }
            Dialect::MySql | Dialect::Sqlite => format!("LEFT JOIN {table} ON {on}"),
        }
    }

    /// Deletes the deliveries `d`. `rows` has their table and a `WHERE` clause.
    pub(super) fn delete(&self, rows: &str) -> String {
        format!("DELETE {} FROM {rows}", if self.dialect == Dialect::MySql { "d" } else { "" })
    }

    /// Updates the deliveries `d` whose `seq` a query returns. It waits for no other row's lock.
    pub(super) fn update(&self, seqs: &str, set: &str) -> String {
        let table = self.deliveries("d", "seq");
        match self.dialect {
            Dialect::Postgres => {
                format!("UPDATE {table} SET {set} WHERE d.seq = ANY (ARRAY({seqs}))")
            }
            // Inside an `UPDATE`, InnoDB would lock every row that the query reads.
            Dialect::MySql => {
                self.prelude.replace(Some(format!(
                    "SELECT concat('[', coalesce(group_concat(seq), ''), ']') INTO @sendoff_seqs FROM ({seqs}) s"
                )));
                format!(
                    "UPDATE (SELECT seq FROM JSON_TABLE(CONVERT(@sendoff_seqs USING utf8mb4), '$[*]' COLUMNS (seq BIGINT PATH '$')) j {}) s
                     STRAIGHT_JOIN {table} ON d.seq = s.seq SET {set}",
                    self.fence()
                )
            }
            Dialect::Sqlite => format!("UPDATE {table} SET {set} WHERE d.seq IN ({seqs})"),
        }
    }
}
