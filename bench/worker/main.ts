// Runs the chosen sides in turn, each round in another order.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import pg from "pg";
import { printFar } from "./far.ts";
import { inDatabase } from "./fleet.ts";
import { printIdle } from "./idle.ts";
import { printKafka } from "./kafka.ts";
import { printLight } from "./light.ts";
import { printLimits } from "./limits.ts";
import { type Figures, meter } from "./meter.ts";
import { printRuns, printTargets, printVerdicts, type Runs } from "./report.ts";
import { measureSchedules, printSchedules, scheduleVerdicts } from "./schedules.ts";
import { GO_SIDES, SIDES } from "./sides.ts";
import { printSizing } from "./sizing.ts";
import { printSnapshot } from "./snapshot.ts";
import { isNeeded, type Series } from "./targets.ts";
import { TRAFFIC, type Traffic, WORKLOADS } from "./workloads.ts";

const [flag, text] = [{ type: "boolean" }, { type: "string" }] as const;
const options = { quick: flag, json: flag, idle: flag, light: flag, limits: flag, far: flag, kafka: flag, sizing: flag, snapshot: flag, schedules: flag, targets: flag, only: text, rounds: text, traffic: text, rate: text };
const { values, positionals } = parseArgs({ options, allowPositionals: true });
const usualRounds = values.limits ? 3 : 5;
const rounds = Number(values.rounds ?? (values.quick ? 1 : usualRounds));
const traffics = (values.traffic?.split(",") ?? TRAFFIC) as Traffic[];
const workloads = positionals.length > 0 ? positionals : Object.keys(WORKLOADS);
assert.ok(traffics.every((traffic) => TRAFFIC.includes(traffic)), `--traffic takes ${TRAFFIC.join(", ")}`);
assert.ok(workloads.every((workload) => workload in WORKLOADS), `the workloads are ${Object.keys(WORKLOADS).join(", ")}`);
assert.ok(rounds > 0 && Number(values.rate ?? 1) > 0, "--rounds and --rate take a positive number");
const url = new URL(String(process.env["DATABASE_URL"]));
const admin = new pg.Pool({ connectionString: url.href, idleTimeoutMillis: 0 });
// These measurements lock tables or fail on purpose, which every worker would log.
process.env["SENDOFF_LOG_LEVEL"] ??= values.idle || values.snapshot ? "off" : "warn";

if (values.idle) await printIdle(admin, url, values.quick ? 5 : 30);
if (values.light) await printLight(admin, url, values.quick ? 30 : 300);
if (values.far) await printFar(admin, url, rounds, values.quick ? 5 : 11);
if (values.snapshot) await printSnapshot(admin, url, values.quick ? 3 : 20);
if (values.kafka) await printKafka(admin, url, rounds, values.quick ? 100_000 : 1_000_000);
if (values.sizing) await printSizing(admin, url, rounds);
if (values.limits) await printLimits(admin, url, { cases: values.only?.split(","), workloads, rounds, isQuick: Boolean(values.quick) });
if (values.idle || values.light || values.limits || values.far || values.kafka || values.sizing || values.snapshot) process.exit(0);

function beside(file: string): string {
  return fileURLToPath(new URL(file, import.meta.url));
}

function sidesOf(traffic: Traffic, workload: string): string[] {
  const { inTransaction } = WORKLOADS[workload];
  if (traffic === "live" && !inTransaction) return [];
  const usual = Object.keys(SIDES).filter((name) => (name === "sendoff-other" ? process.env["OTHER_BINARY"] : !name.startsWith("baseline")));
  return (values.only?.split(",") ?? [...usual, ...GO_SIDES])
    .filter((name) => inTransaction || !/^baseline|^sendoff-batches|\+/.test(name))
    .filter((name) => !values.targets || isNeeded(`${traffic} ${workload} ${name}`));
}

async function measure(traffic: Traffic, workload: string, name: string): Promise<Figures> {
  const isGo = GO_SIDES.includes(name);
  // Go's target is a p99, which needs more messages than a median.
  const [samples, rate] = isGo ? [2000, 100] : [values.quick ? 100 : 300, 20];
  const { backlog } = WORKLOADS[workload];
  const server = /\+(pooled|prepared)$/.test(name) ? new URL(String(process.env["POOLER_URL"])) : url;
  const round = isGo ? [beside("go-round")] : [process.execPath, beside("round.js")];

  return inDatabase(admin, server, [], (database) =>
    meter(admin, round, { name, workload, traffic, url: database, backlog, samples, rate: Number(values.rate ?? rate) }),
  );
}

const results = new Map<Series, Figures[]>();
for (const workload of values.schedules ? [] : workloads) {
  for (const traffic of traffics) {
    const names = sidesOf(traffic, workload);
    const runs: Runs = new Map(names.map((name) => [name, []]));
    for (let round = 0; round < rounds; round++) {
      for (const index of names.keys()) {
        const name = names[(round + index) % names.length];
        runs.get(name)?.push(await measure(traffic, workload, name));
      }
    }
    for (const [name, figures] of runs) results.set(`${traffic} ${workload} ${name}`, figures);
    if (runs.size > 0 && !values.json) printRuns(traffic, workload, runs);
  }
}
const isNarrowed = positionals.length > 0 || values.only || values.traffic;
const schedules = values.schedules || !isNarrowed ? await measureSchedules(admin, url, rounds, values.quick) : [];
if (schedules.length > 0 && !values.json) printSchedules(schedules);
await admin.end();
if (values.json) console.log(JSON.stringify({ worker: Object.fromEntries(results), schedules }));
else if (values.schedules) printVerdicts(scheduleVerdicts(schedules));
else printTargets(results, scheduleVerdicts(schedules));
