// Cancels a delayed message, or aborts one that is due or running.

import type { Connection, Returned } from "./connection.js";
import type { Dialect, Row } from "./drivers/driver.js";
import { BATCH_HEADER, buildCommand } from "./message.js";
import { bindText, execute, type Operation, qualified, query, readText, write } from "./operation.js";
import { BY_KEY, HAS_NO_TRIGGER, insert } from "./outbox.js";
import { settings } from "./settings.js";
import { type FileDialect, sharedQuery } from "./shared-query.js";
import { checkFlag, checkName, checkOptions, type Identifier, integerAsText } from "./validate.js";
import { NOW } from "./worker/clock.js";

export interface CancelOptions {
  /** Default: the configured source. */
  source?: string | undefined;
  /** Also cancel a message that is due or running. On PostgreSQL, this needs the role `canceller`. */
  abort?: boolean | undefined;
}

/**
 * Cancels a delayed message if the transaction commits. Returns false if there is no such message, or if it is due
 * and may already be in flight.
 *
 * With `abort`, it returns whether the message was unfinished. Its waiting, retrying and quarantined deliveries are
 * skipped. A running handler gets its `signal`, and still commits if it succeeds.
 */
export function cancel<C extends Connection>(tx: C, id: Identifier, options: CancelOptions = {}): Returned<C, boolean> {
  return write(tx, function* (dialect) {
    checkOptions("the options", options, ["source", "abort"]);
    const text = checkName("the id", integerAsText(id));
    const source = checkName("the source", options.source ?? settings.source);
    const aborts = checkFlag("abort", options.abort);
    if (dialect !== "postgres") return yield* (aborts ? abort : deleteDelayed)(dialect, text, source);

    const call = `${qualified(dialect, aborts ? "outbox_abort" : "cancel")}(?::text, ?::text)`;
    const [row] = yield* query(`SELECT ${call}::text AS cancelled`, [text, source]);
    return row?.["cancelled"] === "true";
  });
}

function* abort(dialect: FileDialect, id: string, source: string): Operation<boolean> {
  // A transaction that begins with a read cannot wait for the write lock.
  if (dialect === "sqlite") yield* execute("DELETE FROM sendoff_outbox WHERE 0");

  const found = yield* findAbortable(dialect, id, source);
  const isDeleted = yield* deleteDelayed(dialect, id, source);

  for (const row of found) {
    const integer = (name: string): bigint => BigInt(readText(row[name])!);
    const numbers = { sent_at: integer("sent"), created_at: integer("created"), message_seq: integer("seq") };
    const names = { id, source, topic: readText(row["topic"]), key: readText(row["key"]) };
    yield* execute(...sharedQuery(dialect, "abort-insert", { ...names, ...numbers, is_deleted: isDeleted }));
  }
  return found.length > 0 || isDeleted;
}

/** The casts keep a driver from rounding a late due time, and a connection's character set from altering a name. */
function findAbortable(dialect: FileDialect, id: string, source: string): Operation<Row[]> {
  const [find, values] = sharedQuery(dialect, "abort-find", { id, source });
  const bytes = dialect === "mysql" ? "BINARY" : "TEXT";

  return query(
    `SELECT CAST(sent_at AS CHAR) AS sent, CAST(created_at AS CHAR) AS created, CAST(message_seq AS CHAR) AS seq,
      CAST(topic AS ${bytes}) AS topic, CAST(\`key\` AS ${bytes}) AS \`key\` FROM (${find}) AS abortable`,
    values,
  );
}

function* deleteDelayed(dialect: FileDialect, id: string, source: string): Operation<boolean> {
  const name = [id, source].map((text) => bindText(dialect, text));
  const isDelayed = `due_at > ${NOW[dialect]} AND substr(topic, 1, 9) <> '$sendoff.'`;
  if (dialect === "sqlite") {
    const sql = `DELETE FROM sendoff_outbox WHERE ${BY_KEY} AND ${isDelayed} RETURNING headers`;
    const [deleted] = yield* query(sql, [...name, ...name]);
    return yield* cancelled(dialect, id, deleted);
  }

  // Looking first avoids a gap lock, which would block other senders.
  const find = `SELECT CAST(seq AS CHAR) AS found FROM sendoff_outbox WHERE ${isDelayed}`;
  let [row] = yield* query(`${find} AND ${BY_KEY}`, [...name, ...name]);
  if (!row && (yield* query(HAS_NO_TRIGGER)).length > 0) {
    [row] = yield* query(`${find} AND id = ? AND source = ?`, name);
  }
  if (!row) return false;

  const bySeq = "FROM sendoff_outbox WHERE seq = CAST(? AS SIGNED)";
  const seq = [String(row["found"])];
  // The DELETE reads the clock before it waits for a lock.
  const [locked] = yield* query(`SELECT headers ${bySeq} FOR UPDATE`, seq);
  return (yield* execute(`DELETE ${bySeq} AND ${isDelayed}`, seq)).affectedRows === 1 && (yield* cancelled(dialect, id, locked));
}

/** Fails the member of a message that was deleted, if it was in a batch. */
function* cancelled(dialect: Dialect, id: string, deleted: Row | undefined): Operation<boolean> {
  if (!deleted) return false;
  let batch: string;
  try {
    batch = checkName("the batch", integerAsText(JSON.parse(readText(deleted["headers"]) ?? "")[BATCH_HEADER]));
  } catch {
    return true;
  }
  yield* insert(dialect, buildCommand("report", batch, { members: [id], error: "cancelled" }));
  return true;
}
