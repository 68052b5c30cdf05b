// Starts a worker as it is loaded, and loads itself on a thread. Its arguments are the store's URL and an order of events.

import { once } from "node:events";
import { isMainThread, parentPort, Worker as Thread } from "node:worker_threads";
import pg from "pg";
import { Worker } from "sendoff";
import { binary } from "./support.ts";

const [store, order] = process.argv.slice(2);
const createThread = (): Thread => new Thread(new URL(import.meta.url), { argv: [store] });
const earlyThread = order === "thread first" ? createThread() : undefined;
if (!isMainThread) await once(parentPort!, "message");

const worker = new Worker(new pg.Pool({ connectionString: store, allowExitOnIdle: true }), { store, binary });
worker.subscribe("a", "orders.>", () => {});
if (order !== "thread only") await worker.start();
console.log(isMainThread ? "main" : "thread", worker.isReady);

if (isMainThread) {
  const thread = earlyThread ?? createThread();
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- A thread is not a window.
  thread.postMessage("start");
  await once(thread, "exit");
}
await worker.stop();
