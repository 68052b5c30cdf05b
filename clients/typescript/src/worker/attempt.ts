// Runs one delivery of the relay, and abandons it at its timeout.

import { applyOnce, identify } from "../apply.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import { driverFor } from "../drivers/detect.js";
import { disconnected, type Driver } from "../drivers/driver.js";
import { Reject, SendoffError, transactionEnded } from "../errors.js";
import { execute, query, run } from "../operation.js";
import { describe } from "./describe.js";
import type { Result } from "./relay.js";
import type { Subscriber } from "./subscriber.js";

const CLEANUP_MS = 3000;

export interface Outcome extends Result {
  cause?: unknown;
}

/** Never rejects. Aborting the controller rolls back, unless the commit has begun. */
export async function attempt(
  database: Connection,
  { name, work, timeoutMs }: Subscriber,
  deliveries: Delivery[],
  controller: AbortController,
): Promise<Outcome> {
  const driver = driverFor(database);
  const { signal } = controller;
  const timer = setTimeout(() => controller.abort(new SendoffError("timeout", `timed out after ${timeoutMs} ms`)), timeoutMs);
  const aborted = new Promise<never>((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
  let hasBegun = false;
  let transaction: object | undefined;

  async function supervise(tx: object, session: number | null, body: (tx: object) => Promise<void>): Promise<void> {
    transaction = tx;
    signal.throwIfAborted();
    let isOpen = true;
    try {
      await Promise.race([body(fence(tx, () => isOpen && !signal.aborted)), aborted]);
    } catch (error) {
      // The rollback would wait for a statement that hangs. Until it runs, no one else can get this session.
      if (signal.aborted && session !== null && driver.poolSize !== 1) await cancel(database, driver, session);
      throw error;
    } finally {
      isOpen = false;
    }
  }

  async function outcomeOf(cause: unknown): Promise<Result["outcome"]> {
    if (cause instanceof Reject) return "rejected";
    if (!hasBegun) return "unavailable";
    if (signal.aborted) return "failed";
    // Most libraries hide a lost connection, so ask whether the database is still there.
    const isLost = (transaction && disconnected.has(transaction)) || (await briefly(isUnreachable(database)));
    return isLost ? "disconnected" : "failed";
  }

  const applied = applyOnce(driver, {
    consumer: name,
    deliveries,
    supervise,
    work(tx, delivery) {
      hasBegun = true;
      return work(tx, delivery, { signal });
    },
  });
  try {
    await Promise.race([applied, aborted]);
    return { outcome: "applied" };
  } catch (cause) {
    clearTimeout(timer);
    // The rollback needs the pool, which the application closes after a stop.
    await briefly(applied.catch(() => {}));
    return { outcome: await outcomeOf(cause), cause, ...describe(cause) };
  } finally {
    clearTimeout(timer);
  }
}

/** Resolves without a value if the promise takes too long. */
function briefly<T>(promise: Promise<T>): Promise<T | undefined> {
  let timer: NodeJS.Timeout;
  const late = new Promise<undefined>((resolve) => (timer = setTimeout(() => resolve(undefined), CLEANUP_MS)));
  return Promise.race([promise, late]).finally(() => clearTimeout(timer));
}

function isUnreachable(database: Connection): Promise<boolean> {
  return Promise.resolve(run<Connection, unknown>(database, identify)).then(() => false, () => true);
}

async function cancel(database: Connection, { dialect }: Driver, session: number): Promise<void> {
  const statement = dialect === "postgres" ? query(`SELECT pg_cancel_backend(${session})::text`) : execute(`KILL QUERY ${session}`);
  await Promise.resolve(run<Connection, unknown>(database, () => statement)).catch(() => {});
}

/** A handler that goes on after its rollback must not write outside the transaction, which some drivers allow. */
function fence(tx: object, isOpen: () => boolean): object {
  function call(method: object, values: unknown[]): unknown {
    if (!isOpen()) throw transactionEnded();
    // Methods may use private fields, which a proxy lacks.
    return Reflect.apply(method as () => unknown, tx, values);
  }
  const calls: ProxyHandler<object> = { apply: (method, _, values) => call(method, values) };
  return new Proxy(tx, {
    ...calls,
    get(_, name) {
      const value: unknown = Reflect.get(tx, name);
      if (!isOpen() && value !== undefined) throw transactionEnded();
      return typeof value === "function" && name !== "constructor" ? new Proxy(value, calls) : value;
    },
  });
}
