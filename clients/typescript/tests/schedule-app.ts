// A replica with a one-second schedule. Its argument is the store's URL. It prints a line when a run begins or ends.

import { writeSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { Worker } from "sendoff";
import { drivers } from "./drivers.ts";
import { binary } from "./support.ts";
import { lastRelay } from "./worker-support.ts";

const store = process.argv[2];
const client = await drivers.find(({ dialect }) => store.startsWith(dialect))!.open(store);
const say = (event: string): void => void writeSync(1, `${event} ${Date.now()} ${lastRelay().pid}\n`);

const worker = new Worker(client.pool, { store, binary }).schedule("clock", { everyMs: 1000 }, (tx, { at, since }) => {
  say("begin");
  // Only a run that outlasts the period could overlap the next.
  const ms = Math.random() < 0.05 ? 2200 : 200;
  const written = client.execute(tx, `INSERT INTO ticks VALUES (${since.getTime()}, ${at.getTime()})`);
  if (!client.sync) return Promise.all([written, setTimeout(ms)]).finally(() => say("end"));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
  return say("end");
});
await worker.start();
process.once("SIGTERM", () => void worker.stop().then(client.close));
say("ready");
