// Counts the statements of an idle worker.

import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { migrate, Worker } from "sendoff";

const SECONDS = 30;

export async function statementsPerSecond(admin: pg.Pool, url: URL, subscribers: number): Promise<number> {
  const database = `idle_${subscribers}`;
  await admin.query(`CREATE DATABASE ${database}`);
  await admin.query(`ALTER DATABASE ${database} SET pg_stat_statements.track = top`);
  const store = new URL(database, url).href;
  const pool = new pg.Pool({ connectionString: store });
  await migrate(pool);
  await pool.query("CREATE EXTENSION pg_stat_statements");
  const worker = new Worker(pool, { store });
  for (let n = 0; n < subscribers; n++) worker.subscribe(`s${n}`, `topic${n}`, () => {});
  await worker.start();
  const sum = "SELECT sum(calls)::int AS n FROM pg_stat_statements JOIN pg_database d ON d.oid = dbid WHERE datname = current_database()";
  const callsAfter = async (seconds: number): Promise<number> => setTimeout(seconds * 1000).then(async () => (await pool.query(sum)).rows[0].n);
  const [before, after] = [await callsAfter(15), await callsAfter(SECONDS)];
  await worker.stop();
  await pool.end();
  return (after - before) / SECONDS;
}
