// A migrated database with a table for handlers' effects.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { subscribe } from "node:diagnostics_channel";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { type Connection, type Delivery, type Message, migrate, sendAll, Worker, type WorkerOptions } from "sendoff";
import type { Driver } from "./drivers.ts";
import { binary, cli, count, scratch, until } from "./support.ts";

const SERIAL = { postgres: "serial PRIMARY KEY", mysql: "serial", sqlite: "INTEGER PRIMARY KEY" };

process.env["SENDOFF_LOG_LEVEL"] ??= "off";
Object.assign(process.env, { SENDOFF_RELAY_LEASE: "3s", SENDOFF_RELAY_PUBLISH_TIMEOUT: "2s" });

export async function shop(t: TestContext, driver: Driver) {
  const db = await scratch(driver.dialect);
  const client = await driver.open(db.url);
  const stops: (() => unknown)[] = [];
  t.after(async () => {
    await Promise.all(stops.map((stop) => stop()));
    await client.close();
    await db.drop();
  });
  await (driver.name === "Prisma" && driver.dialect === "mysql" ? cli("migrate", "--store", db.url) : migrate(client.pool));
  await db.query(`CREATE TABLE effects (n ${SERIAL[driver.dialect]}, subscriber text, id text, k text, pid integer)`);
  const errors: unknown[] = [];
  const json = async (...words: string[]) => JSON.parse(await cli(...words, "--store", db.url, "--json"));
  const table = driver.dialect === "postgres" ? "sendoff.outbox" : "sendoff_outbox";
  const deliveries = `${table}_delivery`;
  // With the deliveries of its messages.
  const columns = "attempts, CAST(quarantined_at AS CHAR) AS quarantined_at";
  const outbox = `(SELECT '' AS subscriber, ${columns} FROM ${table} UNION ALL SELECT subscriber, ${columns} FROM ${deliveries}) AS unfinished`;
  return {
    db,
    client,
    errors,
    stops,
    json,
    outbox,
    deliveries,
    worker(options: WorkerOptions = {}) {
      const worker = new Worker(client.pool, { store: db.url, binary, onError: (error) => errors.push(error), ...options });
      stops.push(() => worker.stop({ timeoutMs: 0 }));
      return worker;
    },
    send: async (...messages: Message[]) => client.transaction((tx) => sendAll(tx, messages)),
    /** A handler that records the message, and then runs `more`. */
    record: (subscriber: string, more?: (message: Delivery, tx: Connection) => unknown) => (tx: Connection, message: Delivery) => {
      const done = client.execute(tx, `INSERT INTO effects (subscriber, id, k) VALUES ('${subscriber}', '${message.id}', '${message.key}')`);
      return (client.sync ? void more?.(message, tx) : Promise.resolve(done).then(() => more?.(message, tx))) as never;
    },
    applied: async (subscriber: string, key = "%") =>
      (await db.query(`SELECT id FROM effects WHERE subscriber = '${subscriber}' AND k LIKE '${key}' ORDER BY n`)).map((row) => row["id"]),
    left: (rows: number, condition = "TRUE") =>
      until(`${rows} rows are left`, async () => (await count(db, `${outbox} WHERE ${condition}`)) === rows),
    /** Checks that the subscriber has applied each of `orders(0, total)` once, in key order. */
    async checkOnce(subscriber: string, total: number) {
      const rows = await db.query(`SELECT id, k FROM effects WHERE subscriber = '${subscriber}' ORDER BY k, n`);
      const expected = orders(0, total).sort((a, b) => a.key.localeCompare(b.key));
      assert.deepEqual(rows.map((row) => row["id"]), expected.map(({ id }) => id));
    },
  };
}

export function folder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), "sendoff-"));
  t.after(() => rmSync(path, { recursive: true }));
  return path;
}

export function recordingLogger() {
  const lines: Record<string, unknown>[] = [];
  const at = (level: string) => (message: string, fields: object) => lines.push({ level, message, ...fields });
  return { lines, logger: { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") } };
}

export function orders(from: number, to: number) {
  return Array.from({ length: to - from }, (_, n) => ({ topic: "orders.placed", id: `m${from + n}`, key: `k${(from + n) % 10}` }));
}

const children: ChildProcess[] = [];
subscribe("child_process", (event) => children.push((event as { process: ChildProcess }).process));

/** The relay that this process started last. */
export function lastRelay(): ChildProcess {
  return children.findLast((child) => child.spawnargs[1] === "worker")!;
}
