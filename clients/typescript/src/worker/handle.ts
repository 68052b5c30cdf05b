// Calls a subscriber's handler, inside its transaction or before it, for the worker and for `drain`.

import { AsyncResource } from "node:async_hooks";
import { type Abort, unlessAborted } from "../abort.js";
import { checkSyncResult, checkWork, refuseGenerator, type Work } from "../apply.js";
import { tolerating } from "../barrier/late.js";
import type { Delivery } from "../delivery.js";
import type { Driver } from "../drivers/driver.js";
import { invalid } from "../errors.js";
import { type AttemptSpan, startAttemptSpan } from "../trace.js";
import { marker } from "./caller.js";
import type { AttemptContext, CallContext, GiveUp, MemberContext } from "./context.js";
import { Results } from "./result.js";
import type { Subscriber } from "./subscriber.js";

type Step = () => Promise<unknown>;

export interface Handling {
  subscriber: Subscriber;
  driver: Driver;
  /** For a handler without a transaction. */
  pool: object;
  contexts: Map<Delivery, Omit<AttemptContext, keyof MemberContext> & Partial<GiveUp>>;
  /** Receives the JSON of each result when its handler has succeeded, before any commit. */
  results: Map<Delivery, string>;
  /** Ends the wait for an `aroundTransaction` that hangs. */
  abort?: Abort;
  /** Calls `work` for each message that is new, in one transaction. */
  transact(work: Work): Promise<void>;
  /** Has the last word on the attempt's outcome, which the spans record. */
  conclude?(handled: Promise<unknown>): Promise<unknown>;
}

/** Resolves only if the messages are done. Each has a span, from before the transaction until the outcome is known. */
export async function handle(handling: Handling): Promise<void> {
  const { subscriber, pool, contexts, conclude = (handled) => handled } = handling;
  const spans = new Map<Delivery, AttemptSpan>();
  for (const [message, { attempt, reason }] of contexts) spans.set(message, startAttemptSpan(message, { subscriber: subscriber.name, attempt, reason, pool }));
  const [first] = spans.values();
  try {
    await conclude(first!.run(() => inOuterHook(handling, () => callAll(handling, spans))));
  } catch (error) {
    for (const span of spans.values()) span.fail(error);
    throw error;
  } finally {
    for (const span of spans.values()) span.end();
  }
}

function inOuterHook({ subscriber, contexts, abort }: Handling, work: Step): Promise<unknown> {
  const { name, aroundTransaction } = subscriber;
  if (!aroundTransaction) return work();

  const [message, context] = contexts.entries().next().value!;
  const hook = async (run: Step): Promise<unknown> => aroundTransaction(run, { ...context, subscriber: name, message });
  return new AsyncResource("sendoff").runInAsyncScope(() => wrap("aroundTransaction", (run) => unlessAborted(hook(run), abort), work));
}

/** Runs `work` once inside a hook, which can replace its error but not hide it. */
async function wrap(option: string, hook: (run: Step) => unknown, work: Step): Promise<unknown> {
  let running: Promise<unknown> | undefined;
  const start = (promise: Promise<unknown>): Promise<unknown> => (promise.catch(() => {}), promise);

  try {
    await hook(() => (running ??= start(work())));
  } finally {
    await (running ??= Promise.reject(invalid(`${option} must call its first argument`))).catch(() => {});
  }
  return running;
}

async function callAll(handling: Handling, spans: Map<Delivery, AttemptSpan>): Promise<void> {
  const { subscriber, driver, contexts } = handling;
  const results = new Results(driver.dialect, subscriber, handling.results);
  function contextOf(message: Delivery): AttemptContext {
    const given = contexts.get(message)!;
    return Object.assign(given, results.context(message, given.reason !== undefined));
  }
  async function transact(work: Work): Promise<void> {
    const withResult: Work = driver.sync
      ? (tx, message) => (checkSyncResult(work(tx, message)), void results.store(tx, message))
      : async (tx, message) => (refuseGenerator(await work(tx, message)), results.store(tx, message));
    await tolerating(() => handling.transact(withResult));
    results.isCommitted = true;
  }
  if (subscriber.transaction) {
    return transact((tx, message) => spans.get(message)!.run(() => (driver.sync ? callSync : call)(subscriber, tx, message, contextOf(message))));
  }
  const message = contexts.keys().next().value!;
  await tolerating(() => callFirst({ ...handling, transact }, message, contextOf(message)), () => !results.isCommitted);
  if (results.needTransaction) await transact(() => {});
  else if (!results.isCommitted) results.accept(message);
}

async function callFirst({ subscriber, driver, pool, transact }: Handling, message: Delivery, given: AttemptContext): Promise<void> {
  let committed: Promise<void> | undefined;
  let [isTaken, hasReturned] = [false, false];
  const context: CallContext = Object.assign(given, {
    transaction(work: (tx: object) => unknown): Promise<void> {
      if (isTaken || hasReturned) return Promise.reject(invalid("a handler can commit one transaction, before it returns"));
      isTaken = true;
      committed = Promise.resolve().then(() => {
        checkWork(driver, work);
        return transact((tx) => work(tx));
      });
      committed.catch(() => (isTaken = false));
      return committed;
    },
  });
  try {
    await call(subscriber, pool, message, context);
  } finally {
    hasReturned = true;
    await committed?.catch(() => {});
  }
  // The handler may have ignored its error.
  await committed;
}

function call({ name, work, around }: Subscriber, db: object, message: Delivery, context: AttemptContext): Promise<unknown> {
  const handler = async (): Promise<unknown> => refuseGenerator(await marker.sendoffHandler(() => work(db, message, context)));
  const wrapped: Step = () => wrap("around", (run) => around!(run, { ...context, subscriber: name, message, db }), handler);
  // Otherwise a handler's `enterWith` would last into the next message.
  return new AsyncResource("sendoff").runInAsyncScope(around ? wrapped : handler);
}

/** The transaction cannot wait, so `around` must call the handler before its first `await`. */
function callSync(subscriber: Subscriber, tx: object, message: Delivery, context: AttemptContext): void {
  let ended: { error?: unknown } | undefined;
  function work(): void {
    if (ended) throw ended.error;
    try {
      checkSyncResult(subscriber.work(tx, message, context));
      ended = {};
    } catch (error) {
      ended = { error };
      throw error;
    }
  }
  call({ ...subscriber, work }, tx, message, context).catch((error: unknown) => {
    if (error !== ended?.error) subscriber.log("error", "around failed", { err: error });
  });
  ended ??= { error: invalid("this driver's transactions cannot wait, so around must call its first argument at once") };
  if ("error" in ended) throw ended.error;
}
