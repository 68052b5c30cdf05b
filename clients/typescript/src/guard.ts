// Notices a transaction that ends inside a handler, as by a COMMIT statement, DDL on MySQL or an ignored deadlock.

import type { Dialect, Driver } from "./drivers/driver.js";
import { NotInTransaction } from "./errors.js";
import { bind, type InboxKey, WHERE_KEY } from "./inbox.js";
import { execute, type Operation, query, readText } from "./operation.js";

/** PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback. */
export const FORBID_COMMIT = `DECLARE sendoff_handler CURSOR WITH HOLD FOR
  SELECT current_setting('a Sendoff handler must not run COMMIT, so its transaction was rolled back')`;
const SAVEPOINT = "SAVEPOINT sendoff_handler";

/** Watches one delivery. MySQL and SQLite cannot refuse a commit, but they forget savepoints at one. */
export class Guard {
  readonly dialect: Dialect;
  readonly #hasSavepoints: boolean;
  readonly #key: InboxKey;
  /** Tells the inbox record from that of a concurrent delivery. */
  #handledAt: string | null = null;

  constructor({ dialect, alwaysPrepares }: Driver, key: InboxKey) {
    this.dialect = dialect;
    this.#hasSavepoints = !(alwaysPrepares && dialect === "mysql");
    this.#key = key;
  }

  /** Run it after admitting the message. */
  *start(): Operation<void> {
    const { dialect } = this;
    if (dialect === "postgres") return void (yield* execute(FORBID_COMMIT));
    // A plain read would fix the snapshot of MySQL's transaction before the handler takes its locks.
    this.#handledAt = yield* this.#read({ lock: true });
    if (this.#hasSavepoints) yield* execute(SAVEPOINT);
  }

  /** Throws if the commit that follows would lack the handler's work. */
  *finish(): Operation<void> {
    const { dialect } = this;
    if (!this.#hasSavepoints) {
      if ((yield* this.#read({ lock: true })) !== this.#handledAt) throw endedEarly();
      return;
    }
    try {
      yield* execute(dialect === "postgres" ? "CLOSE sendoff_handler" : `RELEASE ${SAVEPOINT}`);
    } catch (cause) {
      if (dialect === "postgres" || (yield* this.#read({ lock: true })) !== this.#handledAt) {
        throw Object.assign(endedEarly(), { cause });
      }
      // Part of the work is committed, so a retry would repeat it. Commit the rest.
      this.#report("committed inside its handler, as COMMIT or DDL does; a crash there would lose the rest of its work");
      // SQLite refuses a COMMIT outside a transaction, and this begins one if necessary.
      yield* execute(SAVEPOINT);
    }
  }

  /** Run it if the handler throws. SQLite's times are too coarse to rely on them for every failure. */
  *abandon(): Operation<void> {
    try {
      yield* execute(`RELEASE ${SAVEPOINT}`);
      this.#handledAt = null;
    } catch {
      // The transaction has ended, perhaps by a commit.
    }
  }

  /** After a failure, whether `allowRetry` is needed. */
  get mayHaveCommitted(): boolean {
    return this.#handledAt !== null;
  }

  /** Deletes the inbox record if the handler committed it. Run it in a new transaction. */
  *allowRetry(): Operation<void> {
    if ((yield* this.#read({ lock: false })) !== this.#handledAt) return;
    yield* execute(`DELETE FROM sendoff_inbox ${WHERE_KEY}`, bind(this.dialect, this.#key));
    this.#report("committed inside its handler, as COMMIT or DDL does, and then failed; the retry will repeat that work");
  }

  reportUnchecked(): void {
    this.#report("failed, and its inbox record cannot be checked; if the handler committed, the retry will be skipped");
  }

  *#read({ lock }: { lock: boolean }): Operation<string | null> {
    const { dialect } = this;
    const sql = `SELECT CAST(handled_at AS CHAR) AS handled FROM sendoff_inbox ${WHERE_KEY}`;
    const [row] = yield* query(lock && dialect === "mysql" ? `${sql} FOR UPDATE` : sql, bind(dialect, this.#key));
    return readText(row?.["handled"] ?? null);
  }

  #report(what: string): void {
    const [consumer, source, id] = this.#key.map((text) => JSON.stringify(text));
    console.error(`sendoff: for message ${id} from ${source}, consumer ${consumer} ${what}`);
  }
}

export function endedEarly(): NotInTransaction {
  return new NotInTransaction("the transaction ended inside the handler; let database errors propagate");
}
