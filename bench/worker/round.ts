// Measures one side on an empty database, and prints a `Figures`. Arguments: the side, the URL and the number of latency samples.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { CROWDS } from "./crowds.ts";
import { SIDES } from "./sides.ts";

export interface Figures {
  per_s: number;
  p50_ms: number;
  p99_ms: number;
  child_mib: number;
}

const [name, url, samples] = process.argv.slice(2);
const [system, variant] = name.split("+");
const [BACKLOG, KEYS, SENDERS] = [6000, variant === "one-key" ? 1 : 1000, 8];
const pool = new pg.Pool({ connectionString: url, max: 10 });
pool.on("error", console.error).on("connect", (client) => client.on("error", console.error));
let child: ChildProcess | undefined;
subscribe("child_process", (event) => (child = (event as { process: ChildProcess }).process));
const side = await SIDES[system](pool, url);
const endCrowd = variant && KEYS > 1 && (await CROWDS[variant](pool, url));
await pool.query("CREATE TABLE effects (n integer PRIMARY KEY)");

const sentAt: number[] = [];
const latencies: number[] = [];

async function sendOne(): Promise<void> {
  const n = sentAt.push(performance.now()) - 1;
  const tx = await pool.connect();
  await tx.query("BEGIN");
  await side.send(tx, { n, key: `key-${n % KEYS}`, padding: "x".repeat(216) });
  await tx.query("COMMIT");
  tx.release();
}

async function allCommitted(): Promise<void> {
  const deadline = Date.now() + 120_000;
  while (latencies.length < sentAt.length || (await pool.query("SELECT count(*)::int AS n FROM effects")).rows[0].n < sentAt.length) {
    assert.ok(Date.now() < deadline, `${name} handled ${latencies.length} of ${sentAt.length} messages`);
    await setTimeout(2);
  }
  assert.equal(latencies.length, sentAt.length);
}

await Promise.all(Array.from({ length: SENDERS }, async () => {
  while (sentAt.length < BACKLOG) await sendOne();
}));
await pool.query("ANALYZE");
const began = performance.now();
await side.start(async ({ n }, query) => {
  await query("INSERT INTO effects VALUES ($1)", [n]);
  latencies.push(performance.now() - sentAt[n]);
});
await allCommitted();
const seconds = (performance.now() - began) / 1000;

await setTimeout(1000);
for (let n = 0; n < Number(samples); n++) await Promise.all([sendOne(), setTimeout(25 + 50 * Math.random())]);
await allCommitted();
const sorted = latencies.slice(BACKLOG).sort((a, b) => a - b);
const peak = child && /VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${child.pid}/status`, "utf8"));
await side.stop();
if (typeof endCrowd === "function") await endCrowd();
await pool.end();

const figures: Figures = {
  per_s: BACKLOG / seconds,
  p50_ms: sorted[Math.floor(sorted.length * 0.5)],
  p99_ms: sorted[Math.floor(sorted.length * 0.99)],
  child_mib: Number(peak?.[1] ?? 0) / 1024,
};
console.log(JSON.stringify(figures));
