// Measures what a deployment is sized by: disk per message, large bodies, and an idle relay's load.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { setTimeout } from "node:timers/promises";
import pg from "pg";
import { send, Worker } from "sendoff";
import { inDatabase, until } from "./fleet.ts";
import { statements } from "./idle.ts";
import { childPeakMib } from "./meter.ts";
import { printTable, summary } from "./report.ts";
import { migrate, transaction } from "./sides.ts";

const BINARY = String(process.env["SENDOFF_BINARY"]);
const HANDLED_MESSAGES = 20_000;
const LARGE_BODY_BYTES = 16 << 20;
const SUBSCRIBERS = 50;
const IDLE_SECONDS = 10;

type Figures = Record<string, number>;

async function bytesPerRow(db: pg.Client, table: string): Promise<number> {
  const { rows } = await db.query(`SELECT count(*)::int AS count, pg_total_relation_size('${table}') AS bytes FROM ${table}`);
  assert.equal(rows[0].count, HANDLED_MESSAGES, `rows of ${table}`);
  return rows[0].bytes / HANDLED_MESSAGES;
}

async function disk(store: string, db: pg.Client): Promise<Figures> {
  await db.query("SELECT sendoff.send('orders.placed', key => 'customer-' || n % 1000) FROM generate_series(1, $1::int) n", [HANDLED_MESSAGES]);

  let handled = 0;
  const pool = new pg.Pool({ connectionString: store });
  const worker = new Worker(pool, { store }).subscribe("billing", "orders.placed", () => void handled++, { batchMax: 100 });
  await worker.start();
  await until("the backlog", () => handled === HANDLED_MESSAGES);
  await worker.stop();
  await pool.end();

  return {
    "Bytes of an outcome": await bytesPerRow(db, "sendoff.outbox_outcome"),
    "Bytes of an inbox row": await bytesPerRow(db, "sendoff.inbox"),
    "Bytes of a message's id": await bytesPerRow(db, "sendoff.message_key"),
  };
}

async function largeBody(store: string): Promise<Figures> {
  let copies = 0;
  let nextHandledAt = 0;
  const pool = new pg.Pool({ connectionString: store });
  const worker = new Worker(pool, { store }).subscribe("next", "small", () => void (nextHandledAt = performance.now()));
  for (let n = 0; n < SUBSCRIBERS; n++) worker.subscribe(`copy${n}`, "large", () => void copies++);
  await worker.start();

  // PostgreSQL cannot compress random bytes.
  await transaction(pool, (tx) => send(tx, { topic: "large", body: randomBytes(LARGE_BODY_BYTES) }));
  await until("the first copy", () => copies > 0);
  await transaction(pool, (tx) => send(tx, { topic: "small", body: "next" }));
  const nextSentAt = performance.now();

  await until("all handlers", () => copies === SUBSCRIBERS && nextHandledAt > 0);
  const peakMib = childPeakMib(process.pid);
  await worker.stop();
  await pool.end();

  return { "Seconds that a message waits behind a large one": (nextHandledAt - nextSentAt) / 1000, "The relay's peak MiB": peakMib };
}

async function idleRelay(admin: pg.Pool, store: string, mode: string): Promise<Figures> {
  const env = { ...process.env, SENDOFF_STORE: store, SENDOFF_RELAY_MODE: mode };
  if (mode === "wal") execFileSync(BINARY, ["wal", "init"], { env });
  const relay = spawn(BINARY, ["relay", "--to", "stdout:"], { env, stdio: ["ignore", "ignore", "inherit"] });
  // A new relay takes its leases, and polls more often at first.
  await setTimeout(7000);

  const database = new URL(store).pathname.slice(1);
  const before = await statements(admin, database);
  await setTimeout(1000 * IDLE_SECONDS);
  const after = await statements(admin, database);

  assert.ok(relay.kill(), "the relay has ended by itself");
  await once(relay, "exit");
  return { [`Statements a second of an idle relay in mode ${mode}`]: (after - before) / IDLE_SECONDS };
}

export async function printSizing(admin: pg.Pool, server: URL, rounds: number): Promise<void> {
  await admin.query("CREATE EXTENSION pg_stat_statements");
  const idleRelays = ["lanes", "wal"].map((mode) => (store: string) => idleRelay(admin, store, mode));

  const rows: string[][] = [];
  for (const measure of [disk, largeBody, ...idleRelays]) {
    const runs: Figures[] = [];
    while (runs.length < rounds) {
      const figures = await inDatabase(admin, server, ["pg_stat_statements.track = top"], (store, db) => {
        migrate(store);
        return measure(store, db);
      });
      runs.push(figures);
    }
    for (const title of Object.keys(runs[0])) rows.push([title, summary(runs.map((run) => run[title]), 1)]);
  }

  printTable(["", "measured"], rows);
}
