// Measures one side on an empty database, and prints a `Figures`. Arguments: the side, the workload, the URL and the number of latency samples.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { CROWDS } from "./crowds.ts";
import { type Job, SIDES, transaction } from "./sides.ts";
import { WORKLOADS } from "./workloads.ts";

export interface Figures {
  /** After the first tenth of the backlog. */
  per_s: number;
  /** From the start of the worker. */
  whole_per_s: number;
  p50_ms: number;
  p99_ms: number;
  child_mib: number;
}

const [name, workload, url, samples] = process.argv.slice(2);
const [system, variant] = name.split("+");
const { backlog, work, inTransaction } = WORKLOADS[workload];
const KEYS = variant === "one-key" ? 1 : 1000;
const pool = new pg.Pool({ connectionString: url, max: 10 });
pool.on("error", console.error).on("connect", (client) => client.on("error", console.error));
let child: ChildProcess | undefined;
subscribe("child_process", (event) => (child = (event as { process: ChildProcess }).process));
const side = await SIDES[system](pool, url);
const endCrowd = variant && KEYS > 1 && (await CROWDS[variant](pool, url));
await pool.query("CREATE TABLE effects (n integer PRIMARY KEY)");

const sentAt: number[] = [];
const latencies: number[] = [];

function nextJob(): Job {
  const n = sentAt.push(performance.now()) - 1;
  return { n, key: `key-${n % KEYS}`, padding: "x".repeat(216) };
}

async function allCommitted(): Promise<void> {
  const deadline = Date.now() + 120_000;
  const written = async (): Promise<number> => (await pool.query("SELECT count(*)::int AS n FROM effects")).rows[0].n;
  while (latencies.length < sentAt.length || (inTransaction && (await written()) < sentAt.length)) {
    assert.ok(Date.now() < deadline, `${name} handled ${latencies.length} of ${sentAt.length} messages`);
    await setTimeout(5);
  }
  assert.equal(latencies.length, sentAt.length);
}

await side.fill(Array.from({ length: backlog }, nextJob));
await pool.query("VACUUM ANALYZE");
const began = performance.now();
let warmAt = began;
await side.start(async (job, query) => {
  await work(job, query);
  if (latencies.push(performance.now() - sentAt[job.n]) === backlog / 10) warmAt = performance.now();
}, inTransaction);
await allCommitted();
const ended = performance.now();

for (let n = 0; inTransaction && n < Number(samples); n++) {
  if (n === 0) await setTimeout(1000);
  const job = nextJob();
  await Promise.all([transaction(pool, (tx) => side.send(tx, job)), setTimeout(25 + 50 * Math.random())]);
}
await allCommitted();
const sorted = latencies.slice(backlog).sort((a, b) => a - b);
const peak = child && /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, "utf8"));
await side.stop();
if (typeof endCrowd === "function") await endCrowd();
await pool.end();

const figures: Figures = {
  per_s: (900 * backlog) / (ended - warmAt),
  whole_per_s: (1000 * backlog) / (ended - began),
  p50_ms: sorted[Math.floor(sorted.length * 0.5)] ?? 0,
  p99_ms: sorted[Math.floor(sorted.length * 0.99)] ?? 0,
  child_mib: Number(peak?.[1] ?? 0) / 1024,
};
console.log(JSON.stringify(figures));
