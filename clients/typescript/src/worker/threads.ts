// A thread pool's file may import the application's module, and so repeat its call of `start`.
// Such a thread can be terminated at any time, which would count as a crash of its handlers.

import { getEnvironmentData, setEnvironmentData } from "node:worker_threads";
import { crc32 } from "node:zlib";
import { shared } from "../shared.js";

const KEY = "sendoff:workers";
const WORKERS_MAX = 256;
const FREE = 0;

// Each thread has a table of its running workers. A new thread gets only a copy of the environment data, so the table is
// in shared memory, where a thread that is older than a worker sees it too.
const tables = shared("threadTables", {
  ancestors: (getEnvironmentData(KEY) ?? []) as Uint32Array[],
  own: new Uint32Array(new SharedArrayBuffer(WORKERS_MAX * Uint32Array.BYTES_PER_ELEMENT)),
});
setEnvironmentData(KEY, [...tables.ancestors, tables.own]);

/** Whether a thread from which this one descends runs a worker with these subscribers. */
export function isRunByParentThread(subscribers: readonly string[]): boolean {
  return tables.ancestors.some((table) => table.includes(hashOf(subscribers)));
}

/** Tells the threads that descend from this one, until the signal is aborted. */
export function announceToThreads(subscribers: readonly string[], signal: AbortSignal): void {
  const slot = tables.own.indexOf(FREE);
  if (slot < 0) return;

  Atomics.store(tables.own, slot, hashOf(subscribers));
  signal.addEventListener("abort", () => Atomics.store(tables.own, slot, FREE));
}

function hashOf(subscribers: readonly string[]): number {
  return crc32(subscribers.toSorted().join()) || FREE + 1;
}
