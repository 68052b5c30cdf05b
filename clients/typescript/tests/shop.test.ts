// Kills the example shop and its relay at the worst moments.

import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { request as forward } from "node:http";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { binary, count, environment, isFull, scratch, serve, until } from "./support.ts";

const SHOP = fileURLToPath(new URL("../example/shop.ts", import.meta.url));
const ITEMS = ["tent", "stove", "lamp", "map"];

async function kill(child: ChildProcess | undefined): Promise<void> {
  if (child?.kill("SIGKILL")) await once(child, "exit");
}

test("the shop has at most 15 lines of glue", () => {
  const glue = readFileSync(SHOP, "utf8").split("\n").filter((line) => /sendoff|hook|delivery/.test(line));
  assert.ok(glue.length <= 15, glue.join("\n"));
});

test("every effect is applied once although the shop and the relay are killed", async (t) => {
  const db = await scratch("postgres");
  let shop: ChildProcess | undefined;
  let relay: ChildProcess | undefined;
  let shopUrl = "";
  t.after(() => Promise.all([kill(shop), kill(relay)]).then(db.drop));

  // The relay delivers through this proxy, which can withhold the shop's responses.
  let withholding = false;
  const handled: string[] = [];
  const proxy = await serve(t, (request, response) => {
    const upstream = forward(`${shopUrl}/hook`, { method: "POST", headers: request.headers }, (answer) => {
      answer.resume();
      if (answer.statusCode === 204) handled.push(String(request.headers["webhook-id"]));
      if (!withholding) response.writeHead(answer.statusCode ?? 500).end();
    });
    request.pipe(upstream.on("error", () => response.destroy()));
  });

  async function restartShop(): Promise<void> {
    await kill(shop);
    const env = { ...environment, DATABASE_URL: db.url, PORT: "0" };
    const child = (shop = spawn(process.execPath, [SHOP], { env, stdio: ["ignore", "pipe", "inherit"] }));
    shopUrl = String(await once(child.stdout, "data", { signal: AbortSignal.timeout(120_000) })).trim();
  }

  async function restartRelay(): Promise<void> {
    await kill(relay);
    relay = spawn(binary, ["relay", "--store", db.url, "--to", proxy], { env: environment, stdio: "ignore" });
  }

  async function place(batch: string): Promise<void> {
    const body = JSON.stringify({ batch, address: `${batch} Main Street`, items: ITEMS });
    assert.equal((await fetch(`${shopUrl}/batches`, { method: "POST", body })).status, 204);
  }

  /** Kills the shop when it has admitted a message and waits to write to the table. */
  async function killShopAt(table: string, batch: string): Promise<void> {
    await db.query(`BEGIN; LOCK ${table}`);
    await place(batch);
    const waiting = `pg_locks WHERE relation = '${table}'::regclass AND NOT granted`;
    await until(`a handler waits for ${table}`, async () => (await count(db, waiting)) > 0);
    await kill(shop);
    await db.query("COMMIT");
    await restartShop();
  }

  const batches: string[] = [];
  function nextBatch(): string {
    batches.push(String(100 + batches.length));
    return batches[batches.length - 1];
  }
  const drained = (): Promise<void> => until("the outbox is empty", async () => (await count(db, "sendoff.outbox")) === 0);

  await restartShop();
  await restartRelay();
  for (let round = 0; round < (isFull ? 3 : 1); round++) {
    await killShopAt("invoices", nextBatch());
    await drained();
    await killShopAt("shipments", nextBatch());
    await drained();

    // Kill the relay when the shop has committed everything and the relay has heard of nothing.
    withholding = true;
    const batch = nextBatch();
    await place(batch);
    await until("the batch is shipped", async () => (await count(db, `shipments WHERE batch = '${batch}'`)) > 0);
    await restartRelay();
    withholding = false;
    await drained();
  }

  assert.ok(handled.length - new Set(handled).size >= ITEMS.length, "messages were delivered again");
  assert.equal(await count(db, "orders"), batches.length * ITEMS.length);
  assert.deepEqual(
    await db.query("SELECT order_id AS id FROM invoices ORDER BY 1"),
    await db.query("SELECT id FROM orders ORDER BY 1"),
  );
  assert.deepEqual(
    await db.query("SELECT * FROM shipments ORDER BY batch"),
    batches.map((batch) => ({ batch, address: `${batch} Main Street`, items: ITEMS.length })),
  );
});
