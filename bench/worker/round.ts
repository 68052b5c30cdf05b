// Runs the `Plan` in its argument on an empty database, and prints its `Timings`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { CROWDS } from "./crowds.ts";
import { type Extras, type Job, SIDES, transaction } from "./sides.ts";
import { type Traffic, WORKLOADS } from "./workloads.ts";

export interface Plan {
  name: string;
  workload: string;
  traffic: Traffic;
  url: string;
  backlog: number;
  /** The number of live messages, and how many are sent each second. */
  samples: number;
  rate: number;
  /** Spreads the messages over this many tenants, each with a key of its own. */
  tenants?: number;
  extras?: Extras;
}

/** A round prints each mark, and waits for a line that says that the meter has read its counters. */
export type Mark = "filling" | "filled" | "working" | "done";

export interface Timings {
  /** Leaves out the first tenth of a backlog or burst. */
  per_s: number;
  whole_per_s?: number;
  p50_ms?: number;
  p99_ms?: number;
}

const { name, workload, traffic, url, backlog, samples, rate, tenants, extras } = JSON.parse(process.argv[2]) as Plan;
const [system, variant] = name.split("+");
const { work, inTransaction } = WORKLOADS[workload];
const KEYS = variant === "one-key" ? 1 : (tenants ?? 1000);
if (variant === "prepared") process.env["SENDOFF_POSTGRES_POOLER"] = "prepared";
const pool = new pg.Pool({ connectionString: url, max: 10 });
pool.on("error", console.error).on("connect", (client) => client.on("error", console.error));
const side = await SIDES[system](pool, url, extras);
const endCrowd = variant && KEYS > 1 && variant !== "pooled" && variant !== "prepared" && (await CROWDS[variant](pool, url));
await pool.query("CREATE TABLE effects (n integer PRIMARY KEY)");

const sentAt: number[] = [];
const handledAt: number[] = [];
const latencies: number[] = [];

async function mark(reached: Mark): Promise<void> {
  console.log(JSON.stringify(reached));
  await once(process.stdin, "data");
}

function nextJob(): Job {
  const n = sentAt.push(performance.now()) - 1;
  const tenant = tenants === undefined ? undefined : `tenant-${n % tenants}`;
  return { n, key: `key-${n % KEYS}`, padding: "x".repeat(216), tenant };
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

function start(): Promise<unknown> {
  return side.start(async (job, query) => {
    await work(job, query);
    const now = performance.now();
    handledAt.push(now);
    latencies.push(now - sentAt[job.n]);
  }, inTransaction);
}

function sendOne(): Promise<void> {
  const job = nextJob();
  return transaction(pool, (tx) => side.send(tx, job));
}

async function drain(isBurst: boolean): Promise<Timings> {
  if (isBurst) {
    await start();
    await side.fill(Array.from({ length: backlog / 10 }, nextJob));
    await allCommitted();
    await setTimeout(2000);
    await pool.query("VACUUM ANALYZE");
  }
  await mark("filling");
  await side.fill(Array.from({ length: backlog }, nextJob));
  await mark("filled");
  if (!isBurst) await pool.query("VACUUM ANALYZE");
  await mark("working");
  const began = performance.now();
  if (!isBurst) await start();
  await allCommitted();
  const [ended, warmAt] = [performance.now(), handledAt.slice(-backlog)[backlog / 10 - 1]];
  return { per_s: (900 * backlog) / (ended - warmAt), whole_per_s: (1000 * backlog) / (ended - began) };
}

async function live(): Promise<Timings> {
  await start();
  // A whole backlog would warm up too, but the cleanup after it would count as the WAL of live messages.
  for (let n = 0; n < 500; n++) await sendOne();
  await allCommitted();
  await pool.query("VACUUM ANALYZE");
  await setTimeout(1000);
  await mark("working");
  const began = performance.now();
  for (let n = 0; n < samples; n++) await Promise.all([sendOne(), setTimeout(((0.5 + Math.random()) * 1000) / rate)]);
  await allCommitted();
  const sorted = latencies.slice(-samples).sort((a, b) => a - b);
  return { per_s: (1000 * samples) / (performance.now() - began), p50_ms: sorted[samples >> 1], p99_ms: sorted[Math.floor(samples * 0.99)] };
}

const timings = await (traffic === "live" ? live() : drain(traffic === "burst"));
await mark("done");
await side.stop();
if (typeof endCrowd === "function") await endCrowd();
await pool.end();
console.log(JSON.stringify(timings));
