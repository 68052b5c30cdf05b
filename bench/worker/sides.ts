// The systems that are compared. Each runs eight handlers at once, on a pool of ten.

import * as graphile from "graphile-worker";
import type pg from "pg";
import { PgBoss } from "pg-boss";
import type * as Sendoff from "sendoff";

export interface Job {
  n: number;
  key: string;
  padding: string;
}

export type Query = (sql: string, values: unknown[]) => Promise<unknown>;
export type Handle = (job: Job, query: Query) => Promise<void>;

export interface Side {
  /** Runs in the caller's transaction. */
  send(tx: pg.PoolClient, job: Job): Promise<unknown>;
  start(handle: Handle): Promise<unknown>;
  stop(): Promise<unknown>;
}

type Open = (pool: pg.Pool, url: string) => Promise<Side>;

const CONCURRENCY = 8;

async function sendoff(pool: pg.Pool, store: string, batchMax: number, client = "sendoff"): Promise<Side> {
  const { migrate, send, Worker } = (await import(client)) as typeof Sendoff;
  if (client === "baseline") process.env["SENDOFF_BINARY"] = `${process.env["SENDOFF_BENCH_BASELINE"]}/target/release/sendoff`;
  await migrate(pool);
  const worker = new Worker(pool, { store, concurrency: CONCURRENCY });
  return {
    send: (tx, job) => send(tx, { topic: "jobs", key: job.key, json: job }),
    start: (handle) =>
      worker.subscribe("jobs", "jobs", (tx, message) => handle(message.json(), (sql, values) => tx.query(sql, values)), { batchMax }).start(),
    stop: () => worker.stop(),
  };
}

async function pgBoss(_: pg.Pool, connectionString: string): Promise<Side> {
  const boss = await new PgBoss({ connectionString, max: 10, useListenNotify: true }).start();
  await boss.createQueue("jobs", { notify: true });
  const options = { transactional: true, batchSize: 10, burstWhenBatchFull: true, localConcurrency: CONCURRENCY } as const;
  return {
    send: (tx, job) => boss.send("jobs", job, { db: { executeSql: (sql, values) => tx.query(sql, values) } }),
    start: (handle) =>
      boss.work("jobs", options, async (jobs, tx) => {
        for (const { data } of jobs) await handle(data as Job, (sql, values) => tx.executeSql(sql, values));
      }),
    stop: () => boss.stop(),
  };
}

async function graphileWorker(pgPool: pg.Pool): Promise<Side> {
  const options = { pgPool, logger: new graphile.Logger(() => () => {}), noHandleSignals: true };
  await graphile.runMigrations(options);
  let runner: graphile.Runner | undefined;
  return {
    send: (tx, job) => tx.query("SELECT graphile_worker.add_job('jobs', $1)", [JSON.stringify(job)]),
    async start(handle) {
      const jobs: graphile.Task = (job) => handle(job as Job, (sql, values) => pgPool.query(sql, values));
      runner = await graphile.run({ ...options, concurrency: CONCURRENCY, taskList: { jobs } });
    },
    stop: async () => runner?.stop(),
  };
}

export const SIDES: Record<string, Open> = {
  "sendoff-batches": (pool, url) => sendoff(pool, url, 10),
  sendoff: (pool, url) => sendoff(pool, url, 1),
  "baseline-batches": (pool, url) => sendoff(pool, url, 10, "baseline"),
  baseline: (pool, url) => sendoff(pool, url, 1, "baseline"),
  "pg-boss": pgBoss,
  "graphile-worker": graphileWorker,
};
