// Runs one delivery of the relay, and abandons it at its timeout.

import { Abort, unlessAborted, within } from "../abort.js";
import { applyOnce, type Work } from "../apply.js";
import type { ClaimedResult } from "../claim.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import type { Driver } from "../drivers/driver.js";
import { Reject, RetryAfter, SendoffError } from "../errors.js";
import { WentOn } from "../guard.js";
import { BATCH_HEADER } from "../message.js";
import { query, run } from "../operation.js";
import { isReadOnlyError } from "../read-only.js";
import { Supervisor } from "../supervisor.js";
import { giveUpReason, verdictOf } from "../verdict.js";
import { handle, type Handling } from "./handle.js";
import type { Batch, Result } from "./relay.js";
import { type Subscriber, TRANSACTION_MS_MAX } from "./subscriber.js";
import type { Turns } from "./turns.js";

const CLEANUP_MS = 3000;
const POOL_SIZE = { assumed: 10, max: 100 };

export interface Outcome extends Result {
  /** What was thrown, possibly after the commit. */
  cause?: unknown;
}

export interface Resources {
  database: Connection;
  driver: Driver;
  /** For the transactions that the relay does not count. */
  turns: Turns;
  /** The messages whose handlers have ended a shared transaction, by their inbox keys, until they come alone. */
  rejections: Map<string, WentOn>;
}

/** `signal` is an own property, so that spreading keeps it. All contexts share its getter, and so their hidden class. */
class Context {
  static readonly #signal = { enumerable: true, get(this: Context): AbortSignal { return this.#abort.signal; } };
  declare readonly signal: AbortSignal;
  readonly #abort: Abort;

  constructor(abort: Abort) {
    this.#abort = abort;
    Object.defineProperty(this, "signal", Context.#signal);
  }
}

export class Attempt {
  readonly subscriber: Subscriber;
  readonly batch: Batch;
  readonly #resources: Resources;
  readonly #abort = new Abort();
  /** One for each message, in the batch's order. */
  readonly #signals: Abort[];
  readonly #results = new Map<Delivery, string>();
  #transaction: Promise<void> | undefined;
  /** What the latest call inside the transaction returned. It can outlast the rollback. */
  #working: unknown;
  #hasCommitted = false;
  #hasMetReadOnly = false;
  #isCancelled = false;
  /** What an error counts as. */
  #failure: Result["outcome"] = "failed";

  constructor(resources: Resources, subscriber: Subscriber, batch: Batch) {
    this.#resources = resources;
    this.subscriber = subscriber;
    this.batch = batch;
    this.#signals = batch.deliveries.length === 1 ? [this.#abort] : batch.deliveries.map(() => this.#abort.newPart());
    batch.onAbort = (seq) => this.#cancel(seq);
  }

  #cancel(seq: number | undefined): void {
    const { claims, deliveries } = this.batch;
    const signalled = seq === undefined ? this.#abort : this.#signals[claims.findIndex((claim) => claim[0] === seq)];
    const isMember = deliveries.some(({ headers }) => headers[BATCH_HEADER]);

    this.#isCancelled = true;
    signalled?.signalOnly(new SendoffError("cancelled", isMember ? "the message or its batch was cancelled" : "the message was cancelled"));
  }

  get isCancelled(): boolean {
    return this.#isCancelled;
  }

  /** The relay gives the place of an overdue, exclusive assignment to another. */
  get countsAsTransaction(): boolean {
    return !(this.batch.isExclusive && this.#abort.reason);
  }

  /** Whether a test's drain throws the outcome's cause. A member's final failure belongs to its batch instead. */
  failsDrain({ outcome, cause }: Outcome): boolean {
    if (outcome === "unavailable") return false;
    if (outcome === "applied" || this.batch.giveUp) return true;
    if (this.#isCancelled) return false;

    const { deliveries, attempts } = this.batch;
    return !deliveries.some(({ headers }, index) => headers[BATCH_HEADER] && giveUpReason(cause, attempts[index]!.isLastAttempt));
  }

  /** Resolves once its transaction has ended. A handler without one may run on. */
  async abandon(reason: Error): Promise<void> {
    this.#abort.abort(reason);
    await this.#transaction?.catch(() => {});
  }

  /** Never rejects. Calls `onOverdue` if the answer waits for a handler that ignores its signal. */
  async run(onOverdue: () => void): Promise<Outcome> {
    const { subscriber } = this;
    const { database: pool, driver } = this.#resources;
    const waitsForHandler = !subscriber.transaction || this.batch.isExclusive;

    let timer = setTimeout(() => {
      void this.abandon(new SendoffError("timeout", `timed out after ${subscriber.timeoutMs} ms`));
      if (waitsForHandler) timer = setTimeout(onOverdue, CLEANUP_MS).unref();
    }, subscriber.timeoutMs);
    // The relay keeps the process alive until the stop.
    if (waitsForHandler) timer.unref();

    const applied: Outcome = { outcome: "applied" };
    const conclude = async (handled: Promise<unknown>): Promise<void> => {
      try {
        await handled;
        // It may have returned early, because of the signal.
        if (!this.#hasCommitted) this.#abort.throwIfAborted();
      } catch (cause) {
        if (!this.#hasCommitted) throw verdictOf(cause) instanceof Reject || subscriber.transaction ? cause : (this.#abort.reason ?? cause);
        applied.cause = cause;
      }
    };
    const transact = (work: Work): Promise<void> => (this.#transaction = this.#inTurn(work));
    try {
      await handle({ subscriber, driver, pool, contexts: this.#contexts(), results: this.#results, abort: this.#abort, conclude, transact });

      // Without a transaction, the relay stores the result.
      const unstored = this.#hasCommitted ? undefined : this.#claimedResults()[0];
      return unstored ? { ...applied, result: unstored[1] } : applied;
    } catch (cause) {
      if (!this.#transaction && !verdictOf(cause) && isReadOnlyError(cause)) await this.#checkPool(cause);
      return this.#failed(cause);
    } finally {
      if (this.batch.isExclusive) await Promise.allSettled([this.#working]);
      clearTimeout(timer);
    }
  }

  #contexts(): Handling["contexts"] {
    const { deliveries, attempts, giveUp } = this.batch;
    return new Map(deliveries.map((delivery, index) => [delivery, Object.assign(new Context(this.#signals[index]!), attempts[index], giveUp)]));
  }

  #claimedResults(): ClaimedResult[] {
    const { deliveries, claims } = this.batch;
    return [...this.#results].map(([delivery, json]) => [claims[deliveries.indexOf(delivery)]!, json]);
  }

  #failed(cause: unknown): Outcome {
    const verdict = verdictOf(cause);
    if (verdict instanceof RetryAfter) {
      return { outcome: verdict.pause ? "throttled" : "postponed", after_ms: verdict.delayMs, cause };
    }
    return verdict instanceof Reject ? { outcome: "rejected", undecodable: verdict.undecodable, cause } : { outcome: this.#failure, cause };
  }

  /** A call's own write was refused. Transactions that roll back show whether the pool is to blame, and clear it. */
  async #checkPool(cause: unknown): Promise<void> {
    function rollBack(): never {
      throw cause;
    }

    // A pool may lend its connections in rotation.
    for (let left = connectionsToTry(this.#resources.driver); left > 0; left--) {
      this.#transaction = this.#inTurn(rollBack);
      await this.#transaction.catch(() => {});
    }

    // Some pools have discarded the connection themselves. The relay excuses one lost connection.
    this.#failure = this.#hasMetReadOnly ? "unavailable" : "disconnected";
  }

  #inTurn(work: Work): Promise<void> {
    const { driver, turns } = this.#resources;
    // On SQLite, all of them share one connection.
    return this.subscriber.transaction && driver.dialect !== "sqlite" ? this.#transact(work) : this.#inWriteTurn(() => turns.take(() => this.#transact(work)));
  }

  /** The relay's turn comes first, because a handler with a transaction has that one when it takes the other. */
  async #inWriteTurn(write: () => Promise<void>): Promise<void> {
    const { writeTurn } = this.batch;
    if (!writeTurn || this.#abort.reason) return write();

    try {
      await unlessAborted(writeTurn.take(), this.#abort);
      await write();
    } finally {
      writeTurn.end();
    }
  }

  async #transact(work: Work, discarded = 0): Promise<void> {
    this.#throwEarlierRejection();

    const { database, driver, rejections } = this.#resources;
    const abort = this.#abort;
    const { consumer, deliveries, claims } = this.batch;
    const { timeoutMs, isolation, log } = this.subscriber;
    const deadline = { timeoutMs: Math.min(timeoutMs, TRANSACTION_MS_MAX), abort };
    const supervisor = new Supervisor({ deadline, claims, results: () => this.#claimedResults(), isolation, log });
    // A call has had its effect, so it must not be repeated for ever.
    const unstarted = this.subscriber.transaction ? "unavailable" : "disconnected";
    // It has timed out while it waited for its turn.
    if (abort.reason && this.subscriber.transaction) this.#failure = unstarted;
    abort.throwIfAborted();
    let lastCalled: Delivery | undefined;
    const begin: Work = (tx, delivery) => {
      lastCalled = delivery;
      this.#working = work(tx, delivery);
      return this.#working;
    };
    const applied = applyOnce(driver, { database, consumer, deliveries, work: begin }, supervisor);
    try {
      await unlessAborted(applied, abort);
    } catch (thrown) {
      if (thrown instanceof WentOn && lastCalled && deliveries.length > 1) rejections.set(this.#keyOf(lastCalled), thrown);

      const wasAbandoned = Boolean(abort.reason);
      // A commit that was under way may still succeed.
      if (!(await within(CLEANUP_MS, applied.then(() => true, () => false))) && !supervisor.hasCommitted) {
        if (verdictOf(thrown)) throw thrown;

        const hasBegun = supervisor.hasCalledHandler;
        if (supervisor.wasReadOnly) {
          this.#hasMetReadOnly = true;
          // The whole pool may be stale. Going through it now spares a call its repetition.
          if (!hasBegun && !abort.reason && discarded < connectionsToTry(driver)) return this.#transact(work, discarded + 1);
          this.#failure = "unavailable";
          throw thrown;
        }

        const isLost = hasBegun && !wasAbandoned && (supervisor.wasDisconnected ?? (await within(CLEANUP_MS, isUnreachable(database))));
        this.#failure = isLost ? "disconnected" : hasBegun ? "failed" : unstarted;
        throw supervisor.serverTimeout ?? thrown;
      }
    }
    this.#hasCommitted = true;
  }

  /** The relay delivers each message of a failed batch again, but the writes of a handler that ended the transaction must not repeat. */
  #throwEarlierRejection(): void {
    const { rejections } = this.#resources;
    const { deliveries } = this.batch;
    if (rejections.size === 0) return;

    for (const key of deliveries.map((delivery) => this.#keyOf(delivery))) {
      const rejection = rejections.get(key);
      if (deliveries.length === 1) rejections.delete(key);
      if (rejection) throw rejection;
    }
  }

  #keyOf({ source, id }: Delivery): string {
    return JSON.stringify([this.batch.consumer, source, id]);
  }
}

function connectionsToTry({ poolSize = POOL_SIZE.assumed }: Driver): number {
  return Math.min(poolSize, POOL_SIZE.max);
}

async function isUnreachable(database: Connection): Promise<boolean> {
  try {
    await run(database, () => query("SELECT 1"));
    return false;
  } catch {
    return true;
  }
}
