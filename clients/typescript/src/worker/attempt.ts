// Runs one delivery of the relay, and abandons it at its timeout.

import { Abort, unlessAborted } from "../abort.js";
import { applyOnce, type Work } from "../apply.js";
import type { Connection } from "../connection.js";
import type { Driver } from "../drivers/driver.js";
import { Reject, RetryAfter, SendoffError } from "../errors.js";
import { query, run } from "../operation.js";
import { Supervisor } from "../supervisor.js";
import { describe } from "./describe.js";
import { handle, type Handling } from "./handle.js";
import type { Batch, Result } from "./relay.js";
import { type Subscriber, TRANSACTION_MS_MAX } from "./subscriber.js";
import type { Turns } from "./turns.js";

const CLEANUP_MS = 3000;

export interface Outcome extends Result {
  cause?: unknown;
}

export interface Resources {
  database: Connection;
  driver: Driver;
  /** For the transactions that the relay does not count. */
  turns: Turns;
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
  #transaction: Promise<void> | undefined;
  #hasCommitted = false;
  /** What an error counts as. */
  #failure: Result["outcome"] = "failed";

  constructor(resources: Resources, subscriber: Subscriber, batch: Batch) {
    this.#resources = resources;
    this.subscriber = subscriber;
    this.batch = batch;
  }

  /** Resolves once its transaction has ended. A handler without one may run on. */
  async abandon(reason: Error): Promise<void> {
    this.#abort.abort(reason);
    await this.#transaction?.catch(() => {});
  }

  /** Never rejects. Calls `onOverdue` if a handler without a transaction ignores its signal. */
  async run(onOverdue: () => void): Promise<Outcome> {
    const { subscriber } = this;
    const { database: pool, driver } = this.#resources;
    let timer = setTimeout(() => {
      void this.abandon(new SendoffError("timeout", `timed out after ${subscriber.timeoutMs} ms`));
      if (!subscriber.transaction) timer = setTimeout(onOverdue, CLEANUP_MS).unref();
    }, subscriber.timeoutMs);
    // The relay keeps the process alive until the stop.
    if (!subscriber.transaction) timer.unref();
    try {
      await handle({ subscriber, driver, pool, contexts: this.#contexts(), transact: (work) => (this.#transaction = this.#inTurn(work)) });
      // It may have returned early, because of the signal.
      return this.#abort.reason && !this.#hasCommitted ? this.#failed(this.#abort.reason) : { outcome: "applied" };
    } catch (cause) {
      if (this.#hasCommitted) return { outcome: "applied", cause };
      return this.#failed(cause instanceof Reject || subscriber.transaction ? cause : (this.#abort.reason ?? cause));
    } finally {
      clearTimeout(timer);
    }
  }

  #contexts(): Handling["contexts"] {
    const { deliveries, attempts, giveUp } = this.batch;
    return new Map(deliveries.map((delivery, index) => [delivery, Object.assign(new Context(this.#abort), attempts[index], giveUp)]));
  }

  #failed(cause: unknown): Outcome {
    if (cause instanceof RetryAfter && this.batch.claims.length > 0) {
      return { outcome: cause.pause ? "throttled" : "postponed", after_ms: cause.delayMs, ...describe(cause) };
    }
    return { outcome: cause instanceof Reject ? "rejected" : this.#failure, cause, ...describe(cause) };
  }

  #inTurn(work: Work): Promise<void> {
    const { driver, turns } = this.#resources;
    // On SQLite, all of them share one connection.
    return this.subscriber.transaction && driver.dialect !== "sqlite" ? this.#transact(work) : turns.take(() => this.#transact(work));
  }

  async #transact(work: Work): Promise<void> {
    const abort = this.#abort;
    const { consumer, deliveries, claims } = this.batch;
    const supervisor = new Supervisor({ timeoutMs: Math.min(this.subscriber.timeoutMs, TRANSACTION_MS_MAX), abort }, claims);
    let hasBegun = false;
    // A call has had its effect, so it must not be repeated for ever.
    const unstarted = this.subscriber.transaction ? "unavailable" : "disconnected";
    // It has timed out while it waited for its turn.
    if (abort.reason && this.subscriber.transaction) this.#failure = unstarted;
    abort.throwIfAborted();
    const begin: Work = (tx, delivery) => ((hasBegun = true), work(tx, delivery));
    const applied = applyOnce(this.#resources.driver, { consumer, deliveries, work: begin }, supervisor);
    try {
      await unlessAborted(applied, abort);
    } catch (thrown) {
      const wasAbandoned = Boolean(abort.reason);
      // A commit that was under way may still succeed.
      if (!(await briefly(applied.then(() => true, () => false))) && !supervisor.hasCommitted) {
        if (thrown instanceof Reject || thrown instanceof RetryAfter) throw thrown;
        const isLost = hasBegun && !wasAbandoned && (supervisor.wasDisconnected ?? (await briefly(isUnreachable(this.#resources.database))));
        this.#failure = isLost ? "disconnected" : hasBegun ? "failed" : unstarted;
        throw supervisor.serverTimeout ?? thrown;
      }
    }
    this.#hasCommitted = true;
  }
}

/** Resolves without a value if the promise takes too long. */
function briefly<T>(promise: Promise<T>): Promise<T | undefined> {
  let timer: NodeJS.Timeout;
  const late = new Promise<undefined>((resolve) => (timer = setTimeout(() => resolve(undefined), CLEANUP_MS)));
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}

async function isUnreachable(database: Connection): Promise<boolean> {
  try {
    await run(database, () => query("SELECT 1"));
    return false;
  } catch {
    return true;
  }
}
