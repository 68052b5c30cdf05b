// Writes messages to the outbox.

import type { Connection, Returned } from "./connection.js";
import type { Dialect, Value } from "./drivers/driver.js";
import { invalid, transactionEnded } from "./errors.js";
import { buildMessage, type Message, type ValidMessage } from "./message.js";
import { bindText, execute, type Operation, qualified, query, write } from "./operation.js";
import { tracedSend } from "./trace.js";
import { type Identifier, integerAsText } from "./validate.js";

const INSERT = "INSERT INTO sendoff_outbox (id, source, topic, `key`, headers, body, due_at)";
// A row has 7 parameters, of 32,766. MariaDB's packets default to 16 MiB, and some drivers send bytes as hex.
const BATCH_MAX = {
  postgres: { rows: Infinity, bytes: 64 << 20 },
  mysql: { rows: 4680, bytes: 7 << 20 },
  sqlite: { rows: 4680, bytes: Infinity },
};
// After a counter was set back, the key's seq may belong to another message.
export const BY_KEY = "seq = (SELECT seq FROM sendoff_message_key WHERE id = ? AND source = ?) AND id = ? AND source = ?";
export const HAS_NO_TRIGGER = `SELECT 1 AS found FROM information_schema.statistics
  WHERE table_schema = DATABASE() AND table_name = 'sendoff_outbox' AND index_name = 'sendoff_unique_id'`;

/**
 * Adds a message to the transaction and returns its id. The relay publishes it after the commit.
 *
 * The limits are checked before any SQL runs. Repeating a `source` and `id` is the driver's unique violation.
 *
 * The active OpenTelemetry span's context is added to `headers`, unless they have `traceparent`.
 */
export function send<C extends Connection>(tx: C, message: Message): Returned<C, string> {
  return write(tx, function* (dialect) {
    const valid = buildMessage(message);
    yield* tracedSend(tx, [valid], insert(dialect, valid));
    return valid.id;
  }, "to send without other writes, use sendInOwnTransaction");
}

/**
 * Sends the messages in order, in one statement if they fit, and returns their ids.
 *
 * If one is invalid, none is sent.
 */
export function sendAll<C extends Connection>(tx: C, messages: Iterable<Message>): Returned<C, string[]> {
  return write(tx, function* (dialect) {
    if (!(Symbol.iterator in Object(messages))) throw invalid("the messages must be an array or another iterable");
    const valid = Array.from(messages, buildMessage);
    yield* tracedSend(tx, valid, insertAll(dialect, valid));
    return valid.map(({ id }) => id);
  });
}

/**
 * Sends the message unless its source and id were sent before, and returns whether it did.
 *
 * After a duplicate, the transaction stays usable.
 */
export function sendOnce<C extends Connection>(tx: C, message: Message & { id: Identifier }): Returned<C, boolean> {
  return write(tx, function* (dialect) {
    const valid = buildMessage(message);
    if (valid.id !== integerAsText(message.id)) throw invalid("sendOnce needs the message's id");
    return yield* tracedSend(tx, [valid], insertOnce(dialect, valid));
  });
}

export function* insertOnce(dialect: Dialect, valid: ValidMessage): Operation<boolean> {
  if (dialect === "postgres") return yield* insertOnceInPostgres(valid);
  if (dialect === "sqlite") {
    const sql = `${INSERT} SELECT ${placeholders(dialect)}
      WHERE NOT EXISTS (SELECT 1 FROM sendoff_message_key WHERE id = ? AND source = ?) RETURNING 1 AS sent`;
    return (yield* query(sql, [...bind(dialect, valid), valid.id, valid.source])).length === 1;
  }
  try {
    yield* insert(dialect, valid);
    return true;
  } catch (error) {
    // MySQL undoes only the statement.
    if (isDuplicate(dialect, error)) return false;
    throw error;
  }
}

/** For MySQL and SQLite. Prisma gives MySQL's number in its text. */
function isDuplicate(dialect: Dialect, error: unknown): boolean {
  const { errno, message: text = "", cause, original } = Object(error) as { errno?: unknown; message?: string; cause?: unknown; original?: unknown };
  if (dialect === "mysql") return errno === 1062 || text.includes("Code: `1062`");
  return [text, String(cause ?? original)].some((one) => one.includes("sendoff_message_key.id"));
}

/**
 * After a repeated id, MySQL and SQLite undo only one statement. This then deletes the rows of the earlier statements,
 * and those of `written`. A savepoint would also undo the caller's concurrent statements.
 */
export function* insertAllOrNone(dialect: Dialect, messages: ValidMessage[], written: ValidMessage[] = []): Operation<void> {
  if (dialect === "postgres") return yield* insertAll(dialect, messages);
  const done = [written];
  try {
    for (const batch of split(dialect, messages)) {
      yield* insertAll(dialect, batch);
      done.push(batch);
    }
  } catch (error) {
    if (!isDuplicate(dialect, error)) throw error;
    const hasKeys = dialect === "sqlite" || (yield* query(HAS_NO_TRIGGER)).length === 0;
    for (const { id, source } of done.flat()) {
      const name = [id, source].map((text) => bindText(dialect, text));
      if (hasKeys) yield* execute(`DELETE FROM sendoff_outbox WHERE ${BY_KEY}`, [...name, ...name]);
      yield* execute(`DELETE FROM sendoff_${hasKeys ? "message_key" : "outbox"} WHERE id = ? AND source = ?`, name);
    }
    throw error;
  }
}

export function* insertAll(dialect: Dialect, messages: ValidMessage[]): Operation<void> {
  for (const batch of split(dialect, messages)) {
    if (dialect === "postgres") {
      const sql = `SELECT ${sendFromJson()} FROM json_array_elements(?::text::json) AS m`;
      yield* query(sql, [JSON.stringify(batch.map(asJson))]);
    } else {
      const rows = batch.map(() => `(${placeholders(dialect)})`).join(", ");
      yield* execute(`${INSERT} VALUES ${rows}`, batch.flatMap((message) => bind(dialect, message)));
    }
  }
}

export function* insert(dialect: Dialect, message: ValidMessage): Operation<void> {
  if (dialect === "postgres") {
    yield* query(
      `SELECT ${qualified(dialect, "send")}(id => ?::text, source => ?::text, topic => ?::text, key => ?::text,
        headers => ?::text::jsonb, body => ?::bytea, due_at => ?::text::timestamptz)`,
      bind(dialect, message),
    );
  } else {
    yield* execute(`${INSERT} VALUES (${placeholders(dialect)})`, bind(dialect, message));
  }
}

function placeholders(dialect: Dialect): string {
  return `?, ?, ?, ?, ?, ?, CAST(? AS ${dialect === "mysql" ? "SIGNED" : "INTEGER"}) * 1000`;
}

function bind(dialect: Dialect, { id, source, topic, key, headers, body, dueAt }: ValidMessage): Value[] {
  const texts = [id, source, topic, key, JSON.stringify(headers)].map((text) => bindText(dialect, text));
  return [...texts, body, dueAt && (dialect === "postgres" ? dueAt.toISOString() : String(dueAt.getTime()))];
}

function asJson(message: ValidMessage): object {
  return { ...message, body: message.body.toString("base64") };
}

/** Sends `m`, which is the result of `asJson`. */
function sendFromJson(): string {
  return `${qualified("postgres", "send")}(id => m->>'id', source => m->>'source', topic => m->>'topic', key => m->>'key',
    headers => (m->'headers')::jsonb, body => decode(m->>'body', 'base64'), due_at => (m->>'dueAt')::timestamptz)`;
}

function split(dialect: Dialect, messages: ValidMessage[]): ValidMessage[][] {
  const { rows, bytes } = BATCH_MAX[dialect];
  const batches: ValidMessage[][] = [];
  let room = 0;
  for (const message of messages) {
    const size = message.body.length + Buffer.byteLength(JSON.stringify({ ...message, body: null }));
    if (size > room || batches.at(-1)?.length === rows) {
      batches.push([]);
      room = bytes;
    }
    batches.at(-1)?.push(message);
    room -= size;
  }
  return batches;
}

/** Concurrent calls need settings of their own. A session never forgets a setting's name, so names are reused. */
const freeSettings: string[] = [];
let settingCount = 0;

/**
 * Catches the duplicate on the server: rolling back to a savepoint would also undo the caller's concurrent statements,
 * and Postgres.js fails a transaction after any error. A DO block has no parameters or result, so a setting carries both.
 */
function* insertOnceInPostgres(message: ValidMessage): Operation<boolean> {
  const name = freeSettings.pop() ?? `'sendoff.once_${settingCount++}'`;
  const sql = `DO $sendoff$ DECLARE m json := nullif(current_setting(${name}, true), ''); violated text; BEGIN
      IF m IS NULL THEN RETURN; END IF;
      PERFORM ${sendFromJson()}, set_config(${name}, 'true', true);
    EXCEPTION WHEN unique_violation THEN
      GET STACKED DIAGNOSTICS violated = CONSTRAINT_NAME;
      IF violated <> 'message_key_pkey' THEN RAISE; END IF;
      PERFORM set_config(${name}, 'false', true);
    END $sendoff$`;
  try {
    yield* query(`SELECT set_config(${name}, ?::text, true) = '' AS ignored`, [JSON.stringify(asJson(message))]);
    // The setting ends with its transaction, so the block needs no other guard.
    yield { sql, values: [], returnsRows: false, needsTransaction: false };
    const [row] = yield* query(`SELECT current_setting(${name}, true) AS sent`);
    if (!row?.["sent"]) throw transactionEnded();
    return row["sent"] === "true";
  } finally {
    freeSettings.push(name);
  }
}
