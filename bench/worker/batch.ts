// Times empty handlers from their send to a batch's continuation, and to the last of them without a barrier.
// Arguments: the number of messages and of rounds. It prints each side's rates, for `bench/run barrier`.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { barrier, migrate, sendAll, Worker } from "sendoff";
import { transaction } from "./sides.ts";

const [size, rounds] = process.argv.slice(2).map(Number);
const url = new URL(String(process.env["DATABASE_URL"]));
const admin = new pg.Pool({ connectionString: url.href });
const figures: Record<string, number[]> = { child_mib: [] };
let child: ChildProcess;
subscribe("child_process", (event) => (child = (event as { process: ChildProcess }).process));
process.env["SENDOFF_LOG_LEVEL"] ??= "warn";

async function rate(pool: pg.Pool, inTransaction: boolean, isBatch: boolean): Promise<number> {
  await migrate(pool);
  const events = new EventTarget();
  const [ended, end] = [once(events, "end", { signal: AbortSignal.timeout(600_000) }), (): boolean => events.dispatchEvent(new Event("end"))];
  let calls = 0;
  const handle = (): boolean => ++calls === size && !isBatch && end();
  const worker = new Worker(pool, { concurrency: 8 }).subscribe("report", "done", end);
  await (inTransaction ? worker.subscribe("rows", "row", handle) : worker.subscribe("rows", "row", handle, { transaction: false, concurrency: 200 })).start();
  await setTimeout(1000);
  const began = performance.now();
  const messages = Array.from({ length: size }, (_, index) => ({ topic: "row", json: { index } }));
  await transaction(pool, (tx) => (isBatch ? barrier.fanOut(tx, { id: "batch", continueWith: "done", messages }) : sendAll(tx, messages)));
  await ended;
  const perSecond = (1000 * size) / (performance.now() - began);
  assert.equal(calls, size);
  if (isBatch) figures["child_mib"].push(Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, "utf8"))?.[1]) >> 10);
  await worker.stop();
  return Math.round(perSecond);
}

const sides = ["transaction", "transaction_batch", "call", "call_batch"];
for (let round = 0; round < rounds; round++) {
  for (const name of round % 2 === 0 ? sides : sides.toReversed()) {
    await admin.query("CREATE DATABASE round");
    const pool = new pg.Pool({ connectionString: new URL("round", url).href, max: 10 });
    (figures[name] ??= []).push(await rate(pool, name.startsWith("transaction"), name.endsWith("batch")));
    await pool.end();
    await admin.query("DROP DATABASE round");
  }
}
await admin.end();
console.log(JSON.stringify(figures));
