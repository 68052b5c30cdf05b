// Reads a message's times and results. The rules are in the query, which all clients share.

import type { Connection, Returned } from "./connection.js";
import { type Delivery, withJson } from "./delivery.js";
import type { Dialect, Row, Value } from "./drivers/driver.js";
import { invalid } from "./errors.js";
import { type MessageState, storableId } from "./message-status.js";
import { type Operation, qualified, query, readBytes, run } from "./operation.js";
import { settings } from "./settings.js";
import { type FileDialect, readColumn, sharedQuery } from "./shared-query.js";
import { checkFlag, checkName, checkOptions, type Identifier } from "./validate.js";

/** A message's state for one subscriber. `JSON.stringify` leaves out `headers` and `body`, and `console.log` also `result`. */
export interface DeliveryDetails {
  id: string;
  source: string;
  topic: string;
  key: string | null;
  /** Null while the message is in the outbox. */
  subscriber: string | null;
  state: MessageState;
  /** The attempts that have ended, including a successful one. */
  attempts: number;
  /** The latest error, unless the message was handled since. */
  error: string | null;
  /** When the message was sent, or taken from a broker. */
  sentAt: Date;
  /** The due time of a message that was delayed. */
  dueAt: Date | null;
  /** While it is retrying, the earliest time of the next attempt. */
  retryAt: Date | null;
  /** When a worker took the message for its latest attempt. */
  startedAt: Date | null;
  /** When it ended or was quarantined. */
  endedAt: Date | null;
  /** When it was cancelled with `abort`. The state says whether that came in time. */
  cancelledAt: Date | null;
  /** What a successful handler gave to `setResult`, or null. */
  result: unknown;
  /** Null unless you asked for bodies and the message has not ended. */
  readonly headers: Delivery["headers"] | null;
  /** Null unless you asked for bodies and the message has not ended. */
  readonly body: Buffer | null;
  /** Parses the body as a message's `json` does. Throws `InvalidInput` if `body` is null. */
  readonly json: Delivery["json"];
}

/** The message as a whole has the fields of the subscriber that needs the most attention, or those of the outbox. */
export interface MessageDetails extends DeliveryDetails {
  /** Empty until a worker has taken the message. */
  subscribers: DeliveryDetails[];
}

export interface DetailsOptions {
  /** Default: the configured source. */
  source?: string | undefined;
  /**
   * Also read the headers and the body. On PostgreSQL, the role must be allowed to select them.
   *
   * `JSON.stringify`, spreading and `console.log` leave out the `headers`, `body` and `json()` that `withBodies` adds.
   * Copy the ones that you want to serve.
   */
  withBodies?: boolean | undefined;
}

/** In types that every driver returns alike. */
export const POSTGRES_COLUMNS = `id, source, topic, key, subscriber, state, attempts::text, error, sent_at::text, due_at::text, retry_at::text,
  started_at::text, ended_at::text, cancelled_at::text, result, headers, encode(body, 'hex') AS body`;
const SQLITE_COLUMNS = `id, source, topic, key, subscriber, state, attempts, error, sent_at, due_at, retry_at,
  started_at, ended_at, cancelled_at, result, headers, CASE WHEN body IS NOT NULL THEN hex(body) END AS body`;

const INSPECT = Symbol.for("nodejs.util.inspect.custom");

/** Returns a message's times and results, or null if it is unknown. It needs no transaction and no worker. */
export function messageDetails<C extends Connection>(db: C, id: Identifier, options: DetailsOptions = {}): Returned<C, MessageDetails | null> {
  return run(db, function* (dialect): Operation<MessageDetails | null> {
    checkOptions("the options", options, ["source", "withBodies"]);
    const source = checkName("the source", options.source ?? settings.source);
    const withBodies = checkFlag("withBodies", options.withBodies);
    const text = storableId(id);
    if (text === undefined) return null;

    const rows = yield* readRows(dialect, text, source, withBodies);
    if (!rows[0]) return null;

    const subscribers = rows.map((row) => toDetails(dialect, row)).filter(({ subscriber }) => subscriber !== null);
    return Object.assign(toDetails(dialect, rows[0]), { subscribers });
  });
}

function readRows(dialect: Dialect, id: string, source: string, withBodies: boolean): Operation<Row[]> {
  if (dialect !== "postgres") return queryDetails(dialect, sharedQuery(dialect, "message-details", { id, source, with_bodies: withBodies }));

  const call = `${qualified(dialect, "outbox_message_details")}(?::text, ?::text, ?::text::boolean)`;
  return query(`SELECT ${POSTGRES_COLUMNS} FROM ${call}`, [id, source, String(withBodies)]);
}

/** On SQLite it selects the body as hex, because Prisma cannot return computed bytes. That keeps the order of the rows. */
export function queryDetails(dialect: FileDialect, [sql, values]: [string, Value[]], moreColumns = ""): Operation<Row[]> {
  return query(dialect === "sqlite" ? `SELECT ${SQLITE_COLUMNS}${moreColumns} FROM (${sql})` : sql, values);
}

export function toDetails(dialect: Dialect, row: Row): DeliveryDetails {
  const text = (name: string): string | null => readColumn(row, name);
  const fields = {
    id: text("id")!,
    source: text("source")!,
    topic: text("topic")!,
    key: text("key"),
    subscriber: text("subscriber"),
    state: text("state")!,
    attempts: Number(text("attempts")),
    error: text("error"),
    sentAt: toDate(text("sent_at"))!,
    dueAt: toDate(text("due_at")),
    retryAt: toDate(text("retry_at")),
    startedAt: toDate(text("started_at")),
    endedAt: toDate(text("ended_at")),
    cancelledAt: toDate(text("cancelled_at")),
    result: parseOrNull(text("result")),
  };

  const content = row["body"] === null ? undefined : withJson({ ...fields, headers: toHeaders(text("headers")), body: toBody(dialect, row["body"]) });

  // Not enumerable, so that serving or logging the details does not give away the content.
  return Object.defineProperties(fields, {
    headers: { value: content?.headers ?? null },
    body: { value: content?.body ?? null },
    json: { value: content?.json ?? refuseJson },
    [INSPECT]: { value: withoutResult },
  }) as DeliveryDetails;
}

function toBody(dialect: Dialect, column: unknown): Buffer {
  return dialect === "mysql" ? readBytes(column) : Buffer.from(String(column), "hex");
}

function refuseJson(): never {
  throw invalid("the body was not read; it needs withBodies, and a message that has not ended");
}

function withoutResult(this: DeliveryDetails): object {
  const { result: _, ...shown } = this;
  return shown;
}

export function toDate(microseconds: string | number | null): Date | null {
  if (microseconds === null) return null;

  // After the year 2255, a number can be slightly below the millisecond that it stands for.
  const time = Number(microseconds);
  return new Date(Number.isSafeInteger(time) ? Math.floor(time / 1000) : Math.round(time / 1000));
}

/** A row that was inserted with SQL can have any headers, and must not fail its whole page. */
function toHeaders(json: string | null): Record<string, string> {
  const stored = parseOrNull(json);
  if (typeof stored !== "object" || stored === null || Array.isArray(stored)) return {};

  const scalars = Object.entries(stored).filter(([, value]) => typeof value !== "object");
  return Object.fromEntries(scalars.map(([name, value]) => [name, String(value)]));
}

function parseOrNull(json: string | null): unknown {
  try {
    return JSON.parse(json ?? "null");
  } catch {
    return null;
  }
}
