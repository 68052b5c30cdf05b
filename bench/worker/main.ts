// Runs the sides in turn, each round in another order, and prints the medians and ranges.

import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import pg from "pg";
import { statementsPerSecond } from "./idle.ts";
import type { Figures } from "./round.ts";
import { SIDES } from "./sides.ts";
import { WORKLOADS } from "./workloads.ts";

type Runs = Map<string, Figures[]>;

/** These run in go/, and are compared with each other. */
const GO_SIDES = ["sendoff-go", "river"];

const [flag, text] = [{ type: "boolean" }, { type: "string" }] as const;
const options = { quick: flag, json: flag, idle: flag, only: text, rounds: text };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const [rounds, samples] = [Number(values.rounds ?? (values.quick ? 1 : 5)), values.quick ? 100 : 200];
const url = new URL(String(process.env["DATABASE_URL"]));
const admin = new pg.Pool({ connectionString: url.href });

if (values.idle) {
  const [one, fifty] = await Promise.all([1, 50].map((subscribers) => statementsPerSecond(admin, url, subscribers)));
  console.log(`Statements a second: ${one.toFixed(1)} with one subscriber, ${fifty.toFixed(1)} with 50. Target: no more with 50.`);
  process.exit(0);
}

function beside(file: string): string {
  return fileURLToPath(new URL(file, import.meta.url));
}

async function measure(workload: string): Promise<Runs> {
  const all = values.only?.split(",") ?? [...Object.keys(SIDES).filter((name) => !/^baseline|^sendoff-other/.test(name)), ...GO_SIDES];
  const names = all.filter((name) => WORKLOADS[workload].inTransaction || !/^baseline|^sendoff-batches|\+/.test(name));
  const runs: Runs = new Map(names.map((name) => [name, []]));
  for (let round = 0; round < rounds; round++) {
    for (const index of names.keys()) {
      const name = names[(round + index) % names.length];
      await admin.query("CREATE DATABASE round");
      const words = [name, workload, new URL("round", url).href, String(samples)];
      const [program, ...rest] = GO_SIDES.includes(name)
        ? [beside("go-round"), ...words, String(WORKLOADS[workload].backlog)]
        : [process.execPath, beside("round.js"), ...words];
      const env = { SENDOFF_LOG_LEVEL: "warn", ...process.env };
      runs.get(name)?.push(JSON.parse(execFileSync(program, rest, { env, encoding: "utf8" })) as Figures);
      await admin.query("DROP DATABASE round");
    }
  }
  return runs;
}

function summary(numbers: number[], digits: number): string {
  if (!numbers.some(Boolean)) return "";
  const sorted = numbers.toSorted((a, b) => a - b).map((number) => number.toFixed(digits));
  return `${sorted[sorted.length >> 1]} (${sorted[0]}–${sorted.at(-1)})`;
}

/** Each round's ratio to the rival, to the best peer, or without peers to the first side. */
function ratios(runs: Runs, own: Figures[], figure: keyof Figures, best: (...numbers: number[]) => number, rival = ""): string {
  const others = [...runs].filter(([name]) => (runs.has(rival) ? name === rival : !name.startsWith("sendoff")));
  const peers = others.length > 0 ? others : [...runs].slice(0, 1);
  return summary(own.map((run, round) => run[figure] / best(...peers.map(([, theirs]) => theirs[round][figure]))), 2);
}

function print(workload: string, runs: Runs): void {
  const { rival, target } = WORKLOADS[workload];
  console.log(`| ${workload} | messages/s | ratio | with the start | p50 ms | ratio | p99 ms | child MiB |\n|---${"|--:".repeat(7)}|`);
  for (const [name, own] of runs) {
    const of = (figure: keyof Figures, digits = 0): string => summary(own.map((run) => run[figure]), digits);
    const alike: Runs = new Map([...runs].filter(([other]) => GO_SIDES.includes(other) === GO_SIDES.includes(name)));
    const [drain, latency] = [ratios(alike, own, "per_s", Math.max, rival), ratios(alike, own, "p50_ms", Math.min)];
    console.log(`| ${[name, of("per_s"), drain, of("whole_per_s"), of("p50_ms", 1), latency, of("p99_ms", 1), of("child_mib")].join(" | ")} |`);
  }
  console.log(`\nTarget: ${target}.\n`);
}

const results: Record<string, object> = {};
for (const workload of positionals.length > 0 ? positionals : Object.keys(WORKLOADS)) {
  const runs = await measure(workload);
  results[workload] = Object.fromEntries(runs);
  if (!values.json) print(workload, runs);
}
await admin.end();
const TARGETS = "Other targets: a child under 64 MiB; to the baseline, a rate of 0.9 and a p50 of 1.1; beside a million deliveries, a rate of 0.8; the static binary, a rate of 0.9.";
console.log(values.json ? JSON.stringify({ worker: results }) : TARGETS);
