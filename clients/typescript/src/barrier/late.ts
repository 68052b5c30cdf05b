// A handler may acknowledge a barrier that has ended, which only PostgreSQL refuses. The handler can catch that. If it
// does not, it runs once more and the acknowledgement is ignored, as on MySQL and SQLite.

import { AsyncLocalStorage } from "node:async_hooks";
import { BarrierRefused } from "../errors.js";
import { shared } from "../shared.js";

const ignoring = shared("ignoringLateAcks", new AsyncLocalStorage<true>());
const late = shared("lateAcks", new WeakSet<object>());

export function tolerating<T>(run: () => Promise<T>, mayRepeat = (): boolean => true): Promise<T> {
  return run().catch((error: unknown) => {
    if (!late.has(error as object) || !mayRepeat()) throw error;
    return ignoring.run(true, run);
  });
}

/** Takes the error of an acknowledgement. */
export function throwUnlessIgnored(error: unknown): void {
  if (!(error instanceof BarrierRefused && ["conflict", "cancelled", "expired"].includes(error.code))) throw error;
  late.add(error);
  if (!ignoring.getStore()) throw error;
}
