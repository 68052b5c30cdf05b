// Counts the statements and connections of idle workers.

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { Worker } from "sendoff";
import { printTable, printVerdicts } from "./report.ts";
import { migrate, transaction } from "./sides.ts";

interface Idle {
  statementsPerSecond: number;
  connections: number;
  connectionsAtLock: number;
}

/** Leaves out the application's pool. */
async function peakConnections(admin: pg.Pool, database: string, seconds: number): Promise<number> {
  const count = "SELECT count(*)::int AS n FROM pg_stat_activity WHERE datname = $1 AND backend_type = 'client backend' AND application_name <> 'pool'";
  let peak = 0;
  for (const end = performance.now() + 1000 * seconds; performance.now() < end; await setTimeout(100)) {
    peak = Math.max(peak, (await admin.query(count, [database])).rows[0].n);
  }
  return peak;
}

export async function statements(admin: pg.Pool, database: string): Promise<number> {
  const sum = "SELECT sum(calls)::int AS n FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid WHERE datname = $1";
  return (await admin.query(sum, [database])).rows[0].n;
}

async function measure(admin: pg.Pool, url: URL, seconds: number, count: number, subscribers: number): Promise<Idle> {
  const database = `idle_${count}_${subscribers}`;
  await admin.query(`CREATE DATABASE ${database}`);
  await admin.query(`ALTER DATABASE ${database} SET pg_stat_statements.track = top`);
  const store = new URL(database, url).href;
  migrate(store);
  const pool = new pg.Pool({ connectionString: store, application_name: "pool" });
  const workers = Array.from({ length: count }, () => new Worker(pool, { store }));
  for (const worker of workers) {
    for (let n = 0; n < subscribers; n++) worker.subscribe(`s${n}`, `topic${n}`, () => {});
    await worker.start();
  }
  await setTimeout(15_000);
  assert.ok(workers.every((worker) => worker.isReady), "a worker is not ready");

  const [before, began] = [await statements(admin, database), performance.now()];
  const connections = await peakConnections(admin, database, seconds);
  const statementsPerSecond = (1000 * ((await statements(admin, database)) - before)) / (performance.now() - began);

  let connectionsAtLock = 0;
  // Locking both tables at once could deadlock with a worker.
  for (const [table, lockSeconds] of Object.entries({ outbox_delivery: 15, outbox: 5 })) {
    await transaction(pool, async (tx) => {
      await tx.query(`LOCK sendoff.${table}`);
      connectionsAtLock = Math.max(connectionsAtLock, await peakConnections(admin, database, lockSeconds));
    });
  }
  await Promise.all(workers.map((worker) => worker.stop()));
  await pool.end();
  return { statementsPerSecond, connections, connectionsAtLock };
}

export async function printIdle(admin: pg.Pool, url: URL, seconds: number): Promise<void> {
  await admin.query("CREATE EXTENSION pg_stat_statements");
  const sizes = [[1, 1], [1, 50], [20, 1]];
  const all = await Promise.all(sizes.map(([workers, subscribers]) => measure(admin, url, seconds, workers, subscribers)));
  printTable(
    ["workers", "subscribers", "statements/s", "connections", "with a table locked"],
    all.map((idle, index) => [...sizes[index], idle.statementsPerSecond.toFixed(1), idle.connections, idle.connectionsAtLock]),
  );
  const [one, fifty, twenty] = all;
  printVerdicts([
    ["Statements of 50 subscribers, to one", [fifty.statementsPerSecond / one.statementsPerSecond], { max: 1 }],
    ["Statements of 20 workers, to one", [twenty.statementsPerSecond / one.statementsPerSecond], { max: 5 }],
    ["Connections of 20 workers", [Math.max(twenty.connections, twenty.connectionsAtLock)], { max: 45 }],
  ]);
}
