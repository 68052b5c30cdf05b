// Measures shared limits and groups, and what they cost subscribers that have neither.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type pg from "pg";
import { CONDITIONS, printAllowance } from "./allowance.ts";
import { Fleet, inDatabase, isEmpty, until } from "./fleet.ts";
import { statements } from "./idle.ts";
import { meter } from "./meter.ts";
import type { Role } from "./replica.ts";
import { median, printRuns, printTable, printVerdicts, ratios, type Runs, summary, type Verdict } from "./report.ts";
import type { Plan } from "./round.ts";

export interface Choice {
  /** Default: all. */
  cases: string[] | undefined;
  workloads: string[];
  rounds: number;
  isQuick: boolean;
}

const CASES = [...CONDITIONS, "wait", "groups", "plain", "idle"];

const SIZES = {
  usual: { callSeconds: 15, bulk: 100_000, singles: 11, groups: 10_000, backlogShare: 1, settleSeconds: 15, idleSeconds: 20 },
  quick: { callSeconds: 8, bulk: 10_000, singles: 5, groups: 1000, backlogShare: 0.1, settleSeconds: 5, idleSeconds: 5 },
};

/** Each has a message for every group. */
const GROUPED_BACKLOGS: Record<string, number> = { write: 10_000, call: 10_000, empty: 20_000 };

/** The handlers' own waits set the rate of `call`, so it would hide a slower worker. */
const PLAIN_BACKLOGS: Record<string, number> = { write: 4000, empty: 15_000 };

interface Stage {
  admin: pg.Pool;
  server: URL;
  rounds: number;
  size: typeof SIZES.usual;
}

/** How one side of a comparison differs from the others. */
type Variant = Pick<Plan, "name" | "tenants" | "extras">;

const ROUND = [process.execPath, fileURLToPath(new URL("round.js", import.meta.url))];

const ALONE = "sendoff";
const BESIDE = "sendoff beside waiting groups";
const OTHER = "sendoff-other";

/** Two runs of one binary differ by a few percent, so "unchanged" allows as much. */
const SAME_RATE = { min: 0.95 };
const SAME_COST = { max: 1.05 };

async function printWait({ size }: Stage, url: string, db: pg.Client): Promise<Verdict[]> {
  // Ten handlers leave most of the backlog in place until the last single message.
  const extras = { options: { groupBy: "tenant", concurrency: 10 } };
  const role: Role = { system: "sendoff", url, handles: true, call: { waitMs: 20 }, extras };
  const fleet = await Fleet.create(db);
  await fleet.start(role);
  const sender = await fleet.start({ ...role, handles: false });

  async function waitOfSingle(): Promise<number> {
    // No other message has its key, so only the turns can delay it.
    const n = await fleet.send(sender, Infinity, "second");
    await until("the second tenant's message", () => fleet.started.has(n));
    return fleet.latencyMs(n);
  }

  await fleet.fill(url, size.bulk, "first");
  const committedMs = performance.now();
  const earlyWait = waitOfSingle();
  await until("the deliveries", () => isEmpty(db, "outbox"));
  const fanOutMs = performance.now() - committedMs;

  const waitsMs: number[] = [];
  while (waitsMs.length < size.singles) {
    waitsMs.push(await waitOfSingle());
    await setTimeout(100 + 200 * Math.random());
  }

  const earlyWaitMs = await earlyWait;
  const unhandled = fleet.sent - fleet.started.size;
  await fleet.stop();

  printTable([`A second tenant behind ${size.bulk} messages`, "measured"], [
    ["Wait in ms, once they are deliveries", summary(waitsMs, 0)],
    ["Wait in ms, right after their commit", earlyWaitMs.toFixed(0)],
    ["Time in ms until all are deliveries", fanOutMs.toFixed(0)],
    ["Deliveries left at the end", unhandled],
  ]);
  return [
    ["A second tenant's median wait in ms", [median(waitsMs)], { max: 1000 }],
    ["A second tenant's longest wait in ms", [Math.max(...waitsMs)], { max: 1000 }],
  ];
}

/** Drains the same backlog with each variant, each round in another order. */
async function printDrains({ admin, server, rounds }: Stage, workload: string, backlog: number, variants: Map<string, Variant>): Promise<Runs> {
  const entries = [...variants];
  const runs: Runs = new Map(entries.map(([title]) => [title, []]));

  for (let round = 0; round < rounds; round++) {
    for (const index of entries.keys()) {
      const [title, variant] = entries[(round + index) % entries.length];
      const plan = { ...variant, workload, traffic: "backlog", backlog, samples: 0, rate: 0 } as const;
      runs.get(title)?.push(await inDatabase(admin, server, [], (url) => meter(admin, ROUND, { ...plan, url })));
    }
  }

  printRuns("backlog", workload, runs);
  return runs;
}

/** Is empty if the divisor did not run. */
function rateRatios(runs: Runs, title: string, divisorTitle: string, figure: "per_s" | "whole_per_s"): number[] {
  const divisors = runs.get(divisorTitle);
  return divisors ? ratios(runs.get(title) ?? [], [divisors], figure) : [];
}

async function printGroups(stage: Stage, workload: string): Promise<Verdict[]> {
  const { groups, backlogShare } = stage.size;
  const backlog = backlogShare * GROUPED_BACKLOGS[workload];

  const ungrouped = "sendoff without groupBy";
  const grouped = "sendoff with groupBy";
  const runs = await printDrains(stage, workload, backlog, new Map([
    [ungrouped, { name: "sendoff", tenants: groups }],
    [grouped, { name: "sendoff", tenants: groups, extras: { options: { groupBy: "tenant" } } }],
  ]));

  // The usual rate leaves out the first tenth, in which a worker may give the whole backlog its groups.
  return [[`${workload} with ${groups} groups, to none`, rateRatios(runs, grouped, ungrouped, "whole_per_s"), { min: 0.7 }]];
}

/** The surroundings of a subscriber that has no limit and no groups. */
function plainVariants({ size }: Stage): Map<string, Variant> {
  const variants = new Map<string, Variant>([
    [ALONE, { name: "sendoff" }],
    [BESIDE, { name: "sendoff", extras: { waitingGroups: size.groups } }],
  ]);

  if (process.env["OTHER_BINARY"]) variants.set(OTHER, { name: "sendoff-other" });
  return variants;
}

async function printPlain(stage: Stage, workload: string): Promise<Verdict[]> {
  const { groups, backlogShare } = stage.size;
  const runs = await printDrains(stage, workload, backlogShare * PLAIN_BACKLOGS[workload], plainVariants(stage));

  return [
    [`${workload} beside ${groups} waiting groups, to alone`, rateRatios(runs, BESIDE, ALONE, "per_s"), SAME_RATE],
    [`${workload}, to OTHER_BINARY`, rateRatios(runs, ALONE, OTHER, "per_s"), SAME_RATE],
  ];
}

function idleStatementsPerSecond({ admin, server, size }: Stage, { name, extras }: Variant, database: string): Promise<number> {
  async function count(url: string, db: pg.Client): Promise<number> {
    const fleet = await Fleet.create(db);
    await fleet.start({ system: name, url, handles: true, extras });
    await setTimeout(1000 * size.settleSeconds);

    const before = await statements(admin, database);
    await setTimeout(1000 * size.idleSeconds);
    const after = await statements(admin, database);

    await fleet.stop();
    return (after - before) / size.idleSeconds;
  }

  return inDatabase(admin, server, ["pg_stat_statements.track = top"], count, database);
}

async function printIdleCost(stage: Stage): Promise<Verdict[]> {
  await stage.admin.query("CREATE EXTENSION pg_stat_statements");

  // Idle workers do not disturb each other, so they run at once.
  const counts = [...plainVariants(stage)].map(async ([title, variant], index) => {
    return [title, await idleStatementsPerSecond(stage, variant, `idle_${index}`)] as const;
  });
  const perSecond = new Map(await Promise.all(counts));
  printTable(["idle", "statements/s"], [...perSecond].map(([title, count]) => [title, count.toFixed(1)]));

  const otherPerSecond = perSecond.get(OTHER);
  const measured = otherPerSecond ? [Number(perSecond.get(ALONE)) / otherPerSecond] : [];
  return [["Idle statements, to OTHER_BINARY", measured, SAME_COST]];
}

export async function printLimits(admin: pg.Pool, server: URL, { cases = CASES, workloads, rounds, isQuick }: Choice): Promise<void> {
  assert.ok(cases.every((name) => CASES.includes(name)), `with --limits, --only takes ${CASES.join(", ")}`);
  const stage: Stage = { admin, server, rounds, size: isQuick ? SIZES.quick : SIZES.usual };
  const verdicts: Verdict[] = [];

  const conditions = CONDITIONS.filter((condition) => cases.includes(condition));
  if (conditions.length > 0) verdicts.push(...(await printAllowance(admin, server, conditions, stage.size.callSeconds)));

  if (cases.includes("wait")) verdicts.push(...(await inDatabase(admin, server, [], (url, db) => printWait(stage, url, db))));

  for (const workload of workloads) {
    if (cases.includes("groups")) verdicts.push(...(await printGroups(stage, workload)));
    if (cases.includes("plain") && workload in PLAIN_BACKLOGS) verdicts.push(...(await printPlain(stage, workload)));
  }

  if (cases.includes("idle")) verdicts.push(...(await printIdleCost(stage)));

  printVerdicts(verdicts);
}
