// Four replicas handle steady traffic under one open snapshot, with failures and a rolling deploy.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { Fleet, inDatabase, until, WAKE_ON_SEND } from "./fleet.ts";
import { childPeakMib } from "./meter.ts";
import type { Role } from "./replica.ts";
import { median, printTable, printVerdicts } from "./report.ts";
import { CHILD_MIB } from "./targets.ts";

const REPLICAS = 4;
const KEYS = 10;
const PER_MINUTE = 3000;
const FAILURES = 0.02;

/** Matches the statements that run inside the writers' lock. */
const IN_LOCK = "(INSERT INTO|UPDATE|DELETE FROM) sendoff.outbox_delivery|INSERT INTO sendoff.outbox_(fanned_out|floor)";

const COSTS = `
  SELECT sum(pages) FILTER (WHERE query ~ $1)::float / $2 AS "pagesInLock", sum(pages)::float / $2 AS pages
    FROM (SELECT query, shared_blks_hit + shared_blks_read AS pages FROM pg_stat_statements) s`;

const COSTLIEST = `
  SELECT left(regexp_replace(query, '[[:space:]|]+', ' ', 'g'), 100), calls, (shared_blks_hit + shared_blks_read) / $1, round(total_exec_time)
    FROM pg_stat_statements ORDER BY 3 DESC LIMIT 12`;

interface Minute {
  perSecond: number;
  backlog: number;
  p50Ms: number;
  pagesInLock: number;
  pages: number;
  childMib: number;
}

async function applied(db: pg.Client): Promise<number> {
  return (await db.query("SELECT count(*)::int AS n FROM effects")).rows[0].n;
}

async function runMinute(db: pg.Client, fleet: Fleet, sender: ChildProcess): Promise<Minute> {
  await db.query("SELECT pg_stat_statements_reset()");
  const began = performance.now();
  const sent: number[] = [];
  while (sent.length < PER_MINUTE) {
    sent.push(await fleet.send(sender, KEYS));
    await setTimeout(Math.max(0, began + (60_000 * sent.length) / PER_MINUTE - performance.now()));
  }

  return {
    perSecond: (1000 * sent.length) / (performance.now() - began),
    backlog: fleet.sent - (await applied(db)),
    p50Ms: median(sent.map((n) => (fleet.started.has(n) ? fleet.latencyMs(n) : Infinity))),
    ...(await db.query(COSTS, [IN_LOCK, sent.length])).rows[0],
    childMib: Math.max(...[...fleet.replicas].map(({ pid }) => childPeakMib(Number(pid)))),
  };
}

async function deploy(fleet: Fleet, workers: ChildProcess[], role: Role): Promise<void> {
  for (const old of workers) {
    await fleet.start(role);
    await fleet.stop([old]);
  }
}

async function checkEffects(db: pg.Client, sent: number): Promise<void> {
  const { rows } = await db.query(`
    SELECT count(*)::int AS applied, count(DISTINCT n)::int AS messages, count(*) FILTER (WHERE n < previous)::int AS overtaken
      FROM (SELECT n, lag(n) OVER (PARTITION BY key ORDER BY place) AS previous FROM effects) e`);
  assert.deepEqual(rows[0], { applied: sent, messages: sent, overtaken: 0 });
  console.log(`${sent} messages were applied once and in key order.\n`);
}

export function printSnapshot(admin: pg.Pool, server: URL, length: number): Promise<void> {
  return inDatabase(admin, server, ["pg_stat_statements.track = top"], async (url, db) => {
    const fleet = await Fleet.create(db);
    const role: Role = { system: "sendoff", url, handles: true, failures: FAILURES };
    const workers: ChildProcess[] = [];
    while (workers.length < REPLICAS) workers.push(await fleet.start(role));
    const sender = await fleet.start({ ...role, handles: false });
    await db.query(`CREATE EXTENSION pg_stat_statements; ${WAKE_ON_SEND}`);

    const dump = new pg.Client({ connectionString: url });
    await dump.connect();
    await dump.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");

    const minutes: Minute[] = [];
    while (minutes.length < length) {
      const deployed = minutes.length === length >> 1 ? deploy(fleet, workers, role) : undefined;
      minutes.push(await runMinute(db, fleet, sender));
      await deployed;
    }

    const rows = minutes.map((minute, index) => [index + 1, ...Object.values(minute).map(Math.round)]);
    printTable(["minute", "messages/s", "backlog", "p50 ms", "pages in the lock", "all pages", "child MiB"], rows);
    const costliest = await db.query({ text: COSTLIEST, values: [PER_MINUTE], rowMode: "array" });
    printTable(["in the last minute", "calls", "pages a message", "ms"], costliest.rows);

    await until("the backlog", async () => (await applied(db)) >= fleet.sent);
    await fleet.stop();
    await dump.end();
    await checkEffects(db, fleet.sent);

    printVerdicts([
      ["Pages a message in the lock, after 6,000 messages", [minutes[2].pagesInLock], { max: 100 }],
      ["The child's peak in MiB", [Math.max(...minutes.map(({ childMib }) => childMib))], CHILD_MIB],
    ]);
  });
}
