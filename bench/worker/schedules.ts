// Measures what idle schedules cost, how late a tick starts, and how fast `latest` drains a burst.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { sendAll, Worker } from "sendoff";
import { statements } from "./idle.ts";
import { median, printTable, summary, type Verdict } from "./report.ts";
import { CALLS, migrate, transaction } from "./sides.ts";

const SIZES = {
  usual: { settleMs: 15_000, idleMs: 30_000, ticks: 11, burst: 10_000 },
  quick: { settleMs: 1000, idleMs: 3000, ticks: 3, burst: 1000 },
};

/** The workload `empty` has 1,000 keys. */
const BURSTS = [
  { figure: "latest_per_s", keys: 100, latest: true },
  { figure: "empty_per_s", keys: 1000, latest: false },
  { figure: "empty_100_keys_per_s", keys: 100, latest: false },
] as const;

const TITLES = {
  idle_statements_per_s: "Statements/s of an idle worker",
  scheduled_statements_per_s: "Statements/s with 200 idle schedules",
  tick_p50_ms: "Median delay of a tick in ms",
  latest_per_s: "Messages/s of latest, 100 keys",
  empty_per_s: "Messages/s of empty, 1,000 keys",
  empty_100_keys_per_s: "Messages/s of empty, 100 keys",
};

/** One round. */
export type ScheduleFigures = Record<keyof typeof TITLES, number>;

interface Stage {
  admin: pg.Pool;
  database: string;
  pool: pg.Pool;
  worker: Worker<pg.Pool>;
  size: typeof SIZES.usual;
}

async function until(what: string, condition: () => boolean | Promise<boolean>): Promise<void> {
  for (const deadline = Date.now() + 120_000; !(await condition()); await setTimeout(5)) {
    assert.ok(Date.now() < deadline, `timed out waiting until ${what}`);
  }
}

async function idleRate({ admin, database, worker, size }: Stage, schedules: number): Promise<number> {
  await admin.query(`ALTER DATABASE ${database} SET pg_stat_statements.track = top`);
  const farMonth = ((new Date().getMonth() + 6) % 12) + 1;
  for (let n = 0; n < schedules; n++) worker.schedule(`s${n}`, { cron: `${n % 60} 3 ${(n % 28) + 1} ${farMonth} *` }, () => {});
  await worker.subscribe("jobs", "jobs", () => {}).start();
  await until("the worker is ready", () => worker.isReady);
  await setTimeout(size.settleMs);
  const [before, began] = [await statements(admin, database), performance.now()];
  await setTimeout(size.idleMs);
  return (1000 * ((await statements(admin, database)) - before)) / (performance.now() - began);
}

async function tickDelay({ worker, size }: Stage): Promise<number> {
  const delays: number[] = [];
  await worker.schedule("clock", { everyMs: 1000 }, (_, { at }) => delays.push(Date.now() - at.getTime())).start();
  await until("the ticks have run", () => delays.length > size.ticks);
  // The first may have come due during the start.
  return median(delays.slice(1));
}

/** From the commit until no delivery is left, since a superseded message reaches no handler. */
async function burstRate({ pool, worker, size }: Stage, keys: number, latest: boolean): Promise<number> {
  let keysLeft = 0;
  const options = { transaction: false, concurrency: CALLS, latest } as const;
  await worker.subscribe("jobs", "jobs", (_, message) => message.json<{ isLast: boolean }>().isLast && keysLeft--, options).start();
  async function drain(length: number): Promise<number> {
    keysLeft = Math.min(keys, length);
    const messages = Array.from({ length }, (_, n) => ({ topic: "jobs", key: `key-${n % keys}`, json: { n, isLast: n >= length - keys, padding: "x".repeat(216) } }));
    await transaction(pool, (tx) => sendAll(tx, messages));
    const began = performance.now();
    await until("the burst is drained", async () => keysLeft === 0 && (await pool.query("SELECT FROM sendoff.outbox_delivery LIMIT 1")).rowCount === 0);
    return (1000 * length) / (performance.now() - began);
  }
  await drain(size.burst / 10);
  await setTimeout(2000);
  await pool.query("VACUUM ANALYZE");
  return drain(size.burst);
}

export async function measureSchedules(admin: pg.Pool, url: URL, rounds: number, isQuick = false): Promise<ScheduleFigures[]> {
  let count = 0;
  async function staged(measure: (stage: Stage) => Promise<number>): Promise<number> {
    const database = `schedules_${count++}`;
    await admin.query(`CREATE DATABASE ${database}`);
    const store = new URL(database, url).href;
    migrate(store);
    const pool = new pg.Pool({ connectionString: store, max: 10 });
    const worker = new Worker(pool, { store });
    const figure = await measure({ admin, database, pool, worker, size: isQuick ? SIZES.quick : SIZES.usual });
    await worker.stop();
    await pool.end();
    await admin.query(`DROP DATABASE ${database}`);
    return figure;
  }

  await admin.query("CREATE EXTENSION pg_stat_statements");
  // Idle workers do not disturb each other, so their rounds run at once.
  const idle = await Promise.all(Array.from({ length: rounds }, () => Promise.all([0, 200].map((schedules) => staged((stage) => idleRate(stage, schedules))))));
  const all: ScheduleFigures[] = [];
  for (const [round, [none, scheduled]] of idle.entries()) {
    const rates = { latest_per_s: 0, empty_per_s: 0, empty_100_keys_per_s: 0 };
    for (const index of BURSTS.keys()) {
      const { figure, keys, latest } = BURSTS[(round + index) % BURSTS.length];
      rates[figure] = await staged((stage) => burstRate(stage, keys, latest));
    }
    all.push({ idle_statements_per_s: none, scheduled_statements_per_s: scheduled, tick_p50_ms: await staged(tickDelay), ...rates });
  }
  return all;
}

export function printSchedules(rounds: ScheduleFigures[]): void {
  const figures = Object.keys(TITLES) as (keyof ScheduleFigures)[];
  printTable(["schedules and latest", "measured"], figures.map((figure) => [TITLES[figure], summary(rounds.map((run) => run[figure]), 1)]));
}

export function scheduleVerdicts(rounds: ScheduleFigures[]): Verdict[] {
  return [
    ["Statements of 200 idle schedules, to none", rounds.map((run) => run.scheduled_statements_per_s / run.idle_statements_per_s), { max: 1.2 }],
    [TITLES.tick_p50_ms, rounds.map((run) => run.tick_p50_ms), { max: 100 }],
    ["A burst with latest, to the faster empty", rounds.map((run) => run.latest_per_s / Math.max(run.empty_per_s, run.empty_100_keys_per_s)), { min: 1 }],
  ];
}
