// Records which messages a consumer has applied.

import type { Connection, Returned } from "./connection.js";
import type { Dialect, Value } from "./drivers/driver.js";
import { bindText, execute, type Operation, qualified, query, readBytes, write } from "./operation.js";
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
    if (admitted) yield* sweep(dialect);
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

/** Records messages on PostgreSQL, in one statement. Returns whether each record is new. */
export function* recordAll(keys: InboxKey[]): Operation<boolean[]> {
  if (keys.length === 1) return [yield* record("postgres", keys[0]!)];
  const sql = `SELECT ${qualified("postgres", "inbox_admit")}(k ->> 0, k ->> 1, k ->> 2)::text AS admitted
    FROM json_array_elements(?::text::json) AS k`;
  return (yield* query(sql, [JSON.stringify(keys)])).map((row) => row["admitted"] === "true");
}

/** The same for a worker, whose relay deletes the expired records. It also sets the server's time limits. */
export function recordingCall(keys: InboxKey[], limitMs: number): string {
  const names = [keys[0]![0], ...keys.flatMap((key) => key.slice(1))].map((name) => `"${Buffer.from(name).toString("hex")}"`);
  return `${qualified("postgres", "delivery_begin")}('{${names.join()}}', ${limitMs})`;
}

let admissions = 0;

/** Now and then deletes expired records on MySQL. The other databases do that themselves. */
export function* sweep(dialect: Dialect): Operation<void> {
  if (dialect !== "mysql" || admissions++ % ADMISSIONS_PER_SWEEP !== 0) return;
  const expired = `handled_at < TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))
    - (SELECT keep_for FROM sendoff_inbox_retention)`;
  const rows = yield* query(
    `SELECT consumer, source, id, CAST(handled_at AS CHAR) AS handled FROM sendoff_inbox
      WHERE ${expired} ORDER BY handled_at LIMIT ${2 * ADMISSIONS_PER_SWEEP}`,
  );
  // Deleting a range would take gap locks, which block other consumers.
  for (const { consumer, source, id, handled } of rows) {
    yield* execute(`DELETE FROM sendoff_inbox ${WHERE_KEY} AND handled_at = CAST(? AS SIGNED)`, [
      ...[consumer, source, id].map(readBytes),
      String(handled),
    ]);
  }
}
