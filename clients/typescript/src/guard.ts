// Keeps a retry from repeating writes if a transaction ends inside a handler, as by COMMIT, ROLLBACK, MySQL's DDL or a deadlock.

import { inspect } from "node:util";
import { checkClaims, type Claim, claimLost, isClaimLost } from "./claim.js";
import type { Connection } from "./connection.js";
import type { Driver } from "./drivers/driver.js";
import { COMMIT_REFUSED } from "./drivers/session.js";
import { NotInTransaction, Reject } from "./errors.js";
import { bind, type InboxKey, record, WHERE_KEY } from "./inbox.js";
import { bindText, execute, type Operation, query, readText, run } from "./operation.js";

/** PostgreSQL runs a held cursor's query at COMMIT. This one fails, which turns that COMMIT into a rollback. */
export const FORBID_COMMIT = `DECLARE sendoff_handler CURSOR WITH HOLD FOR
  SELECT current_setting('${COMMIT_REFUSED}')`;
export const ALLOW_COMMIT = "CLOSE sendoff_handler";
export const CHECK_CURSOR = "MOVE 0 sendoff_handler";
const SAVEPOINT = "SAVEPOINT sendoff_handler";
const IN_FAILED_TRANSACTION = "25P02";
const INVALID_CURSOR_NAME = "34000";
const CONSUMER_BYTES_MAX = 255;
/** The errors with which each database can roll a transaction back by itself. */
const MYSQL_ROLLBACK_ERROR = /Deadlock found|Record has changed|Lock wait timeout/;
const SQLITE_ROLLBACK_ERROR = /database or disk is full|disk I\/O error|SQLITE_INTERRUPT/;

/** The rejection of a message whose handler could still write after its transaction had ended. */
export class WentOn extends Reject {
  constructor(advice: string, cause: unknown) {
    super(`the handler ended its transaction, so its later writes may have committed; ${advice}`, { cause });
  }
}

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
  return isClaimLost(error) || [IN_FAILED_TRANSACTION, INVALID_CURSOR_NAME].includes(Object(error).code) ? failedCheck(error) : error;
}

function failedCheck(cause: unknown): Error {
  return isClaimLost(cause) ? claimLost() : Object.assign(endedEarly(), { cause });
}

/**
 * Whether a handler has passed on the error of a MySQL rollback, and has written nothing after it. The error alone does
 * not show that, because a `finally` block or another branch of `Promise.all` may have run a statement.
 */
export async function hasStoppedAtRollback(tx: Connection, failure: unknown): Promise<boolean> {
  const isLatest = (): Promise<boolean> | boolean => run(tx, () => isLatestError(failure));
  if (!MYSQL_ROLLBACK_ERROR.test(describe(failure)) || !(await isLatest())) return false;

  try {
    // Other branches may still write. Both statements are queued at once, so such a write is either noticed or rolled back.
    const [isStillLatest] = await Promise.all([isLatest(), run(tx, () => execute("ROLLBACK AND CHAIN"))]);
    return isStillLatest;
  } catch {
    return false;
  }
}

/** MySQL and MariaDB forget a session's error at the next statement that uses a table. */
function* isLatestError(failure: unknown): Operation<boolean> {
  try {
    const errors = yield* query("SHOW ERRORS");
    const phrases = errors.map((error) => MYSQL_ROLLBACK_ERROR.exec(readText(error["Message"]) ?? "")?.[0]);
    return phrases.some((phrase) => phrase !== undefined && describe(failure).includes(phrase));
  } catch {
    // The connection is closed, or its driver prepares every statement, which MySQL does not allow for this one.
    return false;
  }
}

/** Each library wraps a database's error in its own way. */
function describe(error: unknown): string {
  return inspect(error, { depth: 4, customInspect: false });
}

/** Whether a check has failed because the cursor was gone. */
export function hasMissedCursor(failure: unknown): boolean {
  return failure instanceof NotInTransaction && hasState(failure.cause, INVALID_CURSOR_NAME);
}

/** Each library has its own place for the SQLSTATE. The quotes keep a number in a message or a stack from matching. */
function hasState(error: unknown, state: string): boolean {
  return new RegExp(`['"\`]${state}['"\`]`).test(describe(error));
}

/** Returns a rejection if the handler's PostgreSQL transaction has ended and its connection accepts statements, and otherwise the failure. */
export function* explainFailure(failure: unknown): Operation<unknown> {
  try {
    yield* execute(CHECK_CURSOR);
  } catch (error) {
    // If the handler has left a transaction of its own open, the check that missed the cursor has aborted it.
    const hasEnded = hasState(error, INVALID_CURSOR_NAME) || (hasState(error, IN_FAILED_TRANSACTION) && hasMissedCursor(failure));
    if (hasEnded) return new WentOn("check them, and requeue the message", failure);
  }
  return failure;
}

/**
 * MySQL and SQLite cannot refuse a commit. So a marker replaces the inbox record while the handler runs, and the transaction
 * keeps its lock on the record. An early commit stores the marker, and an attempt that finds it refuses the message.
 */
export class Guard {
  readonly #driver: Driver;
  readonly #key: InboxKey;
  readonly #marker: InboxKey;
  readonly #hasSavepoints: boolean;
  readonly #advice: string;

  constructor(driver: Driver, key: InboxKey) {
    const [consumer, source, id] = key;
    // As part of a stream, a character that was cut is left out.
    const name = new TextDecoder().decode(Buffer.from(`_running.${consumer}`).subarray(0, CONSUMER_BYTES_MAX), { stream: true });

    this.#driver = driver;
    this.#key = key;
    this.#marker = [name, source, id];
    this.#hasSavepoints = !(driver.alwaysPrepares && driver.dialect === "mysql");
    this.#advice = `check them, and requeue the message or delete its inbox row for the consumer ${name}`;
  }

  /** Run it after admitting the message. */
  *start(): Operation<void> {
    const { dialect } = this.#driver;
    if (!(yield* record(dialect, this.#marker))) throw new Reject(`an earlier attempt may have committed some of its writes; ${this.#advice}`);

    yield* execute(`DELETE FROM sendoff_inbox ${WHERE_KEY}`, bind(dialect, this.#key));
    if (this.#hasSavepoints) yield* execute(SAVEPOINT);
  }

  /** Throws if the commit that follows would lack the handler's work. */
  *finish(): Operation<void> {
    const { dialect } = this.#driver;
    const sql = `UPDATE sendoff_inbox SET consumer = ? ${WHERE_KEY}`;
    const values = [bindText(dialect, this.#key[0]), ...bind(dialect, this.#marker)];
    const changed = dialect === "mysql" ? (yield* execute(sql, values)).affectedRows : (yield* query(`${sql} RETURNING 1 AS n`, values)).length;
    if (changed !== 1) throw endedEarly();

    try {
      if (this.#hasSavepoints) yield* execute(`RELEASE ${SAVEPOINT}`);
    } catch {
      // The handler has committed. The rest of a batch needs a transaction, as does SQLite's COMMIT.
      yield* execute(dialect === "mysql" ? "BEGIN" : SAVEPOINT);
    }
  }

  /**
   * Run it if the handler or `finish` has failed. Returns a rejection if a rollback has removed the marker, and otherwise the failure.
   * After a chained rollback, the handler's writes are in a transaction whose commits are deferred, so a retry is safe.
   * If one has reached the database after all, the new marker commits too, and the next attempt finds it.
   */
  *fail(failure: unknown, hasChainedRollback: boolean): Operation<unknown> {
    const { dialect } = this.#driver;
    // SQLite cannot tell what has run since its error, so a handler that passes the error on is taken to have stopped there.
    if (dialect === "sqlite" && SQLITE_ROLLBACK_ERROR.test(describe(failure))) return failure;

    try {
      const hasLostMarker = yield* record(dialect, this.#marker);
      if (hasLostMarker && !hasChainedRollback) return new WentOn(this.#advice, failure);
    } catch {
      // The connection refuses statements, so it has refused the handler's later writes too.
    }
    return failure;
  }
}

export function endedEarly(): NotInTransaction {
  return new NotInTransaction("the transaction ended inside the handler; let database errors propagate");
}
