// What a drain reads and writes about deliveries. A worker leaves this to its relay.

import { randomInt } from "node:crypto";
import type { Dialect } from "../drivers/driver.js";
import { toDate } from "../message-details.js";
import { bindText, execute, type Operation, qualified, query, readText } from "../operation.js";
import { bindParameter, type Parameter, readColumn } from "../shared-query.js";
import { NOW } from "./clock.js";
import { type Subscriber, takes } from "./subscriber.js";

const INTEGER: Record<Dialect, string> = { postgres: "?::text::bigint", mysql: "CAST(? AS SIGNED)", sqlite: "CAST(? AS INTEGER)" };
const TEXT: Record<Dialect, string> = { postgres: "?::text", mysql: "?", sqlite: "?" };
/** The `sent_at` of a delivery of the outbox's message `o`. With the source and id, it identifies the message. */
const DELIVERY_TIME = "CASE WHEN o.due_at > o.created_at THEN o.due_at ELSE o.created_at END";

let lastUnusedSeq = -randomInt(2 ** 32, 2 ** 48);

type Privilege = "select" | "insert" | "update";

export interface Ending {
  outcome: "handled" | "duplicate" | "superseded" | "skipped" | "discarded";
  failedAttempts?: number;
  /** For a member that has failed. */
  reason?: string;
  error?: string | null;
  /** When its handler was called, in microseconds by the database's clock. */
  startedAt?: string | undefined;
}

/** A message of the outbox, just before a subscriber's turn. */
export interface Standing {
  /** Undefined if the message has left the outbox. */
  sentAt: Date | undefined;
  /** The database's clock, in microseconds. */
  now: string | undefined;
  isAborted: boolean;
}

/** By `endingKey`. */
export type Endings = Map<string, Ending>;

export function endingKey(seq: bigint, subscriber: string): string {
  return `${seq} ${subscriber}`;
}

export class Records {
  readonly #dialect: Dialect;
  readonly #allowed = new Map<string, boolean>();

  constructor(dialect: Dialect) {
    this.#dialect = dialect;
  }

  /** Finds the outbox's messages in the inbox. A record that is older than its message is another message's. */
  *alreadyAdmitted(subscribers: Subscriber[]): Operation<Endings> {
    const dialect = this.#dialect;
    const endings: Endings = new Map();
    if (!(yield* this.#isAllowed("select", "inbox"))) return endings;

    const rows = yield* query(`SELECT o.seq, i.consumer, CASE WHEN i.handled_at < o.created_at THEN 1 END AS older
      FROM ${qualified(dialect, "outbox")} o JOIN ${qualified(dialect, "inbox")} i
        ON i.consumer IN (${names(subscribers)}) AND i.source = o.source AND i.id = o.id`);
    for (const { seq, consumer, older } of rows) {
      endings.set(endingKey(BigInt(String(seq)), readText(consumer)!), older ? { outcome: "duplicate", reason: "duplicate" } : { outcome: "handled" });
    }
    return endings;
  }

  *hasUntriedDeliveries(subscribers: Subscriber[]): Operation<boolean> {
    if (!(yield* this.#isAllowed("select", "outbox_delivery"))) return false;

    // Only the first delivery of a key counts, since the others may be waiting for its retry.
    let sql = `SELECT 1 AS found FROM ${qualified(this.#dialect, "outbox_delivery")}
      WHERE subscriber IN (${names(subscribers)}) AND failures IS NULL AND state = 'waiting' AND (ready_at IS NOT NULL OR claim IS NOT NULL)`;
    // The test's write lock can keep the relay from deleting a delivery that is done.
    if (this.#dialect === "sqlite") sql += " AND (subscriber, source, id) NOT IN (SELECT consumer, source, id FROM sendoff_inbox)";
    return (yield* query(`${sql} LIMIT 1`)).length > 0;
  }

  *standing(seq: bigint): Operation<Standing> {
    const dialect = this.#dialect;
    const isAborted = (yield* this.#isAllowed("select", "outbox_abort"))
      ? `(SELECT 1 FROM ${qualified(dialect, "outbox_abort")} a WHERE a.id = o.id AND a.source = o.source AND a.sent_at = ${micros(dialect, DELIVERY_TIME)})`
      : "0";

    const [row = {}] = yield* query(
      `SELECT ${micros(dialect, "o.created_at")} AS sent, ${micros(dialect, NOW[dialect])} AS now, ${isAborted} AS aborted
        FROM ${qualified(dialect, "outbox")} o WHERE o.seq = ${INTEGER[dialect]}`,
      [String(seq)],
    );
    return { sentAt: toDate(readColumn(row, "sent")) ?? undefined, now: readColumn(row, "now") ?? undefined, isAborted: Number(row["aborted"]) === 1 };
  }

  /** Call it while the message is in the outbox. */
  *recordOutcome(seq: bigint, subscriber: string, { outcome, failedAttempts = 0, error, startedAt }: Ending): Operation<void> {
    if (!(yield* this.#isAllowed("insert", "outbox_outcome"))) return;

    const dialect = this.#dialect;
    const columns: Record<string, string> = {
      seq: INTEGER[dialect],
      attempts: INTEGER[dialect],
      outcome: TEXT[dialect],
      subscriber: TEXT[dialect],
      failures: TEXT[dialect],
      started_at: INTEGER[dialect],
      created_at: `CASE WHEN o.due_at > o.created_at THEN ${micros(dialect, "o.created_at")} END`,
      ended_at: micros(dialect, NOW[dialect]),
      topic: "o.topic",
      [keyColumn(dialect)]: `o.${keyColumn(dialect)}`,
    };
    const values = [outcomeSeq(dialect), failedAttempts, outcome, subscriber, error ? JSON.stringify([{ error }]) : null, startedAt ? Number(startedAt) : null];
    yield* this.#insertFor(seq, "outbox_outcome", columns, values);
  }

  /** Call it while the message is in the outbox. */
  *recordResult(seq: bigint, subscriber: string, json: string): Operation<void> {
    if (!(yield* this.#isAllowed("insert", "outbox_result"))) return;

    const dialect = this.#dialect;
    const columns = { seq: INTEGER[dialect], subscriber: TEXT[dialect], result: TEXT[dialect], kept_at: micros(dialect, NOW[dialect]) };
    yield* this.#insertFor(seq, "outbox_result", columns, [unusedSeq(), subscriber, json]);
  }

  /** Records the delayed messages that an abort has deleted as skipped by their subscribers. */
  *settleDeleted(subscribers: Subscriber[]): Operation<void> {
    for (const [privilege, table] of [["select", "outbox_abort"], ["update", "outbox_abort"], ["insert", "outbox_outcome"]] as const) {
      if (!(yield* this.#isAllowed(privilege, table))) return;
    }

    const dialect = this.#dialect;
    const aborts = qualified(dialect, "outbox_abort");
    const now = micros(dialect, NOW[dialect]);
    const copied = `id, source, topic, ${keyColumn(dialect)}, sent_at`;
    const isPending = "settled_at = 0 AND is_deleted = 1";
    const isThis = `id = ${TEXT[dialect]} AND source = ${TEXT[dialect]} AND ${isPending}`;

    for (const row of yield* query(`SELECT DISTINCT id, source, topic FROM ${aborts} WHERE ${isPending}`)) {
      const takers = subscribers.filter((one) => takes(one, readText(row["topic"])!));
      // Another worker's drain may take its topic.
      if (takers.length === 0) continue;

      const name = [row["id"], row["source"]].map((column) => bindText(dialect, readText(column)));
      for (const subscriber of takers) {
        yield* execute(
          `INSERT INTO ${qualified(dialect, "outbox_outcome")} (seq, subscriber, attempts, outcome, ended_at, ${copied})
            SELECT ${INTEGER[dialect]}, ${TEXT[dialect]}, 0, 'skipped', ${now}, ${copied} FROM ${aborts} WHERE ${isThis} ORDER BY requested_at DESC LIMIT 1`,
          [bindParameter(dialect, outcomeSeq(dialect)), subscriber.name, ...name],
        );
      }
      yield* execute(`UPDATE ${aborts} SET settled_at = ${now} WHERE ${isThis}`, name);
    }
  }

  /** Inserts a row that names the outbox's message with this seq. `columns` has each other column's expression. */
  *#insertFor(seq: bigint, table: string, columns: Record<string, string>, values: Parameter[]): Operation<void> {
    const dialect = this.#dialect;
    yield* execute(
      `INSERT INTO ${qualified(dialect, table)} (${Object.keys(columns).join(", ")}, id, source, sent_at)
        SELECT ${Object.values(columns).join(", ")}, o.id, o.source, ${micros(dialect, DELIVERY_TIME)}
        FROM ${qualified(dialect, "outbox")} o WHERE o.seq = ${INTEGER[dialect]}`,
      [...values, seq].map((value) => bindParameter(dialect, value)),
    );
  }

  /** A drain also works for a role without the privilege. */
  *#isAllowed(privilege: Privilege, table: string): Operation<boolean> {
    const key = `${privilege} ${table}`;
    const isAllowed = this.#allowed.get(key) ?? (yield* hasPrivilege(this.#dialect, privilege, qualified(this.#dialect, table)));
    this.#allowed.set(key, isAllowed);
    return isAllowed;
  }
}

/** By seq, because on MySQL a search by id would lock the whole outbox until the test's transaction ends. */
export function* deleteMessage(dialect: Dialect, seq: bigint): Operation<void> {
  yield* execute(`DELETE FROM ${qualified(dialect, "outbox")} WHERE seq = ${INTEGER[dialect]}`, [String(seq)]);
}

/** Converts a time of the outbox to the unit of the other tables. */
function micros(dialect: Dialect, time: string): string {
  return dialect === "postgres" ? `(extract(epoch FROM ${time}) * 1000000)::bigint` : time;
}

function keyColumn(dialect: Dialect): string {
  return dialect === "postgres" ? "key" : "`key`";
}

/** PostgreSQL's workers take the next seq, and would wait for a test's transaction that has taken it too. */
function outcomeSeq(dialect: Dialect): number | null {
  return dialect === "postgres" ? unusedSeq() : null;
}

/** It is below the seqs of workers, and rises, which keeps a list in order. */
function unusedSeq(): number {
  return ++lastUnusedSeq;
}

function* hasPrivilege(dialect: Dialect, privilege: Privilege, table: string): Operation<boolean> {
  if (dialect === "sqlite") return true;

  const sql = {
    postgres: `SELECT 1 AS found WHERE has_table_privilege(?::text, '${privilege}')`,
    mysql: `SELECT 1 AS found FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = ? AND privileges LIKE '%${privilege}%'`,
  };
  return (yield* query(sql[dialect], [table])).length > 0;
}

/** A subscriber's name has no character that needs escaping. */
function names(subscribers: Subscriber[]): string {
  return subscribers.map(({ name }) => `'${name}'`).join(", ") || "NULL";
}
