// Sees a handler's asynchronous transaction through to its end, and abandons it at its deadline.

import { setTimeout } from "node:timers/promises";
import { type Abort, unlessAborted } from "./abort.js";
import { checkClaims, type Claim, type ClaimedResult, keepResults, postgresCheck } from "./claim.js";
import type { Connection } from "./connection.js";
import { type AsyncDriver, type Isolation, type Row, type Session, setIsolation, type Supervision } from "./drivers/driver.js";
import { MYSQL_IDENTITY } from "./drivers/session.js";
import { invalid } from "./errors.js";
import { ALLOW_COMMIT, CHECK_CURSOR, checkCursor, endedEarly, explainFailure, failedCommit, FORBID_COMMIT, hasMissedCursor } from "./guard.js";
import { type InboxKey, recordingCall } from "./inbox.js";
import { type Log, print } from "./log.js";
import { execute, failing, type Operation, query, readText, run } from "./operation.js";
import { endOwnSession, hasBecomeReadOnly, isReadOnlyError } from "./read-only.js";

export interface Deadline {
  timeoutMs: number;
  /** Aborted at the timeout, or sooner. */
  abort: Abort;
}

export interface SupervisorOptions {
  deadline?: Deadline;
  claims?: Claim[];
  /** Called after the last handler. */
  results?: () => ClaimedResult[];
  isolation?: Isolation | undefined;
  log?: Log;
}

/** The limits of the server and the driver come this long after ours, which gives the clearer error. */
const MARGIN_MS = 2000;
const CHECK_MS = 250;
const CANCELS_MAX = 20;
const POSTGRES_SESSION = "pg_backend_pid()::text AS session";

export class Supervisor implements Supervision {
  readonly savepoint = { isSet: false, hasChainedRollback: false };
  readonly limitMs: number | undefined;
  readonly claims: Claim[];
  readonly results: () => ClaimedResult[];
  readonly isolation: Isolation | undefined;
  readonly log: Log;
  hasCalledHandler = false;
  hasCommitted = false;
  closesAtCommit = false;
  /** Undefined if the driver hides its connection. */
  wasDisconnected: boolean | undefined;
  /** Whether the transaction failed because its server is read-only. */
  wasReadOnly = false;
  serverTimeout: Error | undefined;
  readonly #abort: Abort | undefined;
  #held: { session: Session; unwatch(): boolean } | undefined;
  #identity: Row | undefined;
  #keys: InboxKey[] = [];
  #isRunning = false;
  #failed: Connection | undefined;
  #ending: Promise<void> | undefined;

  constructor({ deadline, claims = [], results = () => [], isolation, log = print }: SupervisorOptions = {}) {
    this.isolation = isolation;
    this.log = log;
    this.claims = claims;
    this.results = results;
    this.#abort = deadline?.abort;
    this.limitMs = deadline && deadline.timeoutMs + MARGIN_MS;
    this.#abort?.onAbort(() => this.#endSession());
  }

  get opening(): string {
    return [this.isolation && setIsolation(this.isolation), FORBID_COMMIT, this.limitMs && this.#limiting(this.limitMs)].filter(Boolean).join("; ");
  }

  get closing(): string {
    return this.claims.length > 0 ? `${ALLOW_COMMIT}; ${postgresCheck(this.claims)}` : ALLOW_COMMIT;
  }

  get seesTransactionEnd(): boolean {
    return this.#held?.session.seesTransactionEnd ?? false;
  }

  hold(session: Session | undefined): void {
    if (this.#held) this.wasDisconnected = this.#held.unwatch();
    this.serverTimeout ??= this.#held?.session.serverTimeout;
    // After a handler's own COMMIT or ROLLBACK, each of its writes would commit by itself.
    this.#held = session && { session, unwatch: session.watch(() => this.#isRunning && this.#endSession()) };
    if (this.#abort?.reason) this.#endSession();
  }

  async discardIfReadOnly(error: unknown, tx: object): Promise<void> {
    if (!isReadOnlyError(error)) return;

    try {
      // A handler's error may be its own fault, as when it writes to a replica.
      this.wasReadOnly = !this.hasCalledHandler || (await run(tx as Connection, hasBecomeReadOnly));
      if (!this.wasReadOnly) return;

      if (this.#held) this.#endSession();
      else await run(tx as Connection, endOwnSession);
    } catch {
      // The connection is closed, or its next transaction tries again.
    }
  }

  /** Keeps a handler that was given up from going on to the next message. */
  checkRunning(): void {
    if (!this.#isRunning) throw endedEarly();
  }

  /** Runs an operation between a handler's failure and its rollback. */
  async afterFailure<T>(tx: Connection, start: () => Operation<T>): Promise<T> {
    this.#failed = tx;
    failing.add(tx);
    return run(tx, start);
  }

  /** Resolves only if the transaction committed. `body` gets `added` if the opening has recorded the keys. */
  async transact(driver: AsyncDriver, keys: InboxKey[], body: (tx: Connection, added: unknown) => Promise<void>): Promise<void> {
    this.#keys = keys;
    const abort = this.#abort;
    let isClosing = false;
    const openAndRun = async (tx: Connection, opened: Row | undefined): Promise<void> => {
      this.#identity = opened ?? (await run(tx, () => this.#open(driver)));
      const added = this.#identity?.["added"];
      // Recorded a second time, the messages would pass for duplicates.
      if (driver.dialect === "postgres" && this.claims.length > 0 && !added) throw invalid("the driver must not rename the columns of results");
      await body(tx, added);

      isClosing = true;
      const results = this.results();
      // On a session that was ended, this gives the clearer error.
      if (!this.closesAtCommit || this.#ending) await run(tx, () => this.#close(driver, opened !== undefined || this.seesTransactionEnd));
      // The checks that are sent with the COMMIT would come after the results.
      else if (results.length > 0) await run(tx, () => checkCursor(`${CHECK_CURSOR}; ${postgresCheck(this.claims)}`));
      if (results.length > 0) await run(tx, (dialect) => keepResults(dialect, results));
    };
    const explain = async (tx: Connection, error: unknown): Promise<never> => {
      // A session that is watched was ended together with its transaction.
      const mayWriteAlone = driver.dialect === "postgres" && this.hasCalledHandler && this.#isRunning && !this.seesTransactionEnd && !this.#ending;
      // A lost claim, or any other error of the closing statements, may have come after they had closed the cursor.
      const mayHaveClosedCursor = isClosing && !hasMissedCursor(error);
      // After a chained rollback, the handler's writes are in a transaction whose commits are deferred.
      const needsProbe = mayWriteAlone && !mayHaveClosedCursor && !this.savepoint.hasChainedRollback;
      throw needsProbe ? await this.afterFailure(tx, () => explainFailure(error)) : error;
    };
    let transaction: Promise<true> | undefined;
    let failure: { error: unknown } | undefined;
    const work = async (tx: object, opened?: Row): Promise<true> => {
      abort?.throwIfAborted();
      this.#isRunning = true;
      try {
        const running = openAndRun(tx as Connection, opened).catch((error: unknown) => explain(tx as Connection, error));
        await unlessAborted(running, abort).finally(() => (this.#isRunning = false));
        return true;
      } catch (error) {
        failure = { error };
        if (driver.dialect !== "sqlite") await this.discardIfReadOnly(error, tx);
        if (abort?.reason && !this.#ending && this.#identity) {
          await cancelUntil(run(tx as Connection, () => query("SELECT 1")), driver, this.#identity);
          // Meanwhile the handler may have queued another statement.
          void cancelUntil(transaction, driver, this.#identity);
        }
        // If their ROLLBACK finds no transaction, TypeORM and Prisma 6 believe for good that one is open. This begins one.
        if (driver.dialect === "sqlite") await Promise.allSettled([run(tx as Connection, () => execute("SAVEPOINT sendoff_rollback"))]);
        throw error;
      }
    };
    try {
      transaction = driver.transaction!(work, this);
      // Knex resolves, without a value, if the handler calls `rollback()`.
      if (!(await transaction)) throw endedEarly();
    } catch (error) {
      // MySQL can refuse the COMMIT. The connection is back in the pool by now, and its next transaction discards it.
      if (driver.dialect === "mysql" && !failure) this.wasReadOnly = isReadOnlyError(error);
      // The error of a rollback would hide the handler's.
      if (!this.hasCommitted) throw failure ? failure.error : failedCommit(error);
      this.log("error", "a callback failed after the commit, so the message is applied and will not be retried", { err: error });
    } finally {
      this.#isRunning = false;
      if (this.#failed) failing.delete(this.#failed);
      this.hold(undefined);
      await this.#ending;
    }
  }

  /** Has the server end the transaction even if nothing more reaches it. The application's own limits stay if they are lower. */
  #limiting(limitMs: number): string {
    return `SELECT ${POSTGRES_SESSION}, ${recordingCall(this.#keys, limitMs)} AS added`;
  }

  *#open({ dialect }: AsyncDriver): Operation<Row | undefined> {
    if (dialect === "postgres" && this.isolation) yield* execute(setIsolation(this.isolation));
    if (dialect === "postgres") yield* execute(FORBID_COMMIT);
    if (!this.limitMs || dialect === "sqlite") return undefined;
    return (yield* query(dialect === "postgres" ? this.#limiting(this.limitMs) : MYSQL_IDENTITY))[0];
  }

  #close({ dialect }: AsyncDriver, runsScripts: boolean): Operation<void> {
    if (dialect !== "postgres") return checkClaims(dialect, this.claims);
    return runsScripts ? checkCursor(this.closing) : checkCursor(ALLOW_COMMIT, this.claims);
  }

  #endSession(): void {
    const held = this.#held;
    if (!held) return;
    this.#held = undefined;
    this.wasDisconnected = held.unwatch();
    this.#ending = Promise.resolve(held.session.end(this.#identity)).catch((error: Error) => this.log("warn", `KILL failed: ${error.message}`));
  }
}

/**
 * For a driver that hides its connection, whose rollback would wait for a running statement. Until `done` settles, this
 * cancels the session's statements whenever the pool has a connection to spare.
 */
async function cancelUntil(done: unknown, driver: AsyncDriver, { session }: Row): Promise<void> {
  const id = Number(readText(session));
  const cancel = (): Operation<unknown> =>
    driver.dialect === "postgres" ? query(`SELECT pg_cancel_backend(${id})::text`) : execute(`KILL QUERY ${id}`);
  let isBusy = true;
  let cancelling: unknown;
  async function cancelIfBusy(other: object): Promise<void> {
    if (isBusy) await (cancelling = run(other as Connection, cancel));
  }
  async function keepCancelling(): Promise<void> {
    // More statements may be queued.
    for (let count = 0; count < CANCELS_MAX; count++) {
      await setTimeout(CHECK_MS);
      if (!isBusy) return;
      await driver.transaction!(cancelIfBusy).catch(() => {});
    }
  }
  void keepCancelling();
  await Promise.allSettled([done]);
  isBusy = false;
  // After the rollback, it would hit the connection's next user.
  await Promise.allSettled([cancelling]);
}
