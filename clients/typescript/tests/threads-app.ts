// Starts a worker as it is loaded, and then loads itself on a thread. Its argument is the store's URL.

import { once } from "node:events";
import { isMainThread, Worker as Thread } from "node:worker_threads";
import pg from "pg";
import { Worker } from "sendoff";
import { binary } from "./support.ts";

const store = process.argv[2];
const worker = new Worker(new pg.Pool({ connectionString: store, allowExitOnIdle: true }), { store, binary });
worker.subscribe("a", "orders.>", () => {});
await worker.start();
console.log(isMainThread ? "main" : "thread", worker.isReady);

if (isMainThread) await once(new Thread(new URL(import.meta.url), { argv: [store] }), "exit");
await worker.stop();
