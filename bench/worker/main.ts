// Runs the sides in turn, each round in another order, and prints the medians and ranges.

import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import pg from "pg";
import { statementsPerSecond } from "./idle.ts";
import type { Figures } from "./round.ts";
import { SIDES } from "./sides.ts";

const flag = { type: "boolean" } as const;
const { values } = parseArgs({ options: { quick: flag, json: flag, idle: flag, only: { type: "string" } } });
const names = values.only?.split(",") ?? Object.keys(SIDES).filter((name) => !name.startsWith("baseline"));
const [rounds, samples] = values.quick ? [1, 100] : [5, 200];
const url = new URL(String(process.env["DATABASE_URL"]));
const admin = new pg.Pool({ connectionString: url.href });
const runs = new Map<string, Figures[]>(names.map((name) => [name, []]));

if (values.idle) {
  const [one, fifty] = await Promise.all([1, 50].map((subscribers) => statementsPerSecond(admin, url, subscribers)));
  console.log(`Statements a second: ${one.toFixed(1)} with one subscriber, ${fifty.toFixed(1)} with 50. Target: no more with 50.`);
  process.exit(0);
}

for (let round = 0; round < rounds; round++) {
  for (const index of names.keys()) {
    const name = names[(round + index) % names.length];
    const database = `round_${round}_${index}`;
    await admin.query(`CREATE DATABASE ${database}`);
    const words = [fileURLToPath(new URL("round.js", import.meta.url)), name, new URL(database, url).href, String(samples)];
    const env = { SENDOFF_LOG_LEVEL: "warn", ...process.env };
    runs.get(name)?.push(JSON.parse(execFileSync(process.execPath, words, { env, encoding: "utf8" })) as Figures);
    await admin.query(`DROP DATABASE ${database}`);
  }
}
await admin.end();

function summary(numbers: number[], digits: number): string {
  const sorted = numbers.toSorted((a, b) => a - b).map((number) => number.toFixed(digits));
  return `${sorted[sorted.length >> 1]} (${sorted[0]}–${sorted.at(-1)})`;
}

/** Each round's ratio to the better peer, or without peers to the first side. */
function ratios(own: Figures[], figure: keyof Figures, best: (...numbers: number[]) => number): string {
  const others = [...runs].filter(([name]) => !name.startsWith("sendoff"));
  const peers = others.length > 0 ? others : [...runs].slice(0, 1);
  return summary(own.map((run, round) => run[figure] / best(...peers.map(([, theirs]) => theirs[round][figure]))), 2);
}

if (values.json) {
  console.log(JSON.stringify({ worker: Object.fromEntries(runs) }));
} else {
  console.log("| | drain, messages/s | to the faster peer | p50 ms | to the quicker peer | p99 ms | child MiB |\n|---|--:|--:|--:|--:|--:|--:|");
  for (const [name, own] of runs) {
    const of = (figure: keyof Figures, digits: number): string => summary(own.map((run) => run[figure]), digits);
    const [drain, latency, memory] = name.startsWith("sendoff")
      ? [ratios(own, "per_s", Math.max), ratios(own, "p50_ms", Math.min), of("child_mib", 0)]
      : ["", "", ""];
    console.log(`| ${[name, of("per_s", 0), drain, of("p50_ms", 1), latency, of("p99_ms", 1), memory].join(" | ")} |`);
  }
  console.log("\nTargets: a drain of at least 1, a p50 of at most 1.5, and a child under 64 MiB.");
  console.log("To the baseline: a drain of 0.9 and a p50 of 1.1. Beside a million deliveries: a drain of 0.8.");
}
