// Runs one delivery of the relay, and abandons it at its timeout.

import { applyOnce } from "../apply.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import { driverFor } from "../drivers/detect.js";
import type { Dialect, Driver } from "../drivers/driver.js";
import { Reject, SendoffError, transactionEnded } from "../errors.js";
import { execute, type Operation, query, readText, run } from "../operation.js";
import type { Result } from "./relay.js";
import type { Subscriber } from "./subscriber.js";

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

  async function supervise(tx: object, body: (tx: object) => Promise<void>): Promise<void> {
    signal.throwIfAborted();
    const session = await run(tx as Connection, identify);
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

  try {
    const applied = applyOnce(driver, {
      consumer: name,
      deliveries,
      supervise,
      work(tx, delivery) {
        hasBegun = true;
        return work(tx, delivery, { signal });
      },
    });
    await Promise.race([applied, aborted]);
    return { outcome: "applied" };
  } catch (cause) {
    return { outcome: cause instanceof Reject ? "rejected" : hasBegun ? "failed" : "unavailable", cause, ...describe(cause) };
  } finally {
    clearTimeout(timer);
  }
}

/** Returns the number by which another session can cancel this one's statement. */
function* identify(dialect: Dialect): Operation<number | null> {
  if (dialect === "sqlite") return null;
  const id = dialect === "postgres" ? "pg_backend_pid()::text" : "CAST(CONNECTION_ID() AS CHAR)";
  const [row] = yield* query(`SELECT ${id} AS session`);
  return Number(readText(row?.["session"]));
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

/** Drivers put a statement's values on later lines of the message, so only the first is the error. */
function describe(cause: unknown): Pick<Result, "error" | "stack"> {
  const isError = cause instanceof Error;
  const text = isError ? `${cause.name}: ${cause.message}` : typeof cause === "string" ? cause : `a ${typeof cause} was thrown`;
  const frames = (isError ? String(cause.stack) : "").split("\n").filter((line) => /^\s+at /.test(line));
  // A lone surrogate is not valid in the protocol.
  const clean = (value: string): string => Buffer.from(value.slice(0, 1024)).toString();
  return { error: clean(text.split("\n", 1)[0]!), stack: clean(frames.map((line) => line.trim()).join("\n")) };
}
