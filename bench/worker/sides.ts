// The systems that are compared. Each has a pool of ten.

import { execFileSync } from "node:child_process";
import { setTimeout } from "node:timers/promises";
import * as graphile from "graphile-worker";
import type pg from "pg";
import { PgBoss } from "pg-boss";
import type * as Sendoff from "sendoff";

export interface Job {
  n: number;
  key: string;
  padding: string;
  /** Sendoff also sends it as a header. */
  tenant?: string;
}

/** What only Sendoff's side can add. */
export interface Extras {
  options?: Pick<Sendoff.SubscribeOptions, "concurrency" | "limit" | "groupBy">;
  /** Gives the worker a second subscriber, with this many groups that wait for their limit. */
  waitingGroups?: number;
}

export type Query = (sql: string, values: unknown[]) => Promise<unknown>;
export type Handle = (job: Job, query: Query) => unknown;

export interface Side {
  /** Runs in the caller's transaction. */
  send(tx: pg.PoolClient, job: Job): Promise<unknown>;
  fill(jobs: Job[]): Promise<unknown>;
  start(handle: Handle, inTransaction: boolean): Promise<unknown>;
  stop(): Promise<unknown>;
}

type Open = (pool: pg.Pool, url: string, extras?: Extras) => Promise<Side>;

export const TRANSACTIONS = 8;
export const CALLS = 100;

export async function transaction(pool: pg.Pool, work: (tx: pg.PoolClient) => unknown): Promise<void> {
  const tx = await pool.connect();
  await tx.query("BEGIN");
  await work(tx);
  await tx.query("COMMIT");
  tx.release();
}

/** Uses the binary and not the client, so that an older binary gets its own schema version. */
export function migrate(store: string): void {
  execFileSync(String(process.env["SENDOFF_BINARY"]), ["migrate", "--store", store]);
}

function on(db: pg.Pool | pg.PoolClient): Query {
  return (sql, values) => db.query(sql, values);
}

/** Subscribes `worker` to a backlog in which every group has used up its limit, so that the handler never runs. */
async function addWaitingGroups(worker: Sendoff.Worker<pg.Pool>, pool: pg.Pool, store: string, groups: number): Promise<void> {
  const { sendAll, Worker } = await import("sendoff");
  const groupLimit = { name: "hourly", rate: 1, perMs: 3_600_000 };
  const options = { transaction: false, concurrency: CALLS, groupBy: "tenant", groupLimit } as const;

  const served = new Set<string | undefined>();
  function serve(_: pg.Pool, { headers }: Sendoff.Delivery): void {
    const tenant = headers["tenant"];
    // The worker would catch an error, and the measurement would go on.
    if (served.has(tenant)) {
      console.error(`${tenant} has exceeded its limit`);
      process.exit(1);
    }
    served.add(tenant);
  }

  // Each group's first message uses up the limit, and its second waits.
  const messages = Array.from({ length: 2 * groups }, (_, n) => ({ topic: "reports", json: n, headers: { tenant: `tenant-${n % groups}` } }));
  await transaction(pool, (tx) => sendAll(tx, messages));

  const earlier = new Worker(pool, { store }).subscribe("reports", "reports", serve, options);
  await earlier.start();
  const signal = AbortSignal.timeout(120_000);
  while (served.size < groups || (await pool.query("SELECT FROM sendoff.outbox LIMIT 1")).rowCount !== 0) await setTimeout(50, null, { signal });
  await earlier.stop();

  worker.subscribe("reports", "reports", serve, options);
}

async function sendoff(pool: pg.Pool, store: string, batchMax: number, client = "sendoff", { options, waitingGroups }: Extras = {}): Promise<Side> {
  const { send, sendAll, Worker } = (await import(client)) as typeof Sendoff;
  if (client === "baseline") process.env["SENDOFF_BINARY"] = `${process.env["SENDOFF_BENCH_BASELINE"]}/target/release/sendoff`;
  migrate(store);
  const worker = new Worker(pool, { store, concurrency: TRANSACTIONS });
  if (waitingGroups) await addWaitingGroups(worker, pool, store, waitingGroups);

  const messageOf = (job: Job): Sendoff.Message => ({ topic: "jobs", key: job.key, json: job, headers: job.tenant ? { tenant: job.tenant } : undefined });
  return {
    send: (tx, job) => send(tx, messageOf(job)),
    fill: (jobs) => transaction(pool, (tx) => sendAll(tx, jobs.map(messageOf))),
    start(handle, inTransaction) {
      const work = (db: pg.Pool | pg.PoolClient, message: Sendoff.Delivery): unknown => handle(message.json(), on(db));
      if (inTransaction) return worker.subscribe("jobs", "jobs", work, { batchMax, ...options }).start();
      return worker.subscribe("jobs", "jobs", work, { transaction: false, concurrency: CALLS, ...options }).start();
    },
    stop: () => worker.stop(),
  };
}

async function pgBoss(pool: pg.Pool, connectionString: string): Promise<Side> {
  const boss = await new PgBoss({ connectionString, max: 10, useListenNotify: true }).start();
  await boss.createQueue("jobs", { notify: true });
  const polling = { burstWhenBatchFull: true, pollingIntervalSeconds: 0.5 };
  return {
    send: (tx, job) => boss.send("jobs", job, { db: { executeSql: (sql, values) => tx.query(sql, values) } }),
    fill: (jobs) => boss.insert("jobs", jobs.map((data) => ({ data }))),
    start(handle, inTransaction) {
      if (inTransaction) {
        return boss.work("jobs", { ...polling, transactional: true, batchSize: 10, localConcurrency: TRANSACTIONS }, async (jobs, tx) => {
          for (const { data } of jobs) await handle(data as Job, (sql, values) => tx.executeSql(sql, values));
        });
      }
      return boss.work("jobs", { ...polling, batchSize: CALLS / 4, localConcurrency: 4 }, async (jobs) => {
        await Promise.all(jobs.map(({ data }) => handle(data as Job, on(pool))));
      });
    },
    stop: () => boss.stop(),
  };
}

/** With its defaults, a handler's write commits by itself, which gives the lowest latency. */
async function graphileWorker(pool: pg.Pool, connectionString: string, batches: boolean): Promise<Side> {
  const options = { connectionString, logger: new graphile.Logger(() => () => {}), noHandleSignals: true };
  const tuning = batches && { localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 };
  const spec = "('jobs', job, null, null, null, null, null, null)::graphile_worker.job_spec";
  await graphile.runMigrations(options);
  let runner: graphile.Runner | undefined;
  return {
    send: (tx, job) => tx.query("SELECT graphile_worker.add_job('jobs', $1)", [JSON.stringify(job)]),
    fill: (jobs) =>
      pool.query(`SELECT count(*) FROM graphile_worker.add_jobs(array(SELECT ${spec} FROM json_array_elements($1) job))`, [JSON.stringify(jobs)]),
    async start(handle, inTransaction) {
      const jobs: graphile.Task = async (job) => {
        await (inTransaction && batches ? transaction(pool, (tx) => handle(job as Job, on(tx))) : handle(job as Job, on(pool)));
      };
      const worker = { concurrentJobs: inTransaction ? TRANSACTIONS : CALLS, maxPoolSize: 10, ...tuning };
      runner = await graphile.run({ ...options, preset: { worker }, taskList: { jobs } });
    },
    stop: async () => runner?.stop(),
  };
}

/** These run in go/, and are compared with each other. */
export const GO_SIDES = ["sendoff-go", "river"];

export const SIDES: Record<string, Open> = {
  sendoff: (pool, url, extras) => sendoff(pool, url, 1, "sendoff", extras),
  "sendoff-batches": (pool, url) => sendoff(pool, url, 10),
  "sendoff-other"(pool, url) {
    process.env["SENDOFF_BINARY"] = String(process.env["OTHER_BINARY"]);
    return sendoff(pool, url, 1);
  },
  baseline: (pool, url) => sendoff(pool, url, 1, "baseline"),
  "baseline-batches": (pool, url) => sendoff(pool, url, 10, "baseline"),
  "pg-boss": pgBoss,
  "graphile-worker": (pool, url) => graphileWorker(pool, url, false),
  "graphile-batches": (pool, url) => graphileWorker(pool, url, true),
};
