// Runs one delivery of the relay, and abandons it at its timeout.

import { applyOnce } from "../apply.js";
import type { Connection } from "../connection.js";
import type { Delivery } from "../delivery.js";
import { driverFor } from "../drivers/detect.js";
import { Reject, SendoffError } from "../errors.js";
import { query, run } from "../operation.js";
import { Supervisor, unlessAborted } from "../supervisor.js";
import { describe } from "./describe.js";
import type { Batch, Result } from "./relay.js";
import type { Subscriber } from "./subscriber.js";

const CLEANUP_MS = 3000;

export interface Outcome extends Result {
  cause?: unknown;
}

/** Never rejects. Aborting the controller abandons the transaction. */
export async function attempt(
  database: Connection,
  { name, work, timeoutMs }: Subscriber,
  { deliveries, claims }: Batch,
  controller: AbortController,
): Promise<Outcome> {
  const { signal } = controller;
  const timer = setTimeout(() => controller.abort(new SendoffError("timeout", `timed out after ${timeoutMs} ms`)), timeoutMs);
  const supervisor = new Supervisor({ timeoutMs, signal }, claims);
  let hasBegun = false;

  async function outcomeOf(cause: unknown): Promise<Result["outcome"]> {
    if (cause instanceof Reject) return "rejected";
    if (!hasBegun) return "unavailable";
    if (signal.aborted) return "failed";
    const isLost = supervisor.wasDisconnected ?? (await briefly(isUnreachable(database)));
    return isLost ? "disconnected" : "failed";
  }

  function begin(tx: object, delivery: Delivery): unknown {
    hasBegun = true;
    return work(tx, delivery, { signal });
  }

  const applied = applyOnce(driverFor(database), { consumer: name, deliveries, work: begin }, supervisor);
  try {
    await unlessAborted(applied, signal);
    return { outcome: "applied" };
  } catch (thrown) {
    clearTimeout(timer);
    // A commit that was under way may still succeed.
    if ((await briefly(applied.then(() => true, () => false))) || supervisor.hasCommitted) return { outcome: "applied" };
    const cause = thrown instanceof Reject ? thrown : (supervisor.serverTimeout ?? thrown);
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

async function isUnreachable(database: Connection): Promise<boolean> {
  try {
    await run(database, () => query("SELECT 1"));
    return false;
  } catch {
    return true;
  }
}
