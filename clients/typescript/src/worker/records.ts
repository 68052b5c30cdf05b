// What a drain reads and writes about deliveries. A worker leaves this to its relay.

import { randomInt } from "node:crypto";
import type { Dialect } from "../drivers/driver.js";
import { bindText, execute, type Operation, qualified, query, readText } from "../operation.js";
import { hasTable } from "../schema.js";
import { NOW } from "./clock.js";
import type { Subscriber } from "./subscriber.js";

const INTEGER: Record<Dialect, string> = { postgres: "?::text::bigint", mysql: "CAST(? AS SIGNED)", sqlite: "CAST(? AS INTEGER)" };

export interface Ending {
  outcome: "handled" | "duplicate" | "superseded" | "skipped" | "discarded";
  failedAttempts?: number;
  /** For a member that has failed. */
  reason?: string;
  error?: string | null;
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

  /** Call it while the message is in the outbox. */
  *recordOutcome(seq: bigint, subscriber: string, { outcome, failedAttempts = 0, error }: Ending): Operation<void> {
    if (!(yield* this.#isAllowed("insert", "outbox_outcome"))) return;

    const dialect = this.#dialect;
    const isPostgres = dialect === "postgres";
    // PostgreSQL's workers take the next seq, and would wait for a test's transaction that has taken it too.
    const ownSeq = isPostgres ? String(-randomInt(1, 2 ** 48)) : null;
    const times = [NOW[dialect], "created_at"].map((time) => (isPostgres ? `(extract(epoch FROM ${time}) * 1000000)::bigint` : time));
    const text = isPostgres ? "?::text" : "?";
    const copied = `id, source, topic, ${isPostgres ? "key" : "`key`"}`;
    const values = [ownSeq, String(failedAttempts), outcome, subscriber, error ? JSON.stringify([{ error }]) : null, String(seq)];

    yield* execute(
      `INSERT INTO ${qualified(dialect, "outbox_outcome")} (seq, attempts, outcome, subscriber, failures, ended_at, sent_at, ${copied})
        SELECT ${INTEGER[dialect]}, ${INTEGER[dialect]}, ${text}, ${text}, ${text}, ${times.join(", ")}, ${copied}
        FROM ${qualified(dialect, "outbox")} WHERE seq = ${INTEGER[dialect]}`,
      values.map((value) => bindText(dialect, value)),
    );
  }

  /** A drain also works for a role without the privilege, and on an older schema without the table. */
  *#isAllowed(privilege: "select" | "insert", table: string): Operation<boolean> {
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

function* hasPrivilege(dialect: Dialect, privilege: string, table: string): Operation<boolean> {
  if (dialect === "sqlite") return yield* hasTable(dialect, table);

  const sql = {
    postgres: `SELECT 1 AS found WHERE has_table_privilege(to_regclass(?::text), '${privilege}')`,
    mysql: `SELECT 1 AS found FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = ? AND privileges LIKE '%${privilege}%'`,
  };
  return (yield* query(sql[dialect], [table])).length > 0;
}

/** A subscriber's name has no character that needs escaping. */
function names(subscribers: Subscriber[]): string {
  return subscribers.map(({ name }) => `'${name}'`).join(", ") || "NULL";
}
