// Notices a transaction that ends inside a handler, as by a COMMIT statement, DDL on MySQL or an ignored deadlock.

import { randomBytes } from "node:crypto";
import { checkClaims, type Claim, claimLost, isClaimLost } from "./claim.js";
import type { Driver } from "./drivers/driver.js";
import { COMMIT_REFUSED } from "./drivers/session.js";
import { NotInTransaction } from "./errors.js";
import { bind, type InboxKey, WHERE_KEY } from "./inbox.js";
import type { Log } from "./log.js";
import { bindText, execute, type Operation, query } from "./operation.js";

/** PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback. */
export const FORBID_COMMIT = `DECLARE sendoff_handler CURSOR WITH HOLD FOR
  SELECT current_setting('${COMMIT_REFUSED}')`;
export const ALLOW_COMMIT = "CLOSE sendoff_handler";
export const CHECK_CURSOR = "MOVE 0 sendoff_handler";
const SAVEPOINT = "SAVEPOINT sendoff_handler";

/** Throws if the transaction that ran `FORBID_COMMIT` has ended or failed, or if a claim is lost. */
export function* checkCursor(sql = CHECK_CURSOR, claims: Claim[] = []): Operation<void> {
  try {
    yield* execute(sql);
    yield* checkClaims("postgres", claims);
  } catch (cause) {
    throw failedCheck(cause);
  }
}

/** Takes pg's error for a COMMIT that shared its round trip with those checks. */
export function failedCommit(error: unknown): unknown {
  // The transaction has failed, or the cursor is gone.
  return isClaimLost(error) || ["25P02", "34000"].includes(Object(error).code) ? failedCheck(error) : error;
}

function failedCheck(cause: unknown): Error {
  return isClaimLost(cause) ? claimLost() : Object.assign(endedEarly(), { cause });
}

/**
 * MySQL and SQLite cannot refuse a commit. So the inbox record has another name while the handler runs, and an early
 * commit does not mark the message as applied. The transaction keeps its lock on the real key.
 */
export class Guard {
  readonly #driver: Driver;
  readonly #key: InboxKey;
  readonly #alias = `_running.${randomBytes(16).toString("hex")}`;
  readonly #hasSavepoints: boolean;

  constructor(driver: Driver, key: InboxKey) {
    this.#driver = driver;
    this.#key = key;
    this.#hasSavepoints = !(driver.alwaysPrepares && driver.dialect === "mysql");
  }

  /** Run it after admitting the message. */
  *start(): Operation<void> {
    yield* this.#rename(this.#key[0], this.#alias);
    if (this.#hasSavepoints) yield* execute(SAVEPOINT);
  }

  /** Throws if the commit that follows would lack the handler's work. */
  *finish(log: Log): Operation<void> {
    yield* this.#rename(this.#alias, this.#key[0]);
    try {
      if (this.#hasSavepoints) yield* execute(`RELEASE ${SAVEPOINT}`);
    } catch {
      // The rest of a batch needs a transaction, as does SQLite's COMMIT.
      yield* execute(this.#driver.dialect === "mysql" ? "BEGIN" : SAVEPOINT);
      const [consumer, source, id] = this.#key.map((name) => JSON.stringify(name));
      const report = `consumer ${consumer} committed inside its handler, as COMMIT or DDL does, for source ${source} and message ${id}`;
      log("warn", `${report}; after a failure there, the retry would repeat that work`);
    }
  }

  *#rename(from: string, to: string): Operation<void> {
    const { dialect } = this.#driver;
    const [, source, id] = this.#key;
    const sql = `UPDATE sendoff_inbox SET consumer = ? ${WHERE_KEY}`;
    const values = [bindText(dialect, to), ...bind(dialect, [from, source, id])];
    const changed = dialect === "mysql" ? (yield* execute(sql, values)).affectedRows : (yield* query(`${sql} RETURNING 1 AS n`, values)).length;
    if (changed !== 1) throw endedEarly();
  }
}

export function endedEarly(): NotInTransaction {
  return new NotInTransaction("the transaction ended inside the handler; let database errors propagate");
}
