// Records which messages a consumer has applied.

import type { Connection, Returned } from "./connection.js";
import type { AsyncDriver, Dialect, Value } from "./drivers/driver.js";
import { bindText, execute, type Operation, qualified, query, readBytes, run, write } from "./operation.js";
import { checkName, checkNonEmpty, checkText, type Identifier, integerAsText } from "./validate.js";

export type InboxKey = [consumer: string, source: string, id: string];

const ID_BYTES_MAX = 1024;
const ADMISSIONS_PER_SWEEP = 10;
export const WHERE_KEY = "WHERE consumer = ? AND source = ? AND id = ?";

/**
 * Returns true if the consumer has not yet applied this message. Do its work in the same transaction.
 * A concurrent delivery of the message waits until that transaction ends.
 */
export function admit<C extends Connection>(
  tx: C,
  consumer: string,
  source: string,
  id: Identifier,
): Returned<C, boolean> {
  return write(tx, function* (dialect) {
    const admitted = yield* record(dialect, [
      checkName("the consumer", consumer),
      checkText("the source", source, ID_BYTES_MAX),
      checkNonEmpty("the id", integerAsText(id), ID_BYTES_MAX),
    ]);
    // The other databases sweep as they insert.
    if (admitted && dialect === "mysql" && isSweepDue()) yield* sweepMysql();
    return admitted;
  });
}

export function bind(dialect: Dialect, key: InboxKey): Value[] {
  return key.map((text) => bindText(dialect, text));
}

/** Returns whether the record is new. */
export function* record(dialect: Dialect, key: InboxKey): Operation<boolean> {
  const values = bind(dialect, key);
  const insert = "INSERT INTO sendoff_inbox (consumer, source, id) VALUES (?, ?, ?)";
  if (dialect === "mysql") {
    // The update must change the row: with CLIENT_FOUND_ROWS, an unchanged one counts as 1, like a new one.
    return (yield* execute(`${insert} ON DUPLICATE KEY UPDATE handled_at = handled_at + 1`, values)).affectedRows === 1;
  }
  if (dialect === "postgres") {
    const sql = `SELECT ${qualified(dialect, "inbox_admit")}(?::text, ?::text, ?::text)::text AS admitted`;
    const [row] = yield* query(sql, values);
    return row?.["admitted"] === "true";
  }
  const sql = `${insert} ON CONFLICT (consumer, source, id) DO NOTHING RETURNING 1 AS admitted`;
  return (yield* query(sql, values)).length === 1;
}

/** Records a handler's messages on PostgreSQL, without the sweep of `inbox_admit`. Returns whether each record is new. */
export function* recordAll(keys: InboxKey[]): Operation<boolean[]> {
  const sql = `INSERT INTO ${qualified("postgres", "inbox")} (consumer, source, id) VALUES (?::text, ?::text, ?::text)
    ON CONFLICT DO NOTHING RETURNING 1 AS admitted`;
  const isNew: boolean[] = [];
  for (const key of keys) isNew.push((yield* query(sql, key)).length === 1);
  return isNew;
}

/** The same for a worker, in one call. It also sets the server's time limits. */
export function recordingCall(keys: InboxKey[], limitMs: number): string {
  const names = [keys[0]![0], ...keys.flatMap((key) => key.slice(1))].map((name) => `"${Buffer.from(name).toString("hex")}"`);
  return `${qualified("postgres", "delivery_begin")}('{${names.join()}}', ${limitMs})`;
}

let admissions = 0;

function isSweepDue(): boolean {
  return admissions++ % ADMISSIONS_PER_SWEEP === 0;
}

/** Now and then deletes expired records, in a transaction of its own. SQLite has a trigger for that. */
export async function sweep(pool: AsyncDriver): Promise<void> {
  if (pool.dialect === "sqlite" || !isSweepDue()) return;
  if (pool.dialect === "mysql") return pool.transaction!(async (tx) => run(tx as Connection, sweepMysql));
  const sql = `SELECT ${qualified("postgres", "inbox_prune")}(${10 * ADMISSIONS_PER_SWEEP})::text AS deleted`;
  await pool.execute({ sql, values: [], returnsRows: true });
}

/** A subscriber's rows are left to its relay, which spares those of waiting deliveries. */
const DELETE_EXPIRED = `DELETE FROM sendoff_inbox ${WHERE_KEY} AND NOT EXISTS (SELECT 1 FROM sendoff_outbox_subscriber
  WHERE name = SUBSTRING_INDEX(REPLACE(sendoff_inbox.consumer, '_running.', ''), ':', 1))`;

/** Both reads lock, because a plain one would fix the transaction's snapshot. New records sort after the locked range. */
function* sweepMysql(): Operation<void> {
  const [retention] = yield* query(
    `SELECT CAST(TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) - keep_for AS CHAR) AS expiry
      FROM sendoff_inbox_retention LOCK IN SHARE MODE`,
  );
  const rows = yield* query(
    `SELECT consumer, source, id FROM sendoff_inbox FORCE INDEX (sweep)
      WHERE handled_at < CAST(? AS SIGNED) ORDER BY handled_at LIMIT ${2 * ADMISSIONS_PER_SWEEP} FOR UPDATE SKIP LOCKED`,
    [String(retention?.["expiry"] ?? 0)],
  );
  for (const { consumer, source, id } of rows) yield* execute(DELETE_EXPIRED, [consumer, source, id].map(readBytes));
}
