// What else is in the database while a worker drains.

import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { Worker } from "sendoff";

/** May return what ends it. */
export type Crowd = (pool: pg.Pool, url: string) => Promise<unknown>;

/** Inserts a million deliveries. The arguments are SQL expressions of the row's number `n`. */
function deliveries(subscriber: string, line: string, state: string, readyAt: string): Crowd {
  return async (pool) => {
    await pool.query(`
      INSERT INTO sendoff.outbox_delivery (subscriber, queue, line, state, ready_at, run_at, message_seq, sent_at, size, id, source, topic, headers, body)
      SELECT ${subscriber}, ${subscriber}, ${line}, ${state}, ${readyAt}, coalesce(${readyAt}, now), -n, now, 2, n, 'crowd', 'jobs', '{}', ''
        FROM generate_series(1, 1000000) n, (SELECT (extract(epoch FROM now()) * 1e6)::bigint AS now) t`);
    await pool.query("VACUUM sendoff.outbox_delivery");
    await pool.query("CHECKPOINT");
  };
}

/** Keeps a snapshot open while ten minutes' messages pass, at 200 a second. Only their number matters, so they pass sooner. */
async function snapshot(pool: pg.Pool, store: string): Promise<unknown> {
  const holder = new pg.Client({ connectionString: store });
  await holder.connect();
  await holder.query("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1");
  let left = 120_000;
  await pool.query("SELECT sendoff.send('jobs', key => 'key-' || n % 1000) FROM generate_series(1, $1::int) n", [left]);
  const worker = new Worker(pool, { store }).subscribe("jobs", "jobs", () => void left--, { batchMax: 100 });
  await worker.start();
  for (const signal = AbortSignal.timeout(600_000), isDone = (): boolean => left === 0; !isDone(); ) await setTimeout(100, null, { signal });
  await worker.stop();
  return () => holder.end();
}

const TOMORROW = "now + 86400000000";

export const CROWDS: Record<string, Crowd> = {
  held: deliveries("'jobs'", "n % 1000 * 2", "CASE WHEN n <= 1000 THEN 'retrying' ELSE 'waiting' END", `CASE WHEN n <= 1000 THEN ${TOMORROW} END`),
  delayed: deliveries("'jobs'", "n * 2", "'retrying'", TOMORROW),
  other: deliveries("'video'", "n * 2", "'waiting'", "now"),
  snapshot,
};
