// Kills the example shop and its relay at the worst moments. The full run also restarts its database.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { startServer } from "./server.ts";
import { binary, count, environment, isFull, scratch, serve, until } from "./support.ts";

const SHOP = fileURLToPath(new URL("../example/shop.ts", import.meta.url));
const ITEMS = ["tent", "stove", "lamp", "map"];

test("every effect is applied once although the shop and the relay are killed", async (t) => {
  const server = isFull ? await startServer("postgres") : undefined;
  const db = server ?? (await scratch("postgres"));
  let shop: ChildProcess | undefined;
  let closed: Promise<unknown> | undefined;
  let url = "";
  let log = "";
  t.after(() => signalShop("SIGKILL").then(db.drop));

  writeFileSync("shop-relay", `#!/bin/sh\necho $$ >shop-relay.pid\nexec "${binary}" "$@"\n`, { mode: 0o755 });
  const killRelay = () => process.kill(Number.parseInt(readFileSync("shop-relay.pid", "utf8")), "SIGKILL");

  // It is slow and takes three mails a second. In the full run it also fails for its first minute.
  const [mailed, upAt] = [new Map<unknown, number>(), Date.now() + (isFull ? 60_000 : 0)];
  const MAIL_URL = await serve(t, async (request, response) => {
    await setTimeout(200);
    const status = Date.now() < upAt ? 503 : [...mailed.values()].filter((at) => at > Date.now() - 1000).length >= 3 ? 429 : 204;
    if (status === 204) mailed.set(request.headers["idempotency-key"], Date.now());
    response.writeHead(status, { "Retry-After": 1 }).end();
  });
  const finished = (condition: string) => until("the outbox is empty", async () =>
    (await count(db, `(SELECT FROM sendoff.outbox UNION ALL SELECT FROM sendoff.outbox_delivery WHERE ${condition}) AS unfinished`)) === 0);

  async function startShop(): Promise<void> {
    const env = { ...environment, SENDOFF_RELAY_LEASE: "3s", SENDOFF_RELAY_PUBLISH_TIMEOUT: "2s", MAIL_URL, DATABASE_URL: db.url, PORT: "0", SENDOFF_BINARY: "./shop-relay" };
    const child = (shop = spawn(process.execPath, [SHOP], { env, stdio: ["ignore", "pipe", "pipe"] }));
    child.stderr.on("data", (text) => (log += text));
    closed = once(child, "close");
    url = String(await Promise.race([once(child.stdout, "data"), closed])).trim();
    assert.match(url, /^http:/, log);
  }

  /** The relay shares the shop's standard error, so this waits for both to end. */
  async function signalShop(signal: NodeJS.Signals): Promise<unknown> {
    shop?.kill(signal);
    return closed;
  }

  const batches: string[] = [];

  /** Places a batch, and kills a process while a handler has admitted a message and waits to write to the table. */
  async function killAt(table: string, victim: "shop" | "relay" | "database"): Promise<void> {
    const batch = String(100 + batches.length);
    batches.push(batch);
    await db.query(`BEGIN; LOCK ${table}`);
    const body = JSON.stringify({ batch, address: `${batch} Main Street`, items: ITEMS });
    assert.equal((await fetch(`${url}/batches`, { method: "POST", body })).status, 204);
    const waiting = `pg_locks WHERE relation = '${table}'::regclass AND NOT granted`;
    await until(`a handler waits for ${table}`, async () => (await count(db, waiting)) > 0);
    // Without its relay the handler still commits, so the next relay delivers a message that has been applied.
    await { shop: () => signalShop("SIGKILL"), relay: killRelay, database: () => server!.restart() }[victim]();
    await db.query("COMMIT");
    if (victim === "shop") await startShop();
    await finished("subscriber <> 'email'");
  }

  await startShop();
  for (let round = 0; round < (isFull ? 2 : 1); round++) {
    await killAt("invoices", "shop");
    await killAt("shipments", "shop");
    await killAt(round === 0 ? "invoices" : "shipments", "relay");
  }
  await until("the mail server is up", () => Date.now() > upAt);
  if (server) await killAt("invoices", "database");
  await killAt("receipts", "shop");
  await finished("true");
  assert.deepEqual(await signalShop("SIGTERM"), [0, null], log);

  assert.equal(await count(db, "orders"), batches.length * ITEMS.length);
  assert.equal(mailed.size, batches.length * ITEMS.length);
  for (const table of ["invoices", "receipts"]) {
    assert.deepEqual(await db.query(`SELECT order_id AS id FROM ${table} ORDER BY 1`), await db.query("SELECT id FROM orders ORDER BY 1"));
  }
  assert.deepEqual(
    await db.query("SELECT * FROM shipments ORDER BY batch"),
    batches.map((batch) => ({ batch, address: `${batch} Main Street`, items: ITEMS.length })),
  );
});
