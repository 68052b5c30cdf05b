// Compares what the queues cost PostgreSQL at rest, and in light traffic beside a full database.

import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { Fleet, inDatabase, until } from "./fleet.ts";
import { statements } from "./idle.ts";
import { printTable, printVerdicts } from "./report.ts";
import { migrate } from "./sides.ts";

const SYSTEMS = ["sendoff", "graphile-worker", "pg-boss"];
const COUNTED = ["pg_stat_statements.track = top"];

/** Longer than a worker needs to settle on its role and its lanes. */
const WARM_UP_MS = 20_000;

const STORED_MESSAGES = 500_000;
const SENT_MESSAGES = 6000;
const SENT_PER_SECOND = 150;

interface Idle {
  statementsPerSecond: number;
  walBytesPerSecond: number;
}

async function walPosition(admin: pg.Pool): Promise<number> {
  const { rows } = await admin.query("SELECT pg_current_wal_insert_lsn() - '0/0' AS bytes");
  return Number(rows[0].bytes);
}

function measureIdle(admin: pg.Pool, server: URL, system: string, replicas: number, seconds: number): Promise<Idle> {
  return inDatabase(admin, server, COUNTED, async (url, db) => {
    const fleet = await Fleet.create(db);
    for (let started = 0; started < replicas; started++) await fleet.start({ system, url, handles: true });
    await setTimeout(WARM_UP_MS);

    // Autovacuum would otherwise clean up after the migrations during the measurement.
    await db.query("VACUUM ANALYZE");
    await admin.query("VACUUM ANALYZE");

    const statementsBefore = await statements(admin, "round");
    const walBefore = await walPosition(admin);
    await setTimeout(1000 * seconds);

    const statementsPerSecond = ((await statements(admin, "round")) - statementsBefore) / seconds;
    const walBytesPerSecond = ((await walPosition(admin)) - walBefore) / seconds;
    await fleet.stop();
    return { statementsPerSecond, walBytesPerSecond };
  });
}

/** Adds the rows that earlier messages have left, with the ids that `send_json` gives. */
async function storeHistory(db: pg.Client): Promise<void> {
  await db.query(`
    BEGIN;
    SELECT count(sendoff.send_json('jobs', 'key-' || n % 100000)) FROM generate_series(1, ${STORED_MESSAGES}) n;
    INSERT INTO sendoff.inbox (consumer, source, id) SELECT 'jobs', source, id FROM sendoff.outbox;
    INSERT INTO sendoff.outbox_outcome (seq, ended_at, sent_at, attempts, outcome, subscriber, id, source, topic, key, worker, message_seq)
    SELECT seq, extract(epoch FROM now()) * 1e6, 0, 0, 'handled', 'jobs', id, source, topic, key, 'earlier-worker', seq FROM sendoff.outbox;
    DELETE FROM sendoff.outbox;
    COMMIT`);
  await db.query("VACUUM ANALYZE");
}

/** Returns the WAL bytes of a message that is sent in SQL and handled, including the page images after a checkpoint. */
function measureFull(admin: pg.Pool, server: URL): Promise<number> {
  return inDatabase(admin, server, [], async (url, db) => {
    const fleet = await Fleet.create(db);
    migrate(url);
    await storeHistory(db);
    await fleet.start({ system: "sendoff", url, handles: true });

    await db.query("CHECKPOINT");
    const walBefore = await walPosition(admin);
    const began = performance.now();

    for (let n = 0; n < SENT_MESSAGES; n++) {
      const key = `key-${(n * 7919) % 100_000}`;
      await db.query("SELECT sendoff.send_json('jobs', $1, $2)", [key, { n, key, padding: "x".repeat(216) }]);
      await setTimeout(Math.max(0, began + (1000 * n) / SENT_PER_SECOND - performance.now()));
    }
    await until("all are handled", () => fleet.started.size === SENT_MESSAGES);
    await fleet.stop();

    return ((await walPosition(admin)) - walBefore) / SENT_MESSAGES;
  });
}

export async function printLight(admin: pg.Pool, server: URL, seconds: number): Promise<void> {
  await admin.query("CREATE EXTENSION pg_stat_statements");

  // Autovacuum would otherwise visit a new server's template during the first measurement.
  const template = new pg.Client({ connectionString: new URL("template1", server).href });
  await template.connect();
  await template.query("VACUUM ANALYZE");
  await template.end();

  // All databases share the WAL, so the cases run one after another.
  const rows: (string | number)[][] = [];
  const ours: Idle[] = [];
  for (const system of SYSTEMS) {
    for (const replicas of [1, 8]) {
      const idle = await measureIdle(admin, server, system, replicas, seconds);
      rows.push([system, replicas, idle.statementsPerSecond.toFixed(1), idle.walBytesPerSecond.toFixed(0)]);
      if (system === "sendoff") ours.push(idle);
    }
  }
  printTable(["idle", "replicas", "statements/s", "WAL bytes/s"], rows);

  const [one, eight] = ours;
  printVerdicts([
    ["Idle WAL bytes a second, one replica", [one.walBytesPerSecond], { max: 500 }],
    ["Idle WAL bytes a second, eight replicas", [eight.walBytesPerSecond], { max: 3000 }],
    ["Idle statements a second, one replica", [one.statementsPerSecond], { max: 20 }],
    ["Idle statements a second, eight replicas", [eight.statementsPerSecond], { max: 50 }],
    ["WAL bytes a message sent in SQL, beside 500,000", [await measureFull(admin, server)], { max: 7000 }],
  ]);
}
